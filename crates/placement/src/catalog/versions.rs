//! The version of each kind of state machine.
//!
//! A program asks for a version. The planner puts it in force once all hosts have it, and from then
//! on the leader of each log of that kind switches its log.

use serde::{Deserialize, Serialize};

use super::Catalog;
use super::order::Checked;

/// Versions of one kind. Both are zero until a program has asked for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versions {
    pub(crate) wanted: u16,
    /// It never falls, because logs may have switched to it.
    pub(crate) in_force: u16,
}

impl Catalog {
    /// Returns the version to which all logs of a kind are switched, or zero if there is none.
    pub fn version_of(&self, kind: &str) -> u16 {
        self.versions
            .get(kind)
            .map_or(0, |versions| versions.in_force)
    }

    /// Returns each kind that has a version in force, with that version.
    #[doc(hidden)]
    pub fn versions_in_force(&self) -> impl Iterator<Item = (&str, u16)> {
        let all = self.versions.iter();
        all.map(|(kind, versions)| (kind.as_str(), versions.in_force))
            .filter(|(_, version)| *version > 0)
    }

    pub(super) fn want_version(&mut self, kind: String, version: u16) -> Checked {
        let has_room = self.versions.len() < Self::LOGS_MAX || self.versions.contains_key(&kind);
        if !has_room || kind.len() > Self::NAME_BYTES_MAX {
            return Err("there are too many kinds, or this one has too long a name".into());
        }
        let versions = self.versions.entry(kind).or_default();
        versions.wanted = version.max(versions.in_force);
        Ok(())
    }

    pub(super) fn switch_version(&mut self, kind: &str, version: u16) -> Checked {
        let versions = self.versions.get_mut(kind);
        let versions = versions.filter(|versions| versions.wanted == version);
        versions
            .ok_or("that version is not wanted any more")?
            .in_force = version;
        Ok(())
    }
}
