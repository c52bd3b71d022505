//! Frames between linked members.
//!
//! ```text
//!  push                              pull                               mixed
//!  source          receiver          source          receiver          source        receiver       holder
//!    │ Carried(entries) │              │    Carried() grant │             │ BatchHeader(void)  │              │
//!    ├─────────────────►│ persist      │◄───────────────────┤             ├──────────────►│ Ask          │
//!    │ Carried(entries) │              │ (long poll)        │             │               ├─────────────►│
//!    ├─────────────────►│ persist      │ Carried(entries)   │             │               │         Lend │
//!    │  Carried(ack)    │              ├───────────────────►│ persist     │               │◄─────────────┤
//!    │◄─────────────────┤ on disk      │ Carried(ack) grant │             │  Carried(ack) │ verify,
//!    │  done: window ↑  │              │◄───────────────────┤ on disk     │◄──────────────┤ persist, on disk
//! ```
//! Every frame starts with a [`FrameHeader`] of cumulative counters, so lost, repeated or reordered frames only cost
//! time. The counters name the runs of both members, so those of an earlier run are ignored.

use alloc::vec::Vec;
use core::fmt;

use quorate_core::{
    ActiveMode, Batch, BatchHeader, CommitInfo, Epoch, Life, Message, NodeId, Position,
    SnapshotMeta, VisitBatches,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// Frame on a link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Frame<M> {
    /// Counters of the link.
    pub head: FrameHeader,
    /// Content of the frame.
    pub body: Body<M>,
}

/// Counters of a link in both directions. They count the bytes of command bodies, and a fixed size for every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameHeader {
    /// Start number of the sender.
    pub life: Life,
    /// Bytes that the sender has sent to the receiver in this run, those of this frame included.
    pub sent: u64,
    /// Active mode of the sender.
    pub flow: ActiveMode,
    /// Start number of the receiver, as far as known, or zero. The following counters refer to that run.
    pub heard: Life,
    /// Bytes sent by the receiver that are on the sender's disk, or were lost on the way.
    pub done: u64,
    /// Limit up to which the receiver may send in pull mode: `done` plus the sender's own limit.
    pub grant: u64,
}

/// Content of a frame.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Body<M> {
    /// Messages of the log: any number of control messages, or one with entries. An empty list is a request or an
    /// acknowledgement by the header alone.
    Carried(SmallVec<M, 1>),
    /// Message of the log without some of its bodies.
    Hollow {
        /// The message, with an empty batch in place of each missing one.
        message: M,
        /// The missing bodies.
        voids: Vec<MissingBody>,
    },
    /// Question for the state of everything sent before. It follows the entries on their way and is answered at once.
    Probe,
    /// Request for bodies.
    Ask(SmallVec<BodyRequest, 1>),
    /// Answer to a request for a body, in parts. Empty if the sender does not have it.
    Lend {
        /// Number of the request.
        number: u64,
        /// Parts of the body, in order.
        pieces: Vec<Batch>,
    },
    /// Request of a learner for committed entries.
    Pull(Pull),
    /// Committed entries for a learner.
    Page(Page),
}

/// Body that is missing in a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingBody {
    /// Index of the batch in the message.
    pub index: u32,
    /// Log index of the first command.
    pub first: Position,
    /// Header of the batch.
    pub hollow: BatchHeader,
    /// XXH3-128 of the body.
    pub fingerprint: u128,
    /// Member that was sent the body with the message. It is asked first.
    pub holder: Option<NodeId>,
}

/// Request for a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyRequest {
    /// Number of the request, repeated in the answer.
    pub number: u64,
    /// Log index of the first command.
    pub first: Position,
    /// Number of log entries.
    pub count: u64,
    /// Size of the body, in bytes.
    pub bytes: u64,
    /// Member, start number and number of the first command, which together are unique.
    pub origin: (NodeId, Life, u64),
    /// Set if the body should be on its way to the receiver of the request. It may then wait for the body before it
    /// answers.
    pub expected: bool,
}

/// Standing request of a learner for committed entries from `from` on, up to `grant` bytes in total.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// Number of the stream of pages. A higher one replaces the stream and starts at `from`.
    pub stream: u64,
    /// Log index at which the stream starts.
    pub from: Position,
    /// Bytes that may be sent in the stream.
    pub grant: u64,
}

/// Page of a learner's stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Number of the stream.
    pub stream: u64,
    /// Log index of the page's first entry, or of the next page.
    pub first: Position,
    /// Committed entries, grouped by epoch.
    pub runs: SmallVec<(Epoch, Batch), 1>,
    /// Bytes sent in the stream, those of this page included.
    pub sent: u64,
    /// Commit index known to the sender.
    pub committed: Position,
    /// Highest epoch known to the sender.
    pub epoch: Epoch,
    /// Leader of that epoch, if known.
    pub leader: Option<NodeId>,
    /// Snapshot to fetch, if the sender has compacted the next entries.
    pub gone: Option<SnapshotMeta>,
}

/// Fixed size that each message counts besides its bodies, in bytes. It limits empty commands as well.
pub(crate) const CHARGE: u64 = 64;

