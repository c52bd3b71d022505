//! The one table of causes: the name of each, what it means, and the next step.
//!
//! A step names hosts by number, because it may be read on any host, and without its cause. No step
//! empties a disk that may hold the last copy of anything.

use std::fmt;

use quorate_core::{Policy, Protocol, WriteAck};

use super::finding::Reader;
use super::thresholds::STALL;
use super::{Cause, Finding, Hosts, Remedy, Trouble};
use crate::LogId;

/// Step for the rows that have none.
const WAIT: &str = "wait: the cluster sees to it";

/// Row of the table.
struct Words {
    /// Programs and alerts go by it, so it never changes.
    name: &'static str,
    what: String,
    step: Option<String>,
    /// The step with the server's flags and commands, where that differs.
    server: Option<String>,
    /// The same for a console. `step.rs` has the commands.
    console: Option<String>,
}

/// Makes a method from rows of the form `pattern => name, what, step: …, server: …,
/// console: …;`.
macro_rules! table {
    (impl $type:ident($($argument:ident: $kind:ty),*);
     $(rows $inner:pat => $rows:expr;)* ---
     $($row:pat $(if $guard:expr)? => $name:literal, $what:literal
        $(, step: $step:literal $(, server: $server:literal)?
            $(, console: $console:literal)?)?;)*) => {
        impl $type {
            const NAMES: &[&str] = &[$($name),*];

            fn words(&self, $($argument: $kind),*) -> Words {
                match self {
                    $($inner => $rows,)*
                    $($row $(if $guard)? => Words {
                        name: $name,
                        what: format!($what),
                        step: table!(@text $($step)?),
                        server: table!(@text $($($server)?)?),
                        console: table!(@text $($($console)?)?),
                    },)*
                }
            }
        }
    };
    (@text) => { None };
    (@text $text:literal) => { Some(format!($text)) };
}

