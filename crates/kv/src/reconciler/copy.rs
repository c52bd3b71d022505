//! Copy of slots into a new, empty shard. That is a split, and with all slots a change of policy.
//!
//! It is a two-phase commit whose decision is an entry of the catalog. One host that has both logs copies the keys in
//! rounds, freezes the slots in the source, copies the rest and compares digests. Neither shard serves the slots from
//! the freeze until the catalog has ended the change, and granted them to one of the two.
//!
//! Both digests come from that host, so they cannot show that its state is wrong. For that, a majority of the source has to
//! agree on the state from which the last round was read.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;
use std::time::Duration;

use quorate_core::{Durability, Epoch, NodeId, Policy, Position, ReadLevel, Timestamp};
use quorate_placement::pause_after;

use super::{Logs, PATIENCE, Why, answering, check_room, command, failed, order, persist, steady};
use crate::catalog::{Catalog, Change, Order, ShardId};
use crate::store::{KvStore, ShardCommand, Slots, Transfer};

/// Time between the reports of the host that copies.
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// Size of a round after which the slots are frozen, in bytes.
const FEW_BYTES: usize = 32 << 10;
/// Number of rounds that do not shrink after which they are frozen anyway.
const STALLS_MAX: u32 = 3;
/// Size of the first chunk, and of the smallest, in bytes.
const CHUNK_BYTES_MIN: usize = 16 << 10;
/// Time that a chunk may take beyond the quickest one, if commits are quick. The writes of clients wait behind it.
const CHUNK_DELAY_MAX: Duration = Duration::from_millis(10);
/// Time by which the target's log time may be ahead of the source's, in milliseconds. Locks end that much earlier.
const SKEW_MAX: u64 = 50;

/// One of the two logs.
#[derive(Clone, Copy)]
struct Side {
    id: ShardId,
    policy: Policy,
    /// Epoch in which this host leads it, if the log can lose entries that it has acknowledged.
    weak: Option<Epoch>,
}

struct Copy<'a, H> {
    host: &'a H,
    source: Side,
    target: Side,
    slots: Slots,
    /// Number of the source's grant while the change is open.
    generation: u64,
    /// `true` once clients may wait for the slots.
    is_frozen: bool,
    chunk_bytes: usize,
    quickest: Duration,
    percent: &'a AtomicU8,
}

/// Runs a change that waits, unless the source does not have its slots yet.
pub(super) async fn run(
    host: &impl Logs,
    catalog: &Catalog,
    (number, change): (u32, &Change),
    target: ShardId,
) -> Result<(), Why> {
    let (source, slots) = (&catalog.shards[&change.shard], change.goal.slots);
    let granted = look(host, change.shard, |store, _| store.ownership().generation).await?;
    if granted != source.generation {
        return Ok(());
    }
    let next = change.goal.hosts[0];
    if change.shard == ShardId::FIRST
        && next != host.id()
        && host.transfer(target, next).await.is_ok()
    {
        return Ok(());
    }
    let percent = AtomicU8::new(0);
    let work = async {
        let mut copy = Copy {
            host,
            target: side(host, target, change.goal.policy).await?,
            source: side(host, change.shard, source.policy).await?,
            slots,
            generation: source.generation,
            is_frozen: false,
            chunk_bytes: CHUNK_BYTES_MIN.min(host.chunk_bytes_max()),
            quickest: Duration::MAX,
            percent: &percent,
        };
        let frozen = copy.prepare(number).await?;
        if persist(host, || order(host, Order::Finish(number, frozen))).await? {
            // The target's leader would do that, too, but clients wait.
            let generation = 1;
            let _ = command(
                host,
                target,
                ShardCommand::Grant { generation, slots }.encode(),
            )
            .await;
        }
        Ok(())
    };
    run_change(host, number, &percent, work).await
}

/// Does the `work` of a change, and reports its `percent` meanwhile. Undoes the change if the work fails.
async fn run_change(
    host: &impl Logs,
    change: u32,
    percent: &AtomicU8,
    work: impl Future<Output = Result<(), Why>>,
) -> Result<(), Why> {
    // An election can swallow the answer. The repetition is refused then, but a report shows that this host runs the change.
    if !persist(host, || order(host, Order::Start(change, host.id()))).await?
        && !persist(host, || order(host, Order::Progress(change, host.id(), 0))).await?
    {
        return Ok(());
    }
    let mut reports = pin!(async {
        loop {
            host.sleep(REPORT_EVERY).await;
            let report = Order::Progress(change, host.id(), percent.load(Ordering::Relaxed));
            if order(host, report).await == Ok(false) {
                // The change has ended, or another host runs it.
                return Ok(());
            }
        }
    });
    let mut work = pin!(work);
    let outcome = poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Pending => reports.as_mut().poll(context),
        ready @ Poll::Ready(_) => ready,
    });
    if let Err(why) = outcome.await {
        persist(host, || order(host, Order::Undo(change, why.clone()))).await?;
    }
    Ok(())
}

