//! Messages between members.
//!
//! ```text
//! candidate              voter        leader                     follower
//!     │ PreVote            │             │ Append 5@2..9@2 prev 4@1   │
//!     ├───────────────────►│             ├───────────────────────────►│ persist
//!     │       PreVoteReply │             │ Append 10@2.. prev 9@2     │
//!     │◄───────────────────┤             ├───────────────────────────►│ persist
//!     │ (term+1 to disk)   │             │                            │ on disk
//!     │ RequestVote        │             │   Accepted verified matched│
//!     ├───────────────────►│             │◄───────────────────────────┤
//!     │  (vote to disk)    │             │ Commit (or the next Append)│
//!     │          VoteReply │             ├───────────────────────────►│ commit
//!     │◄───────────────────┤             │                            │
//!                                        │ Heartbeat round commit     │
//!  a log that does not fit:              ├───────────────────────────►│
//!     Append ► ◄ Rejected hint           │ HeartbeatReply round       │
//!  a log that is gone:                   │◄───────────────────────────┤
//!     Snapshot ► (fetched elsewhere) ◄ Accepted
//!  anything of a term that is over:      ◄ NewTerm
//! ```

use core::fmt;

use quorate_core::parts::ChainedLog;
use quorate_core::{
    Batch, BatchKind, CommitInfo, Configuration, Epoch, Position, SnapshotMeta, VisitBatches,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::term::POSITION_MAX;
use crate::{Configured, Point, Term};

/// One message. `term` is the sender's, unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in the next term. Promises nothing and changes no term (thesis
    /// 9.6).
    PreVote {
        /// The sender's term. It would campaign in the next.
        term: Term,
        /// Last entry of the sender's log.
        last: Point,
    },
    /// Answers [`Message::PreVote`].
    PreVoteReply {
        /// The voter's term. If it is higher, the candidate adopts it.
        term: Term,
        /// The term in which the candidate would campaign.
        campaign: Term,
        /// `true` if the voter would vote for it.
        granted: bool,
    },
    /// Asks for a vote (5.2).
    RequestVote {
        /// Term of the campaign.
        term: Term,
        /// Last entry of the sender's log.
        last: Point,
        /// `true` if the leader of the term before has asked the sender to campaign.
        transfer: bool,
    },
    /// Answers [`Message::RequestVote`].
    VoteReply {
        /// Term of the voter.
        term: Term,
        /// `true` if the candidate has this term's vote, which is on disk then.
        granted: bool,
    },
    /// Contains entries, or checks if the logs match up to `prev` (section 5.3).
    Append(Append),
    /// States that the follower's log agrees with the leader's so far.
    Accepted {
        /// Term of the follower.
        term: Term,
        /// The last position up to which the logs agree, as far as the follower has seen.
        verified: Position,
        /// The same, as far as it is on the follower's disk. The leader may count it.
        matched: Position,
    },
    /// States that the follower has no entry at `prev`, or one of another term.
    Rejected {
        /// Term of the follower.
        term: Term,
        /// The position asked for, which names the rejected [`Message::Append`].
        prev: Position,
        /// Last entry of the follower at or before that position whose term is not higher than the requested one.
        hint: Point,
    },
    /// States that the sender leads. Also carries a round of reads. Never evidence that logs match.
    Heartbeat {
        /// Term of the leader.
        term: Term,
        /// The leader's commit, or the last entry that this follower is known to have, whichever is lower.
        commit: Position,
        /// The newest round of reads. Zero: none yet.
        round: u64,
    },
    /// The answer to [`Message::Heartbeat`]. It repairs a lost [`Message::Append`] or [`Message::Accepted`].
    HeartbeatReply {
        /// Term of the follower.
        term: Term,
        /// Round of the heartbeat.
        round: u64,
        /// Same as in [`Message::Accepted`].
        verified: Position,
        /// Same as in [`Message::Accepted`].
        matched: Position,
    },
    /// States that the commit has advanced, if there are no entries to send that could. Not answered.
    Commit {
        /// Term of the leader.
        term: Term,
        /// Same as in [`Message::Heartbeat`].
        commit: Position,
    },
    /// Offers a snapshot instead of entries that are compacted. Carries no state itself.
    Snapshot {
        /// Term of the leader.
        term: Term,
        /// The snapshot to fetch.
        meta: SnapshotMeta,
        /// The last configuration that it includes. `None`: the one of each member's own config.
        configured: Option<Configured>,
    },
    /// Asks the receiver to campaign immediately, because the leader transfers leadership to it (section 3.10 of the
    /// thesis).
    TimeoutNow {
        /// Term of the leader.
        term: Term,
        /// The last entry of its log. A member with another ignores the message.
        last: Point,
    },
    /// States that the receiver's term is over.
    NewTerm {
        /// The present term.
        term: Term,
    },
}

