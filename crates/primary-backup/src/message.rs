//! Messages between members.
//!
//! ```text
//! primary                    backup       to be promoted              member
//!    │ Append 5..9 prev 4       │              │ Inquire (no promise)    │
//!    ├─────────────────────────►│ persist      ├────────────────────────►│ (a primary pauses)
//!    │ Append 10.. prev 9       │              │             Position    │
//!    ├─────────────────────────►│ persist      │◄────────────────────────┤
//!    │                          │ on disk      │ (its epoch to disk)     │
//!    │     Accepted holding     │              │ Fence                   │
//!    │◄─────────────────────────┤              ├────────────────────────►│
//!    │ Commit (or next Append)  │              │                         │ (epoch to disk)
//!    ├─────────────────────────►│ commit       │             Position    │
//!    │ Heartbeat round          │              │◄────────────────────────┤
//!    ├─────────────────────────►│              │ (appointed to disk), then Heartbeat, Append
//!    │ HeartbeatReply holding   │
//!    │◄─────────────────────────┤   a log that does not fit:        Append ► ◄ Missing hint
//!                                   a log that is gone, or a state that holds what is lost:
//!                                      Snapshot ► (fetched elsewhere) ◄ Accepted
//!                                   another is to be primary, and has everything:
//!                                      Handover ► (then as to be promoted: Inquire, Fence)
//!                                   anything of an epoch that is over: ◄ NewEpoch
//! ```

use core::fmt;

use quorate_core::parts::ChainedLog;
use quorate_core::{
    Batch, BatchKind, CommitInfo, Configuration, Epoch, Position, SnapshotMeta, VisitBatches,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::epoch::{NOBODY, Named, POSITION_MAX, is_sane};
use crate::{Configured, Point};

/// One message. `epoch` is the highest that the sender has agreed to, unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Entries, or a check whether the logs match up to `prev`. Sent only by the primary of `epoch`.
    Append(Append),
    /// States that the sender is primary. Also carries a round of reads. Only from the primary of `epoch`.
    Heartbeat {
        /// Epoch of the primary.
        epoch: Epoch,
        /// The primary's commit, or the last entry that this backup is known to have, whichever is lower.
        commit: Position,
        /// Last position of the primary.
        last: Position,
        /// The newest round of reads. Zero: none yet.
        round: u64,
    },
    /// States that the commit has advanced, if there are no entries to send that could. Only from the primary of `epoch`.
    Commit {
        /// Epoch of the primary.
        epoch: Epoch,
        /// See [`Message::Heartbeat`].
        commit: Position,
    },
    /// Offers a snapshot, because the next entries are compacted, or the backup's state has entries that are lost. Only
    /// from the primary of `epoch`.
    Snapshot {
        /// Epoch of the primary.
        epoch: Epoch,
        /// The snapshot to fetch.
        meta: SnapshotMeta,
        /// `true` if the backup's committed entries are not the primary's.
        lost: bool,
        /// The last configuration that it includes. `None`: the one of each member's own config.
        configured: Option<Configured>,
    },
    /// Asks the receiver to take over as primary, because it has the whole log up to `last`. The sender accepts no proposals
    /// for a while. Sent only by the primary of `epoch`, also if it has restarted and is behind.
    Handover {
        /// Epoch of the primary.
        epoch: Epoch,
        /// Last entry of the primary, or of the receiver if that has more.
        last: Point,
    },
    /// States that the backup's log agrees with the primary's so far.
    Accepted {
        /// Epoch of the backup.
        epoch: Epoch,
        /// The entries that it has.
        holding: Holding,
    },
    /// States that the backup has no entry at `prev`, or one of another epoch. From the primary: the backup had confirmed that
    /// entry and has lost it.
    Missing(Missing),
    /// The answer to [`Message::Heartbeat`]. It repairs a lost [`Message::Append`] or [`Message::Accepted`].
    HeartbeatReply {
        /// Epoch of the backup.
        epoch: Epoch,
        /// Round of the heartbeat.
        round: u64,
        /// The entries that it has.
        holding: Holding,
    },
    /// Asks for the last entry before a promotion. Promises nothing.
    Inquire {
        /// The epoch in which the sender would lead. No member has agreed to it yet.
        epoch: Epoch,
    },
    /// Asks the receiver to take nothing of any lower epoch any more, and to state its last entry.
    Fence {
        /// The epoch in which the sender is about to lead.
        epoch: Epoch,
    },
    /// Answers [`Message::Inquire`] and [`Message::Fence`].
    Position {
        /// The sender's epoch. That of a [`Message::Fence`] is on disk.
        epoch: Epoch,
        /// Epoch in the question.
        asked: Epoch,
        /// Last entry of the sender.
        last: Point,
    },
    /// States that the receiver's epoch is over.
    NewEpoch {
        /// The present epoch.
        epoch: Epoch,
    },
}