async fn look<R: Send + 'static>(
    host: &impl Logs,
    id: ShardId,
    query: impl FnOnce(&KvStore, Position) -> R + Send + 'static,
) -> Result<R, Why> {
    let read = host.read(id, ReadLevel::Local, query).await;
    read.map_err(|error| failed(id, error))
}

/// Takes the lead of a log. That has to succeed with a weak one, because only its leader knows what the other voters have.
async fn side(host: &impl Logs, id: ShardId, policy: Policy) -> Result<Side, Why> {
    let is_weak = !policy.protocol.is_consensus() || policy.durability == Durability::Memory;
    let leads = || host.state(id)?.leads;
    if id == ShardId::FIRST {
        // It is never weak, and this host may have no vote in it.
        return Ok(Side {
            id,
            policy,
            weak: None,
        });
    }
    let epoch = persist(host, || async {
        if leads().is_none() {
            let transferred = host.transfer(id, host.id()).await;
            transferred.map_err(|why| failed(id, why))?;
        }
        leads().ok_or_else(|| failed(id, "another host leads it"))
    });
    let epoch = epoch.await;
    let weak = if is_weak { Some(epoch?) } else { None };
    Ok(Side { id, policy, weak })
}

impl<H: Logs> Copy<'_, H> {
    /// Makes the target equal to the frozen slots of the source, and returns the log index of that state.
    async fn prepare(&mut self, change: u32) -> Result<Position, Why> {
        let (host, source, target) = (self.host, self.source.id, self.target.id);
        let (mut transfer, mut least, mut stalls) = (Transfer::new(self.slots), usize::MAX, 0);
        while least > FEW_BYTES && stalls < STALLS_MAX {
            let bytes;
            (transfer, bytes, _) = self.round(transfer, false).await?;
            stalls += u32::from(bytes > least / 4 * 3);
            least = least.min(bytes);
        }
        // A voter that is down or disagrees would otherwise be noticed while clients wait.
        let reached = persist(host, || look(host, source, |_, at| at)).await?;
        self.await_agreement(reached).await?;
        self.target = self.await_voters(self.target).await?;
        self.source = self.await_voters(self.source).await?;
        let time = persist(host, || look(host, target, |store, _| store.time())).await?;
        // Only the catalog ends a freeze, so it should have a quorum now.
        if !persist(host, || order(host, Order::Progress(change, host.id(), 99))).await? {
            return Err("it has ended".into());
        }
        let freeze = ShardCommand::Freeze {
            generation: self.generation,
            slots: self.slots,
            not_before: Timestamp(time.as_millis().saturating_sub(SKEW_MAX)),
        };
        self.is_frozen = true;
        if !persist(host, || command(host, source, freeze.encode())).await? {
            return Err(format!(
                "the log time of shard {target} is more than {SKEW_MAX} ms ahead of that of shard {source}: set the clocks"
            ));
        }
        let (transfer, _, frozen) = self.round(transfer, true).await?;
        let digest = |store: &KvStore, at| (store.keys_digest(), at);
        let (digest, filled) = persist(host, || look(host, target, digest)).await?;
        if digest != transfer.digest() {
            return Err(format!(
                "shard {target} differs from the slots of shard {source}"
            ));
        }
        self.await_agreement(frozen).await?;
        self.check_unchanged(transfer).await?;
        self.settle(self.source, frozen).await?;
        self.settle(self.target, filled).await?;
        Ok(frozen)
    }

    /// Copies what has changed since the last round. Returns its size, and the log index of the state that it was read from.
    async fn round(
        &mut self,
        mut transfer: Transfer,
        is_last: bool,
    ) -> Result<(Transfer, usize, Position), Why> {
        let (host, source, target) = (self.host, self.source.id, self.target.id);
        let take = |store: &KvStore, at| (store.moment(), *store.ownership(), at);
        let (moment, own, at) = persist(host, || look(host, source, take)).await?;
        if own.generation != self.generation || (is_last && own.frozen != self.slots) {
            return Err(failed(source, "it has lost entries"));
        }
        let mut transfer = host
            .compute(move || {
                transfer.advance(moment);
                transfer
            })
            .await;
        let (bytes, is_first) = (transfer.bytes, transfer.chunks == 0);
        // Even an empty chunk tells the log time.
        loop {
            // The target would refuse a chunk only when the memory is full, and clients are refused as well.
            for (member, room) in host.memory_room(target).await {
                check_room(member, room, transfer.memory_bytes())?;
            }
            let (chunk, begun) = (transfer.next_chunk(self.chunk_bytes), host.now());
            if !persist(host, || command(host, target, chunk.clone())).await? {
                return Err(failed(target, "it has lost entries"));
            }
            self.adapt(host.now().since(begun));
            if is_first {
                let percent = 99 - 99 * transfer.bytes / bytes.max(1);
                self.percent.store(percent as u8, Ordering::Relaxed);
            }
            if transfer.bytes == 0 {
                return Ok((transfer, bytes, at));
            }
        }
    }

    /// Chooses the size of the next chunk by the time that the last one took.
    fn adapt(&mut self, took: Duration) {
        // The smallest chunk shows what any commit takes now. Under load that rises, and varies more.
        let is_smallest = self.chunk_bytes <= CHUNK_BYTES_MIN;
        self.quickest = if is_smallest {
            took
        } else {
            self.quickest.min(took)
        };
        let next = if took > self.quickest + CHUNK_DELAY_MAX.max(self.quickest / 2) {
            self.chunk_bytes / 4 * 3
        } else {
            self.chunk_bytes / 2 * 3
        };
        self.chunk_bytes = next.max(CHUNK_BYTES_MIN).min(self.host.chunk_bytes_max());
    }

    /// Waits until a majority of the source has had the state of this host, at `position` or later.
    async fn await_agreement(&self, position: Position) -> Result<(), Why> {
        let (host, source, begun) = (self.host, self.source.id, self.host.now());
        loop {
            let agreed = host.compare(source).await;
            let waited = host.now().since(begun);
            match agreed {
                _ if host.state(source).is_some_and(|it| it.differs) => return Err(self.differs()),
                Ok(agreed) if agreed >= position => return Ok(()),
                // Members keep only their last digests, so those of a slow one must not be crowded out.
                _ if waited < PATIENCE => host.sleep(pause_after(waited)).await,
                Ok(_) => {
                    let why = format!("no majority confirms the state of host {}", host.id());
                    return Err(failed(source, why));
                }
                Err(error) => return Err(failed(source, error)),
            }
        }
    }

    /// Fails unless this host still has the keys that it has copied. The majority may have agreed on a state that was repaired since.
    async fn check_unchanged(&self, transfer: Transfer) -> Result<(), Why> {
        let (host, source) = (self.host, self.source.id);
        let moment = persist(host, || look(host, source, |store, _| store.moment())).await?;
        let matches = host.compute(move || transfer.matches(&moment)).await;
        matches.then_some(()).ok_or_else(|| self.differs())
    }

    fn differs(&self) -> Why {
        let why = format!(
            "the state of host {} was not that of the majority",
            self.host.id()
        );
        failed(self.source.id, why)
    }

    /// Waits until all voters of a weak log have caught up. Takes its lead again after an election, and returns it with that epoch.
    async fn await_voters(&self, mut log: Side) -> Result<Side, Why> {
        let host = self.host;
        let is_led = |log: Side| log.weak == host.state(log.id).and_then(|it| it.leads);
        while log.weak.is_some() {
            log = side(host, log.id, log.policy).await?;
            let reached = persist(host, || look(host, log.id, |_, at| at)).await?;
            let settled = self.settle(log, reached).await;
            if is_led(log) {
                return settled.map(|()| log);
            }
        }
        Ok(log)
    }

    /// Waits until no later leader of a log can lack the entries up to `position`.
    async fn settle(&self, Side { id, weak, .. }: Side, position: Position) -> Result<(), Why> {
        let (host, Some(epoch)) = (self.host, weak) else {
            return Ok(());
        };
        let begun = host.now();
        let mut answered = begun;
        loop {
            let peers = host.peers(id).await;
            let state = steady(host, id, epoch)?;
            let has_it = |voter: NodeId| match peers.iter().find(|peer| peer.id == voter) {
                Some(peer) => peer.matched >= position,
                None => voter == host.id() && state.durable >= position,
            };
            let voters = state.configuration.voters();
            let Some(behind) = voters.into_iter().find(|voter| !has_it(*voter)) else {
                return Ok(());
            };
            // It may take any time to fetch the data, as long as no client waits.
            if !self.is_frozen && answering(host, id).await.contains(&behind) {
                answered = host.now();
            } else if host.now().since(answered) >= PATIENCE {
                return Err(failed(id, format_args!("host {behind} does not catch up")));
            }
            host.sleep(pause_after(host.now().since(begun))).await;
        }
    }
}
