#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use super::*;

fn ids(hosts: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
    hosts.into_iter().map(NodeId).collect()
}

struct Cluster(Option<Arc<Catalog>>);

impl Cluster {
    /// Returns a cluster with data set 1 on three hosts.
    fn with_shards(count: u16) -> Self {
        let mut this = Self(None);
        this.order(Order::Found(Policy::default())).unwrap();
        let bound = |at: u16| (u32::from(Slots::COUNT) * u32::from(at) / u32::from(count)) as u16;
        let goal = |at| {
            let slots = Slots::new(bound(at), bound(at + 1));
            Goal::new(slots, Policy::default(), ids(1..=3))
        };
        let create = Order::Create {
            data_set: 1,
            shards: (0..count).map(goal).collect(),
            port_offset: 0,
            is_cluster: true,
        };
        this.order(create).unwrap();
        this
    }

    fn get(&self) -> &Catalog {
        self.0.as_ref().unwrap()
    }

    fn order(&mut self, order: Order) -> Result<u32, String> {
        let before = self.0.as_deref().cloned();
        let outcome = Catalog::apply(&mut self.0, order);
        assert!(outcome.is_ok() || self.0.as_deref() == before.as_ref());
        outcome
    }

    fn open(&mut self, goals: Vec<(ShardId, Goal)>) -> Result<u32, String> {
        let after = self.get().last_change;
        self.order(Order::Change { after, goals })
    }

    fn split(&mut self, id: u32, at: u16) -> Result<u32, String> {
        let mut goal = self.get().shards[&ShardId(id)].as_goal(&ids(1..=3));
        goal.slots = Slots::new(at, goal.slots.end());
        self.open(vec![(ShardId(id), goal)])
    }
}

#[test]
fn the_first_end_of_a_change_counts() {
    let undo = |id| Order::Undo(id, "no".into());
    let mut cluster = Cluster::with_shards(1);
    let undone = cluster.split(1, 100).unwrap();
    assert!(cluster.split(1, 200).unwrap_err().contains("under way"));
    cluster.order(Order::Start(undone, NodeId(1))).unwrap();
    assert!(cluster.order(Order::Start(undone, NodeId(2))).is_err());
    cluster.order(undo(undone)).unwrap();
    assert!(cluster.order(Order::Finish(undone, Position(9))).is_err());
    let done = cluster.split(1, 100).unwrap();
    for _ in 0..2 {
        cluster.order(Order::Finish(done, Position(9))).unwrap();
    }
    assert!(cluster.order(undo(done)).is_err());
    let shards = cluster.get().shards.iter().skip(1);
    let shards: Vec<_> = shards
        .map(|(id, it)| (id.0, it.slots, it.generation, it.index_base))
        .collect();
    let (lower, upper) = (Slots::new(0, 100), Slots::new(100, Slots::COUNT));
    assert_eq!(shards, [(1, lower, 3, 0), (3, upper, 1, 9)]);
}

#[test]
fn limits_are_refused_in_clear_words() {
    let mut cluster = Cluster::with_shards(1023);
    assert_eq!(
        cluster.split(1, 1),
        Err("a cluster has at most 1024 shards".into())
    );
    assert!(
        cluster
            .split(0, 1)
            .unwrap_err()
            .contains("DATABASE 0 CLUSTER")
    );
    let mut goal = cluster.get().shards[&ShardId(1)].as_goal(&[]);
    for hosts in [ids(1..=17), ids([1, 1]), ids([])] {
        goal.hosts = hosts;
        let refusal = cluster.open(vec![(ShardId(1), goal.clone())]);
        assert_eq!(refusal, Err("a shard has 1 to 16 different hosts".into()));
    }
}

#[test]
fn a_number_of_copies_gives_named_shards_back_to_the_planner() {
    let (mut known, policy) = (None, Policy::default());
    let mut is_pinned_after = |order| {
        ClusterCatalog::apply(&mut known, quorate_core::Timestamp::ZERO, order).unwrap();
        let log = known.as_ref().unwrap().log(ShardId(1));
        log.is_some_and(|it| it.is_pinned)
    };
    is_pinned_after(ClusterOrder::TakeOver {
        policy,
        hosts: (1..=3).map(|id| (NodeId(id), String::new())).collect(),
        voters: 3,
        managed: None,
    });
    assert!(is_pinned_after(ClusterOrder::Create {
        number: 1,
        data_set: DataSet {
            is_cluster: true,
            ..DataSet::default()
        },
        shards: vec![Goal::new(Slots::new(0, Slots::COUNT), policy, ids([1]))],
        copies: None,
    }));
    assert!(!is_pinned_after(ClusterOrder::Copies(1, 2)));
}

