//! The one table of causes: the name of each, what it means, and the next steps.

use std::fmt;

use quorate_core::{NodeId, Policy, Protocol, WriteAck};

use super::step::{OTHER_HALTS, WAIT};
use super::thresholds::STALL;
use super::{Cause, Finding, Hosts, Loss, Remedy, Step};
use crate::LogId;
use crate::trouble::Trouble;

/// Row of the table.
struct Words {
    /// Programs and alerts go by it, so it never changes.
    name: &'static str,
    what: String,
    steps: Vec<Step>,
}

/// Makes a method from rows of the form `pattern => name, what, steps: […], by_hand: …;`.
/// The last part has the words of a further [`Step::ByHand`].
macro_rules! table {
    (impl $type:ident($($argument:ident: $kind:ty),*);
     $(rows $inner:pat => $rows:expr;)* ---
     $($row:pat $(if $guard:expr)? => $name:literal, $what:literal
        $(, steps: $steps:expr)? $(, by_hand: $by_hand:literal)?;)*) => {
        impl $type {
            const NAMES: &[&str] = &[$($name),*];

            fn words(&self, $($argument: $kind),*) -> Words {
                match self {
                    $($inner => $rows,)*
                    $($row $(if $guard)? => Words::new(
                        $name,
                        format!($what),
                        table!(@steps $($steps)?),
                        table!(@text $($by_hand)?),
                    ),)*
                }
            }
        }
    };
    (@steps) => { Vec::new() };
    (@steps $steps:expr) => { Vec::from_iter($steps) };
    (@text) => { None };
    (@text $text:literal) => { Some(format!($text)) };
}

impl Words {
    fn new(
        name: &'static str,
        what: String,
        mut steps: Vec<Step>,
        by_hand: Option<String>,
    ) -> Self {
        steps.extend(by_hand.map(Step::ByHand));
        Self { name, what, steps }
    }
}

fn only(host: NodeId) -> Hosts {
    Hosts(vec![host])
}

/// Returns the steps for hosts that do not answer.
fn reach(hosts: Hosts) -> [Step; 2] {
    [Step::Start(hosts.clone()), Step::CheckLinks(hosts)]
}

/// Returns the steps for logs that have too few copies to lose one.
fn add_copies(logs: &[LogId], drained: Option<NodeId>, lacks_host: bool) -> Vec<Step> {
    if lacks_host {
        let back = drained.map(Step::Undrain);
        back.into_iter().chain([Step::AddHost]).collect()
    } else {
        vec![Step::RaiseCopies(logs.to_vec())]
    }
}

/// Returns `true` if a copy stays closed because processes have ended within its command.
fn is_blamed(why: &str) -> bool {
    why.contains("the process has ended")
}

/// Returns `true` if a copy has halted for a reason that neither space nor a repair can mend.
fn is_fault_of_program(why: &str) -> bool {
    is_blamed(why) || why.contains("panicked")
}

/// Returns `true` if a copy has halted at a timer, so that there is no command to leave out.
fn is_fault_of_timer(why: &str) -> bool {
    why.contains("in `advance`, the state machine panicked")
}

/// Returns `true` if a copy has halted at a sound command, for which its program lacks the type.
fn lacks_type(why: &str) -> bool {
    why.contains("with `after`") || why.contains("differs from the type that wrote")
}

/// Returns the step for a copy that may have been blamed for a kill.
fn retry(log: LogId, why: &str) -> Option<Step> {
    is_blamed(why).then_some(Step::Retry(log))
}

/// Returns the steps for a log that has halted on all its `hosts`.
fn leave_halt(log: LogId, hosts: &Hosts, why: &str) -> impl Iterator<Item = Step> + use<> {
    let of_disk = (!is_fault_of_program(why)).then(|| Step::ByHand(OTHER_HALTS.to_owned()));
    let hosts = hosts.clone();
    let harmless = of_disk.into_iter().chain(retry(log, why));
    harmless.chain([Step::SkipFailing { log, hosts }])
}

