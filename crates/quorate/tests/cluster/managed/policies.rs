//! A change of policy without a readable snapshot. A simulation fails at such a snapshot.

use super::*;

/// Waits until the log runs with this policy, and all its copies are live.
async fn until_it_has(hosts: &Hosts, policy: &str) {
    let policy = policy.parse().unwrap();
    for id in hosts.running.keys() {
        hosts
            .until(*id, |health| {
                health.is_settled() && health.log("a").is_some_and(|log| log.policy == policy)
            })
            .await;
    }
}

/// A value that postcard cannot decode while it is absent.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Skipped {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<u64>,
}

impl TypedStateMachine for Skipped {
    type Command = Option<u64>;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, value: Option<u64>) {
        self.value = value;
    }
}

impl Queryable for Skipped {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_log_that_cannot_store_a_snapshot_serves_on_under_its_policy() {
    let mut hosts = Hosts::new(3);
    for id in 1..=3 {
        hosts
            .start_with(hosts.config(id).machine("skipped", Skipped::default))
            .await;
    }
    let log = hosts[1].create::<Skipped>("a", spec("raft")).await.unwrap();
    let set = async |policy: &str| {
        hosts[1]
            .set_policy("a", policy.parse().unwrap())
            .await
            .unwrap();
    };
    let says_why = |line: &str| line.contains("policy paxos") && line.contains("cannot save");
    set("paxos").await;
    hosts
        .until(1, |health| health.to_string().lines().any(says_why))
        .await;
    log.execute(&None).await.unwrap();

    set("raft").await;
    until_it_has(&hosts, "raft").await;

    set("paxos").await;
    log.execute(&Some(1)).await.unwrap();
    until_it_has(&hosts, "paxos").await;
    hosts.stop().await;
}