#[test]
fn a_data_set_needs_a_valid_number_a_free_port_and_slots_in_each_shard() {
    let mut cluster = Cluster::with_shards(1);
    let (data_set, port_offset) = (1, 7);
    cluster
        .order(Order::Cluster {
            data_set,
            port_offset,
        })
        .unwrap();
    let goal = |slots| Goal::new(slots, Policy::default(), ids([1]));
    let mut create = |data_set, port_offset, slots: &[Slots]| {
        let (shards, is_cluster) = (slots.iter().copied().map(goal).collect(), true);
        cluster.order(Order::Create {
            data_set,
            shards,
            port_offset,
            is_cluster,
        })
    };
    assert!(create(Catalog::DATA_SETS_MAX, 0, &[Slots::ALL]).is_err());
    assert!(create(2, 7, &[Slots::ALL]).is_err());
    assert!(create(2, 0, &[Slots::new(0, 0), Slots::ALL]).is_err());
    assert_eq!(create(2, 8, &[Slots::ALL]), Ok(2));
}

#[test]
fn hosts_leave_a_shard_only_by_a_report_on_its_last_move() {
    let (mut cluster, id) = (Cluster::with_shards(1), ShardId(1));
    let goal = Goal::new(Slots::ALL, Policy::default(), ids([1, 2, 4]));
    let change = cluster.open(vec![(id, goal)]).unwrap();
    cluster.order(Order::Finish(change, Position(1))).unwrap();
    for (placed, leaving) in [(change - 1, ids([3])), (change, ids([]))] {
        cluster
            .order(Order::Settle(id, placed, Position(9)))
            .unwrap();
        assert_eq!(cluster.get().shards[&id].leaving, leaving);
    }
}

#[test]
fn without_the_planner_only_a_host_without_shards_is_removed() {
    let mut cluster = Cluster::with_shards(1);
    cluster.order(Order::Drain(NodeId(5), true)).unwrap();
    let mut known = cluster.0.map(ClusterCatalog::inherit);
    let mut order = |order| ClusterCatalog::apply(&mut known, quorate_core::Timestamp::ZERO, order);
    let take_over = ClusterOrder::TakeOver {
        policy: Policy::default(),
        hosts: (1..=4).map(|id| (NodeId(id), String::new())).collect(),
        voters: 3,
        managed: None,
    };
    order(take_over).unwrap();
    let refusal = order(ClusterOrder::Remove(NodeId(1))).unwrap_err();
    assert!(refusal.contains("has shards"), "{refusal}");
    order(ClusterOrder::Remove(NodeId(4))).unwrap();
    // Late orders of version 4 bring back neither a host nor an empty catalog.
    for late in [
        Order::Drain(NodeId(5), false),
        Order::Found(Policy::default()),
    ] {
        assert_eq!(order(ClusterOrder::Shards(late)), Ok(0));
    }
    assert_eq!(
        known.unwrap().placement.active().collect::<Vec<_>>(),
        ids(1..=3)
    );
}

#[test]
fn new_shards_inherit_the_default_number_of_copies_unless_their_hosts_are_named() {
    let policy = Policy::default();
    let data_set = DataSet {
        is_cluster: true,
        ..DataSet::default()
    };
    let goal = |start| Goal::new(Slots::new(start, Slots::COUNT), policy, ids([1]));
    let add =
        |id| quorate_placement::Order::Add(NodeId(id), quorate_placement::HostRecord::default());
    for (order, wanted) in [
        (ClusterOrder::Copy(ShardId(1), goal(9)), 3),
        (ClusterOrder::GiveUp(ShardId(1), ids([1])), 3),
        (ClusterOrder::Copy(ShardId::FIRST, goal(0)), 3),
        (ClusterOrder::Move(ShardId::FIRST, ids([1])), 1),
    ] {
        let mut known = None;
        for order in [
            ClusterOrder::TakeOver {
                policy,
                hosts: vec![(NodeId(1), String::new())],
                voters: 1,
                managed: Some(data_set),
            },
            ClusterOrder::CreateWithDefault {
                number: 1,
                data_set,
                shards: vec![goal(0)],
            },
            order.clone(),
            ClusterOrder::Place(vec![add(2), add(3)]),
        ] {
            ClusterCatalog::apply(&mut known, quorate_core::Timestamp::ZERO, order).unwrap();
        }
        assert_eq!(
            known.unwrap().log(ShardId(2)).unwrap().copies,
            wanted,
            "{order:?}"
        );
    }
}
