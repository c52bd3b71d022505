//! Condition of this member's data, for the operator and for the handles of the member.

use quorate_core::{Position, RequestError, SessionId, StateMachine};
use quorate_engine::CopyStatus;
use tokio::sync::oneshot;

use crate::log::node::Node;
use crate::log::request::Request;

/// Condition of this member's data. The members' states are compared as
/// [`StateMachine::digest_version`] says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateComparison {
    /// First log index at which this member's state differed from that of the majority. The member
    /// repairs its state, and refuses clients meanwhile.
    pub differs_since: Option<Position>,
    /// Log index at which the members' states differ, if no majority agrees on one.
    pub disputed_since: Option<Position>,
    /// Log index up to which this program gives the commands other results than they had before
    /// its start. The member keeps its files, and refuses clients.
    pub other_results_at: Option<Position>,
    /// `true` while this member has no vote, because it lost confirmed data and does not hold
    /// everything again.
    pub returning: bool,
}

/// Counts and logs how a record has changed from these former values.
#[cold]
pub(super) fn note_changes(
    differed: Option<Position>,
    disputed: Option<Position>,
    copy: &mut CopyStatus,
) {
    copy.differences += u64::from(differed.is_none() && copy.differs_since.is_some());
    match (differed, copy.differs_since) {
        (None, Some(since)) => tracing::error!(
            %since,
            "the state of this member differs from that of the majority: the member rebuilds it and refuses clients \
             meanwhile; check the memory of this host"
        ),
        (Some(_), None) => tracing::info!("the state agrees with that of the majority again"),
        _ => {}
    }
    match (disputed, copy.disputed_since) {
        (None, Some(since)) => tracing::error!(
            %since,
            "the members' states differ, and no majority agrees on one: compare `digest` in the status of all members"
        ),
        (Some(_), None) => tracing::info!("a majority agrees on the state again"),
        _ => {}
    }
}

/// Logs that the replay has contradicted the member's notes, or that the majority has ended that.
#[cold]
pub(super) fn note_other_results(upto: Option<Position>) {
    if let Some(upto) = upto {
        tracing::error!(
            %upto,
            "this program gives old commands other results than they had, so this member serves \
             nobody: go back to the former program, or release the change as a new version"
        );
    } else {
        tracing::warn!("the majority has these results, too: check the memory of this host");
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns the result of comparing this member's state with those of the others.
    pub fn state_comparison(&self) -> StateComparison {
        self.look(|copy| StateComparison {
            differs_since: copy.differs_since,
            disputed_since: copy.disputed_since,
            other_results_at: copy.other_results_at,
            returning: copy.is_returning,
        })
    }

    /// Asks the members to compare their states, with an entry that changes nothing. Returns the last log index at which the
    /// state of this member was that of a majority, or zero.
    ///
    /// The result of a comparison comes with later entries, so repeat the call until it returns the index that you need.
    ///
    /// # Errors
    /// [`RequestError`], as for a command.
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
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
