//! Orders that change the catalog.

use std::sync::Arc;

use quorate_core::{NodeId, Policy, Position};
use serde::{Deserialize, Serialize};

use super::{Catalog, Change, DataSet, Goal, Shard, ShardId, State, sorted};
use crate::store::Slots;

/// Order of an operator, or report of a host. Each may be repeated or arrive late.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Order {
    /// Makes the catalog, unless there is one. The first log has this policy.
    Found(Policy),
    /// Makes a data set.
    Create {
        /// Its number.
        data_set: u16,
        /// Its shards, in the order of their slots.
        shards: Vec<Goal>,
        /// Distance of its own port from the client port, or zero.
        port_offset: u16,
        /// `true` if it speaks Redis Cluster, which it has to with several shards.
        is_cluster: bool,
    },
    /// Lets a data set speak Redis Cluster.
    Cluster {
        /// Its number.
        data_set: u16,
        /// Distance of its own port from the client port. Zero leaves it as it is.
        port_offset: u16,
    },
    /// Opens changes: all of them, or none.
    Change {
        /// [`Catalog::last_change`] when they were planned.
        after: u32,
        /// Shards and their goals.
        goals: Vec<(ShardId, Goal)>,
    },
    /// Says whether a host gets no further shards.
    Drain(NodeId, bool),
    /// A host begins a change. Only one ever copies its slots.
    Start(u32, NodeId),
    /// The host that runs a change has done this percentage.
    Progress(u32, NodeId, u8),
    /// Completes a change: the source is frozen at this log index and the target equals it, or the new hosts vote.
    Finish(u32, Position),
    /// Gives a change up, for this reason.
    Undo(u32, String),
    /// A host leads a shard.
    Lead(ShardId, NodeId),
    /// After the change with this number, a shard has committed a configuration with only its hosts, at this log index.
    Settle(ShardId, u32, Position),
}

/// Number of the change or the data set, or an error for the operator.
pub(super) type Outcome = Result<u32, String>;

impl Catalog {
    /// Applies an order. A refused one changes nothing.
    ///
    /// # Errors
    /// The reason for a refusal.
    pub fn apply(catalog: &mut Option<Arc<Self>>, order: Order) -> Outcome {
        if let Order::Found(policy) = order {
            catalog.get_or_insert_with(|| Arc::new(Self::of_first_log(policy)));
        }
        Arc::make_mut(catalog.as_mut().ok_or("there is no catalog")?).edit(order)
    }

    pub(super) fn edit(&mut self, order: Order) -> Outcome {
        match order {
            Order::Found(_) => Ok(0),
            Order::Create {
                data_set,
                shards,
                port_offset,
                is_cluster,
            } => {
                let new = DataSet {
                    is_cluster: is_cluster || shards.len() > 1,
                    port_offset,
                };
                self.create(data_set, new, &shards)
            }
            Order::Cluster {
                data_set,
                port_offset,
            } => self.cluster(data_set, port_offset),
            Order::Change { after, goals } => self.open(after, goals),
            Order::Drain(host, is_drained) => {
                self.drained.remove(&host);
                self.drained.extend(is_drained.then_some(host));
                Ok(0)
            }
            Order::Start(id, host) => self.start(id, host),
            Order::Progress(id, by, done) => match &mut self.open_change(id)?.state {
                State::Running {
                    host,
                    percent,
                    reports,
                } if *host == by => {
                    (*percent, *reports) = (done, reports.wrapping_add(1));
                    Ok(id)
                }
                _ => Err(format!("host {by} does not run change {id}")),
            },
            Order::Finish(id, frozen) => self.finish(id, frozen),
            Order::Undo(id, why) => self.undo(id, why),
            Order::Lead(id, host) => {
                self.shard(id)?.leader = Some(host);
                Ok(0)
            }
            Order::Settle(id, placed, at) => {
                let shard = self.shard(id)?;
                // A log in memory that was lost counts from zero again. A lower index only delays deletions.
                if shard.placed == placed && (shard.settled <= at || !shard.leaving.is_empty()) {
                    (shard.settled, shard.leaving) = (at, Vec::new());
                }
                Ok(0)
            }
        }
    }

