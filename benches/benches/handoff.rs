//! Queues of quorate-handoff, compared with those of tokio and std.
//!
//! Run it with `cargo bench -p quorate-benches --bench handoff`.

mod suite;

use std::future::Future;
use std::hint::black_box;
use std::sync::mpsc as std_mpsc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_benches::cluster::current_thread;
use quorate_benches::comparison::Unit;
use quorate_benches::workloads::Workload;
use quorate_handoff::{BatchReceiver, BatchSender, batch_queue, watermark};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};

use self::suite::Suite;

/// An item as large as a typical command: the address of a shared batch and a few numbers.
type Item = [u64; 4];

/// Capacity in items. Every item weighs one in the batch queue, so all capacities are equal.
const ROOM: usize = 4096;
const ITEMS: u64 = 200_000;

/// An asynchronous queue from many producers to one consumer.
trait Lane {
    const NAME: &str;
    type Sender: Clone + Send + 'static;
    type Receiver: Send + 'static;
    fn open() -> (Self::Sender, Self::Receiver);
    fn send(sender: &mut Self::Sender, item: Item) -> impl Future<Output = ()> + Send;
    /// Waits for items and takes all of them. Returns 0 once all senders are gone.
    fn receive(
        receiver: &mut Self::Receiver,
        batch: &mut Vec<Item>,
    ) -> impl Future<Output = usize> + Send;
}

struct Batch;

impl Lane for Batch {
    const NAME: &str = "batch_queue";
    type Sender = BatchSender<Item>;
    type Receiver = BatchReceiver<Item>;
    fn open() -> (Self::Sender, Self::Receiver) {
        batch_queue(ROOM)
    }
    async fn send(sender: &mut Self::Sender, item: Item) {
        sender
            .push_when_room(item, 1)
            .await
            .expect("the consumer outlives the producers");
    }
    async fn receive(receiver: &mut Self::Receiver, batch: &mut Vec<Item>) -> usize {
        match receiver.ready().await {
            Ok(()) => receiver.take(batch),
            Err(_closed) => 0,
        }
    }
}

struct TokioBounded;

impl Lane for TokioBounded {
    const NAME: &str = "tokio_bounded";
    type Sender = mpsc::Sender<Item>;
    type Receiver = mpsc::Receiver<Item>;
    fn open() -> (Self::Sender, Self::Receiver) {
        mpsc::channel(ROOM)
    }
    async fn send(sender: &mut Self::Sender, item: Item) {
        sender
            .send(item)
            .await
            .expect("the consumer outlives the producers");
    }
    async fn receive(receiver: &mut Self::Receiver, batch: &mut Vec<Item>) -> usize {
        receiver.recv_many(batch, ROOM).await
    }
}

struct TokioUnbounded;

impl Lane for TokioUnbounded {
    const NAME: &str = "tokio_unbounded";
    type Sender = mpsc::UnboundedSender<Item>;
    type Receiver = mpsc::UnboundedReceiver<Item>;
    fn open() -> (Self::Sender, Self::Receiver) {
        mpsc::unbounded_channel()
    }
    async fn send(sender: &mut Self::Sender, item: Item) {
        sender
            .send(item)
            .expect("the consumer outlives the producers");
    }
    async fn receive(receiver: &mut Self::Receiver, batch: &mut Vec<Item>) -> usize {
        receiver.recv_many(batch, ROOM).await
    }
}

fn main() {
    let mut suite = Suite::new(Duration::from_secs(2));
    (suite.unit, suite.iterations_min) = (Unit::Rate("items/s"), 1);
    let threads = Builder::new_multi_thread().worker_threads(2).build();
    let (threads, alone) = (&threads.expect("a runtime starts"), &current_thread());
    let all = [
        uncontended::<Batch>,
        uncontended::<TokioBounded>,
        uncontended::<TokioUnbounded>,
    ];
    suite.compare("handoff/uncontended", "", all.map(|it| it(alone)).into());
    for producers in [1, 4] {
        let all = vec![
            throughput::<Batch>(threads, producers),
            throughput::<TokioBounded>(threads, producers),
            throughput::<TokioUnbounded>(threads, producers),
            Workload::repeat("std_sync_channel", ITEMS, move || transfer_std(producers)),
        ];
        suite.compare("handoff/throughput", &producers.to_string(), all);
    }
    let all = [
        ping_pong::<Batch>,
        ping_pong::<TokioBounded>,
        ping_pong::<TokioUnbounded>,
    ];
    suite.compare("handoff/ping_pong", "", all.map(|it| it(threads)).into());
    suite.compare("handoff/mark_published", "", mark_published());
    suite.compare("handoff/mark_awaited", "", mark_awaited(alone));
    suite.finish();
}

/// Sends `ITEMS` items from several tasks to one consumer, which adds them up.
async fn transfer<L: Lane + 'static>(producers: u64) -> u64 {
    let (sender, mut receiver) = L::open();
    for _ in 0..producers {
        tokio::spawn(produce::<L>(sender.clone(), ITEMS / producers));
    }
    drop(sender);
    let consumer = tokio::spawn(async move {
        let mut batch = Vec::with_capacity(ROOM);
        let mut sum = 0;
        while L::receive(&mut receiver, &mut batch).await > 0 {
            sum += batch.drain(..).map(|item| item[0]).sum::<u64>();
        }
        sum
    });
    consumer.await.expect("the consumer does not panic")
}

