//! Hostile messages (R30): a member does not panic, does not lose committed entries, and does not use unlimited memory.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::{
    Batch, BatchKind, Change, CommandId, Configuration, Epoch, Input, NodeId, Output,
    Participation, Position, Rejection, ReplicatedLog, RoleKind, Ticket, Timestamp,
};
use quorate_raft::{Append, Configured, Lease, Message, Point, Raft, RaftConfig, Run, Term};
use quorate_test_kit::hostile::{self, Event, local_event};
use quorate_test_kit::{self as kit, Solo, rejection};

fn number() -> impl Strategy<Value = u64> {
    const MAX: u64 = u64::MAX;
    hostile::number(&[MAX, MAX - 1, MAX / 2, MAX / 2 + 1, MAX / 4, MAX / 4 + 1])
}

fn term() -> impl Strategy<Value = Term> {
    number().prop_map(Term)
}

fn position() -> impl Strategy<Value = Position> {
    number().prop_map(Position)
}

fn point() -> impl Strategy<Value = Point> {
    (position(), term()).prop_map(|(position, term)| Point { position, term })
}

/// Generates configurations that can follow one another, joint or not. Some do not contain member 1.
fn configuration() -> impl Strategy<Value = Configuration> {
    let half = || proptest::collection::btree_set(1..6u64, 1..4);
    (half(), half(), any::<bool>()).prop_map(|(old, new, joint)| {
        let of = |ids: BTreeSet<u64>| {
            let voters: Vec<_> = ids.into_iter().map(NodeId).collect();
            Configuration::founding(&voters, &[])
        };
        let (old, new) = (of(old), of(new));
        let between = old.joint(&new).filter(|_| joint);
        between.unwrap_or(new)
    })
}

fn run() -> impl Strategy<Value = Run> {
    (term(), number(), 0..8u64, configuration()).prop_map(|(term, sequence, kind, members)| {
        let label = CommandId {
            sequence,
            ..CommandId::default()
        };
        let command = Batch::one(label, Bytes::from_static(b"x"));
        let batch = match kind {
            0 | 1 => Batch::noop(Timestamp::ZERO),
            2 | 3 => Batch::configuration(&members),
            // Claims to be a configuration, but is not.
            4 => command.of_kind(BatchKind::Configuration),
            _ => command,
        };
        Run { term, batch }
    })
}

fn configured() -> impl Strategy<Value = Option<Configured>> {
    let one = (position(), configuration()).prop_map(|(at, configuration)| Configured {
        at,
        configuration: configuration.into(),
    });
    proptest::option::of(one)
}

fn message() -> impl Strategy<Value = Message> {
    let runs = proptest::collection::vec(run(), 0..4);
    prop_oneof![
        (term(), point()).prop_map(|(term, last)| Message::PreVote { term, last }),
        (term(), term(), any::<bool>()).prop_map(|(term, campaign, granted)| {
            Message::PreVoteReply {
                term,
                campaign,
                granted,
            }
        }),
        (term(), point(), any::<bool>()).prop_map(|(term, last, transfer)| {
            Message::RequestVote {
                term,
                last,
                transfer,
            }
        }),
        (term(), point()).prop_map(|(term, last)| Message::TimeoutNow { term, last }),
        (term(), any::<bool>()).prop_map(|(term, granted)| Message::VoteReply { term, granted }),
        (term(), point(), position(), runs).prop_map(|(term, prev, commit, runs)| {
            let runs = runs.into_iter().collect();
            Message::Append(Append {
                term,
                prev,
                commit,
                runs,
            })
        }),
        (term(), position(), position()).prop_map(|(term, verified, matched)| Message::Accepted {
            term,
            verified,
            matched
        }),
        (term(), position(), point()).prop_map(|(term, prev, hint)| Message::Rejected {
            term,
            prev,
            hint
        }),
        (term(), position(), number()).prop_map(|(term, commit, round)| Message::Heartbeat {
            term,
            commit,
            round
        }),
        (term(), number(), position(), position()).prop_map(|(term, round, verified, matched)| {
            Message::HeartbeatReply {
                term,
                round,
                verified,
                matched,
            }
        }),
        (term(), position()).prop_map(|(term, commit)| Message::Commit { term, commit }),
        (term(), point(), number(), configured()).prop_map(|(term, last, node, configured)| {
            let epoch = Epoch {
                round: last.term.0,
                node: NodeId(node / 4),
            };
            let meta = kit::snapshot(last.position.get(), epoch);
            Message::Snapshot {
                term,
                meta,
                configured,
            }
        }),
        term().prop_map(|term| Message::NewTerm { term }),
    ]
}

