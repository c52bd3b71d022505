//! Orders of operators about data sets and shards.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{AutoPromotion, Change, Durability, NodeId, Policy, ReadLevel, RequestError};
use tokio::time::{Instant, sleep, timeout_at};

use super::listing;
use crate::catalog::{Catalog, Goal, Order, Shard, ShardId};
use crate::server::admin;
use crate::server::admin::member::ClientAddress;
use crate::server::admin::members::MemberOrder;
use crate::server::commands::answer::{Answer, NO_ANSWER, failure};
use crate::server::connection::Connection;
use crate::server::shard::Member;
use crate::store::{KvStore, Reply, ShardCommand, Slots};

/// Time for which the first order waits until all hosts have told their versions.
const VERSIONS_WAIT: Duration = Duration::from_millis(500);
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
    /// Addresses of the hosts for members, and for clients.
    addresses: (Vec<String>, Vec<ClientAddress>),
}

fn usage(how: &str) -> Answer {
    Answer::err(format_args!("usage: QUORATE {how}"))
}

fn value<T: FromStr<Err: Display>>(what: &str, word: &[u8]) -> Result<T, Answer> {
    let shown = word[..word.len().min(64)].escape_ascii();
    let parsed = String::from_utf8_lossy(&word[..word.len().min(256)])
        .to_ascii_lowercase()
        .parse();
    parsed.map_err(|error| Answer::err(format_args!("'{shown}' is no {what}: {error}")))
}

impl<M: Member> Connection<M> {
    /// Fails with the reason if this cluster cannot have data sets.
    pub(crate) fn can_shard(&self) -> Result<(), Answer> {
        let policy = self.router.first.policy;
        if !policy.protocol.is_consensus() || policy.durability != Durability::Fsync {
            return Err(Answer::err(
                "the catalog of data sets is in the first log, which needs raft or paxos, and fsync, for that",
            ));
        } else if !self.router.has_host {
            return Err(Answer::err(
                "this server was started without a host for further logs",
            ));
        }
        Ok(())
    }

