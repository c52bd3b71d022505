//! Orders of operators about data sets and shards.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{AutoPromotion, Change, NodeId, Policy, ReadLevel, RequestError};
use tokio::time::{Instant, sleep, timeout_at};

use super::member::Member;
use super::members::MemberOrder;
use super::{listing, usage};
use crate::catalog::{Catalog, Goal, Order, Shard, ShardId};
use crate::server::commands::answer::{Answer, NO_ANSWER, failure};
use crate::server::commands::arguments::is_one_of;
use crate::server::shard::address::ClientAddress;
use crate::server::shard::router::Router;
use crate::server::support::Deadline;
use crate::store::{KvStore, Reply, ShardCommand, Slots};

/// Time for which the first order waits until all hosts have told their versions.
const VERSIONS_WAIT: Duration = Duration::from_millis(500);
/// Time for which a list waits until a host that has started has caught up. It is short, because
/// operators need the lists most when the catalog has no quorum.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(10);

const DATABASE: &str = "DATABASE <n> <CREATE <policy> [SHARDS <count>] [COPIES <count> | HOSTS <id> …] [CLUSTER] \
    [PORT-OFFSET <n>] | CLUSTER [PORT-OFFSET <n>] | POLICY <policy>>";

/// Catalog and hosts, on which an order is planned.
struct Basis {
    catalog: Arc<Catalog>,
    exists: bool,
    hosts: Vec<NodeId>,
    voters: Vec<NodeId>,
    /// Hosts to which this one is connected, and itself.
    up: Vec<NodeId>,
    peer_addresses: Vec<String>,
    client_addresses: Vec<ClientAddress>,
}

fn value<T: FromStr<Err: Display>>(what: &str, word: &[u8]) -> Result<T, Answer> {
    let shown = word[..word.len().min(64)].escape_ascii();
    let parsed = String::from_utf8_lossy(&word[..word.len().min(256)])
        .to_ascii_lowercase()
        .parse();
    parsed.map_err(|error| Answer::err(format_args!("'{shown}' is no {what}: {error}")))
}

/// Answers `QUORATE …` if it is about data sets or shards.
pub(crate) async fn answer<M: Member>(
    router: &Router<M>,
    words: &[Bytes],
    deadline: Deadline,
) -> Result<Option<Answer>, Answer> {
    let (verb, rest) = (words[0].to_ascii_lowercase(), &words[1..]);
    match &verb[..] {
        b"databases" | b"shards" | b"changes" if rest.is_empty() => {
            Ok(Some(list(router, &verb).await))
        }
        b"shard"
            if !rest
                .get(1)
                .is_some_and(|it| is_one_of(it, &["split", "hosts"])) =>
        {
            Ok(None)
        }
        b"database" | b"shard" | b"rebalance" | b"drain" | b"cancel" => {
            let mut basis = Basis::read(router, deadline).await?;
            let orders = basis.plan(&verb, rest)?;
            submit(router, &basis, orders, deadline).await.map(Some)
        }
        _ => Ok(None),
    }
}

async fn list<M: Member>(router: &Router<M>, verb: &[u8]) -> Answer {
    // After a start, the map is that of the last snapshot.
    let deadline = Deadline::after(CATCH_UP_WAIT);
    let _ = router.await_map(ReadLevel::Local, deadline).await;
    let map = router.map();
    let rows = match verb {
        b"databases" => listing::databases(&map.catalog),
        b"shards" => {
            let mut hosts: Vec<_> = map.hosts.keys().copied().collect();
            if hosts.is_empty() {
                let members = router.first.member.status().await.node.configuration;
                hosts.extend(members.members().iter().map(|member| member.id));
            }
            listing::shards(&map.catalog, &hosts)
        }
        _ => listing::changes(&map.catalog),
    };
    Answer::Array(rows.into_iter().map(super::map).collect())
}