table! {
    impl Trouble(hosts: &Hosts, is_shared: bool);
    ---
    Self::Halted { why, .. } if is_shared => "halted", "it has failed on {hosts}: {why}",
        step: "if that reason is a full disk, add space, and if it is a damaged file, wait for the \
               repair. Otherwise call `Cluster::skip_command`, which shows this command, and can \
               restore the log without it. Or correct the state machine, and restart {hosts} with \
               it, never two at once. Keep the directories: no data is lost",
        server: "if that reason is a full disk, add space, and if it is a damaged file, wait for \
                 the repair. Otherwise correct the state machine so that it applies this command, \
                 and restart {hosts} with it, never two at once. Keep the directories: no data is \
                 lost",
        console: "if that reason is a full disk, add space, and if it is a damaged file, wait for \
                  the repair. Otherwise skip the command, which first shows it. Or restart {hosts} \
                  with a corrected release, never two at once. Keep the directories: no data is \
                  lost";
    Self::Halted { why, .. } => "halted", "the copy on {hosts} has failed: {why}",
        step: "if that reason is a full disk, add space, and if it is a damaged file, wait for the \
               repair. Otherwise restart {hosts} with a program that applies this command";
    Self::Hangs if is_shared => "hangs",
        "it has applied no command for over {STALL:?} on {hosts}: its state machine hangs, or is \
         very slow",
        step: "wait if the command is only slow. Otherwise call `Cluster::skip_command`, which \
               shows it, and can restore the log without it. Or correct the state machine, and \
               kill and restart {hosts} with it, never two at once",
        server: "wait if the command is only slow. Otherwise correct the state machine, and kill \
                 and restart {hosts} with it, never two at once",
        console: "wait if the command is only slow. Otherwise skip it, which first shows it. Or \
                  kill and restart {hosts} with a corrected release, never two at once";
    Self::Hangs => "hangs",
        "the copy on {hosts} has applied no command for over {STALL:?}: its state machine hangs, \
         or is very slow",
        step: "if that lasts, check the load and the program of {hosts}, and restart {hosts}";
    Self::StateDiffers => "state_differs",
        "the copy on {hosts} is stalled: its state differs from that of the other copies",
        step: "wait until it is rebuilt, and check the memory and the program of {hosts}";
    Self::StateDisputed { since } => "state_disputed",
        "the copies' states differ since log index {since}, and no majority agrees on one",
        step: "see that {hosts} all run. If they do, make `apply` deterministic, and restart them \
               one at a time. If the states still differ, restore the log from a backup, which \
               discards the writes since that backup",
        server: "see that {hosts} all run. If they do, add a member, so that a majority can decide";
    Self::BuildUnconfirmed { former, present } => "build_unconfirmed",
        "the copy on {hosts} does not serve: it has run commands of {former} again with {present}, \
         and no copy has confirmed the result",
        step: "if that lasts, start {hosts} with {former}, and stop it cleanly before the update. \
               Or accept that old writes may have other results, with `accept_build({present:?})`",
        console: "if that lasts, start {hosts} with {former}, and stop it cleanly before the \
                  update. Or accept that old writes may have other results, with the setting \
                  accept-build = {present:?}";
    Self::BuildChanged { former, present } => "build_changed",
        "the copy on {hosts} takes complete snapshots, as {present} has replaced {former}",
        step: "wait until {hosts} has taken them, before you stop another host";
    Self::Slow { kind } => "slow_machine",
        "a slow command or query of {kind:?} has held up other work on {hosts}",
        step: "set `MAY_BE_SLOW` in the machine {kind:?}";
    Self::ArchiveBehind { seconds, why } => "archive_behind",
        "its archive is over {seconds} s behind on {hosts}: {why}",
        step: "check that {hosts} can list, read and write the store, and quickly enough";
    Self::StoreBehind { seconds, why } => "archive_behind",
        "the archive is over {seconds} s behind on {hosts}: {why}",
        step: "check that {hosts} can list, read and write the store, and quickly enough";
    Self::ArchiveConflict(why) => "archive_conflict", "{hosts} cannot rely on the archive: {why}",
        step: "delete nothing in the store. If a host lacks its mount or has another setting, \
               correct that. If disks were set back or cloned, restart the hosts with an archive in \
               another place, and keep the former for restores";
    Self::ArchiveDamaged(why) => "archive_damaged",
        "{hosts} has found that its archive has lost objects: {why}",
        step: "see that no rule or program deletes in the store. The cluster uploads the present \
               state again, and `Archive::verify` names the moments that are left",
        console: "see that no rule or program deletes in the store. The cluster uploads the \
                  present state again. Verify the archive to see the moments that are left";
    Self::LogTimeAhead { minutes } => "log_time_ahead",
        "its log time is over {minutes} minutes ahead of the clock of {hosts} or of the catalog",
        step: "check the clocks of all hosts. Until log time has slowed down to them, restore this \
               log by an index, and not by the time of day";
    Self::ArchiveGap { after, before } => "archive_gap",
        "its archive cannot restore the indexes between {after} and {before}, which {hosts} no \
         longer had",
        step: "if that recurs, give {hosts} a quicker store or a larger budget";
    Self::ArchiveGrows(why) => "archive_grows",
        "nothing expires in its archive, as the last base or deletion has failed on {hosts}: {why}",
        step: "check that {hosts} may write large objects to the store, and delete there";
    Self::NoArchive => "no_archive",
        "it is not archived, because its leader on {hosts} has no archive",
        step: "set `ClusterConfig::archive` on {hosts}",
        console: "restart {hosts} with the setting archive";
    Self::Undecodable => "undecodable",
        "it cannot save its state on {hosts}, because the type does not decode what it has encoded",
        step: "correct the serde attributes of the state, and restart {hosts} with that program";
    Self::SnapshotFailed => "snapshot_failed",
        "the copy on {hosts} is stalled: it cannot save its state, because the disk is full or too \
         many files are open",
        step: "add space on {hosts}, or raise the limit on open files there";
    Self::DiskExhausted => "disk_full", "the disk of {hosts} is full, and has no room for entries",
        step: "add space on {hosts}, or drop a log that has a copy there",
        server: "add space on {hosts}, which takes no entries, not even deletes";
    Self::DiskFull => "disk_full", "the disk of {hosts} is full",
        step: "add space on {hosts}, or drop a log that has a copy there",
        server: "add space on {hosts}, or delete keys while the log has a leader";
    Self::MemoryFull => "memory_full", "the memory of {hosts} is full",
        step: "remove data, or give {hosts} more memory",
        server: "delete keys, or raise --max-memory on {hosts}";
    Self::QuorumFull => "deletes_only", "it takes only deletes, as each quorum needs a full disk",
        step: "add space on those of {hosts} whose disk is full, or remove data";
    Self::MemberMemoryFull => "deletes_only", "it takes only deletes, as a host's memory is full",
        step: "remove data, or add memory on those of {hosts} that are full",
        server: "delete keys, or raise --max-memory on those of {hosts} that are full";
    Self::FilesDamaged => "files_damaged", "the copy on {hosts} has damaged files",
        step: "wait until it has replaced them, and check the disk of {hosts}";
    Self::CannotCatchUp => "cannot_catch_up", "clients write faster than the data reaches {hosts}",
        step: "widen the link to {hosts}, raise the limit on snapshot bytes per second, or write \
               less",
        server: "widen the link to {hosts}, raise --snapshot-bytes-per-second on the other \
                 members, or write less";
    Self::SlowsWrites { laggard } => "writes_slowed",
        "writes are slowed down, as host {laggard} gets the data more slowly than clients write",
        step: "wait until host {laggard} has caught up";
    Self::Waiting(advice) => "waiting", "the copy on {hosts} is empty or under repair",
        step: "on {hosts}: {advice}";
    Self::Fetching { percent, mebibytes } => "catching_up",
        "the copy on {hosts} catches up: it has fetched {percent} % of {mebibytes} MiB";
    Self::Returning => "catching_up", "the copy on {hosts} is empty or under repair",
        step: "wait until {hosts} has caught up. If that lasts, open the page of {hosts}";
    Self::Opening => "catching_up", "the copy on {hosts} is being opened";
    Self::Behind => "catching_up", "the copy on {hosts} catches up";
    Self::Silent => "silent", "{hosts} is silent",
        step: "start {hosts}, or check its links";
    Self::CrashLoop => "crash_loop", "{hosts} is in a crash loop",
        step: "read the log output of {hosts}";
    Self::Failed(why) if is_shared => "failed", "it has failed on {hosts}: {why}",
        step: "read the log output of {hosts}, and remove the cause. Keep the directories";
    Self::Failed(why) => "failed", "the copy on {hosts} has failed: {why}",
        step: "read the log output of {hosts}, and remove the cause. Give {hosts} an empty \
               directory only if each of its logs serves from other hosts";
    Self::Held(why) => "held", "the copy on {hosts} is closed: {why}",
        step: "take the other steps first. Only if {hosts} has lost the sole copy, restore a backup";
    Self::Stalled(why) => "stalled", "the copy on {hosts} is stalled: {why}",
        step: "read the log output of {hosts}";
    Self::GetsNoData => "gets_no_data", "the copy on {hosts} is behind, and gets no data",
        step: "check the links and the disk of {hosts}";
    Self::CutOff { leader } => "cut_off", "{hosts} does not hear host {leader}, which leads it",
        step: "check that {hosts} runs, and its link to host {leader}";
    Self::NoRoomToFetch => "no_room_to_fetch", "{hosts} has no room for the snapshot that it needs",
        step: "add space on {hosts}";
    Self::Unknown => "unknown", "the copy on {hosts} has a trouble that only its release knows",
        step: "open the page of {hosts}";
}

