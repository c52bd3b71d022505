//! Versions of the command format that the members know.

use quorate_core::parts::MemberMap;
use quorate_core::{Instant, NodeId, SenderInfo};

/// Versions that other members have reported since the start of this one.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    told: MemberMap<u16>,
    /// Time from which a leader compares them with the recorded version again.
    pub(super) compare: Option<Instant>,
}

impl Versions {
    /// Stores the version that `from` reports with a control message. A member whose state
    /// machine knows only version 1 reports none.
    pub(super) fn on_control(&mut self, from: NodeId, info: &SenderInfo) {
        let version = info.commands.unwrap_or(1);
        if self.told.insert(from, version) != Some(version) {
            self.compare = None;
        }
    }

    /// Makes a leader compare the versions at once, because the members have changed.
    pub(crate) fn on_members(&mut self) {
        self.compare = None;
    }

    /// Returns the version that `member` has reported.
    pub(super) fn of(&self, member: NodeId) -> Option<u16> {
        self.told.get(&member).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_returns_with_older_software_knows_version_1() {
        let mut versions = Versions::default();
        let mut info = SenderInfo {
            commands: Some(2),
            ..SenderInfo::default()
        };
        assert_eq!(versions.of(NodeId(2)), None);
        versions.on_control(NodeId(2), &info);
        assert_eq!(versions.of(NodeId(2)), Some(2));
        versions.compare = Some(Instant::ZERO);
        versions.on_control(NodeId(2), &info);
        assert_eq!(versions.compare, Some(Instant::ZERO), "nothing new");
        info.commands = None;
        versions.on_control(NodeId(2), &info);
        assert_eq!((versions.of(NodeId(2)), versions.compare), (Some(1), None));
    }
}
