//! Next steps as values, and the words that each reader gets for them.
//!
//! A finding has several steps if any one of them will do, and the least drastic comes first. A step
//! names hosts by number, because it may be read on any host, and without its cause. No step empties
//! a disk that may hold the last copy of anything.

use quorate_core::NodeId;

use super::finding::Reader;
use super::{Hosts, Loss};
use crate::LogId;

/// Words for a finding without a step.
pub(super) const WAIT: &str = "wait: the cluster sees to it";

/// Something that an operator can do about a finding.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    // Other findings have the steps.
    /// Those of the catalog.
    SeeCatalog,
    /// Those of these hosts, or of their copies.
    SeeHosts(Hosts),
    /// Those of the log's quorum.
    SeeQuorum,

    // Work on machines.
    Start(Hosts),
    /// Starts the host of the primary that is missing.
    StartPrimary,
    /// Starts a host with an empty directory under the id of the one that is missing.
    StartSubstitute,
    CheckLinks(Hosts),
    /// Finds out why the disk does not answer.
    CheckDisk(Hosts),
    AddSpace(Hosts),
    /// Gives the host fewer calls, or more processors.
    Relieve(Hosts),
    AddHost,
    /// Kills and starts a host once it is ok to stop.
    Restart(NodeId),
    /// Gives a host a new directory if it runs on an older copy, and the catalog serves on `later`.
    NewDirectory {
        host: NodeId,
        later: NodeId,
    },

    // Orders.
    Admit {
        host: NodeId,
        /// Address at which to add it. `None` for a member, and unless it has asked this host, too.
        address: Option<String>,
    },
    /// Drains a host that is dead.
    Drain(NodeId),
    Undrain(NodeId),
    Remove(NodeId),
    /// Names other hosts for a log.
    NameOtherHosts(LogId),
    RaiseCopies(Vec<LogId>),
    /// Switches a kind of machine to its latest version.
    Switch(String),
    Verify,
    DropUnfinished(LogId),

    // These may discard writes, and say so.
    /// Only if the silent hosts of the log are down.
    Promote {
        log: LogId,
        host: NodeId,
    },
    SkipFailing {
        log: LogId,
        hosts: Hosts,
    },
    SkipHanging {
        log: LogId,
        hosts: Hosts,
    },
    Rescue {
        log: LogId,
        loss: Loss,
    },
    RescueAll(Loss),
    Restore {
        log: LogId,
        empty: Hosts,
    },

    /// Work that needs the judgement of a person, such as the correction of a program.
    ByHand(String),
}

impl Step {
    /// Returns `true` if it only points to the steps of another finding.
    pub const fn is_waiting(&self) -> bool {
        matches!(self, Self::SeeCatalog | Self::SeeHosts(_) | Self::SeeQuorum)
    }

    /// Returns `true` if it is for a host that is not heard.
    pub(super) const fn is_for_silent_host(&self) -> bool {
        matches!(
            self,
            Self::Start(_) | Self::StartSubstitute | Self::CheckLinks(_) | Self::Drain(_)
        )
    }

    /// Returns the sentence for steps of which any will do. `None` if there are none.
    pub(super) fn sentence(steps: &[Self], reader: Reader) -> Option<String> {
        let mut started = None;
        let mut parts = Vec::new();
        for step in steps {
            parts.push(step.words(reader, started));
            if let Self::Start(hosts) = step {
                started = Some(hosts);
            }
        }
        (!parts.is_empty()).then(|| parts.join(", or "))
    }