/// Returns the size of the bodies in a message or a record.
pub(crate) fn body_bytes<C: VisitBatches>(carrier: &C) -> u64 {
    let mut bytes = 0;
    carrier.batches(&mut |batch| bytes += batch.bytes());
    bytes
}

impl<M: Message> Message for Frame<M> {
    fn is_bulk(&self) -> bool {
        match &self.body {
            Body::Carried(messages) => messages.iter().any(Message::is_bulk),
            // These follow the entries to which they refer.
            Body::Hollow { .. } | Body::Probe => true,
            Body::Lend { pieces, .. } => !pieces.is_empty(),
            Body::Page(page) => !page.runs.is_empty(),
            Body::Ask(_) | Body::Pull(_) => false,
        }
    }

    fn heartbeat_kind(&self) -> Option<u8> {
        match &self.body {
            Body::Carried(messages) => messages.iter().find_map(Message::heartbeat_kind),
            _ => None,
        }
    }

    /// Returns the commit information of the content. The header's counters are in every frame and do not count.
    fn news(&self) -> CommitInfo {
        match &self.body {
            Body::Carried(messages) => {
                let mut news = messages.iter().map(Message::news);
                let first = news.next().unwrap_or(CommitInfo::Nothing);
                news.fold(
                    first,
                    |all, one| if all == one { all } else { CommitInfo::Also },
                )
            }
            Body::Hollow { message, .. } => message.news(),
            Body::Probe | Body::Ask(_) | Body::Lend { .. } | Body::Pull(_) | Body::Page(_) => {
                CommitInfo::Nothing
            }
        }
    }
}

impl<M: VisitBatches> VisitBatches for Frame<M> {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        match &self.body {
            Body::Carried(messages) => messages.iter().for_each(|one| one.batches(visit)),
            Body::Hollow { message, .. } => message.batches(visit),
            Body::Lend { pieces, .. } => pieces.iter().for_each(visit),
            Body::Page(page) => page.runs.iter().for_each(|(_, batch)| visit(batch)),
            Body::Probe | Body::Ask(_) | Body::Pull(_) => {}
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        match &mut self.body {
            Body::Carried(messages) => messages.iter_mut().for_each(|one| one.batches_mut(visit)),
            Body::Hollow { message, .. } => message.batches_mut(visit),
            Body::Lend { pieces, .. } => pieces.iter_mut().for_each(visit),
            Body::Page(page) => page.runs.iter_mut().for_each(|(_, batch)| visit(batch)),
            Body::Probe | Body::Ask(_) | Body::Pull(_) => {}
        }
    }
}

impl fmt::Display for FrameHeader {
    /// Leaves out counters that have not started.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} sent {}", self.flow, self.sent)?;
        if self.heard > Life::ZERO {
            write!(f, " done {} grant {}", self.done, self.grant)?;
        }
        Ok(())
    }
}

impl<M: fmt::Display> fmt::Display for Frame<M> {
    /// Writes one line for traces: the content, then the header.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            Body::Carried(messages) if messages.is_empty() => f.write_str("Fetch")?,
            Body::Carried(messages) => {
                for (index, message) in messages.iter().enumerate() {
                    let join = if index == 0 { "" } else { " + " };
                    write!(f, "{join}{message}")?;
                }
            }
            Body::Hollow { message, voids } => {
                write!(f, "Hollow {message}; lacks")?;
                voids.iter().try_for_each(|void| write!(f, " {void}"))?;
            }
            Body::Probe => f.write_str("Probe")?,
            Body::Ask(wants) => {
                f.write_str("Ask")?;
                wants.iter().try_for_each(|want| write!(f, " {want}"))?;
            }
            Body::Lend { number, pieces } if pieces.is_empty() => {
                write!(f, "Lend #{number}: not here")?;
            }
            Body::Lend { number, pieces } => {
                let bytes: u64 = pieces.iter().map(Batch::bytes).sum();
                write!(f, "Lend #{number}: {bytes} B")?;
            }
            Body::Pull(pull) => pull.fmt(f)?,
            Body::Page(page) => return page.fmt(f),
        }
        write!(f, " | {}", self.head)
    }
}

impl fmt::Display for MissingBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}+{} ({} B)",
            self.first,
            self.hollow.len(),
            self.hollow.bytes()
        )?;
        self.holder
            .map_or(Ok(()), |holder| write!(f, " of {holder}"))
    }
}

impl fmt::Display for BodyRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "#{}: {}+{} ({} B)",
            self.number, self.first, self.count, self.bytes
        )
    }
}

impl fmt::Display for Pull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Pull stream {} from {} grant {}",
            self.stream, self.from, self.grant
        )
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Page stream {} at {}", self.stream, self.first)?;
        let count: u64 = self.runs.iter().map(|(_, batch)| batch.len()).sum();
        write!(
            f,
            "+{count} sent {} chosen {} epoch {}",
            self.sent, self.committed, self.epoch
        )?;
        if let Some(meta) = self.gone {
            write!(f, " gone up to {}", meta.position)?;
        }
        Ok(())
    }
}
