//! Sessions: commands are applied exactly once, through failures of members and links.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, ReadLevel};
use quorate_node::{Session, SessionConfig};
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::harness::{Cluster, Counters, Member, within};
use crate::process::run;

fn config() -> SessionConfig {
    SessionConfig {
        patience: Duration::from_millis(300),
        ..SessionConfig::default()
    }
}

fn cut(cluster: &Cluster, id: NodeId) {
    for other in cluster.members.keys().filter(|other| **other != id) {
        for direction in [TrafficDirection::Out, TrafficDirection::In] {
            let faults = cluster.member(id).faults();
            faults.set(*other, direction, LinkFault::cut());
        }
    }
}

/// Increments a counter until told to stop. Each reply shows that no command was lost or applied twice.
async fn client(session: Session<Counters>, name: Bytes, deadline: Instant) -> (Bytes, u64) {
    let mut counted = 0;
    while Instant::now() < deadline {
        let applied = within(session.propose(name.clone())).await.unwrap();
        counted += 1;
        assert_eq!(applied.reply, counted, "{name:?}");
    }
    session.close().await.unwrap();
    (name, counted)
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn counters_of_sessions_add_up_though_leaders_are_cut_off_and_stopped() {
    run(async || {
        let mut cluster = Cluster::start(3).await;
        cluster.leader().await;
        let members: Vec<Member> = cluster.members.values().cloned().collect();
        let deadline = Instant::now() + Duration::from_secs(5);
        let mut clients = JoinSet::new();
        for number in 0..6 {
            let mut members = members.clone();
            members.rotate_left(number % 3);
            let session = within(Session::open(members, config())).await.unwrap();
            let name = Bytes::from(format!("client {number}"));
            clients.spawn(client(session, name, deadline));
        }
        for _ in 0..2 {
            sleep(Duration::from_millis(300)).await;
            let leader = cluster.leader().await;
            cut(&cluster, leader);
            // Long enough for an election, and for clients to go to other members with commands in doubt.
            sleep(Duration::from_millis(900)).await;
            cluster.member(leader).faults().clear_all();
        }
        let leader = cluster.leader().await;
        cluster.stop_member(leader).await;
        let tallies = clients.join_all().await;
        let total: u64 = tallies.iter().map(|(_, counted)| counted).sum();
        assert!(total > 60, "only {total} in all");
        let other = cluster.member(cluster.leader().await);
        let counts = other.read(ReadLevel::Linearizable, |state, _| state.counts());
        let counts = within(counts).await.unwrap();
        for (name, counted) in tallies {
            assert_eq!(counts.get(&name), Some(&counted), "{name:?}");
        }
        cluster.agree().await;
        cluster.stop().await;
    });
}