    /// Answers `QUORATE …` if it is about data sets or shards.
    pub(crate) async fn about_shards(&mut self, words: &[Bytes]) -> Option<Answer> {
        let (verb, rest) = (words[0].to_ascii_lowercase(), &words[1..]);
        let is = |at: usize, name: &str| {
            rest.get(at)
                .is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()))
        };
        let answer = match &verb[..] {
            b"databases" | b"shards" | b"changes" if rest.is_empty() => Ok(self.list(&verb).await),
            b"shard" if !is(1, "split") && !is(1, "hosts") => return None,
            b"database" | b"shard" | b"rebalance" | b"drain" | b"cancel" => {
                self.reshape(&verb, rest).await
            }
            _ => return None,
        };
        Some(answer.unwrap_or_else(|refusal| refusal))
    }

    async fn list(&mut self, verb: &[u8]) -> Answer {
        self.refresh_map();
        let (catalog, hosts) = if let Some(map) = &self.map {
            (
                Arc::clone(&map.catalog),
                map.hosts.keys().copied().collect(),
            )
        } else {
            let basis = self.basis_of(None).await;
            (basis.catalog, basis.hosts)
        };
        let rows = match verb {
            b"databases" => listing::databases(&catalog),
            b"shards" => listing::shards(&catalog, &hosts),
            _ => listing::changes(&catalog),
        };
        Answer::Array(rows.into_iter().map(admin::map).collect())
    }

    async fn basis(&mut self) -> Result<Basis, Answer> {
        self.can_shard()?;
        let catalog = |store: &KvStore, _| store.catalog().cloned();
        let read = self
            .router
            .first
            .member
            .read(ReadLevel::Linearizable.into(), catalog);
        let read = timeout_at(self.deadline, read)
            .await
            .unwrap_or(Err(NO_ANSWER));
        Ok(self.basis_of(read.map_err(failure)?.0).await)
    }

    async fn basis_of(&mut self, catalog: Option<Arc<Catalog>>) -> Basis {
        let first = &self.router.first;
        let status = first.member.status().await;
        let (members, links) = (&status.node.configuration, status.links());
        let hosts: Vec<_> = members.members().iter().map(|member| member.id).collect();
        let is_up = |id: &NodeId| *id == status.node.id || links.get(id) == Some(&true);
        Basis {
            exists: catalog.is_some(),
            catalog: catalog.unwrap_or_else(|| Arc::new(Catalog::of_first_log(first.policy))),
            up: hosts.iter().copied().filter(is_up).collect(),
            voters: members.voters(),
            addresses: (
                status
                    .addresses
                    .values()
                    .filter_map(|it| it.0.clone())
                    .collect(),
                status
                    .addresses
                    .values()
                    .filter_map(|it| it.1.clone())
                    .collect(),
            ),
            hosts,
        }
    }

    /// Refuses to remove a host that has shards, because it would not learn that they move.
    pub(crate) async fn check_removal(&mut self, order: &MemberOrder) -> Result<(), Answer> {
        let (Some(map), MemberOrder::Change(change)) = (&self.map, order) else {
            return Ok(());
        };
        let mut hosts: Vec<_> = map.hosts.keys().copied().collect();
        hosts.retain(|id| match change {
            Change::Remove(old) | Change::Replace { old, .. } => old == id,
            Change::Add(new) => new.wish == Some(AutoPromotion::Replace(*id)),
            Change::Set(all) => all.iter().all(|member| member.id != *id),
            Change::Promote(_) | Change::Demote(_) | Change::Prefer(..) => false,
        });
        if hosts.is_empty() {
            return Ok(());
        }
        let catalog = self.basis().await?.catalog;
        match hosts
            .iter()
            .find(|host| !catalog.logs_of(**host).is_empty())
        {
            Some(id) => Err(Answer::err(format_args!(
                "host {id} has shards: order QUORATE DRAIN {id}, and wait until QUORATE SHARDS no longer names it"
            ))),
            None => Ok(()),
        }
    }

    async fn reshape(&mut self, verb: &[u8], rest: &[Bytes]) -> Result<Answer, Answer> {
        let mut basis = self.basis().await?;
        let orders = match (verb, rest) {
            (b"database", [number, verb, rest @ ..]) => {
                vec![basis.database(
                    value("database", number)?,
                    &verb.to_ascii_lowercase(),
                    rest,
                )?]
            }
            (b"database", _) => return Err(usage(DATABASE)),
            (b"shard", [number, verb, rest @ ..]) => {
                let id = ShardId::new(value("shard", number)?);
                vec![basis.shard(id, verb.eq_ignore_ascii_case(b"split"), rest)?]
            }
            (b"rebalance", []) => vec![basis.rebalance(true)?],
            (b"drain", [id]) => basis.drain(basis.host(id)?)?,
            (b"drain", [id, off]) if off.eq_ignore_ascii_case(b"off") => {
                vec![Order::Drain(NodeId(value("host", id)?), false)]
            }
            (b"cancel", [number]) => {
                vec![Order::Undo(
                    value("change", number)?,
                    "an operator has cancelled it".into(),
                )]
            }
            _ => return Err(usage("REBALANCE | DRAIN <id> [OFF] | CANCEL <change>")),
        };
        self.submit(&basis, orders).await
    }

    /// Proposes orders, and answers with the numbers of the changes if the last opens some.
    async fn submit(&mut self, basis: &Basis, orders: Vec<Order>) -> Result<Answer, Answer> {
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
        let found = Some(Order::Found(self.router.first.policy)).filter(|_| !basis.exists);
        for order in found.into_iter().chain(orders) {
            tracing::warn!(?order, "ordered by a client");
            self.propose_order(&order).await?;
            if let Order::Create { data_set, .. } = order {
                self.await_leaders(data_set).await;
            }
        }
        // The next command of this client should see it. The order holds either way.
        let _ = self.update_map().await;
        Ok(answer)
    }

    async fn propose_order(&mut self, order: &Order) -> Result<(), Answer> {
        let (command, begun) = (
            ShardCommand::Catalog(order.clone()).encode(),
            Instant::now(),
        );
        loop {
            let outcome = self.router.first.member.propose(None, command.clone());
            let outcome = timeout_at(self.deadline, outcome).await;
            match outcome
                .unwrap_or(Err(RequestError::Unknown))
                .map_err(failure)?
                .reply
            {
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
    async fn await_leaders(&mut self, database: u16) {
        let mut maps = self.router.map.subscribe();
        let led = maps.wait_for(|map| {
            let mut shards = map.iter().flat_map(|map| map.shards(database)).peekable();
            shards.peek().is_some() && shards.all(|(_, shard)| shard.leader.is_some())
        });
        let _ = timeout_at(self.deadline - self.shared.answer_max / 4, led)
            .await
            .map(drop);
    }
}

impl Basis {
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
        let (offset, (peers, clients)) = (value::<u16>("port offset", word)?, &self.addresses);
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
