//! Snapshot and entries from which a member rebuilds a state, with the code of the engine.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_core::{
    ApplyContext, Batch, BatchKind, CommandId, Committed, Epoch, NodeId, Position, SessionCall,
    SessionId, SnapshotMeta, SnapshotSource, StateMachine,
};
use quorate_kv::{KvStore, Reply};
use quorate_replica::Restored;

use crate::log::{Request, State};
use crate::rare::Rare;
use crate::world::World;

#[derive(Clone)]
pub(crate) struct Stored {
    snapshot: Rc<KvStore>,
    /// Log index of the snapshot.
    position: Position,
    entries: Vec<Committed>,
    /// Model of the sessions, each with the reply to its only command. A rebuild runs the real
    /// table, so both have to skip the same entries. Sessions end with the next snapshot.
    sessions: BTreeMap<SessionId, Option<Reply>>,
}

impl Stored {
    pub(crate) fn new(store: &KvStore, position: Position) -> Self {
        Self {
            snapshot: Rc::new(store.clone()),
            position,
            entries: Vec::new(),
            sessions: BTreeMap::new(),
        }
    }

    pub(crate) fn has_session(&self, id: SessionId) -> bool {
        self.sessions.contains_key(&id)
    }

    fn rebuild(&self) -> KvStore {
        let mut stream = Restored::empty((*self.snapshot).clone()).into_new_cluster();
        let mut chunks = std::iter::from_fn(|| stream.next_chunk(4096));
        let meta = SnapshotMeta {
            position: self.position,
            epoch: Epoch::default(),
            bytes: 0,
            checksum: 0,
        };
        let restored = Restored::<KvStore>::read(meta, &mut chunks);
        let restored = restored.expect("a snapshot can be restored");
        let replayed = restored.replay(self.entries.iter().cloned());
        replayed.expect("no entry halts").1.machine().clone()
    }
}

impl State {
    /// Stores and applies an entry. One without a `request` only advances log time.
    pub(crate) fn append(&mut self, at: ApplyContext, request: Option<&Request>) -> Reply {
        let label = CommandId {
            origin: NodeId(1),
            sequence: at.position.get(),
            time: at.time,
            ..CommandId::default()
        };
        let batch = match request {
            Some(Request::Command(command)) => Batch::one(label, command.clone()),
            Some(Request::Session(call, command)) => {
                Batch::one(label, call.before(command).into()).of_kind(BatchKind::Session)
            }
            _ => Batch::noop(at.time),
        };
        self.stored.entries.push(Committed {
            first: at.position,
            epoch: Epoch::default(),
            batch,
        });
        (self.position, self.before) = (at.position, None);
        self.store.advance(at.time);
        let mut apply = |command: &[u8]| {
            self.before = Some(Rc::new(self.store.clone()));
            self.store.apply(at, command)
        };
        match request {
            Some(Request::Command(command)) => apply(command),
            Some(Request::Session(SessionCall::Apply { session, .. }, command)) => {
                let known = self.stored.sessions.get_mut(session);
                known.map_or(Reply::Nil, |it| {
                    it.get_or_insert_with(|| apply(command)).clone()
                })
            }
            Some(Request::Session(_, id)) => {
                let id = u64::from_le_bytes(id[..].try_into().expect("an id has eight bytes"));
                self.stored.sessions.insert(SessionId(id), None);
                Reply::Ok
            }
            _ => Reply::Ok,
        }
    }
}

impl World {
    /// Rebuilds the store of a state from its snapshot and the entries behind it.
    pub(crate) fn rebuild(&mut self, state: &State) -> KvStore {
        let (stored, store) = (&state.stored, &state.store);
        let rebuilt = stored.rebuild();
        let summary = |it: &KvStore| {
            let keys = (it.keys_digest(), it.snapshot_bytes(), it.wakeup());
            (it.digest(), keys, *it.ownership(), it.version_in_use())
        };
        let (has, should) = (summary(&rebuilt), summary(store));
        if has != should || rebuilt.cluster_catalog() != store.cluster_catalog() {
            let invariant = "a member rebuilds the same state (K3)";
            self.fail(invariant, format_args!("{has:?} instead of {should:?}"));
        }
        let has_changed = stored.snapshot.ownership().owned != store.ownership().owned;
        self.mark(Rare::RebuiltSplit, has_changed);
        rebuilt
    }

    /// Sometimes goes on with a rebuilt store, as a follower that has restarted would.
    pub(crate) fn compact(&mut self, state: &mut State) {
        // Sessions should last for a whole split, and many keys take long to restore.
        let is_seldom = !state.stored.sessions.is_empty() || self.plan.has_many_keys;
        if self.rng.one_in(if is_seldom { 250 } else { 50 }) {
            state.store = self.rebuild(state);
            state.stored = Stored::new(&state.store, state.position);
        }
    }

    pub(crate) fn uses_session(&mut self) -> bool {
        self.plan.has_sessions && self.rng.one_in(6)
    }
}
