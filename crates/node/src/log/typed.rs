//! Commands and versions of a member whose state machine is typed.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_core::parts::insert_version;
use quorate_core::{EncodingError, ReadLevel, RequestError, StateMachine, TypedStateMachine};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::log::request::{Request, WriteKind};
use crate::runtime::buffers;
use crate::runtime::clock::deadline_after;
use crate::{Applied, Node};

/// Encodes a command with its hash. The member removes that if the log stores none yet.
pub fn write_command<S: TypedStateMachine>(command: &S::Command) -> Result<Bytes, EncodingError> {
    write_named_command::<S>(command, None)
}

/// Does the same, and lets the command name a version if one is given.
pub fn write_named_command<S: TypedStateMachine>(
    command: &S::Command,
    version: Option<u16>,
) -> Result<Bytes, EncodingError> {
    buffers::short_lived(&|bytes| {
        if S::IS_HASHED {
            S::ENCODING.write_hashed(command, bytes)?;
        } else {
            S::ENCODING.write(command, bytes)?;
        }
        if let Some(version) = version {
            insert_version(version, bytes);
        }
        Ok(())
    })
}

/// Does what [`write_command`] does, and logs the cause if that fails.
pub fn encode<S: TypedStateMachine>(command: &S::Command) -> Result<Bytes, RequestError> {
    write_command::<S>(command).map_err(|error| {
        tracing::error!(%error, "command not proposed");
        RequestError::UNDECODABLE
    })
}

impl<S: TypedStateMachine> Node<S> {
    /// Encodes a command, and proposes it as [`Node::propose`] does.
    ///
    /// If its [version](TypedStateMachine::version_of) is not in force on this member yet, it is
    /// queued only after a linearizable read has found the switch.
    ///
    /// # Errors
    /// As [`Node::propose`], and [`RequestError::UNDECODABLE`] or [`RequestError::NOT_SWITCHED`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    pub fn execute(
        &self,
        command: &S::Command,
    ) -> impl Future<Output = Result<Applied<S::Reply>, RequestError>> + Send + use<S> {
        let version = S::version_of(command);
        let proposed =
            encode::<S>(command).map(|bytes| self.propose_of(WriteKind::Checked, version, bytes));
        async move { proposed?.await }
    }

    /// Makes this program's [`VERSION`](TypedStateMachine::VERSION) the one in force, on all members
    /// at the same log index. That is final: older programs are refused afterwards.
    ///
    /// Returns once this member has switched, so it can be called again, and on every member.
    ///
    /// # Errors
    /// [`RequestError::OLDER_MEMBER`] unless every member has reported the version within
    /// [`request_timeout`](quorate_replica::ReplicaConfig::request_timeout). Otherwise as
    /// [`Node::propose`].
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn switch_version(&self) -> Result<(), RequestError> {
        let until = deadline_after(self.handle.refusal.request_timeout);
        loop {
            let (answer, outcome) = oneshot::channel();
            self.push(Request::Switch { answer })?;
            match outcome.await.unwrap_or(Err(RequestError::Unknown)) {
                // A member that has just started has not heard of the others yet.
                Err(RequestError::OLDER_MEMBER) if Instant::now() < until => {
                    sleep(self.retry_after()).await;
                }
                outcome => return outcome,
            }
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Proposes a command that needs `version` to be in force.
    #[doc(hidden)]
    pub fn propose_of(
        &self,
        kind: WriteKind,
        version: u16,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<S::Reply>, RequestError>> + Send + use<S> {
        let queued = if version <= self.handle.version.load(Ordering::Relaxed) {
            Ok(self.write(kind, command))
        } else {
            // Boxed, so that the future of the usual case stays small.
            Err(Box::pin(self.clone().propose_later(kind, version, command)))
        };
        async move {
            match queued {
                Ok(queued) => queued.await,
                Err(later) => later.await,
            }
        }
    }

    /// Proposes a command after a check that this member's state is not merely behind the switch.
    async fn propose_later(
        self,
        kind: WriteKind,
        version: u16,
        command: Bytes,
    ) -> Result<Applied<S::Reply>, RequestError> {
        let in_force = self.read(ReadLevel::Linearizable, |state, _| state.version_in_use());
        if in_force.await? < version {
            return Err(RequestError::NOT_SWITCHED);
        }
        self.write(kind, command).await
    }
}