/// Entries after `prev`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// Epoch of the primary.
    pub epoch: Epoch,
    /// Entry before the first one.
    pub prev: Point,
    /// Commit index of the primary.
    pub commit: Position,
    /// The entries, without gaps and with epochs that never fall. Empty: a question.
    pub runs: SmallVec<Run, 1>,
}

/// Batch with the epoch in which it was proposed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Epoch of all its entries.
    pub epoch: Epoch,
    /// Entries.
    pub batch: Batch,
}

/// The entries of the primary's log that a backup has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The last position up to which the logs agree, as far as the backup has seen.
    pub verified: Position,
    /// The same, as far as it is on the backup's disk. The primary may count it.
    pub matched: Position,
    /// Set if the backup's state has entries that are lost. Only a snapshot beyond this position can replace it.
    pub void: Option<Position>,
}

/// The answer to an append that does not fit the backup's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// Epoch of the backup.
    pub epoch: Epoch,
    /// The position asked for, which names the rejected [`Message::Append`].
    pub prev: Position,
    /// Last entry of the backup at or before `prev` whose epoch is not higher than requested, or its base.
    pub hint: Point,
    /// Last compacted position of the backup.
    pub base: Position,
    /// Only a snapshot beyond this position can replace the backup's state.
    pub floor: Position,
}

impl Append {
    /// Returns the last position in it.
    pub fn end(&self) -> Position {
        self.prev.position.plus(length(&self.runs))
    }

    fn is_sane(&self) -> bool {
        let mut before = self.prev.epoch;
        let mut end = self.prev.position.get();
        self.prev.is_sane()
            && self.prev.epoch <= self.epoch
            && self.commit <= POSITION_MAX
            && self.runs.iter().all(|run| {
                let length = run.batch.len();
                let ordered = before <= run.epoch && run.epoch <= self.epoch;
                before = run.epoch;
                end = end.saturating_add(length);
                let labelled = run.batch.label().sequence.checked_add(length).is_some();
                ordered && run.epoch != NOBODY && is_sane(run.epoch) && labelled && run.is_sane()
            })
            && end <= POSITION_MAX.get()
    }
}

impl Run {
    /// Returns the configuration that it states, if any.
    pub(crate) fn configured(&self) -> Option<Configuration> {
        self.batch.configured()
    }

    /// Returns `true` unless this claims to be a configuration and is none, or takes more than one position.
    pub(crate) fn is_sane(&self) -> bool {
        self.batch.kind() != BatchKind::Configuration
            || (self.batch.len() == 1 && self.configured().is_some())
    }
}

/// Returns epoch and length of each run.
pub(crate) fn spans(runs: &[Run]) -> impl Iterator<Item = (Epoch, u64)> {
    runs.iter().map(|run| (run.epoch, run.batch.len()))
}

/// Returns the number of positions that these take.
pub(crate) fn length(runs: &[Run]) -> u64 {
    runs.iter().map(|run| run.batch.len()).sum()
}

/// Returns the first `count` positions of these.
pub(crate) fn first(mut runs: SmallVec<Run, 1>, mut count: u64) -> SmallVec<Run, 1> {
    runs.retain_mut(|run| {
        let taken = run.batch.len().min(count);
        if taken > 0 && taken < run.batch.len() {
            run.batch = run.batch.slice(0, taken);
        }
        count -= taken;
        taken > 0
    });
    runs
}

