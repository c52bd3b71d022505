//! A protocol of your own: one fixed leader, whose entries count once a majority has them on disk.
//!
//! It is safe, but nobody takes the place of a leader that fails, and its log only grows. The member around it does the rest:
//! journal, connections, clients, reads and sessions.
//!
//! It runs on bare `Node`s, because this protocol cannot readmit a member that has lost its disk.
//!
//! `cargo run --example protocol`

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quorate::core::{
    ApplyContext, Batch, ByteBudget, ClusterId, Committed, Configuration, Epoch, Input, Instant,
    Mark, Message, NodeId, Outbox, Output, PersistedState, Position, ReadLevel, Record, Rejection,
    ReplicatedLog, RestoreError, RoleKind, Status, Timestamp, TypedStateMachine, VisitBatches,
};
use quorate::{Node, NodeConfig};
use serde::{Deserialize, Serialize};

const HEARTBEAT: Duration = Duration::from_millis(50);

/// Commands, and the round in which the leader proposed them. A round is one start of the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    round: u64,
    batch: Batch,
}

/// Message between members.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Told {
    /// From the leader: its round, how much is committed, and perhaps the entry that begins at `first`.
    Next {
        round: u64,
        committed: Position,
        first: Position,
        entry: Option<Entry>,
    },
    /// To the leader: everything up to here is on disk.
    Stored(Position),
}

impl VisitBatches for Entry {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        visit(&self.batch);
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        visit(&mut self.batch);
    }
}

impl VisitBatches for Told {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        if let Self::Next {
            entry: Some(entry), ..
        } = self
        {
            entry.batches(visit);
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        if let Self::Next {
            entry: Some(entry), ..
        } = self
        {
            entry.batches_mut(visit);
        }
    }
}

impl Message for Told {
    fn is_bulk(&self) -> bool {
        matches!(self, Self::Next { entry: Some(_), .. })
    }
}

impl Record for Entry {}

/// One member.
struct FixedLeader {
    id: NodeId,
    /// The first of them leads.
    members: Vec<NodeId>,
    configuration: Configuration,
    status: Status,
    entries: BTreeMap<Position, Entry>,
    /// The last write, and those that are not durable yet with the end of the log after them.
    mark: Mark,
    writes: VecDeque<(Mark, Position)>,
    /// Last entry on the disk of each member, as the leader knows it.
    stored: BTreeMap<NodeId, Position>,
    /// First entry of this leader's round. Once it is committed, so is everything from former rounds.
    first: Position,
    heartbeat: Instant,
}

type Out = Outbox<FixedLeader>;

impl FixedLeader {
    fn leads(&self) -> bool {
        self.status.role == RoleKind::Leader
    }

    fn append(&mut self, entry: Entry) {
        let first = self.status.last.next();
        self.status.last = self.status.last.plus(entry.batch.len());
        self.status.epoch.round = self.status.epoch.round.max(entry.round);
        self.entries.insert(first, entry);
    }

    fn write(&mut self, entry: Entry, out: &mut Out) {
        self.append(entry.clone());
        self.mark = Mark(self.mark.0 + 1);
        self.writes.push_back((self.mark, self.status.last));
        let (mark, record) = (self.mark, entry);
        out.push(Output::Persist { mark, record });
    }

    /// Sends each member the entry after what it has, if there is one, and the commit index in any case.
    ///
    /// The leader sends only what is on its own disk. So no member ever has an entry that the leader lacks after a crash.
    fn send_all(&self, out: &mut Out) {
        for to in &self.members[1..] {
            let first = self.stored.get(to).copied().unwrap_or_default().next();
            let entry = self.entries.get(&first);
            let entry = entry.filter(|_| first <= self.status.durable);
            let next = Told::Next {
                round: self.status.epoch.round,
                committed: self.status.committed,
                first,
                entry: entry.cloned(),
            };
            out.send(*to, next);
        }
    }

    fn commit(&mut self, upto: Position, out: &mut Out) {
        loop {
            let first = self.status.committed.next();
            let Some(Entry { round, batch }) = self.entries.get(&first).cloned() else {
                return;
            };
            let node = self.members[0];
            let epoch = Epoch { round, node };
            let run = Committed {
                first,
                epoch,
                batch,
            };
            if run.last() > upto {
                return;
            }
            self.status.committed = run.last();
            out.push(Output::Commit(run));
        }
    }

    fn on_stored(&mut self, by: NodeId, upto: Position, out: &mut Out) {
        if self.stored.insert(by, upto) == Some(upto) {
            return;
        }
        let mut stored: Vec<_> = self.stored.values().copied().collect();
        stored.sort_unstable();
        let majority = self.members.len() / 2 + 1;
        if stored.len() >= majority {
            self.commit(stored[stored.len() - majority], out);
        }
        self.send_all(out);
    }

    fn on_durable(&mut self, upto: Mark, out: &mut Out) {
        while let Some((_, end)) = self.writes.front().filter(|(mark, _)| *mark <= upto) {
            self.status.durable = *end;
            self.writes.pop_front();
        }
        if self.id != self.members[0] {
            out.send(self.members[0], Told::Stored(self.status.durable));
        } else if self.status.durable >= self.first {
            // The new round is on disk, so no later start can use it again.
            (self.status.role, self.status.leader) = (RoleKind::Leader, Some(self.id));
            self.on_stored(self.id, self.status.durable, out);
        }
    }

