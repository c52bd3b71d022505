//! Multi-Paxos for the test kit.

use quorate_core::{Batch, Position};
use quorate_paxos::{Ballot, Paxos, Record};
use quorate_test_kit::{Protocol, hash_entries};

pub type Member = quorate_test_kit::Member<OfPaxos>;

pub struct OfPaxos;

/// Simple model of the acceptor.
#[derive(Clone, Default)]
pub struct Acceptor {
    promised: Ballot,
    /// All slots up to here are forgotten.
    base: Position,
}

impl Protocol for OfPaxos {
    type Log = Paxos;
    type Model = Acceptor;

    fn apply(acceptor: &mut Acceptor, record: &Record) {
        match *record {
            Record::Promise { ballot, .. } => {
                assert!(ballot > acceptor.promised, "promises only rise (P2)");
                acceptor.promised = ballot;
            }
            Record::Accept { ballot, first, .. } => {
                assert_eq!(ballot, acceptor.promised, "accepted is promised (P2)");
                assert!(first > acceptor.base, "what is forgotten stays forgotten");
            }
            Record::Checkpoint { promised, base } => {
                assert_eq!(
                    promised, acceptor.promised,
                    "a checkpoint repeats the promise"
                );
                acceptor.base = acceptor.base.max(base);
            }
        }
    }

    fn hashes(batch: &Batch) -> Vec<u64> {
        hash_entries(batch, 1, 3)
    }
}