table! {
    impl Cause(log: LogId, order: &str);
    rows Self::Copy(host, trouble) => trouble.words(&Hosts(vec![*host]), false);
    rows Self::Shared(hosts, trouble) => trouble.words(hosts, true);
    ---
    Self::Founding => "founding", "it is being founded";
    Self::FounderStarts(host) => "founding", "host {host} is starting";
    Self::FewFounders { needed, kind } => "few_hosts",
        "it needs {needed} hosts that are heard, active, have room and know {kind:?}",
        step: "start or add such hosts";
    Self::Restoring => "restoring",
        "it begins from a backup, and serves once a majority of its hosts has that";
    Self::RestorerSilent(host) => "restoring", "host {host} has its backup, and is silent",
        step: "start host {host}, or drop the unfinished log and restore it again";
    Self::RestoreUnconfirmed(advice) => "restoring", "it cannot replace the former log yet",
        step: "{advice}";
    Self::AllSilent { needed, missing } => "no_quorum",
        "it needs {needed} live copies, and has 0",
        step: "start {missing}",
        server: "start {missing}, or lose its keys with {order} GIVE-UP";
    Self::NoQuorum { needed, present, missing, are_silent: true } => "no_quorum",
        "it needs {needed} live copies, and has {present}",
        step: "start {missing}, or check the links",
        server: "start {missing}, or check the links. A host that has lost its data is silent, too: \
                 then keep all other directories, and take the steps on its page";
    Self::NoQuorum { needed, present, missing, .. } => "no_quorum",
        "it needs {needed} live copies, and has {present}",
        step: "take the steps for {missing}, and first any for a lost quorum of the catalog",
        server: "take the steps for {missing}";
    Self::QuorumLost { needed, present, empty, kept } => "quorum_lost",
        "it needs {needed} live copies, and has {present}. Too many copies have lost data to catch \
         up, on {empty}",
        step: "keep the directory of {kept}, which has the remaining data. Unless {empty} can get \
               the former disks back, rescue the log: stop {kept}, save the log there with \
               `Cluster::backup_stopped`, start {kept}, and call `restore_replacing`. That \
               discards the writes that only the lost copies had",
        server: "keep the directory of {kept}, which has the remaining data. Unless {empty} can \
                 get the former disks back, rescue the log: stop {kept}, save it with quorate-kv \
                 recover, then use restore --replace-shard {log}",
        console: "keep the directory of {kept}, which has the remaining data. Unless {empty} can \
                  get the former disks back: stop {kept}, rescue its logs, start it again, and \
                  restore this log. That discards the writes that only the lost copies had. The \
                  rescue fails for other logs that have no copy there";
    Self::CatalogLost { needed, present, empty, kept } => "quorum_lost",
        "it needs {needed} live copies, and has {present}. Too many copies have lost data to catch \
         up, on {empty}",
        step: "keep the directory of {kept}, which has the remaining data. Unless {empty} can get \
               the former disks back, rescue the logs into a new cluster: stop all hosts, save \
               them with `Archive::save_stopped`, start hosts on new directories, and call \
               `restore_all`",
        server: "keep the directory of {kept}, which has the remaining data. Unless {empty} can \
                 get the former disks back, rescue the log into a new cluster: stop all hosts, and \
                 save each data set with quorate-kv recover --database on {kept}. Use quorate-kv \
                 restore on new directories for database 0, then create each other data set, and \
                 fill it with quorate-kv load",
        console: "keep the directory of {kept}, which has the remaining data. Unless {empty} can \
                  get the former disks back: stop all hosts, rescue the logs, move the directories \
                  of all hosts aside, start the hosts, and restore all logs. That discards the \
                  writes that only the lost copies had";
    Self::AllCopiesLost { needed, empty } => "quorum_lost",
        "it needs {needed} live copies, and has 0. Too many copies have lost data to catch up, on \
         {empty}",
        step: "unless {empty} can get the former disks back, restore a backup, or rescue the log \
               from the files that are left",
        console: "unless {empty} can get the former disks back, restore the log. That discards the \
                  writes that were not archived";
    Self::Blocked { leader } => "blocked",
        "host {leader} leads it, but too few copies store its entries",
        step: "check the links of host {leader}, and the disks of the log's hosts";
    Self::Electing => "no_leader", "it has no leader, and is about to get one";
    Self::NoPrimary { best: Some(host) } => "no_leader", "it has no primary",
        step: "start that, or promote the copy on host {host}",
        server: "start that, or promote the copy on host {host} with {order} PROMOTE",
        console: "start the host of the former primary. Or promote the copy on host {host}, which \
                  may discard the writes that only the primary had";
    Self::NoPrimary { best: None } => "no_leader", "it has no primary",
        step: "start that, or wait until the copies have told which one to promote";
    Self::HearsNoLeader { host, is_learner: true, .. } if log == LogId::CATALOG => "no_leader",
        "host {host} hears no leader",
        step: "check that a majority of the voters runs and reaches host {host}, and that QUORATE \
               ADD has added it";
    Self::HearsNoLeader {
        host,
        is_learner: false,
        policy: Policy { protocol: Protocol::PrimaryBackup, write_ack: WriteAck::All, .. },
    } => "no_leader", "host {host} hears no leader",
        step: "start all voters, and check their links: at the level `all`, no write ends without \
               one";
    Self::HearsNoLeader {
        host,
        is_learner: false,
        policy: Policy { protocol: Protocol::PrimaryBackup, .. },
    } => "no_leader", "host {host} hears no leader",
        step: "start the primary, or order {order} PROMOTE on the most complete member";
    Self::HearsNoLeader { host, .. } => "no_leader", "host {host} hears no leader",
        step: "start a majority of the voters, and check their links to host {host}";
    Self::SealAwaitsCatalog => "sealed",
        "it is sealed for another policy, and waits for a quorum of the catalog",
        step: "take the steps for the catalog";
    Self::SealAwaitsCopies => "sealed",
        "it is sealed for another policy, and waits until a majority of its hosts has stored that",
        step: "take the steps for its copies";
    Self::RivalSeals(hosts) => "sealed",
        "it is sealed for another policy, and rival primaries have sealed it differently",
        step: "start {hosts}, and if that does not help, rescue the log";
    Self::NothingApplied => "nothing_applied", "no copy has applied its commands yet";
    Self::ReplacementCutOff => "awaits_catalog",
        "it is being replaced, and its hosts hear no quorum of the catalog",
        step: "take the steps for the catalog";
    Self::AwaitsCatalog => "awaits_catalog", "its hosts wait for the catalog of their cluster",
        step: "take the steps for the catalog";
    Self::LacksCatalog(host) => "awaits_catalog", "host {host} does not have it yet",
        step: "if that lasts, open the page of a host that has it";

    Self::Drained(host) => "drained", "host {host} is drained";
    Self::Dead(host) => "dead", "host {host} is dead", step: "start host {host} if you can";
    Self::CannotTake(host) => "cannot_take", "host {host} cannot take a copy now",
        step: "start or remove host {host}, or name other hosts";
    Self::OtherHostsNamed => "other_hosts", "an operator has named other hosts";
    Self::ManyCopies { present, wanted } => "many_copies", "it has {present} copies, not {wanted}";
    Self::FewCopies { present, wanted } => "few_copies", "it has {present} of {wanted} copies";
    Self::CrowdedZone(zone) => "crowded_zone", "its copy in zone {zone:?} belongs into another";
    Self::LacksReader { zone: None } => "read_copies", "it lacks a read copy";
    Self::LacksReader { zone: Some(zone) } => "read_copies", "it lacks a read copy in zone {zone:?}";
    Self::SpareReader => "read_copies", "it has a read copy that is not needed";
    Self::ReadersOfSoleVoter => "read_copies", "a log with one voter has no read copies",
        step: "add a host, or raise its copies";
    Self::Moving { why, to, percent } => "moving", "{why}: it moves to {to}, {percent} % done";
    Self::MoveUndone(why) => "move_undone", "the last move was undone: {why}",
        step: "remove that cause, and the cluster tries again";
    Self::Leaving(host) => "moving", "host {host} is leaving it";
    Self::OtherLeader { preferred } => "other_leader",
        "host {preferred} should lead, and does so once it is as fit as the leader";
    Self::NotSwitched { version } => "version", "it has yet to switch to version {version}";
    Self::PolicyWaits { wanted, why } => "policy", "it has to get the policy {wanted}, but {why}";
    Self::PolicyQueued(wanted) => "policy",
        "it has to get the policy {wanted}, but waits for the logs that are sealed";
    Self::PolicyChanging(wanted) => "policy", "it is changing to the policy {wanted}";
    Self::LeaderLacksPolicy(policy) => "policy", "its leader has yet to change to {policy}";

    Self::Full(host) => "full", "the disk or the memory of host {host} is full",
        step: "add space or memory on host {host}";
    Self::DroppedLogHangs(host) => "hangs",
        "a thread of host {host} still runs a command of a log that was dropped or replaced",
        step: "kill and restart host {host} once it is ok to stop, as a shutdown would wait for \
               that thread";
    Self::NotAdded { host, why, .. } => "not_added", "host {host} waits to be added: {why}",
        step: "remove that cause, or stop host {host}",
        console: "if host {host} belongs to this cluster, add it, as the status of each member \
                  shows. Otherwise stop it";
    Self::Refusal { hosts, why } => "refusal", "on {hosts}: {why}",
        step: "compare the settings of {hosts} with those of the other side";
    Self::CutOffFromCatalog { host, leader } => "cut_off",
        "host {host} does not hear host {leader}, which leads the catalog: it takes no orders",
        step: "check the link between hosts {host} and {leader}";
    Self::CatalogTooNew(host) => "outdated_program", "host {host} cannot read the catalog",
        step: "update Quorate on host {host}";
    Self::OlderCatalog { host, later } => "older_catalog",
        "host {later} has a later catalog, and host {host} waits for a quorum of that",
        step: "keep the directory of host {later}, and open its page. If the catalog serves there, \
               and host {host} runs on an older copy of a disk, give host {host} a new directory";
    Self::Unconfirmed(host) => "awaits_catalog", "host {host} waits for a quorum of the catalog",
        step: "if that lasts, take the steps for the catalog";
    Self::AwaitsSeed { host, seed } => "empty_host",
        "host {host} is empty, and waits for seed {seed} to start with the same seeds",
        step: "start host {seed}";
    Self::AwaitsCall { host, only_joins: true } => "empty_host",
        "host {host} is empty, and waits for a call from its cluster",
        step: "start that cluster. To found a new one, start the seeds without the setting join-only";
    Self::AwaitsCall { host, .. } => "empty_host",
        "host {host} is empty, and waits for a call from its cluster",
        step: "if that lasts, check the seeds and the links of host {host}";
    Self::OutdatedProgram { kind, version, hosts } => "outdated_program",
        "version {version} of {kind:?} is in force",
        step: "install it on {hosts}";
    Self::SwitchWaits { kind, version, hosts } => "switch_waits",
        "the switch of {kind:?} to version {version} waits until that runs on {hosts}",
        step: "update {hosts}";
    Self::SwitchDue { kind, version } => "switch_due", "all hosts have version {version} of {kind:?}",
        step: "switch to that version once you trust the release. Afterwards, no host can go back";
    Self::OlderRelease(hosts) => "older_release",
        "no version can be switched until Quorate is updated on {hosts}",
        step: "update {hosts}";
    Self::SettingsDiffer(each) => "settings_differ",
        "the settings differ, and have to be equal for safe lease reads: {each}",
        step: "give all hosts the same";
    Self::NoLeases { log, hosts } => "no_leases",
        "log {log:?} has the read level `lease`, but its reads ask a quorum",
        step: "set `leases` on {hosts}";
    Self::SingleCopies { logs, lacks_host: true } => "single_copies",
        "{logs} only one copy, which is lost with its host",
        step: "unless that is intended, add a third host, and set the number of copies to 3";
    Self::SingleCopies { logs, .. } => "single_copies",
        "{logs} only one copy, which is lost with its host",
        step: "unless that is intended, set the number of copies to 3";

    Self::InheritedCatalog => "older_release", "nothing moves until all members are updated",
        step: "drain those that are dead";
    Self::FrozenSlots { host, slots } => "frozen_slots",
        "the slots {slots} are frozen on host {host}, until the catalog ends their copy",
        step: "if that lasts, take the steps for the catalog";
    Self::PortTaken { host, database, why } => "port_taken", "host {host} cannot listen at its {why}",
        step: "free that, or choose another PORT-OFFSET for database {database}";
    Self::ShardNeed { need, undone: None, .. } => "shard_change", "{need}";
    Self::ShardNeed { need, undone: Some(why), .. } => "shard_change",
        "{need}. The last copy was undone: {why}",
        step: "remove that cause, and the cluster tries again";
    Self::HostGone(host) => "gone", "host {host} is silent and holds nothing",
        step: "start host {host}, or order QUORATE REMOVE {host}",
        console: "start host {host}, or remove it";
    Self::HostEmptied(host) => "drained", "host {host} is drained and empty",
        step: "order QUORATE REMOVE {host}, or DRAIN {host} OFF",
        console: "remove host {host}, or undrain it";
    Self::HostEmptying { host, is_leaving: true } => "drained",
        "host {host} is leaving, and still has copies or a vote";
    Self::HostEmptying { host, .. } => "drained",
        "host {host} is draining, and still has copies or a vote";
}

