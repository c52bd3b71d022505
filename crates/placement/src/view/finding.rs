//! Findings: what is wrong, and whose trouble it is. They hold data, and `words.rs` has their words.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Policy};

use super::wording::Reader;
use super::{CommandLine, Wording};
use crate::trouble::Trouble;
use crate::{Goal, LogId};

/// Something that an operator should know. It prints as what is wrong, with the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    #[doc(hidden)]
    pub about: Subject,
    #[doc(hidden)]
    pub cause: Cause,
    /// Its urgency.
    pub level: Level,
    /// Goal that a log misses because of it.
    pub goal: Option<Goal>,
    /// Commands that take its next step. Only a host with a console has any.
    pub commands: Vec<CommandLine>,
    #[doc(hidden)]
    pub remedy: Option<Remedy>,
    pub(crate) reader: Reader,
    /// `true` if it is about a host that is known to run.
    pub(crate) is_host_running: bool,
}

/// The one whose trouble a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    /// The cluster as a whole.
    Cluster,
    /// One host, with all its copies.
    Host(NodeId),
    /// The copy of a log on one host.
    Copy(LogId, NodeId),
    /// One log, on all its hosts.
    Log(LogId),
}

/// Urgency of a finding. Later variants are more urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Level {
    /// No data and no service is at risk.
    Note,
    /// Data or service is at risk.
    Degraded,
    /// A log takes no writes.
    Down,
}

/// Hosts in a sentence, such as "hosts 2 3".
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hosts(pub Vec<NodeId>);

/// Copies of a log that has lost its quorum for good.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Loss {
    /// Hosts that say that they have lost the data.
    pub empty: Hosts,
    /// Hosts that may still have it.
    pub kept: Hosts,
    /// The one of those that has the most entries, as far as they have told.
    pub best: NodeId,
}

/// Cause of a finding.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(
    missing_docs,
    reason = "the table in `view/words.rs` has the words for each"
)]
pub enum Cause {
    /// The copy on this host has a trouble.
    Copy(NodeId, Trouble),
    /// The copies on these hosts have one that their log brings about.
    Shared(Hosts, Trouble),

    // A log takes no writes.
    Founding,
    FounderStarts(NodeId),
    FewFounders {
        needed: usize,
        kind: String,
    },
    Restoring,
    RestorerSilent(NodeId),
    RestoreUnconfirmed(String),
    NoQuorum {
        needed: usize,
        present: usize,
        missing: Hosts,
        are_silent: bool,
    },
    AllSilent {
        needed: usize,
        missing: Hosts,
    },
    QuorumLost {
        needed: usize,
        present: usize,
        loss: Loss,
    },
    CatalogLost {
        needed: usize,
        present: usize,
        loss: Loss,
    },
    AllCopiesLost {
        needed: usize,
        empty: Hosts,
    },
    Blocked {
        leader: NodeId,
    },
    OutOfReach {
        host: NodeId,
        leader: NodeId,
    },
    Electing,
    NoPrimary {
        best: Option<NodeId>,
    },
    HearsNoLeader {
        host: NodeId,
        is_learner: bool,
        policy: Policy,
    },
    SealAwaitsCatalog,
    SealAwaitsCopies,
    RivalSeals(Hosts),
    NothingApplied,
    ReplacementCutOff,
    AwaitsCatalog,
    LacksCatalog(NodeId),

    // A log is not as it should be.
    Drained(NodeId),
    Dead(NodeId),
    CannotTake(NodeId),
    OtherHostsNamed,
    ManyCopies {
        present: usize,
        wanted: usize,
    },
    FewCopies {
        present: usize,
        wanted: usize,
    },
    CrowdedZone(String),
    LacksReader {
        zone: Option<String>,
    },
    SpareReader,
    ReadersOfSoleVoter,
    Moving {
        why: String,
        to: Hosts,
        percent: u8,
    },
    MoveUndone(String),
    Leaving(NodeId),
    OtherLeader {
        preferred: NodeId,
    },
    NotSwitched {
        version: u16,
    },
    PolicyWaits {
        wanted: Policy,
        why: String,
    },
    PolicyQueued(Policy),
    PolicyChanging(Policy),
    LeaderLacksPolicy(Policy),

    // Hosts and their programs.
    Full(NodeId),
    DroppedLogHangs(NodeId),
    NotAdded {
        host: NodeId,
        /// Address at which to add it. `None` for a member, and unless it has asked this host, too.
        address: Option<String>,
        why: String,
    },
    Refusal {
        hosts: Hosts,
        why: String,
    },
    CutOffFromCatalog {
        host: NodeId,
        leader: NodeId,
    },
    OlderCatalog {
        host: NodeId,
        later: NodeId,
    },
    Unconfirmed(NodeId),
    AwaitsSeed {
        host: NodeId,
        seed: NodeId,
    },
    AwaitsCall(NodeId),
    AwaitsInit(NodeId),
    AwaitsRestore(NodeId),
    AwaitsArchive {
        host: NodeId,
        why: String,
    },
    Reserved {
        count: usize,
        first: String,
    },
    OutdatedProgram {
        kind: String,
        version: u16,
        hosts: Hosts,
    },
    SwitchWaits {
        kind: String,
        version: u16,
        hosts: Hosts,
    },
    SwitchDue {
        kind: String,
        version: u16,
    },
    /// No copy needs this former version. The archive keeps moments for `archived_hours`, which
    /// is zero without one.
    FormerUnneeded {
        kind: String,
        version: u16,
        archived_hours: u64,
    },
    /// These hosts are refused, because their release is too old.
    OlderRelease(Hosts),
    SettingsDiffer(String),
    NoLeases {
        log: String,
        hosts: Hosts,
    },
    SingleCopies {
        logs: String,
        /// The logs that the sentence names.
        named: Vec<LogId>,
        lacks_host: bool,
    },
    TwoCopies {
        logs: String,
        named: Vec<LogId>,
        /// Host that is drained, if too few are active.
        drained: Option<NodeId>,
        lacks_host: bool,
    },
    ManyLogs {
        present: usize,
        most: usize,
    },
    HostGone(NodeId),
    HostEmptied(NodeId),

