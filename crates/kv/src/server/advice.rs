//! The server's words for next steps.

use std::sync::Arc;

use quorate_core::{Protocol, WriteAck};
use quorate_placement::{
    Cause, Finding, Hosts, Level, LogId, NONE_RUNS, Step, Subject, Trouble, Wording,
};

/// Advice that names the server's flags, commands and tools.
#[derive(Debug)]
struct Advice;

/// Returns the words of the server.
pub(crate) fn wording() -> Arc<dyn Wording> {
    Arc::new(Advice)
}

/// Returns a finding that the server makes itself.
pub(crate) fn finding(about: Subject, cause: Cause, level: Level) -> Finding {
    Finding::new(about, cause, level).worded(wording())
}

impl Wording for Advice {
    fn step(&self, step: &Step) -> Option<String> {
        let plain = step.plain_words();
        Some(match step {
            Step::SeeHosts(hosts) => format!("take the steps for {hosts}"),
            Step::Init => format!("{plain} with quorate-kv init"),
            Step::Undrain(host) => format!("order QUORATE DRAIN {host} OFF"),
            Step::Remove(host) => format!("order QUORATE REMOVE {host}"),
            Step::Promote { log, host } => {
                format!(
                    "promote the copy on host {host} with {} PROMOTE. {NONE_RUNS}",
                    order_for(*log)
                )
            }
            Step::SkipHanging { hosts, .. } => format!(
                "{plain}. Otherwise correct the state machine, and kill \
                 and restart {hosts} with it, never two at once"
            ),
            Step::Rescue { log, loss } => format!(
                "{plain}, rescue the log: stop {kept}, save it with quorate-kv recover, then use restore \
                 --replace-shard {log}",
                kept = loss.kept
            ),
            Step::RescueAll(loss) => format!(
                "{plain}, rescue the log into a new cluster: stop all hosts, and save each data set with \
                 quorate-kv recover --database on {kept}. Use quorate-kv restore on new directories \
                 for database 0, then create each other data set, and fill it with quorate-kv load",
                kept = loss.kept
            ),
            _ => return None,
        })
    }

    fn by_hand(&self, finding: &Finding) -> Option<String> {
        let log = finding.log().unwrap_or(LogId::CATALOG);
        let order = order_for(log);
        match &finding.cause {
            Cause::Copy(host, trouble) => for_trouble(trouble, &Hosts(vec![*host])),
            Cause::Shared(hosts, trouble) => for_trouble(trouble, hosts),
            Cause::AllSilent { .. } => Some(format!("lose its keys with {order} GIVE-UP")),
            Cause::NoQuorum {
                are_silent: true, ..
            } => Some(
                "look at the page of each: a host that has lost its data is silent, too. Keep all \
                 other directories then"
                    .to_owned(),
            ),
            Cause::HearsNoLeader {
                host,
                is_learner: true,
                ..
            } if log == LogId::CATALOG => Some(format!(
                "check that a majority of the voters runs and reaches host {host}, and that QUORATE \
                 ADD has added it"
            )),
            Cause::HearsNoLeader {
                is_learner: false,
                policy,
                ..
            } if policy.protocol == Protocol::PrimaryBackup
                && policy.write_ack != WriteAck::All =>
            {
                Some(format!(
                    "start the primary, or order {order} PROMOTE on the most complete member"
                ))
            }
            _ => None,
        }
    }
}

/// Returns the work by hand for a trouble of the copies on `hosts`, where it differs from the usual.
fn for_trouble(trouble: &Trouble, hosts: &Hosts) -> Option<String> {
    Some(match trouble {
        Trouble::StateDisputed { .. } => format!(
            "see that {hosts} all run. If they do, add a member, so that a majority can decide"
        ),
        Trouble::DiskExhausted => {
            "move its shards elsewhere, as it takes no entries, not even deletes".to_owned()
        }
        Trouble::DiskFull => "delete keys while the log has a leader".to_owned(),
        Trouble::MemoryFull => format!("delete keys, or raise --max-memory on {hosts}"),
        Trouble::MemberMemoryFull => {
            format!("delete keys, or raise --max-memory on those of {hosts} that are full")
        }
        Trouble::CannotCatchUp | Trouble::Outpaces { .. } => format!(
            "widen the link to {hosts}, raise --snapshot-bytes-per-second on the other members, or \
             write less"
        ),
        _ => return None,
    })
}

/// Returns the start of an order for a log. Without the number of a shard, it would go to the first
/// log.
fn order_for(log: LogId) -> String {
    match log {
        LogId::CATALOG => "QUORATE".to_owned(),
        shard => format!("QUORATE SHARD {shard}"),
    }
}
