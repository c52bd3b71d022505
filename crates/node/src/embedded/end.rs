//! End of a host.

use crate::StopReason;

/// Reason for the end of a host of a `Cluster`.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterEnd {
    /// It was shut down, or its last handle was dropped.
    #[error("stopped as asked")]
    Asked,
    /// It was removed from the cluster.
    #[error("this host was removed from the cluster: add it again, or give an empty one a new id")]
    Removed,
    /// Its journal has failed, or its task has panicked. A single log that fails ends no host.
    #[error(transparent)]
    Failed(StopReason),
}

impl ClusterEnd {
    /// Exit code of a removed host. A supervisor should not start it again.
    pub const REMOVED: u8 = 77;

    /// Returns the exit code for the process: 0, [`Self::REMOVED`], or that of the [`StopReason`].
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Asked => 0,
            Self::Removed => Self::REMOVED,
            Self::Failed(reason) => reason.exit_code(),
        }
    }
}