/// Refuses to remove a host that has shards, because it would not learn that they move.
pub(super) async fn check_removal<M: Member>(
    router: &Router<M>,
    order: &MemberOrder,
    deadline: Deadline,
) -> Result<(), Answer> {
    let MemberOrder::Change(change) = order else {
        return Ok(());
    };
    let mut hosts: Vec<_> = router.map().hosts.keys().copied().collect();
    hosts.retain(|id| match change {
        Change::Remove(old) | Change::Replace { old, .. } => old == id,
        Change::Add(new) => new.wish == Some(AutoPromotion::Replace(*id)),
        Change::Set(all) => all.iter().all(|member| member.id != *id),
        Change::Promote(_) | Change::Demote(_) | Change::Prefer(..) => false,
    });
    if hosts.is_empty() {
        return Ok(());
    }
    let catalog = Basis::read(router, deadline).await?.catalog;
    match hosts.iter().find(|id| !catalog.logs_of(**id).is_empty()) {
        Some(id) => Err(Answer::err(format_args!(
            "host {id} has shards: order QUORATE DRAIN {id}, and wait until QUORATE SHARDS no longer names it"
        ))),
        None => Ok(()),
    }
}

/// Proposes orders, and answers with the numbers of the changes if the last opens some.
async fn submit<M: Member>(
    router: &Router<M>,
    basis: &Basis,
    orders: Vec<Order>,
    deadline: Deadline,
) -> Result<Answer, Answer> {
    // An order that is refused must not make a catalog: older programs could not return.
    let mut trial = Some(Arc::clone(&basis.catalog));
    for order in &orders {
        Catalog::apply(&mut trial, order.clone()).map_err(Answer::err)?;
    }
    let mut answer = Answer::OK;
    if let Some(Order::Change { after, goals }) = orders.last() {
        let numbers = (1..=goals.len() as u64).map(|at| Answer::count(u64::from(*after) + at));
        answer = Answer::Array(numbers.collect());
        if goals.is_empty() && orders.len() == 1 {
            return Ok(answer);
        }
    }
    let found = Some(Order::Found(router.first.policy)).filter(|_| !basis.exists);
    for order in found.into_iter().chain(orders) {
        tracing::warn!(?order, "ordered by a client");
        propose(&router.first.member, &order, deadline).await?;
        if let Order::Create { data_set, .. } = order {
            await_leaders(router, data_set, deadline).await;
        }
    }
    // The next command of this client should see it. The order holds either way.
    let _ = router.update_map(deadline).await;
    Ok(answer)
}

async fn propose(first: &impl Member, order: &Order, deadline: Deadline) -> Result<(), Answer> {
    let command = ShardCommand::Catalog(order.clone()).encode();
    let begun = Instant::now();
    loop {
        let outcome = timeout_at(deadline.at, first.propose(None, command.clone())).await;
        let outcome = outcome.unwrap_or(Err(RequestError::Unknown));
        match outcome.map_err(failure)?.reply {
            Reply::Integer(_) => return Ok(()),
            Reply::Bulk(why) => return Err(Answer::err(String::from_utf8_lossy(&why))),
            _ if begun.elapsed() < VERSIONS_WAIT => sleep(LOOK_EVERY).await,
            _ => {
                return Err(Answer::err(
                    "not every member is known to know version 4 of the stored commands, which this needs: \
                     update all members and start those that are down. Nothing was applied",
                ));
            }
        }
    }
}

/// Waits a moment until each shard of a new data set has a leader.
async fn await_leaders<M: Member>(router: &Router<M>, database: u16, deadline: Deadline) {
    let mut maps = router.maps.subscribe();
    let led = maps.wait_for(|map| {
        let mut shards = map.shards(database).peekable();
        shards.peek().is_some() && shards.all(|(_, shard)| shard.leader.is_some())
    });
    let _ = timeout_at(deadline.latest_start(), led).await.map(drop);
}

impl Basis {
    /// Reads the catalog with all that was ordered before.
    async fn read<M: Member>(router: &Router<M>, deadline: Deadline) -> Result<Self, Answer> {
        router.can_shard()?;
        let (first, catalog) = (&router.first, |store: &KvStore, _| store.catalog().cloned());
        let read = first.member.read(ReadLevel::Linearizable.into(), catalog);
        let read = timeout_at(deadline.at, read).await;
        let (catalog, _) = read.unwrap_or(Err(NO_ANSWER)).map_err(failure)?;
        let status = first.member.status().await;
        let (members, links) = (&status.node.configuration, status.links());
        let hosts: Vec<_> = members.members().iter().map(|member| member.id).collect();
        let is_up = |id: &NodeId| *id == status.node.id || links.get(id) == Some(&true);
        let addresses = || status.addresses.values();
        Ok(Self {
            exists: catalog.is_some(),
            catalog: catalog.unwrap_or_else(|| Arc::new(Catalog::of_first_log(first.policy))),
            up: hosts.iter().copied().filter(is_up).collect(),
            voters: members.voters(),
            peer_addresses: addresses().filter_map(|it| it.0.clone()).collect(),
            client_addresses: addresses().filter_map(|it| it.1.clone()).collect(),
            hosts,
        })
    }