// These continue the sentence of a cause, and their step takes the place of its step.
table! {
    impl Remedy();
    ---
    Self::Queued => "", ": the cluster moves the log when its turn comes";
    Self::AwaitsCopies => "", ", but waits until all are live";
    Self::ReplacesHost(time) => "", ": it is replaced after {time:?}";
    Self::ReplacesCopy(time) => "", ". The copy is replaced after {time:?}";
    Self::Unmanaged(host) => "", "", step: "start host {host}, or drain it";
    Self::NoReplacement(host) => "", "", step: "start host {host}, or add a host that can replace it";
    Self::Braked(host) => "", ": so many are that none is replaced",
        step: "start host {host}, or drain it if it is dead";
    Self::NoQuorumToReplace(host) => "", ", and the log has no quorum that could replace it",
        step: "start host {host}, or check its links";
    Self::NoHost => "", ", and no other host can take a copy", step: "add one more host";
    Self::NoTwoHosts => "", ", and grows once two more hosts can take a copy",
        step: "add or start one more host";
    Self::NoHostForReader => "", ", and no other host can take it",
        step: "add one more host, or ask for fewer read copies";
    Self::NoQuorum => "", ", but the log has no quorum", step: "bring its quorum back first";
    Self::NeedsAllHosts => "", ", but at the level `all`, a move needs all hosts",
        step: "start one under the missing id";
    Self::SilentNewcomer(host) => "", ". Host {host} has got a vote in a move, and is silent",
        step: "start host {host}, or rescue the log";
    Self::Promotion(host) => "", ". It has no primary",
        step: "start that, or promote the copy on host {host}";
}

