//! Decision from when on sessions get random ids.
//!
//! A log that loses entries uses their indexes again, so two clients could get the same index as
//! the id of their sessions. A random id prevents that.
//!
//! A member draws ids once it has heard from all members, each of which has then shown that it
//! understands such ids. That is final: the member stores the decision, and its peers take it over.

use quorate_core::SessionId;
use quorate_journal::Disk;

use super::{Admission, HistoryStatus, Standing};

impl<D: Disk> Admission<D> {
    /// Begins to draw ids, if every member understands them.
    pub(super) fn decide_on_sessions(&mut self) {
        let record = &self.own.record;
        // A history without session ids of its own keeps plain log indexes for good.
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
            || self.has_heard_all_members();
    }

    /// Returns `true` if this start has heard from every member.
    fn has_heard_all_members(&self) -> bool {
        let own = &self.own;
        // An excluded member, or one that was not added yet, does not know the members.
        let knows_members = own.record.standing == Standing::Admitted
            && !own.view.is_excluded
            && own.view.configuration.votes(own.id());
        let heard = self.heard.values().map(|(_, theirs)| theirs);
        let peers = heard.filter(|theirs| theirs.record.is_blank() || own.shares_history(theirs));
        let is_heard = |id| peers.clone().chain([own]).any(|member| member.id() == id);
        // This member may have missed that another one was added.
        let views = peers.clone().map(|theirs| &theirs.view);
        let later = views.filter(|view| view.configured > own.view.configured);
        knows_members
            && later
                .chain([&own.view])
                .flat_map(|view| view.configuration.members())
                .all(|member| is_heard(member.id))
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