async fn produce<L: Lane>(mut sender: L::Sender, count: u64) {
    for n in 0..count {
        L::send(&mut sender, [n; 4]).await;
    }
}

/// Does the same with threads, because std's channel has no asynchronous end.
fn transfer_std(producers: u64) -> u64 {
    let (sender, receiver) = std_mpsc::sync_channel::<Item>(ROOM);
    thread::scope(|scope| {
        for sender in vec![sender; producers as usize] {
            scope.spawn(move || (0..ITEMS / producers).try_for_each(|n| sender.send([n; 4])));
        }
        receiver.iter().map(|item| item[0]).sum()
    })
}

fn throughput<L: Lane + 'static>(runtime: &Runtime, producers: u64) -> Workload<'_> {
    Workload::repeat(L::NAME, ITEMS, move || {
        runtime.block_on(transfer::<L>(producers))
    })
}

/// Measures a producer and a consumer that alternate on one thread, with 64 items each time.
fn uncontended<L: Lane>(runtime: &Runtime) -> Workload<'_> {
    const TURN: u64 = 64;
    Workload::new(L::NAME, TURN, |turns| {
        runtime.block_on(async {
            let (mut sender, mut receiver) = L::open();
            let mut batch = Vec::with_capacity(ROOM);
            let begin = Instant::now();
            for n in 0..turns {
                for _ in 0..TURN {
                    L::send(&mut sender, [n; 4]).await;
                }
                black_box(L::receive(&mut receiver, &mut batch).await);
                batch.clear();
            }
            begin.elapsed()
        })
    })
}

/// Measures a round trip between two tasks that wait for each other.
fn ping_pong<L: Lane + 'static>(runtime: &Runtime) -> Workload<'_> {
    Workload::new(L::NAME, 1, |rounds| {
        runtime.block_on(round_trips::<L>(rounds))
    })
}

async fn round_trips<L: Lane + 'static>(rounds: u64) -> Duration {
    let (mut question, mut questions) = L::open();
    let (mut answer, mut answers) = L::open();
    tokio::spawn(async move {
        let mut batch = Vec::with_capacity(ROOM);
        while L::receive(&mut questions, &mut batch).await > 0 {
            L::send(&mut answer, batch[0]).await;
            batch.clear();
        }
    });
    let asker = tokio::spawn(async move {
        let mut batch = Vec::with_capacity(ROOM);
        let begin = Instant::now();
        for n in 0..rounds {
            L::send(&mut question, [n; 4]).await;
            L::receive(&mut answers, &mut batch).await;
            batch.clear();
        }
        begin.elapsed()
    });
    asker.await.expect("the asker does not panic")
}

/// Measures a published mark that the observer reads without waiting, as the replica does with the journal's progress.
fn mark_published() -> Vec<Workload<'static>> {
    let ((mut publisher, mut observer), mut mark) = (watermark(0), 0);
    let own = Workload::repeat("watermark", 1, move || {
        mark += 1;
        publisher.publish(mark);
        observer.observe()
    });
    let (sender, mut receiver) = watch::channel(0);
    let tokio = Workload::repeat("tokio_watch", 1, move || {
        mark += 1;
        sender.send_if_modified(|known| raise(known, mark));
        let changed = receiver.has_changed();
        changed.map(|_| *receiver.borrow_and_update())
    });
    vec![own, tokio]
}

fn raise(known: &mut u64, mark: u64) -> bool {
    let risen = mark > *known;
    *known = mark.max(*known);
    risen
}

/// Measures a mark that a task requests from a thread and waits for. The request always uses the same std channel.
fn mark_awaited(runtime: &Runtime) -> Vec<Workload<'_>> {
    let own = Workload::new("watermark", 1, |rounds| {
        let (mut publisher, mut observer) = watermark(0);
        let publish = move |mark| publisher.publish(mark);
        let risen = async move || observer.risen().await.expect("the thread lives");
        runtime.block_on(asked_and_awaited(rounds, publish, risen))
    });
    let tokio = Workload::new("tokio_watch", 1, |rounds| {
        let (sender, mut receiver) = watch::channel(0);
        let publish = move |mark| {
            sender.send_if_modified(|known| raise(known, mark));
        };
        let risen = async move || {
            receiver.changed().await.expect("the thread lives");
            *receiver.borrow_and_update()
        };
        runtime.block_on(asked_and_awaited(rounds, publish, risen))
    });
    vec![own, tokio]
}

async fn asked_and_awaited(
    rounds: u64,
    mut publish: impl FnMut(u64) + Send + 'static,
    mut risen: impl AsyncFnMut() -> u64,
) -> Duration {
    let (asked, asks) = std_mpsc::channel();
    let journal = thread::spawn(move || {
        for mark in asks {
            publish(mark);
        }
    });
    let begin = Instant::now();
    for mark in 1..=rounds {
        asked.send(mark).expect("the thread listens");
        black_box(risen().await);
    }
    let elapsed = begin.elapsed();
    drop(asked);
    journal.join().expect("the thread does not panic");
    elapsed
}