fn event() -> impl Strategy<Value = Event<Message>> {
    let members = configuration().prop_map(|all| all.settled().members().to_vec());
    prop_oneof![
        12 => (1..6u64, message()).prop_map(|(from, message)| Event::Message(from, message)),
        14 => local_event(members),
    ]
}

/// Returns member 1 of three.
fn victim() -> Solo<Raft> {
    Solo::new(RaftConfig::new(NodeId(1), &[1, 2, 3].map(NodeId)))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_message_makes_a_member_panic(
        events in proptest::collection::vec(event(), 1..150),
        alone: bool,
        leased: bool,
    ) {
        let voters = if alone { 1 } else { 3 };
        let voters: Vec<_> = (1..=voters).map(NodeId).collect();
        let mut config = RaftConfig::new(NodeId(1), &voters);
        config.lease = leased.then_some(Lease { drift_ppm: 1000 });
        let mut victim = Solo::<Raft>::new(config);
        for event in events {
            victim.on_event(event);
            let status = victim.log.status();
            prop_assert!(status.configured <= status.last);
            prop_assert!(victim.log.configuration().is_sane());
            let lease = victim.log.lease(victim.now);
            prop_assert!(lease.is_none_or(|at| at == status.committed));
        }
    }
}

#[test]
fn absurd_messages_are_counted_and_strangers_are_not_even_heard() {
    let mut victim = victim();
    let absurd = Message::Heartbeat {
        term: Term(u64::MAX),
        commit: Position::ZERO,
        round: 0,
    };
    victim.receive(9, absurd.clone());
    assert_eq!(victim.log.anomalies(), 0);
    victim.receive(2, absurd);
    assert_eq!(victim.log.anomalies(), 1);
    assert_eq!(victim.log.status().epoch, Epoch::default());
}

/// Returns the message that a member needs before it takes an offer of a snapshot.
fn heartbeat(term: Term) -> Message {
    Message::Heartbeat {
        term,
        commit: Position::ZERO,
        round: 0,
    }
}

/// The snapshot ends at 10@5. The message begins before it, with terms that a log with this snapshot cannot have after that.
#[test]
fn an_append_that_denies_what_is_compacted_changes_nothing() {
    let mut victim = victim();
    let meta = kit::snapshot(10, Term(5).epoch());
    let term = Term(6);
    let configured = None;
    let offer = Message::Snapshot {
        term,
        meta,
        configured,
    };
    victim.receive(2, heartbeat(term));
    victim.receive(2, offer);
    victim.fetch();
    let batch = Batch::noop(Timestamp::ZERO);
    let run = Run {
        term: Term(1),
        batch,
    };
    let append = Append {
        term,
        prev: Point {
            position: Position(5),
            term: Term(1),
        },
        commit: Position::ZERO,
        runs: vec![run; 7].into_iter().collect(),
    };
    victim.receive(2, Message::Append(append));
    assert_eq!(victim.log.anomalies(), 1);
    assert_eq!(victim.log.status().last, Position(10));
}

/// A configuration batch must hold one valid configuration at one position. Otherwise the message is counted as invalid and
/// ignored.
#[test]
fn members_that_cannot_be_are_not_taken() {
    let mut victim = victim();
    let (term, commit) = (Term(1), Position::ZERO);
    let claim = Batch::one(CommandId::default(), Bytes::from_static(b"us"))
        .of_kind(BatchKind::Configuration);
    let run = Run { term, batch: claim };
    let append = Append {
        term,
        prev: Point::START,
        commit,
        runs: [run].into_iter().collect(),
    };
    victim.receive(2, Message::Append(append));
    let meta = kit::snapshot(10, term.epoch());
    let offer = |at, voters: &[u64]| {
        let voters: Vec<_> = voters.iter().copied().map(NodeId).collect();
        let configuration = Configuration::founding(&voters, &[]);
        Message::Snapshot {
            term,
            meta,
            configured: Some(Configured {
                at: Position(at),
                configuration: configuration.into(),
            }),
        }
    };
    victim.receive(2, offer(11, &[1, 2]));
    victim.receive(2, offer(0, &[1, 2]));
    victim.receive(2, offer(9, &[]));
    assert_eq!(victim.log.anomalies(), 4);
    victim.receive(2, heartbeat(term));
    victim.receive(2, offer(9, &[1, 2]));
    victim.fetch();
    assert_eq!(victim.log.status().configured, Position(9));
    assert_eq!(victim.log.configuration().to_string(), "1 2");
}

