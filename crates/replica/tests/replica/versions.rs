//! Commands of a later version wait until every member knows them.

use quorate_core::{Batch, NodeId, SenderInfo, Timestamp};
use quorate_replica::ReplicaMessage;

use crate::order::Order;
use crate::support::Bench;

impl Bench {
    /// Receives a control message of member 2, whose program knows commands up to this version.
    fn hear_version(&mut self, version: Option<u16>) -> &mut Self {
        let info = SenderInfo {
            wall: Some(Timestamp(5000)),
            commands: version,
            ..SenderInfo::default()
        };
        let parcel = ReplicaMessage::Log(Order::Write);
        self.replica
            .receive(self.clock, NodeId(2), (parcel, info), &mut self.out);
        self.turn()
    }

    /// Leads, and commits an entry as every new leader does.
    fn lead(&mut self) -> &mut Self {
        self.order(Order::Lead(1));
        self.order(Order::Commit(Batch::noop(Timestamp(5000))))
    }

    /// Returns the batches without a command that this leader has proposed since the last call.
    fn recorded(&mut self) -> Vec<Batch> {
        let handed = self.handed().into_iter().map(|(.., batch)| batch);
        handed.filter(Batch::is_noop).collect()
    }

    /// Returns `true` if the command of version 2 is proposed.
    fn takes_two(&mut self) -> bool {
        self.submit(7, b"two");
        self.handed().iter().any(|(.., batch)| !batch.is_noop())
    }
}

/// Returns the record that every member knows version 2.
fn record_of_two() -> Batch {
    let mut leader = Bench::knowing(2);
    leader.lead().hear_version(Some(2));
    leader.recorded().remove(0)
}

#[test]
fn a_leader_records_what_every_member_knows_and_goes_by_the_record() {
    let mut leader = Bench::knowing(2);
    leader.lead();
    assert!(!leader.takes_two(), "member 2 was not heard");
    assert!(
        leader.hear_version(None).recorded().is_empty(),
        "an old program"
    );
    let [record] = &leader.hear_version(Some(3)).recorded()[..] else {
        panic!("one record")
    };
    assert!(leader.takes_two(), "all members have told it");
    leader.order(Order::Commit(record.clone()));
    assert!(leader.takes_two());
    assert!(leader.after(1000).recorded().is_empty(), "nothing new");
}

#[test]
fn a_member_that_is_down_counts_as_the_log_says() {
    let mut leader = Bench::knowing(2);
    leader.order(Order::Commit(record_of_two()));
    leader.lead().after(1000);
    assert!(leader.takes_two(), "member 2 was never heard");
}

#[test]
fn a_member_that_returns_with_an_old_program_lowers_the_version() {
    let mut leader = Bench::knowing(2);
    leader.order(Order::Commit(record_of_two()));
    let lower = leader.lead().hear_version(None).recorded();
    leader.order(Order::Commit(lower[0].clone()));
    assert!(!leader.takes_two());
}

#[test]
fn new_members_must_be_heard_first() {
    let mut leader = Bench::knowing(2);
    leader.order(Order::Commit(record_of_two()));
    leader.order(Order::Configure(2, vec![1, 2, 3]));
    leader.lead().hear_version(Some(2));
    assert!(!leader.takes_two(), "member 3 may be older");
}
