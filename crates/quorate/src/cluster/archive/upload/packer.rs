//! The packs that a host writes: one in each interval, with the new entries of all its logs.
//!
//! An uploader keeps what it has packed, and later uploads it as an own piece. Once all logs of a
//! pack have done so, the pack is deleted. `unpack.rs` sees to the packs for which that fails.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use object_store::path::Path;
use quorate_node::runtime::lock;
use quorate_node::runtime::system::random;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::Archiver;
use crate::archive::Archive;
use crate::archive::format::pack::{Item, Pack};
use crate::archive::format::store::WITH_PACKS;

/// Time in which the uploaders that are due together all wake up.
const GATHER: Duration = Duration::from_millis(50);

/// Returns the longest time for which a log's entries are only in packs.
pub(super) fn period(archive: &Archive) -> Duration {
    let period = (360 * archive.interval).min(Duration::from_secs(3600));
    period.min(archive.window / 4)
}

pub(super) struct Packer {
    /// All uploaders are due at whole intervals from this time.
    pub(super) origin: Instant,
    /// A permit for each byte of the packed pieces that the uploaders keep.
    pub(super) memory: Arc<Semaphore>,
    /// Has a receiver for each uploader that is preparing a piece for the next pack.
    preparing: watch::Sender<()>,
    state: Mutex<State>,
}

struct State {
    /// `true` once the inventory in this store keeps older readers out, and while nothing is amiss.
    is_allowed: bool,
    /// Number of the times that the store was found to lack an upload.
    losses: u64,
    run: u64,
    next_number: u64,
    waiting: Vec<Waiting>,
    is_writing: bool,
    /// The packs of this run that are not covered, by their numbers.
    live: BTreeMap<u64, Live>,
    covered: Vec<Path>,
    is_deleting: bool,
}

struct Waiting {
    item: Item,
    /// The last own object of its log.
    own: Path,
    answer: oneshot::Sender<Receipt>,
}

struct Live {
    path: Path,
    written: Instant,
    /// Number of its pieces that no own piece covers.
    uncovered: usize,
}

/// The pack to which a piece went. Even after an error, the store may have it.
#[derive(Clone, Copy)]
pub(super) struct Receipt {
    run: u64,
    number: u64,
    pub(super) is_stored: bool,
}

impl Packer {
    pub(super) fn new(memory: usize) -> Self {
        Self {
            origin: Instant::now(),
            memory: Semaphore::new(memory).into(),
            preparing: watch::Sender::new(()),
            state: Mutex::new(State {
                is_allowed: false,
                losses: 0,
                run: random(),
                next_number: 0,
                waiting: Vec::new(),
                is_writing: false,
                live: BTreeMap::new(),
                covered: Vec::new(),
                is_deleting: false,
            }),
        }
    }

    pub(super) fn set_allowed(&self, is_allowed: bool) {
        lock(&self.state).is_allowed = is_allowed;
    }

    pub(super) fn is_allowed(&self) -> bool {
        lock(&self.state).is_allowed
    }

    pub(super) fn losses(&self) -> u64 {
        lock(&self.state).losses
    }

    /// Lets each log upload an own piece next, and so check its objects. The store may be another
    /// one.
    pub(super) fn on_loss(&self) {
        let mut state = lock(&self.state);
        state.losses += 1;
        state.is_allowed = false;
    }

    /// Lets the next pack wait a moment, until the result is dropped.
    pub(super) fn prepare(&self) -> watch::Receiver<()> {
        self.preparing.subscribe()
    }
}

impl Archiver {
    /// Adds a piece to the next pack. `own` is the last own object of its log.
    pub(super) fn pack(
        self: &Arc<Self>,
        cluster: u64,
        item: Item,
        own: Path,
    ) -> oneshot::Receiver<Receipt> {
        let (answer, receipt) = oneshot::channel();
        let mut state = lock(&self.packer.state);
        state.waiting.push(Waiting { item, own, answer });
        if !std::mem::replace(&mut state.is_writing, true) {
            self.spawn(Box::pin(Arc::clone(self).write_packs(cluster)));
        }
        receipt
    }