    /// Returns the orders for a subcommand.
    fn plan(&mut self, verb: &[u8], rest: &[Bytes]) -> Result<Vec<Order>, Answer> {
        let order = match (verb, rest) {
            (b"database", [number, verb, rest @ ..]) => {
                self.database(value("database", number)?, &verb.to_ascii_lowercase(), rest)?
            }
            (b"database", _) => return Err(usage(DATABASE)),
            (b"shard", [number, verb, rest @ ..]) => {
                let id = ShardId::new(value("shard", number)?);
                self.shard(id, verb.eq_ignore_ascii_case(b"split"), rest)?
            }
            (b"rebalance", []) => self.rebalance(true)?,
            (b"drain", [id]) => return self.drain(self.host(id)?),
            (b"drain", [id, off]) if off.eq_ignore_ascii_case(b"off") => {
                Order::Drain(NodeId(value("host", id)?), false)
            }
            (b"cancel", [number]) => {
                let why = "an operator has cancelled it";
                Order::Undo(value("change", number)?, why.into())
            }
            _ => return Err(usage("REBALANCE | DRAIN <id> [OFF] | CANCEL <change>")),
        };
        Ok(vec![order])
    }

    fn host(&self, word: &[u8]) -> Result<NodeId, Answer> {
        let id = NodeId(value("host", word)?);
        if !self.hosts.contains(&id) {
            return Err(Answer::err(format_args!(
                "{id} is no member of this cluster"
            )));
        }
        Ok(id)
    }

    /// Parses hosts that are to get a shard.
    fn new_hosts(&self, words: &[Bytes]) -> Result<Vec<NodeId>, Answer> {
        let hosts = words.iter().map(|word| self.host(word));
        let hosts = hosts.collect::<Result<Vec<_>, _>>()?;
        match hosts.iter().find(|id| self.catalog.drained.contains(id)) {
            Some(id) => Err(Answer::err(format_args!(
                "host {id} is drained: order QUORATE DRAIN {id} OFF"
            ))),
            None => Ok(hosts),
        }
    }

    /// Parses the offset of a data set's port. On hosts that share a machine, it must not lead to a port of another one.
    fn port_offset(&self, data_set: u16, word: &[u8]) -> Result<u16, Answer> {
        let offset = value::<u16>("port offset", word)?;
        let (peers, clients) = (&self.peer_addresses, &self.client_addresses);
        let others = self
            .catalog
            .data_sets
            .iter()
            .filter(|(number, _)| **number != data_set);
        let offsets: Vec<_> = others.map(|(_, it)| it.port_offset).chain([0]).collect();
        for client in clients.iter().filter(|_| offset > 0) {
            let new = client.with_offset(offset);
            let is_taken =
                |other: &ClientAddress| offsets.iter().any(|it| other.with_offset(*it) == new);
            if client.port.checked_add(offset).is_none() {
                return Err(Answer::err(format_args!(
                    "with this offset, the port of {client} is above 65535"
                )));
            } else if clients.iter().any(is_taken) || peers.contains(&new.to_string()) {
                return Err(Answer::err(format_args!(
                    "this offset leads to {new}, which the cluster uses"
                )));
            }
        }
        Ok(offset)
    }

    fn change(&self, goals: Vec<(ShardId, Goal)>) -> Order {
        let after = self.catalog.last_change;
        Order::Change { after, goals }
    }

    fn database(&self, data_set: u16, verb: &[u8], rest: &[Bytes]) -> Result<Order, Answer> {
        match (verb, rest) {
            (b"create", [policy, options @ ..]) => {
                self.create(data_set, value("policy", policy)?, options)
            }
            (b"cluster", []) => Ok(Order::Cluster {
                data_set,
                port_offset: 0,
            }),
            (b"cluster", [name, offset]) if name.eq_ignore_ascii_case(b"port-offset") => {
                let port_offset = self.port_offset(data_set, offset)?;
                Ok(Order::Cluster {
                    data_set,
                    port_offset,
                })
            }
            (b"policy", [_]) if !self.catalog.data_sets.contains_key(&data_set) => {
                Err(Answer::err(format_args!("there is no database {data_set}")))
            }
            (b"policy", [policy]) => {
                let policy = value("policy", policy)?;
                let differs = |shard: &Shard| shard.data_set == data_set && shard.policy != policy;
                let shards = self.catalog.serving().filter(|(_, shard)| differs(shard));
                let goal = |shard: &Shard| Goal {
                    policy,
                    ..shard.as_goal(&self.voters)
                };
                Ok(self.change(shards.map(|(id, shard)| (id, goal(shard))).collect()))
            }
            _ => Err(usage(DATABASE)),
        }
    }

