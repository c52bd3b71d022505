//! A founding by order, in a log whose quorums are no majorities.

use quorate_engine::FoundingError;
use quorate_paxos::{Paxos, PaxosConfig, Quorums};

use super::*;

const FIVE: &[u64] = &[1, 2, 3, 4, 5];

/// Starts one of five empty founders, of which a leader needs four.
fn start(id: u64) -> Admission<MemDisk> {
    let mut settings = Member::new(id, FIVE).settings;
    settings.repairs = true;
    let environment = Environment::new(1_000, Some(1), id);
    let store = Store::open(MemDisk::new(), &settings, environment).unwrap();
    let state = store.load_state(Stateless, &|_, _, _| unreachable!("it has no snapshot"));
    let mut log = PaxosConfig::new(NodeId(id), &ids(FIVE));
    log.quorums = Some(Quorums {
        phase_1: 4,
        phase_2: 2,
    });
    let replica = ReplicaConfig::new(NodeId(id), Life::ZERO);
    let recovered = store.recover::<Paxos, _>(log, replica, state.unwrap(), Instant::ZERO);
    recovered.unwrap().admission
}

#[test]
fn a_founding_waits_for_the_largest_quorum() {
    let mut first = start(1);
    for (id, is_enough) in [(2, false), (3, false), (4, true)] {
        let theirs = start(id).credentials(None);
        first.on_dialled(Instant::ZERO, NodeId(id));
        first.meet(Instant::ZERO, theirs, None).unwrap();
        let refusal = first.order_founding(Instant::ZERO).unwrap().err();
        assert_eq!(refusal, (!is_enough).then_some(FoundingError::NoMajority));
    }
}