    fn on_tick(&mut self, now: Instant, out: &mut Out) {
        if now < self.heartbeat || self.id != self.members[0] {
            return;
        }
        self.heartbeat = now + HEARTBEAT;
        if self.leads() {
            self.send_all(out);
        } else if self.status.role == RoleKind::Follower {
            self.status.role = RoleKind::Candidate;
            self.first = self.status.last.next();
            let round = self.status.epoch.round + 1;
            let batch = Batch::noop(Timestamp::default());
            self.write(Entry { round, batch }, out);
        }
    }
}

impl ReplicatedLog for FixedLeader {
    /// This member, and all members with the leader first.
    type Config = (NodeId, Vec<NodeId>);
    type Message = Told;
    type Record = Entry;
    const ELECTS: bool = false;

    fn within(config: Self::Config, _: &ByteBudget) -> Self::Config {
        config
    }

    fn restore(
        (id, members): Self::Config,
        now: Instant,
        memory: PersistedState<'_, Entry>,
    ) -> Result<Self, RestoreError> {
        let taken = memory.snapshot.map(|snapshot| snapshot.position);
        let mut log = Self {
            id,
            configuration: Configuration::founding(&members, &[]),
            status: Status {
                role: RoleKind::Follower,
                epoch: Epoch {
                    round: 0,
                    node: members[0],
                },
                leader: None,
                last: Position::ZERO,
                durable: Position::ZERO,
                committed: taken.unwrap_or_default(),
                compacted: Position::ZERO,
                bytes: 0,
                configured: Position::ZERO,
            },
            members,
            entries: BTreeMap::new(),
            mark: memory.durable,
            writes: VecDeque::new(),
            stored: BTreeMap::new(),
            first: Position::ZERO,
            heartbeat: now,
        };
        for (_, entry) in memory.records {
            log.append(entry);
        }
        log.status.durable = log.status.last;
        Ok(log)
    }

    fn step(&mut self, now: Instant, input: Input<Told>, out: &mut Out) {
        let Status { leader, epoch, .. } = self.status;
        let reject = |ticket, why| Output::Reject { ticket, why };
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Durable { upto } => self.on_durable(upto, out),
            Input::Propose { ticket, .. } | Input::Read { ticket } if !self.leads() => {
                out.push(reject(ticket, Rejection::NotLeader { leader, epoch }));
            }
            Input::Propose { batch, .. } => {
                let round = epoch.round;
                self.write(Entry { round, batch }, out);
            }
            Input::Read { ticket } if self.status.committed < self.first => {
                let retry_after = HEARTBEAT;
                out.push(reject(ticket, Rejection::Overloaded { retry_after }));
            }
            // Nobody else can have committed anything.
            Input::Read { ticket } => {
                let at = self.status.committed;
                out.push(Output::ReadReady { ticket, at });
            }
            Input::Receive { from, message } => match message {
                Told::Stored(upto) if self.leads() => self.on_stored(from, upto, out),
                Told::Stored(_) => {}
                Told::Next {
                    round,
                    committed,
                    first,
                    entry,
                } => {
                    self.status.leader = Some(from);
                    self.status.epoch.round = epoch.round.max(round);
                    if let Some(entry) = entry.filter(|_| first == self.status.last.next()) {
                        self.write(entry, out);
                    }
                    self.commit(committed, out);
                    out.send(from, Told::Stored(self.status.durable));
                }
            },
            Input::Promote { ticket, .. }
            | Input::Reconfigure { ticket, .. }
            | Input::Transfer { ticket, .. } => out.push(reject(ticket, Rejection::Unsupported)),
            // The log is never compacted, so nobody needs a snapshot.
            _ => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        (self.id == self.members[0]).then_some(self.heartbeat)
    }

    fn status(&self) -> Status {
        self.status
    }

    fn configuration(&self) -> &Configuration {
        &self.configuration
    }
}

/// The sum of all commands.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64);

impl TypedStateMachine for Sum {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, number: u64) -> u64 {
        self.0 += number;
        self.0
    }
}

async fn start(dir: &Path) -> Result<Vec<Node<Sum>>, Box<dyn Error>> {
    let ids = [NodeId(1), NodeId(2), NodeId(3)];
    let mut members = Vec::<Node<Sum>>::new();
    for id in ids {
        let config = NodeConfig::new(ClusterId(1), id, dir.join(id.to_string()));
        let log = (id, ids.to_vec());
        members.push(Node::start::<FixedLeader>(config, log, Sum::default).await?);
    }
    for (id, member) in ids.into_iter().zip(&members) {
        for other in &members {
            other.set_peer(id, member.address());
        }
    }
    Ok(members)
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let members = start(dir.path()).await?;
    members[1].execute(&1).await?;
    // Two of three are a majority.
    members[2].stop().await;
    members[0].execute(&2).await?;
    members[1].stop().await;
    members[0].stop().await;

    let members = start(dir.path()).await?;
    let sum = members[2]
        .read(ReadLevel::Linearizable, |sum, _| sum.0)
        .await?;
    println!("after a restart, the member that had missed a command has the sum {sum}");
    assert_eq!(sum, 3);
    for member in &members {
        member.stop().await;
    }
    Ok(())
}
