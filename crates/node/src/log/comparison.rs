//! Condition of this member's data, for the operator and for the handles of the member.

use quorate_core::{
    Participation, Position, Replica, ReplicatedLog, RequestError, SessionId, StateMachine,
};
use quorate_host::{Standing, View};
use tokio::sync::oneshot;

use crate::error::StopReason;
use crate::log::core::Core;
use crate::log::node::Node;
use crate::log::request::Request;

/// Condition of this member's data. The members' states are compared as [`StateMachine::digest_version`] says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateComparison {
    /// First log index at which this member's state differed from that of the majority. The member repairs it, and refuses clients
    /// meanwhile.
    pub differs_since: Option<Position>,
    /// Log index at which the members' states differ, if no majority agrees on one.
    pub disputed_since: Option<Position>,
    /// `true` while this member has no vote, because it lost confirmed data and does not hold everything again.
    pub returning: bool,
}

impl StateComparison {
    pub(crate) fn of<L: ReplicatedLog, S: StateMachine>(replica: &Replica<L, S>) -> Self {
        Self {
            differs_since: replica.differs_since(),
            disputed_since: replica.disputed_since(),
            returning: replica.participation() == Participation::Excluded,
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Asks the members to compare their states, with an entry that changes nothing. Returns the last log index at which the
    /// state of this member was that of a majority, or zero.
    ///
    /// The result of a comparison comes with later entries, so repeat the call until it returns the index that you need.
    ///
    /// # Errors
    /// [`RequestError`], as for a command.
    pub async fn compare_states(&self) -> Result<Position, RequestError> {
        match self.close_session(SessionId::ZERO).await {
            Ok(()) | Err(RequestError::Session(_)) => {}
            Err(error) => return Err(error),
        }
        let (answer, agreed) = oneshot::channel();
        self.push(Request::Agreed { answer })?;
        agreed.await.map_err(|_| RequestError::Stopped)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Core<L, S> {
    /// Logs changes of this member's participation, and ends it if its disk has lost confirmed entries.
    pub(crate) fn follow_participation(&mut self) -> Result<(), StopReason> {
        if let Some(by) = self.replica.disproved_by() {
            tracing::error!(
                leader = %by,
                "this directory holds less than this member had confirmed to the leader: \
                 it is an older copy, or the disk loses synced data"
            );
            self.outputs.verifier.0.on_disproved(by);
            return Err(StopReason::Wiped { by });
        }
        let (verifier, replica) = (&self.outputs.verifier.0, &self.replica);
        let is_same = !self.outputs.members.take_news();
        verifier.follow(
            |view| is_same && view.has_status_of(replica),
            || View::of(replica),
        );
        let participation = self.replica.participation();
        if participation == self.state.participation {
            return Ok(());
        }
        self.state.participation = participation;
        match participation {
            // The admission says what such a member waits for.
            Participation::Excluded if verifier.status.borrow().standing != Standing::Admitted => {}
            Participation::Excluded => tracing::warn!(
                "this member may have lost entries that it had confirmed: \
                 it does not vote or count until it has caught up"
            ),
            Participation::LastResort => tracing::error!(
                "too many members lost data at once to leave a quorum: \
                 they continue with what they have, and acknowledged writes may be lost"
            ),
            _ => tracing::info!("this member has caught up: it votes and counts again"),
        }
        Ok(())
    }

    /// Publishes and logs changes.
    pub(crate) fn follow_comparison(&self) {
        let present = StateComparison::of(&self.replica);
        let before = *self.comparison.borrow();
        if present == before {
            return;
        }
        self.comparison.send_replace(present);
        match (before.differs_since, present.differs_since) {
            (None, Some(since)) => tracing::error!(
                %since,
                "the state of this member differs from that of the majority: the member rebuilds it and refuses clients \
                 meanwhile; check the memory of this host"
            ),
            (Some(_), None) => tracing::info!("the state agrees with that of the majority again"),
            _ => {}
        }
        match (before.disputed_since, present.disputed_since) {
            (None, Some(since)) => tracing::error!(
                %since,
                "the members' states differ, and no majority agrees on one: compare `digest` in the status of all members"
            ),
            (Some(_), None) => tracing::info!("a majority agrees on the state again"),
            _ => {}
        }
    }
}