    async fn write_packs(self: Arc<Self>, cluster: u64) {
        let interval = self.archive.interval;
        sleep(GATHER.min(interval / 10)).await;
        let _ = timeout(interval / 4, self.packer.preparing.closed()).await;
        while let Some((pack, waiting)) = self.next_pack(cluster) {
            let own = waiting[0].own.clone();
            let (items, answers): (Vec<_>, Vec<_>) = waiting
                .into_iter()
                .map(|waiting| (waiting.item, waiting.answer))
                .unzip();
            let store = &self.archive.store;
            let path = pack.path(cluster);
            let body = Pack::encode(&path, &items);
            let stored = async {
                self.uplink.put(store, WITH_PACKS, &path, body).await?;
                // The store may be another one by now, such as the directory below a lost mount.
                store.has(&own).await
            };
            // After an error, the logs upload own pieces, and report what fails then.
            let stored = stored.await.ok();
            if stored == Some(false) {
                self.packer.on_loss();
            }
            for answer in answers {
                let _ = answer.send(Receipt {
                    run: pack.run,
                    number: pack.number,
                    is_stored: stored == Some(true),
                });
            }
        }
    }

    /// Takes the pieces for one pack. `None` ends the task that writes them.
    fn next_pack(&self, cluster: u64) -> Option<(Pack, Vec<Waiting>)> {
        let mut state = lock(&self.packer.state);
        let bytes_max = self.uplink.object_bytes();
        let mut bytes = 0;
        let has_room = |waiting: &&Waiting| {
            let has_room = bytes < bytes_max;
            bytes += waiting.item.object.bytes;
            has_room
        };
        let count = state.waiting.iter().take_while(has_room).count();
        let waiting: Vec<_> = state.waiting.drain(..count).collect();
        state.is_writing = count > 0;
        let time = waiting
            .iter()
            .map(|waiting| waiting.item.object.last.time)
            .max()?;
        let oldest = state.live.values().next();
        if oldest.is_some_and(|live| live.written.elapsed() > period(&self.archive) * 3 / 2) {
            // Some uploader has given up. The registrar takes the rest of this run over.
            state.run = random();
            state.live.clear();
        }
        let number = state.next_number;
        state.next_number += 1;
        let pack = Pack {
            run: state.run,
            number,
            needed_from: state.live.keys().next().copied().unwrap_or(number),
            time,
            pieces: count as u64,
            bytes: 0,
        };
        let live = Live {
            path: pack.path(cluster),
            written: Instant::now(),
            uncovered: count,
        };
        state.live.insert(number, live);
        Some((pack, waiting))
    }

    /// Notes that an own piece has the entries of a packed one.
    pub(super) fn on_covered(self: &Arc<Self>, receipt: Receipt) {
        let state = &mut *lock(&self.packer.state);
        let live = state.live.get_mut(&receipt.number);
        let Some(live) = live.filter(|_| receipt.run == state.run) else {
            return;
        };
        live.uncovered -= 1;
        if live.uncovered == 0 {
            state
                .covered
                .extend(state.live.remove(&receipt.number).map(|live| live.path));
            if !std::mem::replace(&mut state.is_deleting, true) {
                self.spawn(Box::pin(Arc::clone(self).delete_packs()));
            }
        }
    }

    async fn delete_packs(self: Arc<Self>) {
        loop {
            let covered = {
                let mut state = lock(&self.packer.state);
                state.is_deleting = !state.covered.is_empty();
                std::mem::take(&mut state.covered)
            };
            if covered.is_empty() {
                return;
            }
            // The registrar deletes what stays, and reports what fails then.
            let _ = self.archive.store.delete(covered).await;
        }
    }
}