    // Only the key-value server has these.
    InheritedCatalog,
    FrozenSlots {
        host: NodeId,
        slots: String,
    },
    PortTaken {
        host: NodeId,
        database: u16,
        why: String,
    },
    ShardNeed {
        goal: &'static str,
        need: String,
        undone: Option<String>,
    },
    HostEmptying {
        host: NodeId,
        is_leaving: bool,
    },
}

/// Answer of the cluster to a cause, or its obstacle. Later variants ask more of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(
    missing_docs,
    reason = "the table in `view/words.rs` has the words for each"
)]
pub enum Remedy {
    Queued,
    AwaitsCopies,
    ReplacesHost(Duration),
    ReplacesCopy(Duration),
    Unmanaged(NodeId),
    NoReplacement(NodeId),
    Braked(NodeId),
    /// The same, while too few hosts are active for a drain.
    BrakedAmongFew(NodeId),
    NoQuorumToReplace(NodeId),
    NoHost,
    NoTwoHosts,
    NoHostForReader,
    NoQuorum,
    UnfitLeader,
    NeedsAllHosts,
    SilentNewcomer(NodeId),
    Promotion(NodeId),
    AwaitsRescue,
}

/// Goal that a log misses, with the cause.
#[derive(Clone, Debug)]
pub(crate) struct Unmet {
    pub(crate) goal: Goal,
    pub(crate) cause: Cause,
    pub(crate) remedy: Option<Remedy>,
}

impl Goal {
    pub(crate) const fn unmet(self, cause: Cause) -> Unmet {
        Unmet {
            goal: self,
            cause,
            remedy: None,
        }
    }
}

impl Unmet {
    pub(crate) fn with(mut self, remedy: impl Into<Option<Remedy>>) -> Self {
        self.remedy = remedy.into();
        self
    }
}

impl Finding {
    /// Returns the name of its cause, such as `no_quorum`. Unlike its words, that never changes.
    pub fn name(&self) -> &'static str {
        self.cause.name()
    }

    /// Returns the log that it is about.
    pub const fn log(&self) -> Option<LogId> {
        self.about.log()
    }

    /// Returns the host that it is about. With a log, it is about the copy on that host.
    pub const fn host(&self) -> Option<NodeId> {
        self.about.host()
    }

    /// Returns `true` if its log stays down until it is restored from what is left of it.
    pub const fn needs_rescue(&self) -> bool {
        self.cause.needs_rescue()
    }

    /// Returns the same finding in the words of a front end.
    #[doc(hidden)]
    pub fn worded(mut self, wording: Arc<dyn Wording>) -> Self {
        self.reader = Reader(Some(wording));
        self
    }

    /// Creates a finding with plain words.
    #[doc(hidden)]
    pub const fn new(about: Subject, cause: Cause, level: Level) -> Self {
        Self {
            about,
            cause,
            level,
            goal: None,
            commands: Vec::new(),
            remedy: None,
            reader: Reader(None),
            is_host_running: false,
        }
    }

    /// Returns its trouble, if it is one of copies.
    #[doc(hidden)]
    pub const fn trouble(&self) -> Option<&Trouble> {
        match &self.cause {
            Cause::Copy(_, trouble) | Cause::Shared(_, trouble) => Some(trouble),
            _ => None,
        }
    }
}

impl Cause {
    /// Returns the one whose trouble it is, if it was found in `log`.
    pub(super) const fn subject(&self, log: LogId) -> Subject {
        match self {
            Self::Copy(host, trouble) if trouble.is_of_host() => Subject::Host(*host),
            Self::Copy(host, _) => Subject::Copy(log, *host),
            _ => Subject::Log(log),
        }
    }

    /// Returns `true` if a log stays down until it is restored from what is left of it.
    pub const fn needs_rescue(&self) -> bool {
        matches!(
            self,
            Self::QuorumLost { .. }
                | Self::CatalogLost { .. }
                | Self::AllCopiesLost { .. }
                | Self::RivalSeals(_)
        )
    }
}

impl Subject {
    /// Returns the log, if it is one or a copy of one.
    pub const fn log(self) -> Option<LogId> {
        match self {
            Self::Copy(log, _) | Self::Log(log) => Some(log),
            Self::Cluster | Self::Host(_) => None,
        }
    }

    /// Returns the host, if it is one or a copy on one.
    pub const fn host(self) -> Option<NodeId> {
        match self {
            Self::Copy(_, host) | Self::Host(host) => Some(host),
            Self::Cluster | Self::Log(_) => None,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Note => "note",
            Self::Degraded => "degraded",
            Self::Down => "down",
        })
    }
}

impl Hosts {
    /// Returns `None` if there are none.
    pub(super) fn some(hosts: Vec<NodeId>) -> Option<Self> {
        (!hosts.is_empty()).then_some(Self(hosts))
    }
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0.len() {
            // A copy that does not open cannot name its voters.
            0 => "its hosts",
            1 => "host",
            _ => "hosts",
        })?;
        self.0.iter().try_for_each(|host| write!(f, " {host}"))
    }
}
