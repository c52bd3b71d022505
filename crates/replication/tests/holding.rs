//! Information about stored commands: any member may learn which ones are committed; the others are shown only to members
//! that name what they look for.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use quorate_core::{BatchBuilder, CommandId, Input, NodeId, Position, ReplicatedLog};
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_raft::{Raft, RaftConfig};
use quorate_test_kit::{Solo, snapshot};

/// Returns a leader that is the only member.
fn leader<L: ReplicatedLog>(config: L::Config) -> Solo<L> {
    let mut alone = Solo::new(config);
    alone.time_out();
    alone.sync();
    alone.sync();
    alone
}

/// Proposes five commands of 1000 bytes and returns the position of the first.
fn propose(alone: &mut Solo<impl ReplicatedLog>) -> Position {
    let mut builder = BatchBuilder::new();
    for _ in 0..5 {
        builder.push(&[7; 1000]);
    }
    let first = alone.log.status().last.next();
    alone.propose(builder.finish(CommandId::default()).unwrap());
    first
}

fn what_is_chosen_is_told_from_what_is_only_held(mut alone: Solo<impl ReplicatedLog>) {
    let chosen = propose(&mut alone);
    alone.sync();
    let open = propose(&mut alone);
    let log = &alone.log;
    assert_eq!(log.status().committed, open.prev());

    let run = log.chosen(chosen.next(), u64::MAX).unwrap();
    assert_eq!((run.first, run.batch.len()), (chosen.next(), 4));
    assert_eq!(run.epoch, log.status().epoch);
    assert_eq!(log.chosen(open, u64::MAX), None);
    assert_eq!(log.chosen(open.plus(5), u64::MAX), None);

    let (epoch, batch) = log.held(open.plus(3), u64::MAX).unwrap();
    assert_eq!((epoch, batch.len()), (log.status().epoch, 2));
    assert_eq!(log.held(open.plus(5), u64::MAX), None);
    let (_, whole) = log.held(chosen, u64::MAX).unwrap();
    assert_eq!(
        whole.slice(1, 5).body().as_ptr(),
        run.batch.body().as_ptr(),
        "shared"
    );
}

fn a_run_is_cut_to_what_is_asked_for_and_never_to_nothing(mut alone: Solo<impl ReplicatedLog>) {
    let first = propose(&mut alone);
    alone.sync();
    let length = |bytes| alone.log.chosen(first, bytes).unwrap().batch.len();
    assert_eq!((length(0), length(2_500), length(1 << 20)), (1, 2, 5));
    let (_, held) = alone.log.held(first, 3_500).unwrap();
    assert_eq!(held.len(), 3);
}

fn what_is_forgotten_is_neither_chosen_nor_held(mut alone: Solo<impl ReplicatedLog>) {
    let (first, second) = (propose(&mut alone), propose(&mut alone));
    alone.sync();
    let epoch = alone.log.status().epoch;
    let upto = second.prev();
    let snapshot = snapshot(upto.get(), epoch);
    alone.step(Input::Compact { upto, snapshot });
    assert_eq!(alone.log.status().compacted, upto);
    for at in [Position::ZERO, Position(1), first, upto] {
        assert_eq!(
            (alone.log.chosen(at, 1), alone.log.held(at, 1)),
            (None, None)
        );
    }
    assert!(alone.log.chosen(second, 1).is_some() && alone.log.held(second, 1).is_some());
}

macro_rules! holding {
    ($($test:ident),*) => {$(
        mod $test {
            use super::*;

            #[test]
            fn raft() {
                let config = RaftConfig::new(NodeId(1), &[NodeId(1)]);
                $test(leader::<Raft>(RaftConfig { gather: false, ..config }));
            }

            #[test]
            fn paxos() {
                let config = PaxosConfig::new(NodeId(1), &[NodeId(1)]);
                $test(leader::<Paxos>(PaxosConfig { gather: false, ..config }));
            }
        }
    )*};
}

holding!(
    what_is_chosen_is_told_from_what_is_only_held,
    a_run_is_cut_to_what_is_asked_for_and_never_to_nothing,
    what_is_forgotten_is_neither_chosen_nor_held
);
