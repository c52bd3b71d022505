//! Decision from when on sessions get random ids.
//!
//! A log that loses entries uses their indexes again, so two clients could get the same index as
//! the id of their sessions. A random id prevents that. But programs up to commit `6edbacbe` ignore
//! such an id, and would skip all commands of its session.
//!
//! So a member draws ids once it has seen that all members understand them. That is final: the
//! member stores the decision, its peers take it over, and they refuse older programs from then on.

use quorate_core::{NodeId, SessionId};
use quorate_journal::Disk;

use super::{Admission, Credentials, HistoryStatus, Standing};

/// Reason for which a member that draws ids refuses an older program.
pub(super) const TOO_OLD: &str =
    "it runs an older release, which would misread the sessions of this log: update it";

impl<D: Disk> Admission<D> {
    /// Begins to draw ids, if every member understands them.
    pub(super) fn decide_on_sessions(&mut self) {
        let record = &self.own.record;
        // A history that an older program has founded keeps its way back to that program.
        let history = record.history_id().filter(|id| id.has_own_sessions());
        if record.draws_sessions || history.is_none() {
            return;
        }
        let is_decided = self
            .heard
            .values()
            .any(|(_, theirs)| theirs.draws_sessions() && theirs.record.history_id() == history);
        // A log in memory could not remember the decision, so it draws from its founding on.
        self.own.record.draws_sessions = is_decided
            || self.files.is_none()
            || self.start.settings.has_catalog
            || self.all_know_drawn_sessions();
    }

    /// Returns `true` if this start has heard from every member that it understands drawn ids.
    fn all_know_drawn_sessions(&self) -> bool {
        let own = &self.own;
        // An excluded member, or one that was not added yet, does not know the members.
        let knows_members = own.record.standing == Standing::Admitted
            && !own.view.is_excluded
            && own.view.configuration.votes(own.id());
        let heard = self.heard.values().map(|(_, theirs)| theirs);
        let peers = heard.filter(|theirs| theirs.record.is_blank() || own.shares_history(theirs));
        let understands = |id| {
            let mut all = peers.clone().chain([own]);
            all.any(|member| member.id() == id && member.knows_own_sessions())
        };
        // This member may have missed that an older program was added.
        let views = peers.clone().map(|theirs| &theirs.view);
        let later = views.filter(|view| view.configured > own.view.configured);
        knows_members
            && later
                .chain([&own.view])
                .flat_map(|view| view.configuration.members())
                .all(|member| understands(member.id))
    }

    /// Returns `true` if a peer would misread the sessions of this log.
    pub(super) const fn is_too_old(&self, theirs: &Credentials) -> bool {
        self.own.record.draws_sessions && !theirs.knows_own_sessions()
    }

    /// Returns all such peers that this start has heard.
    pub(super) fn too_old_peers(&self) -> impl Iterator<Item = NodeId> {
        let heard = self.heard.iter();
        heard.filter_map(|(id, (_, theirs))| self.is_too_old(theirs).then_some(*id))
    }
}

impl HistoryStatus {
    /// Returns `true` if the member has to found or join a history before it can open a session.
    #[doc(hidden)]
    pub const fn awaits_history(&self) -> bool {
        self.id.is_none() && matches!(self.standing, Standing::Empty | Standing::Waiting)
    }

    /// Returns the id of a new session from a `random` number, or `None` if its log index is its id.
    #[doc(hidden)]
    pub fn draw_session(&self, random: u64) -> Option<SessionId> {
        let history = self.id.filter(|_| self.draws_sessions)?;
        history.draw_session(random)
    }
}
