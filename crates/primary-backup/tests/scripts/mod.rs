//! Script tests. [`quorate_test_kit::script`] explains them, and lists the common commands.
//!
//! ```text
//! members 3 quorum            start so many, with this write level; member 1 is the first primary
//! spare N                     start member N, which the others do not know yet
//! level N LEVEL               set the write level while N is down
//! repeat FROM TO append       deliver the last append again
//! ```

use quorate_core::{Epoch, NodeId, Output, Report};
use quorate_primary_backup::{Message, Named, Point, PrimaryBackup, PrimaryBackupConfig};
use quorate_test_kit::Out;
use quorate_test_kit::script::{self, Cluster, Dialect, reason};

use crate::support::OfPrimaryBackup;

#[test]
fn every_script_plays_as_reviewed() {
    script::play_all::<OfPrimaryBackup>(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts"), 10);
}

impl Dialect for OfPrimaryBackup {
    const EPOCH_LETTER: char = 'e';
    const SUMMARY_HAS_MEMBERS: bool = true;

    fn configs(words: &[&str]) -> Vec<PrimaryBackupConfig> {
        let ids: Vec<_> = (1..=words[0].parse().unwrap()).map(NodeId).collect();
        let config = |id: &NodeId| PrimaryBackupConfig {
            gather: false,
            write_ack: words[1].parse().unwrap(),
            ..PrimaryBackupConfig::new(*id, &ids)
        };
        ids.iter().map(config).collect()
    }

    fn run(cluster: &mut Cluster<Self>, words: &[&str]) {
        match *words {
            ["spare", id] => {
                let id = NodeId(id.parse().unwrap());
                let mut config = cluster.member(1).config.clone();
                (config.id, config.learners) = (id, vec![id]);
                cluster.add(id, config);
            }
            ["level", id, level] => {
                cluster.member(id.parse().unwrap()).config.write_ack = level.parse().unwrap();
            }
            _ => panic!("no command {words:?}"),
        }
    }

    fn kind(message: &Message) -> &'static str {
        match message {
            Message::Append(_) => "append",
            Message::Heartbeat { .. } | Message::HeartbeatReply { .. } => "heartbeat",
            _ => "other",
        }
    }

    fn show_epoch(epoch: Epoch) -> String {
        Named(epoch).to_string()
    }

    fn show_output(id: u64, output: Out<PrimaryBackup>) -> String {
        match output {
            Output::Reject { ticket, why } => format!("{id} rejects {ticket}: {}", reason(why)),
            Output::Install { snapshot } => format!("{id} installs {}", Point::from(snapshot)),
            Output::Snapshot { from } => format!("wants a snapshot from {from} on"),
            Output::Report(what) => format!("{id} reports {}", report(what)),
            other => unreachable!("primary-backup says no such thing: {other:?}"),
        }
    }

    fn anomalies(log: &PrimaryBackup) -> u64 {
        log.anomalies()
    }
}

fn report(report: Report) -> String {
    match report {
        Report::Promoted {
            ticket,
            epoch,
            missing,
        } => {
            let missing = missing.map_or("unknown".to_owned(), |missing| missing.to_string());
            format!("{ticket}: promoted in e{}, missing {missing}", Named(epoch))
        }
        Report::Reconfigured { ticket, at } => format!("{ticket}: reconfigured at {at}"),
        Report::Transferred { ticket, to, epoch } => {
            format!("{ticket}: handed over to {to} in e{}", Named(epoch))
        }
        Report::Undecided { ticket } => format!("{ticket}: undecided"),
        Report::Declined { .. } => unreachable!("a log rejects"),
        Report::Lost { epoch, first, last } => {
            let first = first.map_or("?".to_owned(), |first| first.to_string());
            format!("{first}..{last} lost in e{}", Named(epoch))
        }
        Report::Cut { epoch, first, last } => {
            format!("{first}..{last} given up in e{}", Named(epoch))
        }
    }
}
