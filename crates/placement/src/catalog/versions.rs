//! The version of each kind of state machine.
//!
//! A program asks for a version. The planner puts it in force once all hosts have it, and from then
//! on the leader of each log of that kind switches its log.
//!
//! A version that has a type of its own is *named*: commands name it, and new logs begin in it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::apply::Checked;
use super::{Catalog, LogId};

/// Versions of one kind. Both are zero until a program has asked for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versions {
    pub(crate) wanted: u16,
    /// It never falls, because logs may have switched to it.
    pub(crate) in_force: u16,
    /// First version that is named, or zero. All later ones are named, too.
    #[serde(skip)]
    named_since: u16,
}

/// Stored form of all that version 4 of the catalog knows about named versions.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct NamedVersions {
    /// Kinds with their [`Versions::named_since`].
    kinds: Vec<(String, u16)>,
    /// Logs with their [`first_version`](super::Log::first_version).
    logs: Vec<(LogId, u16)>,
}

impl NamedVersions {
    pub(super) fn of(catalog: &Catalog) -> Self {
        let kinds = catalog.versions.iter();
        let kinds = kinds.filter(|(_, versions)| versions.named_since > 0);
        let logs = catalog.all_logs().filter(|(_, log)| log.first_version > 0);
        Self {
            kinds: kinds
                .map(|(kind, versions)| (kind.clone(), versions.named_since))
                .collect(),
            logs: logs.map(|(id, log)| (id, log.first_version)).collect(),
        }
    }

    /// Returns `None` if the catalog lacks one of the kinds or logs.
    pub(super) fn add_to(self, catalog: &mut Catalog) -> Option<()> {
        for (kind, version) in self.kinds {
            catalog.versions.get_mut(&kind)?.named_since = version;
        }
        for (id, version) in self.logs {
            Arc::make_mut(catalog.logs.get_mut(&id)?).first_version = version;
        }
        Some(())
    }
}

impl Catalog {
    /// Returns the version to which all logs of a kind are switched, or zero if there is none.
    pub fn version_of(&self, kind: &str) -> u16 {
        self.versions
            .get(kind)
            .map_or(0, |versions| versions.in_force)
    }

    /// Returns the same if that version is named, and otherwise zero.
    #[doc(hidden)]
    pub fn named_version_of(&self, kind: &str) -> u16 {
        let versions = self.versions.get(kind);
        versions
            .filter(|versions| (1..=versions.in_force).contains(&versions.named_since))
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
        if versions.wanted < versions.named_since {
            versions.named_since = 0;
        }
        Ok(())
    }

    pub(super) fn want_named_version(&mut self, kind: &str, version: u16) -> Checked {
        self.want_version(kind.to_owned(), version)?;
        if let Some(versions) = self.versions.get_mut(kind)
            && versions.named_since == 0
            && versions.wanted == version
        {
            versions.named_since = version;
        }
        Ok(())
    }

    pub(super) fn begin_with_version(&mut self, kind: &str, version: u16) -> Checked {
        let has_logs = self.all_logs().any(|(_, log)| log.kind == kind);
        if has_logs || self.version_of(kind) >= version {
            return Ok(());
        }
        self.want_named_version(kind, version)?;
        self.switch_version(kind, version)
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

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use quorate_core::{NodeId, Timestamp, decode_command, encode_command};

    use crate::{Catalog, CopyId, HostRecord, LogId, LogSpec, Order};

    fn after(orders: impl IntoIterator<Item = Order>) -> Catalog {
        let mut catalog = Catalog::default();
        let first = [
            Order::Upgrade,
            Order::RememberPolicies,
            Order::UpgradeToFourth,
            Order::Add(NodeId(1), HostRecord::at("a:1")),
        ];
        for order in first.into_iter().chain(orders) {
            catalog.apply(Timestamp::ZERO, order).unwrap();
        }
        let stored = decode_command(&encode_command(&catalog));
        assert_eq!(stored.as_ref(), Some(&catalog));
        catalog
    }

    fn create(name: &str) -> Order {
        Order::create(name, "k", LogSpec::default())
    }

    fn found(log: u32) -> Order {
        Order::Found {
            copy: CopyId::new(LogId::new(log), 0),
            lost: None,
            founders: vec![NodeId(1)],
        }
    }

    #[test]
    fn a_log_begins_in_the_named_version_that_is_in_force() {
        let catalog = after([
            create("a"),
            Order::BeginWithVersion("k".into(), 2),
            Order::WantNamedVersion("k".into(), 2),
            found(1),
            create("b"),
            Order::SwitchVersion("k".into(), 2),
            found(2),
        ]);
        let first = catalog.all_logs().map(|(_, log)| log.first_version);
        assert_eq!(first.collect::<Vec<_>>(), [0, 2]);
        let new = after([Order::BeginWithVersion("k".into(), 2)]);
        assert_eq!(new.named_version_of("k"), 2);
    }

    #[test]
    fn a_request_that_is_taken_back_names_no_version() {
        let catalog = after([
            Order::WantNamedVersion("k".into(), 2),
            Order::WantVersion("k".into(), 1),
            Order::WantVersion("k".into(), 2),
            Order::SwitchVersion("k".into(), 2),
        ]);
        assert_eq!(catalog.version_of("k"), 2);
        assert_eq!(catalog.named_version_of("k"), 0);
    }
}
