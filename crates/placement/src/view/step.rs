//! Next steps as values, and their plain words.
//!
//! A finding has several steps if any one of them will do, and the least drastic comes first. A step
//! names hosts by number, because it may be read on any host, and without its cause. No step empties
//! a disk that may hold the last copy of anything.

use quorate_core::NodeId;

use super::wording::Reader;
use super::{Hosts, Loss};
use crate::LogId;

/// Words for a finding without a step.
pub(super) const WAIT: &str = "wait: the cluster sees to it";

/// Something that an operator can do about a finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    // Other findings have the steps.
    /// Takes the steps of the catalog.
    SeeCatalog,
    /// Takes the steps of these hosts, or of their copies.
    SeeHosts(Hosts),
    /// Takes the steps of the log's quorum.
    SeeQuorum,
    /// Takes the steps that rescue the log, or the catalog.
    SeeRescue,

    // Work on machines.
    /// Starts these hosts.
    Start(Hosts),
    /// Starts the host of the primary that is missing.
    StartPrimary,
    /// Starts a host with an empty directory under the id of the one that is missing.
    StartSubstitute,
    /// Finds out why the network does not reach these hosts.
    CheckLinks(Hosts),
    /// Finds out why the disk does not answer.
    CheckDisk(Hosts),
    /// Adds space on the disks of these hosts.
    AddSpace(Hosts),
    /// Gives the host fewer calls, or more processors.
    Relieve(Hosts),
    /// Starts a further host.
    AddHost,
    /// Kills and starts a host once it is ok to stop.
    Restart(NodeId),
    /// Gives a host a new directory if it runs on an older copy.
    NewDirectory {
        /// Host that may run on an older copy.
        host: NodeId,
        /// Host with a later catalog, which has to serve there.
        later: NodeId,
    },
    /// Declares in the program that this kind of machine may be slow.
    DeclareSlow(String),
    /// Restarts these hosts with an archive.
    SetArchive(Hosts),
    /// Lets a state on disk be confirmed by the build that wrote it, or accepts the new build.
    ConfirmBuild {
        /// Hosts whose copy waits.
        hosts: Hosts,
        /// Build that first ran the commands.
        former: String,
        /// Build that has run them again.
        present: String,
    },
    /// Starts the former program again, or accepts that the present one has other results.
    GoBack {
        /// Hosts whose copy does not serve.
        hosts: Hosts,
        /// Name by which the operator can accept the present program.
        program: String,
    },

    // Orders.
    /// Founds the cluster, if it is new.
    Init,
    /// Restores all logs from the archive into a new cluster, if the former one is lost.
    RestoreAll,
    /// Repeats the restore of all logs, or drops the logs that it lacks.
    FinishRestore,
    /// Lets a host join.
    Admit {
        /// Its id.
        host: NodeId,
        /// Address at which to add it. `None` for a member, and unless it has asked this host, too.
        address: Option<String>,
    },
    /// Drains a host that is dead.
    Drain(NodeId),
    /// Ends the drain of a host.
    Undrain(NodeId),
    /// Removes a host from the cluster.
    Remove(NodeId),
    /// Names other hosts for a log.
    NameOtherHosts(LogId),
    /// Gives these logs three copies.
    RaiseCopies(Vec<LogId>),
    /// Switches a kind of machine to its latest version.
    Switch(String),
    /// Runs a command again that was blamed for the end of a process.
    Retry(LogId),
    /// Verifies the archive.
    Verify,
    /// Drops a log whose restore cannot end.
    DropUnfinished(LogId),

    // These may discard writes, and say so.
    /// Promotes a backup, but only if the silent hosts of the log are down.
    Promote {
        /// Log without a primary.
        log: LogId,
        /// Host of its most complete copy.
        host: NodeId,
    },
    /// Leaves out a command that fails.
    SkipFailing {
        /// Log that has the command.
        log: LogId,
        /// Hosts on which it has failed.
        hosts: Hosts,
    },
    /// Leaves out a command that does not end.
    SkipHanging {
        /// Log that has the command.
        log: LogId,
        /// Hosts on which it runs.
        hosts: Hosts,
    },
    /// Names the copy with which a log goes on after a dispute.
    KeepCopy(LogId),
    /// Restores a log from the copies that are left.
    Rescue {
        /// Log that has lost its quorum.
        log: LogId,
        /// Its lost and remaining copies.
        loss: Loss,
    },
    /// Restores all logs into a new cluster, because the catalog has lost its quorum.
    RescueAll(Loss),
    /// Restores a log from a backup or the archive.
    Restore {
        /// Log that has lost all copies.
        log: LogId,
        /// Hosts that had them.
        empty: Hosts,
    },

    /// Work that needs the judgement of a person, such as the correction of a program.
    ByHand(String),
}

impl Step {
    /// Returns `true` if it only points to the steps of another finding.
    pub const fn is_waiting(&self) -> bool {
        matches!(
            self,
            Self::SeeCatalog | Self::SeeHosts(_) | Self::SeeQuorum | Self::SeeRescue
        )
    }