    fn shard(&mut self, id: ShardId) -> Result<&mut Shard, String> {
        (self.shards.get_mut(&id)).ok_or_else(|| format!("there is no shard {id}"))
    }

    fn open_change(&mut self, id: u32) -> Result<&mut Change, String> {
        let change = self.changes.get_mut(&id).filter(|change| change.is_open());
        change.ok_or_else(|| format!("change {id} is not open"))
    }

    pub(super) fn add_shard(&mut self, shard: Shard) -> ShardId {
        self.last_shard.0 += 1;
        self.shards.insert(self.last_shard, shard);
        self.last_shard
    }

    pub(super) fn create(&mut self, number: u16, data_set: DataSet, shards: &[Goal]) -> Outcome {
        if number >= Self::DATA_SETS_MAX {
            let last = Self::DATA_SETS_MAX - 1;
            return Err(format!("data sets have the numbers 0 to {last}"));
        } else if self.data_sets.contains_key(&number) {
            return Err(format!("database {number} exists"));
        }
        self.check_port(number, data_set.port_offset)?;
        self.check_room(shards.len())?;
        shards.iter().try_for_each(check_goal)?;
        let follows = |end, goal: &Goal| (goal.slots.start() == end).then(|| goal.slots.end());
        if shards.iter().try_fold(0, follows) != Some(Slots::COUNT) {
            return Err("the shards do not have each slot once".into());
        }
        self.data_sets.insert(number, data_set);
        for goal in shards {
            self.add_shard(Shard {
                generation: 1,
                ..Shard::new(number, goal)
            });
        }
        Ok(number.into())
    }

    fn cluster(&mut self, number: u16, port_offset: u16) -> Outcome {
        self.check_port(number, port_offset)?;
        let data_set = self.data_sets.get_mut(&number);
        let data_set = data_set.ok_or_else(|| format!("there is no database {number}"))?;
        data_set.is_cluster = true;
        if port_offset > 0 {
            data_set.port_offset = port_offset;
        }
        Ok(number.into())
    }

    fn check_port(&self, number: u16, offset: u16) -> Result<(), String> {
        let mut others = self.data_sets.iter().filter(|(other, _)| **other != number);
        match others.find(|(_, other)| offset > 0 && other.port_offset == offset) {
            Some((other, _)) => Err(format!("database {other} has this port")),
            None => Ok(()),
        }
    }

    fn check_room(&self, more: usize) -> Result<(), String> {
        let splits = self
            .open_changes()
            .filter(|(_, change)| change.goal.slots != self.shards[&change.shard].slots);
        if self.serving().count() + splits.count() + more > Self::SHARDS_MAX {
            return Err(format!("a cluster has at most {} shards", Self::SHARDS_MAX));
        }
        Ok(())
    }

    fn open(&mut self, after: u32, goals: Vec<(ShardId, Goal)>) -> Outcome {
        if after != self.last_change {
            return Err("another change was ordered meanwhile: order this one again".into());
        }
        let mut next = self.clone();
        next.forget_changes();
        for (id, goal) in goals {
            next.open_one(id, goal)?;
        }
        *self = next;
        Ok(self.last_change)
    }

    /// Removes the oldest ended changes.
    pub(super) fn forget_changes(&mut self) {
        let first_open = self.open_changes().next().map_or(u32::MAX, |(id, _)| id);
        let mut ended = self.changes.range(..first_open).rev();
        if let Some((&last, _)) = ended.nth(Self::ENDED_MAX) {
            self.changes.retain(|id, _| *id > last);
        }
    }

    /// Fails if a shard has an open change.
    pub(super) fn check_free(&self, id: ShardId) -> Result<(), String> {
        match self.change_of(id) {
            Some((change, _)) => Err(format!(
                "change {change} of shard {id} is under way: wait for it, or cancel it"
            )),
            None => Ok(()),
        }
    }

    /// Fails if a host has shards, because it would not learn that they move.
    pub(crate) fn check_removal(&self, id: NodeId) -> Result<(), String> {
        if self.logs_of(id).is_empty() {
            return Ok(());
        }
        Err(format!(
            "host {id} has shards: order QUORATE DRAIN {id}, and wait until QUORATE SHARDS no longer names it"
        ))
    }