table! {
    impl Trouble(log: LogId, hosts: &Hosts, is_shared: bool);
    ---
    Self::Halted { why, .. } if lacks_type(why) => "halted", "the copy on {hosts} has failed: {why}",
        by_hand: "restart {hosts} with the release that has written this command. Keep the \
               directories: no data is lost";
    Self::Halted { why, .. } if is_fault_of_timer(why) => "halted", "it has failed on {hosts}: {why}",
        by_hand: "correct `advance`, and restart {hosts} with that program, never two at once. Keep \
               the directories: no data is lost";
    Self::Halted { why, .. } if is_shared => "halted", "it has failed on {hosts}: {why}",
        steps: leave_halt(log, hosts, why);
    Self::Halted { why, .. } if is_fault_of_program(why) => "halted",
        "the copy on {hosts} has failed: {why}",
        steps: retry(log, why), by_hand: "restart {hosts} with a program that applies this command";
    Self::Halted { why, .. } => "halted", "the copy on {hosts} has failed: {why}",
        by_hand: "{OTHER_HALTS}. Otherwise restart {hosts} with a program that applies this command";
    Self::Hangs if is_shared => "hangs",
        "it has applied no command for over {STALL:?} on {hosts}: its state machine hangs, or is \
         very slow",
        steps: [Step::SkipHanging { log, hosts: hosts.clone() }];
    Self::Hangs => "hangs",
        "the copy on {hosts} has applied no command for over {STALL:?}: its state machine hangs, \
         or is very slow",
        by_hand: "if that lasts, check the load and the program of {hosts}, and restart {hosts}";
    Self::StateDiffers => "state_differs",
        "the copy on {hosts} is stalled: its state differs from that of the other copies",
        by_hand: "wait until it is rebuilt, and check the memory and the program of {hosts}";
    Self::StateDisputed { since } => "state_disputed",
        "the copies' states differ since log index {since}, and no majority agrees on one",
        by_hand: "see that {hosts} all run. If they do, make `apply` deterministic, and restart them \
               one at a time. If the states still differ, restore the log from a backup, which \
               discards the writes since that backup";
    Self::CopiesDiffer { since } => "state_disputed",
        "the copy on {hosts} does not serve: the copies differ since log index {since}, and no \
         majority agrees on one",
        steps: [Step::KeepCopy(log)];
    Self::OtherResults { index, program } => "other_results",
        "the copy on {hosts} does not serve: its program gives the commands up to log index \
         {index} other results than they had",
        steps: [Step::GoBack { hosts: hosts.clone(), program: program.clone() }];
    Self::BuildUnconfirmed { former, present } => "build_unconfirmed",
        "the copy on {hosts} does not serve: it has run commands of {former} again with {present}, \
         and no copy has confirmed the result",
        steps: [Step::ConfirmBuild {
            hosts: hosts.clone(), former: former.clone(), present: present.clone(),
        }];
    Self::BuildChanged { former, present } => "build_changed",
        "the copy on {hosts} takes complete snapshots, as {present} has replaced {former}",
        by_hand: "wait until {hosts} has taken them, before you stop another host";
    Self::Slow { kind } => "slow_machine",
        "a slow command or query of {kind:?} has held up other work on {hosts}",
        steps: [Step::DeclareSlow(kind.clone())];
    Self::WakeupStuck => "wakeup_stuck",
        "a timer of its state machine stays overdue, so {hosts} adds an entry each second",
        by_hand: "correct the state machine, so that it removes or moves each timer that is due";
    Self::OfProgram { what, next_step, is_note: true } => "program_note", "{what}",
        by_hand: "{next_step}";
    Self::OfProgram { what, next_step, .. } => "program_problem", "{what}", by_hand: "{next_step}";
    Self::CertificateExpires { days } => "certificate_expires",
        "a certificate of {hosts} expires within {days} day(s)",
        by_hand: "replace its files on {hosts}, which needs no restart";
    Self::CertificateExpired => "certificate_expired",
        "a certificate of {hosts} has expired, so new connections fail",
        by_hand: "replace its files on {hosts}, and do not stop {hosts} before";
    Self::ArchiveBehind { seconds, why } => "archive_behind",
        "its archive is over {seconds} s behind on {hosts}: {why}",
        by_hand: "check that {hosts} can list, read and write the store, and quickly enough";
    Self::StoreBehind { seconds, why } => "archive_behind",
        "the archive is over {seconds} s behind on {hosts}: {why}",
        by_hand: "check that {hosts} can list, read and write the store, and quickly enough";
    Self::ArchiveConflict(why) => "archive_conflict", "{hosts} cannot rely on the archive: {why}",
        by_hand: "delete nothing in the store. If a host lacks its mount or has another setting, \
               correct that. If disks were set back or cloned, restart the hosts with an archive in \
               another place, and keep the former for restores";
    Self::ArchiveDamaged(why) => "archive_damaged",
        "{hosts} has found that its archive has lost objects: {why}",
        steps: [Step::Verify];
    Self::LogTimeAhead { minutes } => "log_time_ahead",
        "its log time is over {minutes} minutes ahead of the clock of {hosts} or of the catalog",
        by_hand: "check the clocks of all hosts. Until log time has slowed down to them, restore this \
               log by an index, and not by the time of day";
    Self::ArchiveGap { after, before } => "archive_gap",
        "its archive cannot restore the indexes between {after} and {before}, which {hosts} no \
         longer had",
        by_hand: "if that recurs, give {hosts} a quicker store or a larger budget";
    Self::ArchiveGrows(why) => "archive_grows",
        "nothing expires in its archive, as the last base or deletion has failed on {hosts}: {why}",
        by_hand: "check that {hosts} may write large objects to the store, and delete there";
    Self::NoArchive => "no_archive",
        "it is not archived, because its leader on {hosts} has no archive",
        steps: [Step::SetArchive(hosts.clone())];
    Self::Undecodable => "undecodable",
        "it cannot save its state on {hosts}, because the type does not decode what it has encoded",
        by_hand: "correct the serde attributes of the state, and restart {hosts} with that program";
    Self::SnapshotFailed => "snapshot_failed",
        "the copy on {hosts} is stalled: it cannot save its state, because the disk is full or too \
         many files are open",
        steps: [Step::AddSpace(hosts.clone())], by_hand: "raise the limit on open files there";
    Self::DiskExhausted => "disk_full", "the disk of {hosts} is full, and has no room for entries",
        steps: [Step::AddSpace(hosts.clone())], by_hand: "drop a log that has a copy there";
    Self::DiskFull => "disk_full", "the disk of {hosts} is full",
        steps: [Step::AddSpace(hosts.clone())], by_hand: "drop a log that has a copy there";
    Self::MemoryFull => "memory_full", "the memory of {hosts} is full",
        by_hand: "remove data, or give {hosts} more memory";
    Self::QuorumFull => "deletes_only", "it takes only deletes, as each quorum needs a full disk",
        by_hand: "add space on those of {hosts} whose disk is full, or remove data";
    Self::MemberMemoryFull => "deletes_only", "it takes only deletes, as a host's memory is full",
        by_hand: "remove data, or add memory on those of {hosts} that are full";
    Self::FilesDamaged => "files_damaged", "the copy on {hosts} has damaged files",
        by_hand: "wait until it has replaced them, and check the disk of {hosts}";
    Self::CannotCatchUp | Self::Outpaces { .. } => "cannot_catch_up",
        "clients write faster than the data reaches {hosts}",
        by_hand: "widen the link to {hosts}, raise the limit on snapshot bytes per second, or write \
               less";
    Self::SlowsWrites { laggard } => "writes_slowed",
        "writes are slowed down, as host {laggard} gets the data more slowly than clients write",
        by_hand: "wait until host {laggard} has caught up";
    Self::Waiting(advice) => "waiting", "the copy on {hosts} is empty or under repair",
        by_hand: "on {hosts}: {advice}";
    Self::Fetching { percent, mebibytes } => "catching_up",
        "the copy on {hosts} catches up: it has fetched {percent} % of {mebibytes} MiB";
    Self::Returning => "catching_up", "the copy on {hosts} is empty or under repair",
        by_hand: "wait until {hosts} has caught up. If that lasts, open the page of {hosts}";
    Self::Opening => "catching_up", "the copy on {hosts} is being opened";
    Self::Behind => "catching_up", "the copy on {hosts} catches up";
    Self::Silent => "silent", "{hosts} is silent",
        steps: reach(hosts.clone());
    Self::CrashLoop => "crash_loop", "{hosts} is in a crash loop",
        by_hand: "read the log output of {hosts}";
    Self::Failed(why) if is_blamed(why) => "failed", "it has failed on {hosts}: {why}",
        steps: retry(log, why), by_hand: "restart {hosts} with a corrected program";
    Self::Failed(why) if is_shared => "failed", "it has failed on {hosts}: {why}",
        by_hand: "read the log output of {hosts}, and remove the cause. Keep the directories";
    Self::Failed(why) => "failed", "the copy on {hosts} has failed: {why}",
        by_hand: "read the log output of {hosts}, and remove the cause. Give {hosts} an empty \
               directory only if each of its logs serves from other hosts";
    Self::Held(why) => "held", "the copy on {hosts} is closed: {why}",
        by_hand: "take the other steps first. Only if {hosts} has lost the sole copy, restore a backup";
    Self::Stalled(why) => "stalled", "the copy on {hosts} is stalled: {why}",
        by_hand: "read the log output of {hosts}";
    Self::GetsNoData => "gets_no_data", "the copy on {hosts} is behind, and gets no data",
        steps: [Step::CheckLinks(hosts.clone()), Step::CheckDisk(hosts.clone())];
    Self::CutOff { leader } => "cut_off",
        "{hosts} does not hear host {leader}, which leads it, or is not heard there",
        steps: [Step::Start(hosts.clone()), Step::CheckLinks(Hosts([&hosts.0[..], &[*leader]].concat()))];
    Self::NoRoomToFetch => "no_room_to_fetch",
        "the disk of {hosts} has no room for the snapshot that it needs",
        steps: [Step::AddSpace(hosts.clone())];
    Self::DiskHangs => "disk_hangs", "the disk of {hosts} has finished no write for over {STALL:?}",
        steps: [Step::CheckDisk(hosts.clone())];
    Self::Deaf => "cut_off", "{hosts} is heard, but hears no other host",
        steps: [Step::CheckLinks(hosts.clone())];
    Self::Overloaded => "overloaded", "{hosts} is overloaded, and refuses some calls",
        steps: [Step::Relieve(hosts.clone())];
    Self::Unknown => "unknown", "the copy on {hosts} has a trouble that only its release knows",
        by_hand: "open the page of {hosts}";
}

