//! Commands about slots and the catalog, and the snapshot of a store that has applied them.

use expect_test::expect_file;
use quorate_core::{
    ApplyContext, NodeId, Policy, Position, SnapshotSource, StateMachine, Timestamp,
};
use quorate_kv::catalog::{Goal, Order, ShardId};
use quorate_kv::store::{Raw, ShardCommand, Slots};
use quorate_kv::{KvStore, Reply};

use super::line;

/// Returns an order of each kind. They leave a change in each state.
fn orders() -> Vec<Order> {
    let policy: Policy = "paxos/pull".parse().expect("a policy");
    let goal = |start, end| Goal::new(Slots::new(start, end), policy, vec![NodeId(2), NodeId(1)]);
    let shards = vec![
        goal(0, 10),
        goal(10, 300),
        goal(300, 400),
        goal(400, Slots::COUNT),
    ];
    let mut goals: Vec<_> = (1..).map(ShardId::new).zip(shards.clone()).collect();
    goals[0].1 = goal(5, 10);
    goals[1].1.hosts.push(NodeId(3));
    vec![
        Order::Found(Policy::default()),
        Order::Create {
            data_set: 1,
            shards,
            port_offset: 100,
            is_cluster: true,
        },
        Order::Cluster {
            data_set: 0,
            port_offset: 200,
        },
        Order::Change { after: 0, goals },
        Order::Drain(NodeId(4), true),
        Order::Start(3, NodeId(2)),
        Order::Progress(3, NodeId(2), 40),
        Order::Finish(1, Position(300)),
        Order::Undo(2, "why".into()),
        Order::Lead(ShardId::new(1), NodeId(2)),
        Order::Settle(ShardId::new(1), 0, Position(7)),
    ]
}

#[test]
fn commands_and_snapshots_of_shards_have_the_bytes_of_version_4() {
    let (time, generation) = (Timestamp(300), 1);
    let keys = vec![
        (Raw(b"key"), Some((Raw(b"value"), Timestamp(900)))),
        (Raw(b"gone"), None),
    ];
    let mut commands = vec![
        ShardCommand::Fill {
            number: 0,
            time,
            keys,
        },
        ShardCommand::Grant {
            generation,
            slots: Slots::ALL,
        },
        ShardCommand::Purge,
        ShardCommand::Grant {
            generation: 2,
            slots: Slots::new(0, 15_000),
        },
        ShardCommand::Freeze {
            generation: 2,
            slots: Slots::new(14_000, 15_000),
            not_before: time,
        },
    ];
    commands.extend(orders().into_iter().map(ShardCommand::Catalog));
    let (mut store, mut lines) = (KvStore::without_slots(), String::new());
    for (command, position) in commands.into_iter().zip(1..) {
        let bytes = command.encode();
        assert_eq!(ShardCommand::decode(&bytes), Some(command.clone()));
        assert!(KvStore::new().reject_above(&bytes, 3).is_some());
        let position = Position(position);
        let reply = store.apply(ApplyContext { position, time }, &bytes);
        assert!(
            matches!(reply, Reply::Ok | Reply::Integer(_)),
            "{command:?}: {reply:?}"
        );
        lines += &line(&command, &bytes);
    }
    let stream = store
        .snapshot()
        .next_chunk(usize::MAX)
        .expect("it has a header");
    lines += &line(&format_args!("snapshot"), &stream);
    expect_file!["v4/shards.txt"].assert_eq(&lines);
    let restored = KvStore::restore(&mut [stream].into_iter()).expect("it is whole");
    assert_eq!(
        (restored.ownership(), restored.catalog()),
        (store.ownership(), store.catalog())
    );
}