/// Returns these without their first `count` positions.
pub(crate) fn without(runs: SmallVec<Run, 1>, mut count: u64) -> SmallVec<Run, 1> {
    let mut rest = SmallVec::new();
    for mut run in runs {
        let length = run.batch.len();
        let skip = count.min(length);
        count -= skip;
        if skip == length {
            continue;
        }
        if skip > 0 {
            run.batch = run.batch.slice(skip, length);
        }
        rest.push(run);
    }
    rest
}

impl Message {
    /// Returns the sender's epoch, or that of a [`Message::Inquire`].
    pub const fn epoch(&self) -> Epoch {
        match self {
            Self::Append(Append { epoch, .. })
            | Self::Heartbeat { epoch, .. }
            | Self::Commit { epoch, .. }
            | Self::Snapshot { epoch, .. }
            | Self::Handover { epoch, .. }
            | Self::Accepted { epoch, .. }
            | Self::Missing(Missing { epoch, .. })
            | Self::HeartbeatReply { epoch, .. }
            | Self::Inquire { epoch }
            | Self::Fence { epoch }
            | Self::Position { epoch, .. }
            | Self::NewEpoch { epoch } => *epoch,
        }
    }

    /// Returns `true` if only the member in the epoch may send this message.
    ///
    /// Such messages are accepted even from unlisted peers. A member that is behind does not know the configuration in which
    /// the sender is or becomes primary. Answers that are counted are accepted only from members.
    pub(crate) const fn is_of_owner(&self) -> bool {
        match self {
            Self::Append(_)
            | Self::Heartbeat { .. }
            | Self::Commit { .. }
            | Self::Snapshot { .. }
            | Self::Handover { .. }
            | Self::Inquire { .. }
            | Self::Fence { .. } => true,
            Self::Accepted { .. }
            | Self::Missing(_)
            | Self::HeartbeatReply { .. }
            | Self::Position { .. }
            | Self::NewEpoch { .. } => false,
        }
    }

    /// Returns `true` if a correct member can have sent this message.
    ///
    /// Others come from a faulty peer and are ignored. All code after this check can rely on ordered epochs and on numbers
    /// that do not overflow.
    pub(crate) fn is_sane(&self) -> bool {
        let bounded = |position: Position| position <= POSITION_MAX;
        let epoch = self.epoch();
        let known = epoch != NOBODY;
        is_sane(epoch)
            && match self {
                Self::Append(append) => known && append.is_sane(),
                Self::Heartbeat { commit, last, .. } => known && commit <= last && bounded(*last),
                Self::Commit { commit, .. } => known && bounded(*commit),
                Self::Snapshot {
                    meta, configured, ..
                } => {
                    let last = Point::from(*meta);
                    let told = configured.as_ref().is_none_or(|one| one.is_within(last));
                    known && last.is_sane() && last != Point::START && last.epoch <= epoch && told
                }
                Self::Handover { last, .. } => known && last.is_sane() && last.epoch <= epoch,
                Self::Accepted { holding, .. } | Self::HeartbeatReply { holding, .. } => {
                    holding.matched <= holding.verified
                        && bounded(holding.verified)
                        && holding.void.is_none_or(bounded)
                }
                Self::Missing(missing) => {
                    let Missing {
                        prev, base, floor, ..
                    } = missing;
                    missing.hint.is_sane() && bounded(*prev) && base <= floor && bounded(*floor)
                }
                Self::Inquire { .. } | Self::Fence { .. } | Self::NewEpoch { .. } => known,
                Self::Position { asked, last, .. } => {
                    is_sane(*asked) && last.is_sane() && last.epoch <= epoch
                }
            }
    }
}

impl quorate_core::Message for Message {
    fn heartbeat_kind(&self) -> Option<u8> {
        match self {
            Self::Heartbeat { .. } | Self::HeartbeatReply { .. } => Some(0),
            _ => None,
        }
    }

    fn is_bulk(&self) -> bool {
        matches!(self, Self::Append(append) if !append.runs.is_empty())
    }

    fn first(&self) -> Option<Position> {
        match self {
            Self::Append(append) if !append.runs.is_empty() => {
                append.prev.position.get().checked_add(1).map(Position)
            }
            _ => None,
        }
    }