    pub(super) fn open_one(&mut self, id: ShardId, goal: Goal) -> Result<(), String> {
        check_goal(&goal)?;
        self.check_free(id)?;
        let shard = self.shard(id)?.clone();
        let splits = goal.slots != shard.slots;
        if goal.slots.end() != shard.slots.end() || goal.slots.start() < shard.slots.start() {
            return Err(format!("these are not the last slots of shard {id}"));
        } else if splits && !self.data_sets[&shard.data_set].is_cluster {
            return Err(format!(
                "only clients of Redis Cluster find several shards: first order QUORATE DATABASE {} CLUSTER",
                shard.data_set
            ));
        }
        self.check_room(splits.into())?;
        let copies = splits || goal.policy != shard.policy || id == ShardId::FIRST;
        if copies && id != ShardId::FIRST && sorted(&goal.hosts) != shard.hosts {
            return Err(format!("slots of shard {id} are only copied on its hosts"));
        }
        let target = copies.then(|| {
            self.add_shard(Shard {
                slots: Slots::NONE,
                ..Shard::new(shard.data_set, &goal)
            })
        });
        self.last_change += 1;
        let change = Change {
            shard: id,
            goal,
            target,
            state: State::Waiting,
        };
        self.changes.insert(self.last_change, change);
        Ok(())
    }

    fn start(&mut self, id: u32, host: NodeId) -> Outcome {
        let change = self.open_change(id)?;
        // Two hosts would mix their chunks.
        if change.target.is_some() && change.state != State::Waiting {
            return Err(format!("change {id} has begun"));
        }
        change.state = State::Running {
            host,
            percent: 0,
            reports: 0,
        };
        Ok(id)
    }

    fn finish(&mut self, id: u32, frozen: Position) -> Outcome {
        if self
            .changes
            .get(&id)
            .is_some_and(|it| it.state == State::Done)
        {
            return Ok(id);
        }
        let change = self.open_change(id)?;
        change.state = State::Done;
        let change = change.clone();
        let source = self.shard(change.shard)?;
        let Some(target) = change.target else {
            let former = std::mem::replace(&mut source.hosts, sorted(&change.goal.hosts));
            source.leader = change.goal.hosts.first().copied();
            source.leave(&former, id);
            return Ok(id);
        };
        source.slots = Slots::new(source.slots.start(), change.goal.slots.start());
        source.generation += 1;
        let index_base = source.index_base + frozen.get();
        if source.slots.is_empty() && change.shard != ShardId::FIRST {
            self.shards.remove(&change.shard);
        }
        let target = self.shard(target)?;
        (target.slots, target.generation) = (change.goal.slots, 1);
        target.index_base = index_base;
        Ok(id)
    }

    fn undo(&mut self, id: u32, why: String) -> Outcome {
        let change = self.open_change(id)?;
        change.state = State::Undone(why);
        let change = change.clone();
        let source = self.shard(change.shard)?;
        match change.target {
            // The new grant thaws the slots, and makes the shard refuse a late freeze.
            Some(target) => {
                source.generation += 1;
                self.shards.remove(&target);
            }
            None => source.leave(&change.goal.hosts, id),
        }
        Ok(id)
    }
}

impl Shard {
    /// Lets those of these hosts leave that do not serve the shard.
    fn leave(&mut self, hosts: &[NodeId], change: u32) {
        self.leaving = sorted(&[&self.leaving[..], hosts].concat());
        self.leaving.retain(|host| !self.hosts.contains(host));
        self.placed = change;
    }
}

pub(super) fn check_goal(goal: &Goal) -> Result<(), String> {
    let (count, most) = (goal.hosts.len(), Catalog::COPIES_MAX);
    if !(1..=most).contains(&count) || sorted(&goal.hosts).len() != count {
        return Err(format!("a shard has 1 to {most} different hosts"));
    } else if goal.slots.is_empty() {
        return Err("a shard has at least one slot".into());
    }
    Ok(())
}
