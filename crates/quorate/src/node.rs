//! Further parts for programs that run a [`Host`](crate::Host) or a [`Node`](crate::Node)
//! themselves: their status and errors, their metrics, and the data of stopped members.

pub use quorate_engine::{Ending, FoundingError, HistoryStatus, InvalidName, Standing};
#[doc(hidden)]
pub use quorate_node::path_in_settings;
pub use quorate_node::{
    Backup, ConfigError, HostStatus, Leadership, LogFailure, NodeStatus, PeerProgress, Promoted,
    StartError, StateComparison, StoppedLogs, StoppedMember, Transferred, create_from_state,
};
#[cfg(feature = "metrics")]
pub use quorate_node::{serve_metrics, serve_metrics_of_logs};