    /// Returns shorter words if the step is about the hosts that an earlier one has `started`.
    fn words_after_start(&self, started: &Hosts) -> Option<&'static str> {
        match (self, &started.0[..]) {
            (Self::CheckLinks(hosts), [_]) if hosts == started => Some("check its links"),
            (Self::CheckLinks(hosts), _) if hosts == started => Some("check the links"),
            (Self::Drain(host), [one]) if host == one => Some("drain it if it is dead"),
            (Self::Remove(host), [one]) if host == one => Some("remove it"),
            _ => None,
        }
    }

    fn words(&self, reader: Reader, started: Option<&Hosts>) -> String {
        let own = match reader {
            Reader::Library => None,
            Reader::Server => self.for_server(),
            Reader::Console => self.for_console(),
        };
        own.or_else(|| Some(self.words_after_start(started?)?.to_owned()))
            .unwrap_or_else(|| self.for_library())
    }

    fn for_library(&self) -> String {
        match self {
            Self::SeeCatalog => "take the steps for the catalog".to_owned(),
            Self::SeeHosts(hosts) => {
                format!(
                    "take the steps for {hosts}, and first any for a lost quorum of the catalog"
                )
            }
            Self::SeeQuorum => "bring its quorum back first".to_owned(),
            Self::Start(hosts) => format!("start {hosts}"),
            Self::StartPrimary => "start the host of the former primary".to_owned(),
            Self::StartSubstitute => "start one under the missing id".to_owned(),
            Self::CheckLinks(hosts) => format!("check the links of {hosts}"),
            Self::CheckDisk(hosts) => format!("check the disk of {hosts}"),
            Self::AddSpace(hosts) => format!("add space on {hosts}"),
            Self::Relieve(hosts) => format!("send fewer calls, or give {hosts} more processors"),
            Self::AddHost => "add one more host".to_owned(),
            Self::Restart(host) => format!(
                "kill and restart host {host} once it is ok to stop, as a shutdown would wait for \
                 that thread"
            ),
            Self::NewDirectory { host, later } => format!(
                "keep the directory of host {later}, and open its page. If the catalog serves there, \
                 and host {host} runs on an older copy of a disk, give host {host} a new directory"
            ),
            Self::Admit { host, .. } => format!("remove that cause, or stop host {host}"),
            Self::Drain(host) => format!("drain host {host} if it is dead"),
            Self::Undrain(host) => format!("undrain host {host}"),
            Self::Remove(host) => format!("remove host {host}"),
            Self::NameOtherHosts(_) => "name other hosts".to_owned(),
            Self::RaiseCopies(_) => RAISE_COPIES.to_owned(),
            Self::Switch(_) => SWITCH.to_owned(),
            Self::Verify => {
                format!("{NO_DELETES}, and `Archive::verify` names the moments that are left")
            }
            Self::DropUnfinished(_) => "drop the unfinished log and restore it again".to_owned(),
            Self::Promote { host, .. } => format!(
                "promote the copy on host {host}, which may discard the writes that only the \
                 primary had. {NONE_RUNS}"
            ),
            Self::SkipFailing { hosts, .. } => format!(
                "{OTHER_HALTS}. Otherwise call `Cluster::skip_command`, which shows this command, \
                 and can restore the log without it. Or correct the state machine, and restart \
                 {hosts} with it, never two at once. Keep the directories: no data is lost"
            ),
            Self::SkipHanging { hosts, .. } => format!(
                "wait if the command is only slow. Otherwise call `Cluster::skip_command`, which \
                 shows it, and can restore the log without it. Or correct the state machine, and \
                 kill and restart {hosts} with it, never two at once"
            ),
            Self::Rescue { loss, .. } => format!(
                "{}, rescue the log: stop host {best}, save the log there with \
                 `Cluster::backup_stopped`, start host {best}, and call `restore_replacing`. That \
                 discards the writes that only the lost copies had",
                loss.warning(),
                best = loss.best
            ),
            Self::RescueAll(loss) => format!(
                "{}, rescue the logs into a new cluster: stop all hosts, save them with \
                 `Archive::save_stopped`, start hosts on new directories, and call `restore_all`",
                loss.warning()
            ),
            Self::Restore { empty, .. } => format!(
                "unless {empty} can get the former disks back, restore a backup, or rescue the log \
                 from the files that are left"
            ),
            Self::ByHand(words) => words.clone(),
        }
    }

    /// Returns the words with the server's flags and commands, where they differ.
    fn for_server(&self) -> Option<String> {
        Some(match self {
            Self::SeeHosts(hosts) => format!("take the steps for {hosts}"),
            Self::Undrain(host) => format!("order QUORATE DRAIN {host} OFF"),
            Self::Remove(host) => format!("order QUORATE REMOVE {host}"),
            Self::Promote { log, host } => {
                format!(
                    "promote the copy on host {host} with {} PROMOTE. {NONE_RUNS}",
                    order_for(*log)
                )
            }
            Self::SkipFailing { hosts, .. } => format!(
                "{OTHER_HALTS}. Otherwise correct the state machine so that it applies this \
                 command, and restart {hosts} with it, never two at once. Keep the directories: no \
                 data is lost"
            ),
            Self::SkipHanging { hosts, .. } => format!(
                "wait if the command is only slow. Otherwise correct the state machine, and kill \
                 and restart {hosts} with it, never two at once"
            ),
            Self::Rescue { log, loss } => format!(
                "{}, rescue the log: stop {kept}, save it with quorate-kv recover, then use restore \
                 --replace-shard {log}",
                loss.warning(),
                kept = loss.kept
            ),
            Self::RescueAll(loss) => format!(
                "{}, rescue the log into a new cluster: stop all hosts, and save each data set with \
                 quorate-kv recover --database on {kept}. Use quorate-kv restore on new directories \
                 for database 0, then create each other data set, and fill it with quorate-kv load",
                loss.warning(),
                kept = loss.kept
            ),
            _ => return None,
        })
    }

    /// Returns the words for a console, where they differ. `lines.rs` has the commands.
    fn for_console(&self) -> Option<String> {
        Some(match self {
            Self::Admit { host, .. } => format!(
                "if host {host} belongs to this cluster, admit it as the status of each member \
                 shows. Otherwise stop it"
            ),
            Self::Verify => {
                format!("{NO_DELETES}. Verify the archive to see the moments that are left")
            }
            Self::SkipFailing { hosts, .. } => format!(
                "{OTHER_HALTS}. Otherwise skip the command, which first shows it. Or restart \
                 {hosts} with a corrected release, never two at once. Keep the directories: no data \
                 is lost"
            ),
            Self::SkipHanging { hosts, .. } => format!(
                "wait if the command is only slow. Otherwise skip it, which first shows it. Or \
                 kill and restart {hosts} with a corrected release, never two at once"
            ),
            Self::Rescue { loss, .. } => format!(
                "{}: stop host {best}, rescue its logs, start it again, and restore this log. That \
                 discards the writes that only the lost copies had. The rescue fails for other logs \
                 that have no copy there",
                loss.warning(),
                best = loss.best
            ),
            Self::RescueAll(loss) => format!(
                "{}: stop all hosts, rescue the logs, move the directories of all hosts aside, \
                 start the hosts, and restore all logs. That discards the writes that only the lost \
                 copies had",
                loss.warning()
            ),
            Self::Restore { empty, .. } => format!(
                "unless {empty} can get the former disks back, restore the log. That discards the \
                 writes that were not archived"
            ),
            _ => return None,
        })
    }
}

const RAISE_COPIES: &str = "unless that is intended, set the number of copies to 3";
const SWITCH: &str =
    "switch to that version once you trust the release. Afterwards, no host can go back";
const NO_DELETES: &str = "see that no rule or program deletes in the store. The cluster uploads the \
                          present state again";

/// Condition of a promotion. A host that is cut off takes the others for dead, and its copy would
/// overwrite theirs.
const NONE_RUNS: &str = "First see that no silent host of the log still runs";

/// Steps for a copy that has halted through no fault of its command.
pub(super) const OTHER_HALTS: &str =
    "if that reason is a full disk, add space, and if it is a damaged file, wait for the repair";

/// Returns the start of a server's order for a log. Without the number of a shard, it would go to
/// the first log.
pub(super) fn order_for(log: LogId) -> String {
    match log {
        LogId::CATALOG => "QUORATE".to_owned(),
        shard => format!("QUORATE SHARD {shard}"),
    }
}

impl Loss {
    /// Returns the words that precede a rescue.
    fn warning(&self) -> String {
        let Self { empty, kept, .. } = self;
        format!(
            "keep the directory of {kept}, which has the remaining data. Unless {empty} can get the \
             former disks back"
        )
    }
}