table! {
    impl Cause(log: LogId);
    rows Self::Copy(host, trouble) => trouble.words(log, &only(*host), false);
    rows Self::Shared(hosts, trouble) => trouble.words(log, hosts, true);
    ---
    Self::Founding => "founding", "it is being founded";
    Self::FounderStarts(host) => "founding", "host {host} is starting";
    Self::FewFounders { needed, kind } => "few_hosts",
        "it needs {needed} hosts that are heard, active, have room and know {kind:?}",
        steps: [Step::AddHost], by_hand: "start such hosts";
    Self::Restoring => "restoring",
        "it begins from a backup, and serves once a majority of its hosts has that";
    Self::RestorerSilent(host) => "restoring", "host {host} has its backup, and is silent",
        steps: [Step::Start(only(*host)), Step::DropUnfinished(log)];
    Self::RestoreUnconfirmed(advice) => "restoring", "it cannot replace the former log yet",
        by_hand: "{advice}";
    Self::AllSilent { needed, missing } => "no_quorum",
        "it needs {needed} live copies, and has 0",
        steps: [Step::Start(missing.clone())];
    Self::NoQuorum { needed, present, missing, are_silent: true } => "no_quorum",
        "it needs {needed} live copies, and has {present}",
        steps: reach(missing.clone());
    Self::NoQuorum { needed, present, missing, .. } => "no_quorum",
        "it needs {needed} live copies, and has {present}",
        steps: [Step::SeeHosts(missing.clone())];
    Self::QuorumLost { needed, present, loss: loss @ Loss { empty, .. } } => "quorum_lost",
        "it needs {needed} live copies, and has {present}. Too many copies have lost data to catch \
         up, on {empty}",
        steps: [Step::Rescue { log, loss: loss.clone() }];
    Self::CatalogLost { needed, present, loss: loss @ Loss { empty, .. } } => "quorum_lost",
        "it needs {needed} live copies, and has {present}. Too many copies have lost data to catch \
         up, on {empty}",
        steps: [Step::RescueAll(loss.clone())];
    Self::AllCopiesLost { needed, empty } => "quorum_lost",
        "it needs {needed} live copies, and has 0. Too many copies have lost data to catch up, on \
         {empty}",
        steps: [Step::Restore { log, empty: empty.clone() }];
    Self::Blocked { leader } => "blocked",
        "host {leader} leads it, but too few copies store its entries",
        steps: [Step::CheckLinks(only(*leader)), Step::CheckDisk(only(*leader))],
        by_hand: "check the disks of the log's other hosts";
    Self::OutOfReach { host, leader } => "cut_off",
        "host {host} reaches no copy that is linked to host {leader}, which leads it",
        steps: [Step::CheckLinks(Hosts(vec![*host, *leader]))];
    Self::Electing => "no_leader", "it has no leader, and is about to get one";
    Self::NoPrimary { best: Some(host) } => "no_leader", "it has no primary",
        steps: [Step::StartPrimary, Step::Promote { log, host: *host }];
    Self::NoPrimary { best: None } => "no_leader", "it has no primary",
        steps: [Step::StartPrimary],
        by_hand: "wait until the copies have told which one to promote";
    Self::HearsNoLeader {
        host,
        is_learner: false,
        policy: Policy { protocol: Protocol::PrimaryBackup, write_ack: WriteAck::All, .. },
    } => "no_leader", "host {host} hears no leader",
        by_hand: "start all voters, and check their links: at the level `all`, no write ends without \
               one";
    Self::HearsNoLeader {
        host,
        is_learner: false,
        policy: Policy { protocol: Protocol::PrimaryBackup, .. },
    } => "no_leader", "host {host} hears no leader",
        by_hand: "start the primary, or promote the most complete member";
    Self::HearsNoLeader { host, .. } => "no_leader", "host {host} hears no leader",
        by_hand: "start a majority of the voters, and check their links to host {host}";
    Self::SealAwaitsCatalog => "sealed",
        "it is sealed for another policy, and waits for a quorum of the catalog",
        steps: [Step::SeeCatalog];
    Self::SealAwaitsCopies => "sealed",
        "it is sealed for another policy, and waits until a majority of its hosts has stored that",
        by_hand: "take the steps for its copies";
    Self::RivalSeals(hosts) => "sealed",
        "it is sealed for another policy, and rival primaries have sealed it differently",
        steps: [Step::Start(hosts.clone())], by_hand: "rescue the log if that does not help";
    Self::NothingApplied => "nothing_applied", "no copy has applied its commands yet";
    Self::ReplacementCutOff => "awaits_catalog",
        "it is being replaced, and its hosts hear no quorum of the catalog",
        steps: [Step::SeeCatalog];
    Self::AwaitsCatalog => "awaits_catalog", "its hosts wait for the catalog of their cluster",
        steps: [Step::SeeCatalog];
    Self::LacksCatalog(host) => "awaits_catalog", "host {host} does not have it yet",
        by_hand: "take the steps for host {host}, or open the page of a host that has it";

    Self::Drained(host) => "drained", "host {host} is drained";
    Self::Dead(host) => "dead", "host {host} is dead",
        steps: [Step::Start(only(*host))];
    Self::CannotTake(host) => "cannot_take", "host {host} cannot take a copy now",
        steps: [Step::Start(only(*host)), Step::NameOtherHosts(log)];
    Self::OtherHostsNamed => "other_hosts", "an operator has named other hosts";
    Self::ManyCopies { present, wanted } => "many_copies", "it has {present} copies, not {wanted}";
    Self::FewCopies { present, wanted } => "few_copies", "it has {present} of {wanted} copies";
    Self::CrowdedZone(zone) => "crowded_zone", "its copy in zone {zone:?} belongs into another";
    Self::LacksReader { zone: None } => "read_copies", "it lacks a read copy";
    Self::LacksReader { zone: Some(zone) } => "read_copies", "it lacks a read copy in zone {zone:?}";
    Self::SpareReader => "read_copies", "it has a read copy that is not needed";
    Self::ReadersOfSoleVoter => "read_copies", "a log with one voter has no read copies",
        steps: [Step::AddHost], by_hand: "raise its copies";
    Self::Moving { why, to, percent } => "moving", "{why}: it moves to {to}, {percent} % done";
    Self::MoveUndone(why) => "move_undone", "the last move was undone: {why}",
        by_hand: "remove that cause, and the cluster tries again";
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
        steps: [Step::AddSpace(only(*host))], by_hand: "give it more memory";
    Self::DroppedLogHangs(host) => "hangs",
        "a thread of host {host} still runs a command of a log that was dropped or replaced",
        steps: [Step::Restart(*host)];
    Self::NotAdded { host, address, why } => "not_added", "host {host} waits to be added: {why}",
        steps: [Step::Admit { host: *host, address: address.clone() }];
    Self::Refusal { hosts, why } => "refusal", "on {hosts}: {why}",
        by_hand: "compare the settings of {hosts} with those of the other side";
    Self::CutOffFromCatalog { host, leader } => "cut_off",
        "host {host} does not hear host {leader}, which leads the catalog: it takes no orders",
        steps: [Step::CheckLinks(Hosts(vec![*host, *leader]))];
    Self::OlderCatalog { host, later } => "older_catalog",
        "host {later} has a later catalog, and host {host} waits for a quorum of that",
        steps: [Step::NewDirectory { host: *host, later: *later }];
    Self::Unconfirmed(host) => "awaits_catalog", "host {host} waits for a quorum of the catalog",
        steps: [Step::SeeCatalog];
    Self::AwaitsSeed { host, seed } => "empty_host",
        "host {host} is empty, and waits for seed {seed} to start with the same seeds",
        by_hand: "start host {seed} with the same seeds and secret, or check its links";
    Self::AwaitsCall(host) => "empty_host",
        "host {host} is empty, and waits for a call from its cluster",
        by_hand: "if that lasts, check the seeds and the links of host {host}, and read the status of a seed";
    Self::AwaitsInit(host) => "empty_host",
        "host {host} is empty, and waits for a call from its cluster, or for the order to found one",
        steps: [Step::Init], by_hand: "start the other hosts of its cluster, and check their links";
    Self::AwaitsRestore(host) => "empty_host",
        "host {host} is empty, and founds no cluster by itself, because its archive has the logs of one",
        steps: [Step::RestoreAll];
    Self::AwaitsArchive { host, why } => "empty_host",
        "host {host} is empty, and cannot tell whether its archive has the logs of a cluster: {why}",
        by_hand: "if that lasts, check the store of the archive";
    Self::Reserved { count, first } => "restoring",
        "the restore of all logs is incomplete: it lacks {count} of them, such as {first:?}",
        steps: [Step::FinishRestore];
    Self::OutdatedProgram { kind, version, hosts } => "outdated_program",
        "version {version} of {kind:?} is in force",
        by_hand: "install it on {hosts}";
    Self::SwitchWaits { kind, version, hosts } => "switch_waits",
        "the switch of {kind:?} to version {version} waits until that runs on {hosts}",
        by_hand: "update {hosts}";
    Self::SwitchDue { kind, version } => "switch_due", "all hosts have version {version} of {kind:?}",
        steps: [Step::Switch(kind.clone())];
    Self::FormerUnneeded { kind, version, archived_hours: 0 } => "former_unneeded",
        "no copy needs version {version} of {kind:?} any more, but backups from before the switch do",
        by_hand: "leave that version out of the next release";
    Self::FormerUnneeded { kind, version, archived_hours } => "former_unneeded",
        "no copy needs version {version} of {kind:?} any more, but backups and archived moments from \
         before the switch do. The archive keeps those until {archived_hours} h after the switch",
        by_hand: "leave that version out of the next release, and keep this release for such restores";
    Self::OlderRelease(hosts) => "older_release",
        "Quorate is older than 0.1.5 on {hosts}, so the reports from there are refused",
        by_hand: "update {hosts} to 0.1.5 first, or stop all hosts and update them together";
    Self::SettingsDiffer(each) => "settings_differ",
        "the settings differ, and have to be equal for safe lease reads: {each}",
        by_hand: "give all hosts the same";
    Self::NoLeases { log, hosts } => "no_leases",
        "log {log:?} has the read level `lease`, but its reads ask a quorum",
        by_hand: "set `leases` on {hosts}";
    Self::SingleCopies { logs, lacks_host: true, .. } => "single_copies",
        "{logs} only one copy, which is lost with its host",
        by_hand: "unless that is intended, add a third host, and set the number of copies to 3";
    Self::SingleCopies { logs, named, .. } => "single_copies",
        "{logs} only one copy, which is lost with its host",
        steps: [Step::RaiseCopies(named.clone())];
    Self::TwoCopies { logs, named, drained, lacks_host } => "two_copies",
        "{logs} two copies and none to spare, so a write needs both hosts",
        steps: add_copies(named, *drained, *lacks_host);

    Self::ManyLogs { present, most } => "many_logs",
        "the cluster has {present} logs, and creates none beyond {most}",
        by_hand: "drop logs that are not needed, or give new ones to another cluster";

    Self::InheritedCatalog => "older_release", "nothing moves until all members are updated",
        by_hand: "drain those that are dead";
    Self::FrozenSlots { host, slots } => "frozen_slots",
        "the slots {slots} are frozen on host {host}, until the catalog ends their copy",
        steps: [Step::SeeCatalog];
    Self::PortTaken { host, database, why } => "port_taken", "host {host} cannot listen at its {why}",
        by_hand: "free that, or choose another PORT-OFFSET for database {database}";
    Self::ShardNeed { need, undone: None, .. } => "shard_change", "{need}";
    Self::ShardNeed { need, undone: Some(why), .. } => "shard_change",
        "{need}. The last copy was undone: {why}",
        by_hand: "remove that cause, and the cluster tries again";
    Self::HostGone(host) => "gone", "host {host} is silent and holds nothing",
        steps: [Step::Start(only(*host)), Step::Remove(*host)];
    Self::HostEmptied(host) => "drained", "host {host} is drained and empty",
        steps: [Step::Remove(*host), Step::Undrain(*host)];
    Self::HostEmptying { host, is_leaving: true } => "drained",
        "host {host} is leaving, and still has copies or a vote";
    Self::HostEmptying { host, .. } => "drained",
        "host {host} is draining, and still has copies or a vote";
}

