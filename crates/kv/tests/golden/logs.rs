//! Messages and journal records of the three logs, of links over them, and of replicas.

use expect_test::expect_file;
use quorate_core::{
    ActiveMode, Batch, Change, Life, Member, NodeId, Position, Rejection, Timestamp,
};
use quorate_paxos::{Accepted, Ballot, Offer, Promise, Value, Vote};
use quorate_primary_backup::{Holding, Missing, Standing};
use quorate_raft::Term;
use quorate_replica::{Health, MemberOrder, OrderAnswer, ReplicaMessage, TransferCooldown};
use quorate_replication::{
    Body, BodyRequest, Frame, FrameHeader, LearnedRecord, MissingBody, Page, Pull,
};

use super::check;
use super::samples::{EPOCH, MILLISECOND, SERIAL, SNAPSHOT, TWO, batches, commands, configuration};

type Raft = quorate_raft::Message;
type Paxos = quorate_paxos::Message;
type Backup = quorate_primary_backup::Message;

#[test]
fn batches_have_the_bytes_of_version_1() {
    check(&expect_file!["v1/batches.txt"], &batches());
}

#[test]
fn raft_has_the_bytes_of_version_1() {
    let term = Term(300);
    let last = quorate_raft::Point {
        position: Position(9),
        term: Term(4),
    };
    let runs = || {
        let run = |batch| quorate_raft::Run { term, batch };
        batches().map(run).into_iter().collect()
    };
    let configured = || {
        Some(quorate_raft::Configured {
            at: Position(6),
            configuration: Box::new(configuration()),
        })
    };
    let (commit, matched, verified) = (Position(8), Position(8), Position(9));
    let messages = [
        Raft::PreVote { term, last },
        Raft::PreVoteReply {
            term,
            campaign: Term(301),
            granted: true,
        },
        Raft::RequestVote {
            term,
            last,
            transfer: true,
        },
        Raft::VoteReply {
            term,
            granted: false,
        },
        Raft::Append(quorate_raft::Append {
            term,
            prev: last,
            commit,
            runs: runs(),
        }),
        Raft::Accepted {
            term,
            verified,
            matched,
        },
        Raft::Rejected {
            term,
            prev: Position(9),
            hint: last,
        },
        Raft::Heartbeat {
            term,
            commit,
            round: 11,
        },
        Raft::HeartbeatReply {
            term,
            round: 11,
            verified,
            matched,
        },
        Raft::Commit { term, commit },
        Raft::Snapshot {
            term,
            meta: SNAPSHOT,
            configured: configured(),
        },
        Raft::TimeoutNow { term, last },
        Raft::NewTerm { term },
    ];
    check(&expect_file!["v1/raft-messages.txt"], &messages);
    let records = [
        quorate_raft::Record::Vote {
            term,
            voted_for: Some(TWO),
        },
        quorate_raft::Record::Append {
            prev: last,
            runs: runs(),
        },
        quorate_raft::Record::Compacted {
            term,
            voted_for: None,
            base: last,
            configured: configured(),
        },
        quorate_raft::Record::Installed {
            term,
            voted_for: Some(TWO),
            base: last,
            configured: None,
        },
    ];
    check(&expect_file!["v1/raft-records.txt"], &records);
}

#[test]
fn paxos_has_the_bytes_of_version_1() {
    let ballot = Ballot {
        round: 300,
        node: TWO,
    };
    let value = |batch| Value {
        born: ballot,
        batch,
    };
    let values = || batches().map(value).into_iter().collect();
    let offer = || Offer {
        meta: SNAPSHOT,
        configuration: Some((Position(6), configuration())),
    };
    let (chosen, first) = (Position(8), Position(9));
    let messages = [
        Paxos::Prepare {
            ballot,
            at: first,
            configured: Position(6),
            released: Some(ballot),
        },
        Paxos::Promise(Box::new(Promise {
            ballot,
            at: first,
            next: Some(Position(11)),
            votes: vec![Vote {
                first,
                ballot,
                value: value(commands()),
            }],
            chosen,
            forgotten: Some(offer()),
        })),
        Paxos::Accept {
            ballot,
            chosen,
            first,
            values: values(),
        },
        Paxos::Accepted(Accepted {
            ballot,
            round: 11,
            chosen,
            taken: [(9, 12), (14, 15)].into(),
        }),
        Paxos::Nack { promised: ballot },
        Paxos::Chosen {
            ballot,
            upto: chosen,
        },
        Paxos::Heartbeat {
            ballot,
            chosen,
            round: 11,
        },
        Paxos::Snapshot {
            ballot,
            offer: Box::new(offer()),
        },
        Paxos::Bid { ballot, chosen },
        Paxos::Gossip {
            promised: ballot,
            configured: Position(6),
            hears: vec![TWO],
            follows: Some(ballot),
            bids: true,
            answer: false,
        },
    ];
    check(&expect_file!["v1/paxos-messages.txt"], &messages);
    let records = [
        quorate_paxos::Record::Promise { ballot, chosen },
        quorate_paxos::Record::Accept {
            ballot,
            chosen,
            first,
            values: values(),
        },
        quorate_paxos::Record::Checkpoint {
            promised: ballot,
            base: chosen,
        },
    ];
    check(&expect_file!["v1/paxos-records.txt"], &records);
}

