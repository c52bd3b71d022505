//! Tests of the reasons to undo a copy that simulated runs lack.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::cell::{Cell, RefCell};
use std::task::{Context, Poll, Waker};

use quorate_core::{ApplyContext, Durability, Policy, StateMachine, Timestamp};

use super::*;
use crate::catalog::{Goal, State};
use crate::store::Slots;

const SOURCE: ShardId = ShardId::new(1);
const HOSTS: [NodeId; 2] = [NodeId(1), NodeId(2)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    LostGrant,
    LostFreeze,
    SilentVoter,
    ChangingMembers,
}

/// Host 1, which leads all logs and commits at once. None of its calls waits.
#[derive(Default)]
struct Host {
    stores: RefCell<BTreeMap<ShardId, KvStore>>,
    /// Last log index, which all logs share.
    last: Cell<Position>,
    now: Cell<Instant>,
    fault: Option<Fault>,
}

impl Host {
    fn apply(&self, log: ShardId, command: &[u8]) -> Reply {
        self.last.set(self.last.get().next());
        let (position, time) = (self.last.get(), Timestamp::ZERO);
        let mut stores = self.stores.borrow_mut();
        let store = stores.entry(log).or_insert_with(KvStore::without_slots);
        store.apply(ApplyContext { position, time }, command)
    }

    fn shards(&self) -> Arc<crate::catalog::Catalog> {
        Arc::clone(self.stores.borrow()[&ShardId::FIRST].catalog().unwrap())
    }
}

impl Logs for Host {
    fn id(&self) -> NodeId {
        HOSTS[0]
    }

    fn now(&self) -> Instant {
        self.now.get()
    }

    fn chunk_bytes_max(&self) -> usize {
        1 << 20
    }

    async fn sleep(&self, time: Duration) {
        self.now.set(self.now() + time);
    }

    async fn pause(&self, _: ShardId, time: Duration) {
        self.sleep(time).await;
    }

    async fn compute<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        work()
    }

    async fn propose(&self, log: ShardId, command: Bytes) -> Result<Reply, RequestError> {
        let is_freeze = matches!(
            ShardCommand::decode(&command),
            Some(ShardCommand::Freeze { .. })
        );
        if is_freeze && self.fault == Some(Fault::LostFreeze) {
            return Ok(Reply::Ok);
        }
        Ok(self.apply(log, &command))
    }

    async fn read<R: Send + 'static>(
        &self,
        log: ShardId,
        _: ReadLevel,
        query: impl FnOnce(&KvStore, Position) -> R + Send + 'static,
    ) -> Result<R, RequestError> {
        let mut stores = self.stores.borrow_mut();
        let store = stores.entry(log).or_insert_with(KvStore::without_slots);
        Ok(query(store, self.last.get()))
    }

    async fn compare(&self, _: ShardId) -> Result<Position, RequestError> {
        Ok(self.last.get())
    }

    fn state(&self, _: ShardId) -> Option<LogState> {
        let (last, changes) = (self.last.get(), self.fault == Some(Fault::ChangingMembers));
        Some(LogState {
            leads: Some(Epoch::default()),
            configuration: Configuration::founding(&HOSTS, &[]).into(),
            configured: last.plus(changes.into()),
            committed: last,
            durable: last,
            differs: false,
            is_returning: false,
        })
    }

    async fn peers(&self, _: ShardId) -> Vec<Peer> {
        vec![match self.fault {
            Some(Fault::SilentVoter) => Peer::new(HOSTS[1], Position::ZERO, PATIENCE),
            _ => Peer::new(HOSTS[1], self.last.get(), Duration::ZERO),
        }]
    }

    async fn memory_room(&self, _: ShardId) -> BTreeMap<NodeId, u64> {
        [(HOSTS[1], 1 << 30)].into()
    }

    async fn reconfigure(&self, _: ShardId, _: Change) -> Result<(), String> {
        unreachable!("a copy changes no members")
    }

    async fn transfer(&self, _: ShardId, _: NodeId) -> Result<(), String> {
        unreachable!("this host leads")
    }

    fn catalog(&self) -> Option<ClusterCatalog> {
        None
    }

    async fn keeper<R: Send + 'static>(
        &self,
        _: impl FnOnce(&Keeper, &ClusterCatalog) -> R + Send + 'static,
    ) -> Option<R> {
        None
    }
}

/// Splits a shard in memory, and returns the state of that change afterwards.
fn split(fault: Option<Fault>) -> State {
    let host = Host {
        fault,
        ..Host::default()
    };
    host.stores
        .borrow_mut()
        .insert(ShardId::FIRST, KvStore::new());
    let policy = Policy {
        durability: Durability::Memory,
        ..Policy::default()
    };
    let goal = |start| Goal::new(Slots::new(start, Slots::COUNT), policy, HOSTS.into());
    let create = Order::Create {
        data_set: 1,
        shards: vec![goal(0)],
        port_offset: 0,
        is_cluster: true,
    };
    let (after, goals) = (0, vec![(SOURCE, goal(100))]);
    for order in [
        Order::Found(Policy::default()),
        create,
        Order::Change { after, goals },
    ] {
        host.apply(ShardId::FIRST, &ShardCommand::Catalog(order).encode());
    }
    if fault != Some(Fault::LostGrant) {
        let (generation, slots) = (1, Slots::ALL);
        host.apply(SOURCE, &ShardCommand::Grant { generation, slots }.encode());
    }
    let catalog = host.shards();
    let change = &catalog.changes[&1];
    let run = std::pin::pin!(copy::run(
        &host,
        &catalog,
        (1, change),
        change.target.unwrap()
    ));
    assert_eq!(
        run.poll(&mut Context::from_waker(Waker::noop())),
        Poll::Ready(Ok(()))
    );
    host.shards().changes[&1].state.clone()
}

#[test]
fn a_copy_begins_only_once_its_source_has_its_slots() {
    assert_eq!(split(Some(Fault::LostGrant)), State::Waiting);
    assert_eq!(split(None), State::Done);
}

#[test]
fn a_copy_is_undone_if_a_later_leader_could_lack_its_entries() {
    for (fault, reason) in [
        (Fault::LostFreeze, "it has lost entries"),
        (Fault::SilentVoter, "host 2 does not catch up"),
        (Fault::ChangingMembers, "a change of its members"),
    ] {
        let state = split(Some(fault));
        assert!(
            matches!(&state, State::Undone(why) if why.contains(reason)),
            "{state:?}"
        );
    }
}