/// A configuration that is proposed as a command would bypass the rules for changes of members.
#[test]
fn members_are_changed_by_order_only() {
    let mut victim = Solo::<Raft>::new(RaftConfig::new(NodeId(1), &[NodeId(1)]));
    victim.wait(0);
    victim.sync();
    victim.sync();
    assert_eq!(victim.log.status().role, RoleKind::Leader);
    let batch = Batch::configuration(&Configuration::founding(&[NodeId(2)], &[]));
    let why = rejection(&victim.propose(batch));
    assert_eq!(why, Some(Rejection::Unsupported));
}

/// Returns the leader of term 1, with a no-op and a command that are not committed.
fn leader() -> Solo<Raft> {
    let mut victim = victim();
    let (term, granted) = (Term(1), true);
    victim.wait(700);
    let willing = Message::PreVoteReply {
        term: Term(0),
        campaign: term,
        granted,
    };
    victim.receive(2, willing);
    victim.sync();
    victim.receive(2, Message::VoteReply { term, granted });
    victim.write(4);
    victim.wait(0);
    victim
}

/// R2: a leader only appends. A term has one leader, so a message of a second one is counted as invalid and ignored.
#[test]
fn a_leader_takes_nothing_from_another_of_its_term() {
    let (mut victim, term) = (leader(), Term(1));
    let before = victim.log.status();
    assert_eq!(
        (before.role, before.last),
        (RoleKind::Leader, Position(2)),
        "it has appended a no-op and a command"
    );
    let batch = Batch::noop(Timestamp::ZERO);
    let shorter = Append {
        term,
        prev: Point {
            position: Position(1),
            term,
        },
        commit: Position(2),
        runs: [Run { term, batch }].into_iter().collect(),
    };
    victim.receive(3, Message::Append(shorter.clone()));
    let other = Append {
        prev: Point::START,
        runs: [].into_iter().collect(),
        ..shorter
    };
    victim.receive(3, Message::Append(other));
    victim.receive(3, heartbeat(term));
    let (meta, configured) = (kit::snapshot(2, term.epoch()), None);
    victim.receive(
        3,
        Message::Snapshot {
            term,
            meta,
            configured,
        },
    );
    assert_eq!(victim.log.anomalies(), 4);
    victim.step(Input::Fetched { snapshot: meta });
    let last = Point::from(meta);
    victim.receive(3, Message::TimeoutNow { term, last });
    assert_eq!(victim.log.status(), before);
}

#[test]
fn answers_to_what_was_never_sent_commit_nothing_and_confirm_no_read() {
    let (mut victim, term) = (leader(), Term(1));
    let reply = |round, upto| Message::HeartbeatReply {
        term,
        round,
        verified: Position(upto),
        matched: Position(upto),
    };
    victim.sync();
    victim.receive(2, reply(0, 3));
    assert_eq!(victim.log.status().committed, Position::ZERO);
    victim.receive(2, reply(0, 2));
    victim.step(Input::Read { ticket: Ticket(7) });
    victim.wait(0);
    let is_ready = |output: &_| matches!(output, Output::ReadReady { .. });
    assert!(!victim.receive(2, reply(9, 2)).iter().any(is_ready));
    assert_eq!(victim.log.anomalies(), 2);
    assert!(victim.receive(2, reply(1, 2)).iter().any(is_ready));
}