/// Entries after `prev`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// Term of the leader.
    pub term: Term,
    /// Entry before the first one in this message.
    pub prev: Point,
    /// Commit index of the leader.
    pub commit: Position,
    /// The entries, without gaps and with terms that never fall. Empty: a question.
    pub runs: SmallVec<Run, 1>,
}

/// A batch and the term of its proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Term of all its entries.
    pub term: Term,
    /// Entries.
    pub batch: Batch,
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
    runs.iter().map(|run| (run.term.epoch(), run.batch.len()))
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
pub(crate) fn without(mut runs: SmallVec<Run, 1>, mut count: u64) -> SmallVec<Run, 1> {
    let mut whole = 0;
    while let Some(run) = runs.get_mut(whole).filter(|_| count > 0) {
        let length = run.batch.len();
        if count < length {
            run.batch = run.batch.slice(count, length);
            count = 0;
        } else {
            whole += 1;
            count -= length;
        }
    }
    if whole > 0 {
        runs.drain(..whole);
    }
    runs
}

impl Message {
    /// Returns the sender's term.
    pub const fn term(&self) -> Term {
        match self {
            Self::PreVote { term, .. }
            | Self::PreVoteReply { term, .. }
            | Self::RequestVote { term, .. }
            | Self::VoteReply { term, .. }
            | Self::Append(Append { term, .. })
            | Self::Accepted { term, .. }
            | Self::Rejected { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::HeartbeatReply { term, .. }
            | Self::Commit { term, .. }
            | Self::Snapshot { term, .. }
            | Self::TimeoutNow { term, .. }
            | Self::NewTerm { term } => *term,
        }
    }

    /// Returns `true` if the message is taken from any sender.
    ///
    /// A member's own configuration may be older than the sender's (Raft 6), by which that one is a leader or might become
    /// one. The candidate judges whether a vote counts.
    pub(crate) const fn is_heard_from_strangers(&self) -> bool {
        match self {
            Self::PreVote { .. }
            | Self::RequestVote { .. }
            | Self::Append(_)
            | Self::Heartbeat { .. }
            | Self::Commit { .. }
            | Self::Snapshot { .. }
            | Self::TimeoutNow { .. } => true,
            Self::PreVoteReply { .. }
            | Self::VoteReply { .. }
            | Self::Accepted { .. }
            | Self::Rejected { .. }
            | Self::HeartbeatReply { .. }
            | Self::NewTerm { .. } => false,
        }
    }

    /// Returns `true` if a correct member can have sent this: numbers are within limits, and terms are in order.
    ///
    /// Other messages come from a faulty or malicious peer. After this check, no code needs to consider overflows.
    pub(crate) fn is_sane(&self) -> bool {
        let bounded = |position: Position| position <= POSITION_MAX;
        self.term() <= Term::MAX
            && match self {
                Self::PreVote { last, term }
                | Self::RequestVote { last, term, .. }
                | Self::TimeoutNow { last, term } => last.is_sane() && last.term <= *term,
                Self::PreVoteReply { campaign, .. } => *campaign <= Term::MAX,
                Self::VoteReply { .. } | Self::NewTerm { .. } => true,
                Self::Append(append) => append.is_sane(),
                Self::Accepted {
                    verified, matched, ..
                }
                | Self::HeartbeatReply {
                    verified, matched, ..
                } => matched <= verified && bounded(*verified),
                Self::Rejected { prev, hint, .. } => bounded(*prev) && hint.is_sane(),
                Self::Heartbeat { term, commit, .. } | Self::Commit { term, commit } => {
                    *term > Term::ZERO && bounded(*commit)
                }
                Self::Snapshot {
                    term,
                    meta,
                    configured,
                } => {
                    let last = Point::from(*meta);
                    last.is_sane()
                        && last != Point::START
                        && last.term <= *term
                        && meta.epoch == last.term.epoch()
                        && configured.as_ref().is_none_or(|one| one.is_before(last))
                }
            }
    }
}

impl Append {
    fn is_sane(&self) -> bool {
        let mut before = self.prev.term.max(Term(1));
        let mut end = self.prev.position.get();
        self.prev.is_sane()
            && self.prev.term <= self.term
            && self.term > Term::ZERO
            && self.commit <= POSITION_MAX
            && self.runs.iter().all(|run| {
                let length = run.batch.len();
                let ordered = before <= run.term && run.term <= self.term;
                before = run.term;
                end = end.saturating_add(length);
                ordered && run.is_sane() && run.batch.label().sequence.checked_add(length).is_some()
            })
            && end <= POSITION_MAX.get()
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
    /// Writes one line for traces: the sender's term first, entries as `first@term..last@term`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{} ", self.term())?;
        match self {
            Self::PreVote { last, .. } => write!(f, "PreVote last {last}"),
            Self::PreVoteReply {
                campaign, granted, ..
            } => write!(f, "PreVoteReply for t{campaign} {}", yes(*granted)),
            Self::RequestVote { last, transfer, .. } => {
                let why = if *transfer { " for a transfer" } else { "" };
                write!(f, "RequestVote last {last}{why}")
            }
            Self::TimeoutNow { last, .. } => write!(f, "TimeoutNow last {last}"),
            Self::VoteReply { granted, .. } => write!(f, "VoteReply {}", yes(*granted)),
            Self::Append(append) => {
                f.write_str("Append ")?;
                write_runs(f, append.prev.position, &append.runs)?;
                write!(f, " prev {} commit {}", append.prev, append.commit)
            }
            Self::Accepted {
                verified, matched, ..
            } => write!(f, "Accepted verified {verified} matched {matched}"),
            Self::Rejected { prev, hint, .. } => write!(f, "Rejected prev {prev} hint {hint}"),
            Self::Heartbeat { commit, round, .. } => {
                write!(f, "Heartbeat commit {commit} round {round}")
            }
            Self::HeartbeatReply {
                round,
                verified,
                matched,
                ..
            } => write!(
                f,
                "HeartbeatReply round {round} verified {verified} matched {matched}"
            ),
            Self::Commit { commit, .. } => write!(f, "Commit {commit}"),
            Self::Snapshot {
                meta, configured, ..
            } => {
                write!(f, "Snapshot {}", Point::from(*meta))?;
                write_configured(f, configured.as_ref())
            }
            Self::NewTerm { .. } => f.write_str("NewTerm"),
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

fn yes(granted: bool) -> &'static str {
    if granted { "yes" } else { "no" }
}

/// Writes runs as `first@term..last@term`, one range for each term.
pub(crate) fn write_runs(f: &mut fmt::Formatter<'_>, prev: Position, runs: &[Run]) -> fmt::Result {
    if runs.is_empty() {
        return f.write_str("nothing");
    }
    let mut first = prev.next();
    for (index, group) in runs.chunk_by(|a, b| a.term == b.term).enumerate() {
        let term = group[0].term;
        let last = first.plus(length(group)).prev();
        let space = if index == 0 { "" } else { " " };
        if first == last {
            write!(f, "{space}{first}@{term}")?;
        } else {
            write!(f, "{space}{first}@{term}..{last}@{term}")?;
        }
        first = last.next();
    }
    Ok(())
}

/// Returns the part of an append after the log's base. Everything before the base is committed, so it matches.
pub(crate) fn behind_base(
    log: &ChainedLog,
    prev: Point,
    runs: SmallVec<Run, 1>,
) -> (Point, SmallVec<Run, 1>) {
    let base = Point::from(log.base());
    if prev.position >= base.position {
        return (prev, runs);
    }
    let skip = base.position.get() - prev.position.get();
    (base, without(runs, skip))
}
