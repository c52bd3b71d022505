//! Facts of a copy for one scrape of the metrics.

use std::sync::Arc;

use quorate_core::StateMachine;
use quorate_engine::CopyStatus;
use quorate_transport::LaneStatus;

use crate::log::node::Node;
use crate::log::request::PeerProgress;
use crate::log::stages::StageTimes;

/// Facts of a copy for one scrape of the metrics.
pub(crate) struct Sample {
    pub(crate) status: CopyStatus,
    pub(crate) file_checks_failed: u64,
    pub(crate) stages: Arc<StageTimes>,
    /// Empty unless the copy leads, was asked for them, and has answered.
    pub(crate) peers: Vec<PeerProgress>,
    /// `None` if the copy shares its links with others.
    pub(crate) links: Option<Vec<LaneStatus>>,
}

impl<S: StateMachine> Node<S> {
    /// Returns the facts that need no turn of the event loop, without the links.
    pub(crate) fn sample(&self) -> Sample {
        Sample {
            status: self.copy_status(),
            file_checks_failed: self.handle.run().file_check.failures(),
            stages: Arc::clone(&self.handle.stages),
            peers: Vec::new(),
            links: None,
        }
    }
}