    fn create(&self, data_set: u16, policy: Policy, mut rest: &[Bytes]) -> Result<Order, Answer> {
        let (mut count, mut copies, mut hosts) = (1_u16, None, None);
        let (mut is_cluster, mut port_offset) = (false, 0);
        while let Some((name, words)) = rest.split_first() {
            let numbers = words
                .iter()
                .take_while(|it| it.first().is_some_and(u8::is_ascii_digit));
            let given;
            (given, rest) = words.split_at(numbers.count());
            match (&name.to_ascii_lowercase()[..], given) {
                (b"shards", [word]) => count = value("number of shards", word)?,
                (b"copies", [word]) if hosts.is_none() => {
                    copies = Some(value("number of copies", word)?);
                }
                (b"hosts", [_, ..]) if copies.is_none() => hosts = Some(self.new_hosts(given)?),
                (b"cluster", []) => is_cluster = true,
                (b"port-offset", [word]) => port_offset = self.port_offset(data_set, word)?,
                _ => return Err(usage(DATABASE)),
            }
        }
        if !(1..=Catalog::SHARDS_MAX).contains(&count.into()) {
            return Err(Answer::err(format_args!(
                "a cluster has 1 to {} shards",
                Catalog::SHARDS_MAX
            )));
        }
        let copies = copies
            .or(hosts.as_ref().map(Vec::len))
            .unwrap_or(self.voters.len());
        let mut hosts = hosts.unwrap_or_else(|| self.up.clone());
        // A log is only founded with all its hosts.
        hosts.retain(|id| self.up.contains(id));
        let shards = self
            .catalog
            .place(policy, (count, copies), &hosts)
            .ok_or_else(|| {
                Answer::err(format_args!(
                    "{copies} copies need as many different hosts that are up and not drained"
                ))
            })?;
        Ok(Order::Create {
            data_set,
            shards,
            port_offset,
            is_cluster,
        })
    }

    /// `SHARD <n> SPLIT [slot]`, or `SHARD <n> HOSTS <id> …`
    fn shard(&self, id: ShardId, splits: bool, rest: &[Bytes]) -> Result<Order, Answer> {
        let shard = self.catalog.serving().find(|(other, _)| *other == id);
        let (_, shard) =
            shard.ok_or_else(|| Answer::err(format_args!("there is no shard {id}")))?;
        let (mut goal, slots) = (shard.as_goal(&self.voters), shard.slots);
        match (splits, rest) {
            (true, [] | [_]) => {
                let given = rest.first().map(|word| value("slot", word)).transpose()?;
                let at = given.unwrap_or(slots.start() + slots.len() / 2);
                if at == slots.start() || !slots.contains(at) {
                    return Err(Answer::err(format_args!(
                        "shard {id} has the slots {slots}: each part needs one"
                    )));
                }
                goal.slots = Slots::new(at, slots.end());
            }
            (false, [_, ..]) => goal.hosts = self.new_hosts(rest)?,
            _ => return Err(usage("SHARD <n> <SPLIT [slot] | HOSTS <id> …>")),
        }
        Ok(self.change(vec![(id, goal)]))
    }

    fn drain(&mut self, id: NodeId) -> Result<Vec<Order>, Answer> {
        Arc::make_mut(&mut self.catalog).drained.insert(id);
        Ok(vec![Order::Drain(id, true), self.rebalance(false)?])
    }

    fn rebalance(&self, evens: bool) -> Result<Order, Answer> {
        if let Some((number, _)) = self.catalog.open_changes().next() {
            return Err(Answer::err(format_args!(
                "change {number} is under way: wait for it, or cancel it"
            )));
        }
        let goals = self.catalog.rebalance((&self.hosts, &self.voters), evens).map_err(|id| {
            Answer::err(format_args!(
                "too few hosts are left for the copies of shard {id}: add one, or order QUORATE SHARD {id} HOSTS with fewer"
            ))
        })?;
        Ok(self.change(goals))
    }
}