    /// Returns `true` if it is for a host that is not heard.
    pub(super) const fn is_for_silent_host(&self) -> bool {
        matches!(
            self,
            Self::Start(_) | Self::StartSubstitute | Self::CheckLinks(_) | Self::Drain(_)
        )
    }

    /// Returns the sentence for steps of which any will do. `None` if there are none.
    pub(super) fn sentence(steps: &[Self], reader: &Reader) -> Option<String> {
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

    fn words(&self, reader: &Reader, started: Option<&Hosts>) -> String {
        let own = reader.0.as_ref().and_then(|wording| wording.step(self));
        own.or_else(|| Some(self.words_after_start(started?)?.to_owned()))
            .unwrap_or_else(|| self.plain_words())
    }

    /// Returns words that name no call, flag or command. For a skip or a rescue, they are only a
    /// part, which a [`Wording`](super::Wording) completes with its way to take the step.
    pub fn plain_words(&self) -> String {
        match self {
            Self::SeeCatalog => "take the steps for the catalog".to_owned(),
            Self::SeeHosts(hosts) => format!("take the steps for {hosts}, {CATALOG_FIRST}"),
            Self::SeeQuorum => "bring its quorum back first".to_owned(),
            Self::SeeRescue => "take the steps for the lost quorum".to_owned(),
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
            Self::Init => "if the cluster is new, found it".to_owned(),
            Self::RestoreAll => RESTORE_ALL.to_owned(),
            Self::FinishRestore => FINISH_RESTORE.to_owned(),
            Self::Admit { host, .. } => format!("remove that cause, or stop host {host}"),
            Self::Drain(host) => format!("drain host {host} if it is dead"),
            Self::Undrain(host) => format!("undrain host {host}"),
            Self::Remove(host) => format!("remove host {host}"),
            Self::NameOtherHosts(_) => "name other hosts".to_owned(),
            Self::RaiseCopies(_) => RAISE_COPIES.to_owned(),
            Self::Switch(_) => SWITCH.to_owned(),
            Self::Verify => VERIFY.to_owned(),
            Self::DeclareSlow(kind) => {
                format!("have the program declare that the machine {kind:?} may be slow")
            }
            Self::Retry(_) => "retry the log if the command is not to blame".to_owned(),
            Self::SetArchive(hosts) => format!("give {hosts} an archive"),
            Self::ConfirmBuild { hosts, former, .. } => format!(
                "if that lasts, start {hosts} with {former}, and stop it cleanly before the update"
            ),
            Self::GoBack { hosts, .. } => format!(
                "go back to the former program on {hosts}, and keep the directory. Then release \
                 the change as a new version of the state machine"
            ),
            Self::KeepCopy(_) => KEEP_COPY.to_owned(),
            Self::DropUnfinished(_) => "drop the unfinished log and restore it again".to_owned(),
            Self::Promote { host, .. } => format!(
                "promote the copy on host {host}, which may discard the writes that only the \
                 primary had. {NONE_RUNS}"
            ),
            Self::SkipFailing { hosts, .. } => format!(
                "correct the state machine, and restart {hosts} with it, never two at once. Keep \
                 the directories: no data is lost"
            ),
            Self::SkipHanging { .. } => "wait if the command is only slow".to_owned(),
            Self::Rescue { loss, .. } | Self::RescueAll(loss) => format!(
                "keep the directory of {}, which has the remaining data. Unless {} can get the \
                 former disks back",
                loss.kept, loss.empty
            ),
            Self::Restore { empty, .. } => format!(
                "unless {empty} can get the former disks back, restore a backup, or rescue the log \
                 from the files that are left"
            ),
            Self::ByHand(words) => words.clone(),
        }
    }
}

const CATALOG_FIRST: &str = "and first any for a lost quorum of the catalog";
const VERIFY: &str = "see that no rule or program deletes in the store. The cluster uploads the \
    present state again";
const RESTORE_ALL: &str =
    "start the other hosts of that cluster. If all their disks are lost, restore all logs";
const FINISH_RESTORE: &str = "if that restore has ended, repeat it, or drop the logs that it lacks";
const RAISE_COPIES: &str = "unless that is intended, set the number of copies to 3";
const KEEP_COPY: &str = "see that all hosts of the log run. If the copies still differ, make \
    `apply` deterministic, and name the copy to keep";
const SWITCH: &str =
    "switch to that version once you trust the release. Afterwards, no host can go back";

/// Condition of a promotion. A host that is cut off takes the others for dead, and its copy would
/// overwrite theirs.
pub const NONE_RUNS: &str = "First see that no silent host of the log still runs";

/// Steps for a copy that has halted through no fault of its command.
pub(super) const OTHER_HALTS: &str =
    "if that reason is a full disk, add space, and if it is a damaged file, wait for the repair";
