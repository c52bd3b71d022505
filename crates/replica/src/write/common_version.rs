//! The latest version of commands that may be proposed.
//!
//! While members are updated one by one, they run different programs. A command of a new version must wait until every member
//! knows that version, also one that is down. So the leader compares what the members report, and records the lowest version in
//! the log, as a [no-op](Batch::common_version). Every member reads it there, whoever leads later and whoever is down.
//!
//! The record says what the members know, and not that they need it: until the first command of a later version, an older program
//! may return, and the leader records the lower version. After a change of the members, the record does not count, because a new
//! member may be older.

use quorate_core::{Batch, Instant, NodeId, ReplicatedLog, SenderInfo, StateMachine};

use crate::event::{Clock, Effects};
use crate::{Replica, ReplicaMessage};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the latest version of commands that every member knows, according to the log.
    fn recorded_version(&self) -> u16 {
        let recorded = self.state.bookkeeping.version;
        let valid = recorded.filter(|(at, _)| *at > self.leading.status.configured);
        valid.map_or(1, |(_, version)| version)
    }

    /// Returns the reply to a command that must not be proposed.
    pub(super) fn rejection(&self, command: &[u8]) -> Option<S::Reply> {
        let machine = &self.state.machine;
        let own = machine.command_version();
        if own <= 1 {
            return machine.reject_above(command, 1);
        }
        let recorded = own.min(self.recorded_version());
        let refused = machine.reject_above(command, recorded)?;
        // A leader that has just met all members need not wait for the record.
        match self.known_version() {
            known if known > recorded => machine.reject_above(command, known),
            _ => Some(refused),
        }
    }

    /// Returns the latest version that every member knows, by what they have told this one.
    ///
    /// A member that has not told any, for example because it is down, counts as what the log says.
    fn known_version(&self) -> u16 {
        let recorded = self.recorded_version();
        let members = self.log.configuration().members().iter();
        let others = members.filter(|member| member.id != self.config.id);
        let known = others.map(|member| self.versions.of(member.id).unwrap_or(recorded));
        let own = self.state.machine.command_version();
        known.min().unwrap_or(own).min(own)
    }

    /// Returns the latest version that every member knows, by the newest information on this member.
    pub(super) fn version_of_all(&self) -> u16 {
        if self.leads() {
            return self.known_version();
        }
        // A leader that has gone back to an older program does not lower the record.
        let leader = self.leading.status.leader;
        let told = leader.and_then(|leader| self.versions.of(leader));
        told.unwrap_or(0).min(self.recorded_version())
    }

    /// Adds the version that this member knows. Version 1 is the default and is not sent.
    pub(crate) fn describe_version(&self, info: &mut SenderInfo) {
        let own = self.state.machine.command_version();
        info.commands = Some(own).filter(|own| *own > 1);
    }

    /// Stores the version that `from` knows. Messages with entries or snapshots do not tell it.
    pub(crate) fn on_version(
        &mut self,
        from: NodeId,
        parcel: &ReplicaMessage<L::Message>,
        info: &SenderInfo,
    ) {
        if self.state.machine.command_version() > 1 && !parcel.is_bulk() {
            self.versions.on_control(from, info);
        }
    }

    /// Records the version that every member knows, if it has changed and this member leads.
    pub(crate) fn record_version(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let own = self.state.machine.command_version();
        let waits = self.versions.compare.is_some_and(|at| at > clock.now);
        if own <= 1 || waits || !self.leads() || !self.has_read_log() {
            return;
        }
        self.versions.compare = Some(clock.now + self.config.retry_interval);
        let common = self.known_version();
        if common != self.recorded_version() {
            // If the log rejects it, the next comparison repeats it.
            self.propose(clock, Batch::common_version(common), out);
        }
    }

    /// Returns the time of the first comparison of a new leader: at once, so that the record precedes the commands of clients.
    pub(crate) fn version_deadline(&self) -> Option<Instant> {
        let first = self.versions.compare.is_none() && self.state.machine.command_version() > 1;
        (first && self.leads() && self.has_read_log()).then_some(Instant::ZERO)
    }

    /// Returns `true` if this leader has applied all entries of former leaders, which may hold a record.
    fn has_read_log(&self) -> bool {
        let status = self.leading.status;
        let own = self.state.epoch == status.epoch;
        own || (!self.log.elects() && self.state.applied == status.last)
    }
}
