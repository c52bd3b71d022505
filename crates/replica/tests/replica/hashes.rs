//! Commands keep their hashes only once every member reads them.

use quorate_core::parts::StoresHashes;
use quorate_core::{NodeId, SenderInfo};
use quorate_replica::{ReplicaMessage, Restored};

use crate::order::Order;
use crate::scroll::Scroll;
use crate::support::{Bench, foreign};

const HASHED: &[u8] = b"\xff\xff\xff\xff\xffQRHhashcommand";

/// Returns the leader of members 1 and 2.
fn leader(condition: StoresHashes) -> Bench {
    let mut bench = Bench::from_snapshot(Restored::empty(Scroll {
        hashes: Some(condition),
        ..Scroll::default()
    }));
    bench.order(Order::Lead(1));
    bench
}

impl Bench {
    fn hear_of_hashes(&mut self, from: u64, reads_hashes: bool, stores_hashes: bool) -> &mut Self {
        let info = SenderInfo {
            reads_hashes,
            stores_hashes,
            ..SenderInfo::default()
        };
        let message = (ReplicaMessage::Log(Order::Write), info);
        self.replica
            .receive(self.clock, NodeId(from), message, &mut self.out);
        self.turn()
    }

    fn keeps_the_hash(&mut self) -> bool {
        let handed = self.submit(7, HASHED).handed();
        let command = handed.last().unwrap().2.command(0);
        assert!(command == HASHED || command == b"command");
        command == HASHED
    }

    /// Returns whether it says that it reads hashes, and that it stores them.
    fn says_of_hashes(&self) -> (bool, bool) {
        let message = ReplicaMessage::Log(Order::Write);
        let info = self.replica.sender_info(self.clock, NodeId(2), &message);
        (info.reads_hashes, info.stores_hashes)
    }
}

#[test]
fn a_hash_is_removed_until_every_member_has_said_that_it_reads_it() {
    let mut bench = leader(StoresHashes::OnceMembersAgree);
    assert!(!bench.keeps_the_hash(), "member 2 was not heard");
    assert!(!bench.hear_of_hashes(2, false, false).keeps_the_hash());
    assert_eq!(bench.says_of_hashes(), (true, false));
    assert!(bench.hear_of_hashes(2, true, false).keeps_the_hash());
    assert_eq!(bench.says_of_hashes(), (true, true));
}

#[test]
fn a_member_that_is_down_does_not_end_the_hashes() {
    let mut told = leader(StoresHashes::OnceMembersAgree);
    told.order(Order::Configure(0, vec![1, 2, 3]));
    assert!(!told.hear_of_hashes(2, true, false).keeps_the_hash());
    assert!(told.hear_of_hashes(2, true, true).keeps_the_hash());

    let mut replayed = leader(StoresHashes::OnceMembersAgree);
    replayed.order(Order::Commit(foreign(2, 0, &[HASHED])));
    assert!(replayed.keeps_the_hash());
}

#[test]
fn in_a_cluster_only_the_catalog_decides() {
    let mut waiting = leader(StoresHashes::OnceHostsAgree(false));
    assert!(!waiting.hear_of_hashes(2, true, true).keeps_the_hash());
    assert!(leader(StoresHashes::OnceHostsAgree(true)).keeps_the_hash());
}

#[test]
fn the_commands_of_a_machine_with_its_own_encoding_keep_all_their_bytes() {
    let mut bench = leader(StoresHashes::Never);
    assert!(bench.keeps_the_hash());
    assert_eq!(bench.says_of_hashes(), (false, false));
}
