//! Exhaustive search with small bounds, for correct protocols and for broken ones that it must reject.
#![allow(clippy::unwrap_used)] // A test that cannot go on has failed.

use quorate_core::{
    ByteBudget, Input, Instant, NodeId, Outbox, Output, PersistedState, ReplicatedLog,
    RestoreError, Status, forward_log,
};
use quorate_sim::explore::{Bound, Heard, Model, Rule, Vote, explore};
use quorate_sim::protocols::{PaxosModel, RaftModel};

fn bound(bids: &[u64], proposals: u32, crashes: u32) -> Bound {
    Bound {
        members: 3,
        bids: bids.iter().copied().map(NodeId).collect(),
        proposals,
        crashes,
        states: 300_000,
    }
}

/// Explores everything within the bound and checks that no violation was found and that interesting states were reached.
fn holds(model: &impl Model, bound: &Bound) {
    let seen = explore(model, bound, |_| {}).unwrap_or_else(|found| panic!("{found:#?}"));
    println!("{bound:?}: {seen:?}");
    assert!(!seen.cut && seen.states > 10_000);
    assert!(seen.chosen > 1000 && seen.handed_out > 1000);
    assert!(bound.bids.len() < 2 || seen.carried > 1000);
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn raft_holds_in_every_order_of_two_bids() {
    let model = RaftModel { refusals: false };
    holds(&model, &bound(&[1, 2], 0, 0));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn raft_holds_in_every_order_of_a_bid_a_proposal_and_a_crash() {
    let model = RaftModel { refusals: true };
    holds(&model, &bound(&[1], 1, 1));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn multi_paxos_holds_in_every_order_of_two_bids_a_proposal_and_a_crash() {
    let model = PaxosModel { refusals: true };
    holds(&model, &bound(&[1, 2], 1, 1));
}

/// `cargo xtask ci --release` runs the other bounds.
#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn smallest_bounds_of_early_commit_and_members_hold() {
    for rule in [Rule::EarlyCommit, Rule::Members] {
        let scenario = &rule.scenarios(100_000)[0];
        scenario.explore(&RaftModel::default(), |_| {}).unwrap();
        scenario.explore(&PaxosModel::default(), |_| {}).unwrap();
    }
}

#[test]
fn search_of_a_rule_fails_if_it_is_cut() {
    let scenario = &Rule::EarlyCommit.scenarios(10)[0];
    let found = scenario.explore(&RaftModel::default(), |_| {}).unwrap_err();
    assert_eq!(found.what, "the search was cut after 10 states");
}

#[test]
fn search_of_a_rule_fails_if_the_protocol_lacks_it() {
    let scenario = &Rule::UnequalQuorums.scenarios(10)[0];
    let found = scenario.explore(&RaftModel::default(), |_| {}).unwrap_err();
    assert!(found.what.contains("quorum sizes"), "{found:#?}");
}

/// A log that treats every write as durable at once.
#[derive(Clone, Debug)]
struct Hasty<L>(L);

impl<L: ReplicatedLog> ReplicatedLog for Hasty<L> {
    type Config = L::Config;
    type Message = L::Message;
    type Record = L::Record;
    const ELECTS: bool = L::ELECTS;
    const CAN_BE_REPAIRED: bool = L::CAN_BE_REPAIRED;

    fn within(config: L::Config, budget: &ByteBudget) -> L::Config {
        L::within(config, budget)
    }

    fn restore(
        config: L::Config,
        now: Instant,
        memory: PersistedState<'_, L::Record>,
    ) -> Result<Self, RestoreError> {
        L::restore(config, now, memory).map(Self)
    }

    fn step(&mut self, now: Instant, input: Input<L::Message>, out: &mut Outbox<Self>) {
        let mut inner = Outbox::new();
        self.0.step(now, input, &mut inner);
        while !inner.is_empty() {
            let outputs: Vec<_> = inner.drain().collect();
            for output in outputs {
                if let Output::Persist { mark, .. } = &output {
                    let upto = *mark;
                    self.0.step(now, Input::Durable { upto }, &mut inner);
                }
                out.push(output);
            }
        }
    }

    forward_log!(0);
}

/// A model with such a log.
struct Hurried<M>(M);

impl<M: Model> Model for Hurried<M> {
    type Log = Hasty<M::Log>;

    fn config(&self, id: NodeId, members: &[NodeId]) -> <M::Log as ReplicatedLog>::Config {
        self.0.config(id, members)
    }

    fn before_bid(&self, id: NodeId, members: &[NodeId]) -> Heard<Self::Log> {
        self.0.before_bid(id, members)
    }

    fn after_bid(&self, id: NodeId, members: &[NodeId], status: Status) -> Heard<Self::Log> {
        self.0.after_bid(id, members, status)
    }

    fn carries(&self, message: &<M::Log as ReplicatedLog>::Message) -> bool {
        self.0.carries(message)
    }

    fn votes(&self, records: &[<M::Log as ReplicatedLog>::Record]) -> Vec<Vote> {
        self.0.votes(records)
    }

    fn irrelevant(&self) -> &'static [&'static str] {
        self.0.irrelevant()
    }
}

/// Checks that the search finds committed values which are not on a quorum of disks. A late commit hides nothing.
fn is_caught(model: impl Model) {
    let found = explore(&Hurried(model), &bound(&[1, 2], 1, 1), |_| {}).unwrap_err();
    assert!(found.what.contains("not chosen"), "{found:#?}");
    assert!(found.way.iter().any(|step| step.contains("bids")));
}

#[test]
fn a_raft_that_takes_what_it_writes_for_written_is_caught() {
    is_caught(RaftModel { refusals: true });
}

#[test]
fn a_multi_paxos_that_takes_what_it_writes_for_written_is_caught() {
    is_caught(PaxosModel { refusals: true });
}