#[test]
fn primary_backup_has_the_bytes_of_version_1() {
    let epoch = EPOCH;
    let last = quorate_primary_backup::Point {
        position: Position(9),
        epoch,
    };
    let runs = || {
        let run = |batch| quorate_primary_backup::Run { epoch, batch };
        batches().map(run).into_iter().collect()
    };
    let configured = || {
        Some(quorate_primary_backup::Configured {
            at: Position(6),
            configuration: configuration(),
        })
    };
    let holding = Holding {
        verified: Position(9),
        matched: Position(8),
        void: Some(Position(3)),
    };
    let commit = Position(8);
    let messages = [
        Backup::Append(quorate_primary_backup::Append {
            epoch,
            prev: last,
            commit,
            runs: runs(),
        }),
        Backup::Heartbeat {
            epoch,
            commit,
            last: Position(9),
            round: 11,
        },
        Backup::Commit { epoch, commit },
        Backup::Snapshot {
            epoch,
            meta: SNAPSHOT,
            lost: true,
            configured: configured(),
        },
        Backup::Handover { epoch, last },
        Backup::Accepted { epoch, holding },
        Backup::Missing(Missing {
            epoch,
            prev: Position(9),
            hint: last,
            base: Position(2),
            floor: Position(3),
        }),
        Backup::HeartbeatReply {
            epoch,
            round: 11,
            holding,
        },
        Backup::Inquire { epoch },
        Backup::Fence { epoch },
        Backup::Position {
            epoch,
            asked: epoch,
            last,
        },
        Backup::NewEpoch { epoch },
    ];
    check(&expect_file!["v1/primary-backup-messages.txt"], &messages);
    let standing = Standing {
        epoch,
        appointed: true,
    };
    let records = [
        quorate_primary_backup::Record::Epoch(standing),
        quorate_primary_backup::Record::Append {
            prev: last,
            runs: runs(),
        },
        quorate_primary_backup::Record::Compacted {
            standing,
            base: last,
            configured: configured(),
        },
        quorate_primary_backup::Record::Installed {
            standing,
            base: last,
            configured: None,
        },
    ];
    check(&expect_file!["v1/primary-backup-records.txt"], &records);
}