    fn news(&self) -> CommitInfo {
        match self {
            Self::Commit { .. } => CommitInfo::Only,
            Self::Append(append) if !append.runs.is_empty() => CommitInfo::Also,
            Self::Heartbeat { .. } => CommitInfo::Also,
            _ => CommitInfo::Nothing,
        }
    }
}

impl VisitBatches for Message {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        if let Self::Append(append) = self {
            append.runs.iter().for_each(|run| visit(&run.batch));
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        if let Self::Append(append) = self {
            append.runs.iter_mut().for_each(|run| visit(&mut run.batch));
        }
    }
}

impl fmt::Display for Message {
    /// Writes one line for traces: the sender's epoch first, entries as `first..last@epoch`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{} ", Named(self.epoch()))?;
        match self {
            Self::Append(append) => {
                f.write_str("Append ")?;
                write_runs(f, append.prev.position, &append.runs)?;
                write!(f, " prev {} commit {}", append.prev, append.commit)
            }
            Self::Heartbeat {
                commit,
                last,
                round,
                ..
            } => write!(f, "Heartbeat commit {commit} last {last} round {round}"),
            Self::Commit { commit, .. } => write!(f, "Commit {commit}"),
            Self::Snapshot {
                meta,
                lost,
                configured,
                ..
            } => {
                let lost = if *lost { " lost" } else { "" };
                write!(f, "Snapshot {}{lost}", Point::from(*meta))?;
                write_configured(f, configured.as_ref())
            }
            Self::Handover { last, .. } => write!(f, "Handover last {last}"),
            Self::Accepted { holding, .. } => write!(f, "Accepted {holding}"),
            Self::Missing(Missing {
                prev,
                hint,
                base,
                floor,
                ..
            }) => write!(
                f,
                "Missing prev {prev} hint {hint} base {base} floor {floor}"
            ),
            Self::HeartbeatReply { round, holding, .. } => {
                write!(f, "HeartbeatReply round {round} {holding}")
            }
            Self::Inquire { .. } => f.write_str("Inquire"),
            Self::Fence { .. } => f.write_str("Fence"),
            Self::Position { asked, last, .. } => {
                write!(f, "Position for e{} last {last}", Named(*asked))
            }
            Self::NewEpoch { .. } => f.write_str("NewEpoch"),
        }
    }
}

impl fmt::Display for Holding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "verified {} matched {}", self.verified, self.matched)?;
        match self.void {
            Some(void) => write!(f, " void {void}"),
            None => Ok(()),
        }
    }
}

/// Writes the configuration at the end of a line, if there is one.
pub(crate) fn write_configured(
    f: &mut fmt::Formatter<'_>,
    configured: Option<&Configured>,
) -> fmt::Result {
    match configured {
        Some(Configured { at, configuration }) => write!(f, " members {configuration} at {at}"),
        None => Ok(()),
    }
}

/// Writes runs as `first..last@epoch`, one range for each epoch.
pub(crate) fn write_runs(f: &mut fmt::Formatter<'_>, prev: Position, runs: &[Run]) -> fmt::Result {
    if runs.is_empty() {
        return f.write_str("nothing");
    }
    let mut first = prev.next();
    for (index, group) in runs.chunk_by(|a, b| a.epoch == b.epoch).enumerate() {
        let epoch = Named(group[0].epoch);
        let last = first.plus(length(group)).prev();
        let space = if index == 0 { "" } else { " " };
        if first == last {
            write!(f, "{space}{first}@{epoch}")?;
        } else {
            write!(f, "{space}{first}..{last}@{epoch}")?;
        }
        first = last.next();
    }
    Ok(())
}

/// Returns the part of an append after the log's base, or `None` if it ends before the base or has another entry there.
pub(crate) fn behind_base(
    log: &ChainedLog,
    prev: Point,
    runs: SmallVec<Run, 1>,
) -> Option<(Point, SmallVec<Run, 1>)> {
    let base = Point::from(log.base());
    if prev.position >= base.position {
        return Some((prev, runs));
    }
    let skip = base.position.get() - prev.position.get();
    let mut end = 0;
    let there = runs.iter().find(|run| {
        end += run.batch.len();
        end >= skip
    })?;
    (there.epoch == base.epoch).then(|| (base, without(runs, skip)))
}