/// A rejection would make the leader send other entries in their place.
#[test]
fn an_append_that_denies_a_committed_entry_gets_no_answer() {
    let mut victim = victim();
    let append = |term, prev| {
        let (term, batch) = (Term(term), Batch::noop(Timestamp::ZERO));
        let (commit, runs) = (Position(1), [Run { term, batch }].into_iter().collect());
        Message::Append(Append {
            term,
            prev,
            commit,
            runs,
        })
    };
    victim.receive(2, append(1, Point::START));
    victim.receive(3, heartbeat(Term(2)));
    victim.sync();
    let (position, term) = (Position(1), Term(2));
    assert!(
        victim
            .receive(3, append(2, Point { position, term }))
            .is_empty()
    );
    assert_eq!(victim.log.anomalies(), 1);
}

/// Only the offer of the leader names the members in a snapshot.
#[test]
fn a_snapshot_that_no_leader_has_offered_is_not_fetched() {
    let mut victim = victim();
    victim.receive(2, heartbeat(Term(1)));
    let held = Input::Held {
        by: NodeId(3),
        snapshot: kit::snapshot(9, Term(1).epoch()),
        configured: Position::ZERO,
    };
    assert!(victim.step(held).is_empty());
}

#[test]
fn a_promotion_is_rejected_and_free_room_costs_no_leadership() {
    let mut victim = leader();
    let (ticket, round, force) = (Ticket(7), None, true);
    let outputs = victim.step(Input::Promote {
        ticket,
        round,
        force,
    });
    assert_eq!(rejection(&outputs), Some(Rejection::Unsupported));
    victim.step(Input::Room { available: true });
    assert_eq!(victim.log.status().role, RoleKind::Leader);
}

#[test]
fn a_last_resort_leaves_members_with_their_data_four_timeouts_to_campaign() {
    let mut victim = victim();
    victim
        .log
        .participate(victim.now, Participation::LastResort);
    let timeout = RaftConfig::for_voters(&[]).election_timeout;
    assert!(victim.log.deadline().unwrap() >= victim.now + 4 * timeout);
}

#[test]
fn a_full_disk_takes_only_the_part_of_a_batch_that_it_has() {
    let (mut victim, term) = (victim(), Term(1));
    let mut builder = quorate_core::BatchBuilder::new();
    builder.push(b"a");
    builder.push(b"b");
    let whole = builder.finish(CommandId::default()).unwrap();
    let append = |batch, commit| {
        let (prev, runs) = (Point::START, [Run { term, batch }].into_iter().collect());
        Message::Append(Append {
            term,
            prev,
            commit,
            runs,
        })
    };
    victim.receive(2, append(whole.slice(0, 1), Position::ZERO));
    victim.step(Input::Room { available: false });
    victim.receive(2, append(whole, Position(2)));
    let status = victim.log.status();
    assert_eq!((status.committed, status.last), (Position(1), Position(1)));
}

/// The voter whose answer commits the removal is usually a successor. An answer with an impossible
/// round commits nothing at once, so the commit can come when all voters are silent.
#[test]
fn a_removed_leader_that_hears_no_successor_steps_down_at_once() {
    let (mut victim, term) = (leader(), Term(1));
    let reply = |round, upto| Message::HeartbeatReply {
        term,
        round,
        verified: Position(upto),
        matched: Position(upto),
    };
    victim.sync();
    victim.receive(2, reply(0, 2));
    let (ticket, change) = (Ticket(7), Change::Remove(NodeId(1)));
    victim.step(Input::Reconfigure { ticket, change });
    for (from, round, upto) in [(2, 0, 3), (3, 0, 3), (2, 0, 4), (3, 99, 4)] {
        victim.wait(0);
        victim.receive(from, reply(round, upto));
    }
    let status = victim.log.status();
    assert_eq!(
        (status.role, status.committed),
        (RoleKind::Leader, Position(3))
    );
    victim.now = victim.now + Duration::from_secs(10);
    let outputs = victim.sync();
    let status = victim.log.status();
    assert_eq!(
        (status.role, status.committed),
        (RoleKind::Learner, Position(4))
    );
    let transfers = |output: &_| {
        matches!(
            output,
            Output::Send {
                message: Message::TimeoutNow { .. },
                ..
            }
        )
    };
    assert!(!outputs.iter().any(transfers));
}