#[test]
fn links_have_the_bytes_of_version_1() {
    let frame = |flow, body| Frame {
        head: FrameHeader {
            life: Life(1_700_000_000_000_000),
            sent: 70_000,
            flow,
            heard: Life(3),
            done: 600,
            grant: 5000,
        },
        body,
    };
    let append = |batch| {
        let run = quorate_raft::Run {
            term: Term(300),
            batch,
        };
        Raft::Append(quorate_raft::Append {
            term: Term(300),
            prev: quorate_raft::Point::START,
            commit: Position(0),
            runs: [run].into(),
        })
    };
    let missing = MissingBody {
        index: 0,
        first: Position(1),
        hollow: commands().header(),
        fingerprint: 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef,
        holder: Some(TWO),
    };
    let frames = [
        frame(ActiveMode::Push, Body::Carried([append(commands())].into())),
        frame(
            ActiveMode::Mixed,
            Body::Hollow {
                message: append(Batch::noop(Timestamp::ZERO)),
                voids: vec![missing],
            },
        ),
        frame(ActiveMode::Pull, Body::Probe),
        frame(
            ActiveMode::Catchup,
            Body::Ask(
                [BodyRequest {
                    number: 4,
                    first: Position(9),
                    count: 2,
                    bytes: 3,
                    origin: (TWO, Life(3), 41),
                    expected: true,
                }]
                .into(),
            ),
        ),
        frame(
            ActiveMode::Push,
            Body::Lend {
                number: 4,
                pieces: vec![commands()],
            },
        ),
        frame(
            ActiveMode::Push,
            Body::Pull(Pull {
                stream: 2,
                from: Position(9),
                grant: 5000,
            }),
        ),
        frame(
            ActiveMode::Push,
            Body::Page(Page {
                stream: 2,
                first: Position(9),
                runs: [(EPOCH, commands())].into(),
                sent: 3,
                committed: Position(10),
                epoch: EPOCH,
                leader: Some(TWO),
                gone: Some(SNAPSHOT),
            }),
        ),
    ];
    check(&expect_file!["v1/links.txt"], &frames);
    let records = [
        LearnedRecord::Chosen {
            first: Position(9),
            runs: [(EPOCH, commands())].into(),
        },
        LearnedRecord::Heard { epoch: EPOCH },
        LearnedRecord::Base {
            upto: Position(9),
            epoch: EPOCH,
        },
    ];
    check(&expect_file!["v1/learner-records.txt"], &records);
}

#[test]
fn replicas_have_the_bytes_of_version_1() {
    let retry_after = MILLISECOND * 50;
    let not_leader = Rejection::NotLeader {
        leader: Some(TWO),
        epoch: EPOCH,
    };
    let health = Health {
        disk: Some(MILLISECOND),
        link: None,
    };
    let order = |order| ReplicaMessage::Order {
        epoch: EPOCH,
        number: SERIAL,
        order,
    };
    let answer = |answer| ReplicaMessage::Ordered {
        number: SERIAL,
        answer,
    };
    let rest = TransferCooldown::default();
    let parcels: [ReplicaMessage<Raft>; 22] = [
        ReplicaMessage::Log(Raft::NewTerm { term: Term(300) }),
        ReplicaMessage::Forward {
            epoch: EPOCH,
            attempt: SERIAL,
            batch: commands(),
        },
        ReplicaMessage::Refused {
            attempt: SERIAL,
            why: Rejection::Overloaded { retry_after },
        },
        ReplicaMessage::ReadAt {
            round: SERIAL,
            lease: true,
        },
        ReplicaMessage::ReadFrom {
            round: SERIAL,
            leased: true,
            answer: Ok(Position(9)),
        },
        ReplicaMessage::ReadFrom {
            round: SERIAL,
            leased: false,
            answer: Err(not_leader),
        },
        ReplicaMessage::ChunkRequest {
            snapshot: SNAPSHOT,
            offset: 300,
            length: 70_000,
        },
        ReplicaMessage::Chunk {
            snapshot: SNAPSHOT,
            offset: 300,
            data: Some(commands()),
        },
        ReplicaMessage::Seek {
            sought: Position(9),
        },
        ReplicaMessage::Held {
            sought: Position(9),
            held: Some((SNAPSHOT, Position(6))),
        },
        ReplicaMessage::Hold { snapshot: SNAPSHOT },
        order(MemberOrder::Transfer(Some(TWO))),
        order(MemberOrder::Reconfigure(Change::Add(Member::voter(
            TWO, "b:2",
        )))),
        order(MemberOrder::Reconfigure(Change::Promote(TWO))),
        order(MemberOrder::Reconfigure(Change::Replace {
            old: TWO,
            new: NodeId(4),
        })),
        order(MemberOrder::Reconfigure(Change::Prefer(TWO, 200))),
        answer(OrderAnswer::Reconfigured(Position(9))),
        answer(OrderAnswer::Transferred(TWO, EPOCH)),
        answer(OrderAnswer::Declined(Rejection::NoRoom)),
        answer(OrderAnswer::Undecided),
        ReplicaMessage::Health {
            round: SERIAL,
            health,
            rest,
        },
        ReplicaMessage::HealthSeen {
            round: SERIAL,
            health,
            rest,
        },
    ];
    check(&expect_file!["v1/replicas.txt"], &parcels);
}