// These continue the sentence of a cause, and their steps take the place of its steps.
table! {
    impl Remedy(log: LogId);
    ---
    Self::Queued => "", ": the cluster moves the log when its turn comes";
    Self::AwaitsCopies => "", ", but waits until all are live";
    Self::ReplacesHost(time) => "", ": it is replaced after {time:?}";
    Self::ReplacesCopy(time) => "", ". The copy is replaced after {time:?}";
    Self::Unmanaged(host) => "", "",
        steps: [Step::Start(only(*host)), Step::Drain(*host)];
    Self::NoReplacement(host) => "", "",
        steps: [Step::Start(only(*host)), Step::AddHost];
    Self::Braked(host) => "", ": so many are that none is replaced",
        steps: [Step::Start(only(*host)), Step::Drain(*host)];
    Self::BrakedAmongFew(host) => "", ": so many are that none is replaced",
        steps: [Step::Start(only(*host)), Step::AddHost];
    Self::NoQuorumToReplace(host) => "", ", and the log has no quorum that could replace it",
        steps: reach(only(*host));
    Self::NoHost => "", ", and no other host can take a copy",
        steps: [Step::AddHost];
    Self::NoTwoHosts => "", ", and grows once two more hosts can take a copy",
        steps: [Step::AddHost];
    Self::NoHostForReader => "", ", and no other host can take it",
        steps: [Step::AddHost], by_hand: "ask for fewer read copies";
    Self::NoQuorum => "", ", but the log has no quorum",
        steps: [Step::SeeQuorum];
    Self::UnfitLeader => "", ", but a move needs a leader that works";
    Self::NeedsAllHosts => "", ", but at the level `all`, a move needs all hosts",
        steps: [Step::StartSubstitute];
    Self::SilentNewcomer(host) => "", ". Host {host} has got a vote in a move, and is silent",
        steps: [Step::Start(only(*host))], by_hand: "rescue the log";
    Self::Promotion(host) => "", ". It has no primary",
        steps: [Step::StartPrimary, Step::Promote { log, host: *host }];
    Self::AwaitsRescue => "", ", but only a rescue can end that", steps: [Step::SeeRescue];
}