impl Cause {
    /// Returns the name in each row of the table.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let all = [Trouble::NAMES, Self::NAMES, Remedy::NAMES].concat();
        all.into_iter().filter(|name| !name.is_empty())
    }

    /// Returns its name, for programs.
    pub fn name(&self) -> &'static str {
        self.words(LogId::CATALOG, "").name
    }

    /// Returns what it means.
    pub(crate) fn what(&self) -> String {
        self.words(LogId::CATALOG, "").what
    }
}

impl Finding {
    /// Returns what is wrong. That names hosts, but not the log.
    pub fn what(&self) -> String {
        self.words().what
    }

    /// Returns what the operator should do.
    pub fn next_step(&self) -> String {
        self.words().step.unwrap_or_else(|| WAIT.to_owned())
    }

    fn words(&self) -> Words {
        let log = self.about.log().unwrap_or(LogId::CATALOG);
        // Without the number of a shard, an order would go to the first log.
        let order = match log {
            LogId::CATALOG => "QUORATE".to_owned(),
            shard => format!("QUORATE SHARD {shard}"),
        };
        let mut words = self.cause.words(log, &order);
        let own = match self.reader {
            Reader::Library => None,
            Reader::Server => words.server.take(),
            Reader::Console => words.console.take(),
        };
        words.step = own.or(words.step);
        if let Some(remedy) = self.remedy.as_ref().map(Remedy::words) {
            words.what += &remedy.what;
            words.step = match (words.step, remedy.step) {
                // Mending a copy is as good as replacing it.
                (Some(own), Some(other)) if self.remedy == Some(Remedy::NoHost) => {
                    Some(format!("{other}, or {own}"))
                }
                (own, other) => other.or(own),
            };
        }
        words
    }
}

/// Writes what is wrong, and the next step unless that is to wait.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Words { what, step, .. } = self.words();
        let mark = if what.contains(": ") { ';' } else { ':' };
        f.write_str(&what)?;
        step.map_or(Ok(()), |step| write!(f, "{mark} {step}"))
    }
}