impl Cause {
    /// Returns the name in each row of the table.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let all = [Trouble::NAMES, Self::NAMES, Remedy::NAMES].concat();
        all.into_iter().filter(|name| !name.is_empty())
    }

    /// Returns its name, for programs.
    pub fn name(&self) -> &'static str {
        self.words(LogId::CATALOG).name
    }

    /// Returns what it means.
    pub fn what(&self) -> String {
        self.words(LogId::CATALOG).what
    }
}

impl Finding {
    /// Returns what is wrong. That names hosts, but not the log.
    pub fn what(&self) -> String {
        self.words().what
    }

    /// Returns what the operator should do.
    pub fn next_step(&self) -> String {
        Step::sentence(&self.steps(), &self.reader).unwrap_or_else(|| WAIT.to_owned())
    }

    /// Returns the same as values. Any one of them will do, and without any, the operator waits.
    pub fn steps(&self) -> Vec<Step> {
        self.words().steps
    }

    fn words(&self) -> Words {
        let log = self.about.log().unwrap_or(LogId::CATALOG);
        let mut words = self.cause.words(log);
        if let Some(own) = self
            .reader
            .0
            .as_ref()
            .and_then(|wording| wording.by_hand(self))
        {
            words.steps.retain(|step| !matches!(step, Step::ByHand(_)));
            words.steps.push(Step::ByHand(own));
        }
        if self.is_host_running {
            words.steps.retain(|step| !matches!(step, Step::Start(_)));
        }
        if let Some(remedy) = self.remedy {
            let Words { what, steps, .. } = remedy.words(log);
            words.what += &what;
            if matches!(self.trouble(), Some(Trouble::DiskHangs | Trouble::Deaf))
                || (self.is_host_running && steps.iter().any(Step::is_for_silent_host))
            {
                // That host runs.
                let others = steps.into_iter().filter(|step| !step.is_for_silent_host());
                words.steps.extend(others);
            } else if remedy == Remedy::NoHost || steps.is_empty() {
                // Mending a copy is as good as replacing it.
                words.steps.splice(..0, steps);
            } else {
                words.steps = steps;
            }
        }
        words
    }
}

/// Writes what is wrong, and the next step unless that is to wait.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Words { what, steps, .. } = self.words();
        let mark = if what.contains(": ") { ';' } else { ':' };
        f.write_str(&what)?;
        Step::sentence(&steps, &self.reader).map_or(Ok(()), |step| write!(f, "{mark} {step}"))
    }
}
