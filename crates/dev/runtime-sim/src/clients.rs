//! Writers, readers, feeds and watches of one log. They also idle, cancel their calls, and
//! leave them unpolled.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::simulation::elapsed;
use quorate::{Applied, Client, ClientError, Feed, FeedError, Position, ReadLevel, SessionConfig};
use quorate_runtime_sim::list::{Item, List};
use tokio::time::sleep;

use crate::book::{Book, Progress};
use crate::dice::{Dice, Subject};

/// Age that a bounded read may have.
const BOUND: Duration = Duration::from_millis(500);
/// Pause after an error. A call that fails on its own host takes no virtual time.
const AFTER_ERROR: Duration = Duration::from_millis(50);

/// Largest number of the commands that a writer sends at once.
const BURST_MAX: u64 = 16;

/// The callers within one process.
pub(crate) struct Callers {
    pub(crate) name: String,
    pub(crate) client: Client<List>,
    pub(crate) book: Rc<Book>,
    /// Commands have less than two to the power of this many bytes.
    pub(crate) size_bits: u64,
    pub(crate) timeouts: SessionConfig,
    pub(crate) dice: Rc<Dice>,
}

impl Callers {
    pub(crate) async fn run(self) {
        let tag = self.dice.below(2);
        tokio::join!(
            self.write(),
            self.write(),
            self.read(),
            self.feed(),
            self.watch(0),
            self.watch(tag)
        );
    }

    async fn on_error(&self, error: &ClientError) {
        tracing::debug!(caller = self.name, %error, "a call has failed");
        self.book.check_error(error);
        sleep(AFTER_ERROR).await;
    }

    /// Awaits a call that has a deadline. A time in which nobody polls it counts as a second.
    async fn in_time<T>(&self, call: impl Future<Output = T>) -> T {
        // After the deadline, a client may still ask why the log is down.
        let limit = self.timeouts.deadline + self.timeouts.patience * 2;
        let overdue = async {
            for _ in 0..=limit.as_secs() {
                sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            biased;
            outcome = call => outcome,
            () = overdue => panic!("no client hangs: a call of {} outlasts its deadline", self.name),
        }
    }

    async fn write(&self) {
        let progress = self.book.follow(format!("a writer of {}", self.name));
        while !self.book.is_closed.get() {
            // The log is quiet now and then, so that waits last and copies rest.
            if elapsed().as_secs() % 16 >= 12 {
                sleep(self.dice.millis(1000)).await;
                continue;
            }
            let has_bursts = self.dice.has(Subject::Bursts) && !self.dice.is_calm.get();
            match self.dice.below(40) {
                0 if has_bursts => {
                    let burst = 0..=self.dice.below(BURST_MAX);
                    join_all(burst.map(|_| self.write_once(&progress))).await;
                }
                // The other callers share its session.
                1 => drop(self.dice.mistreat(self.client.clone().close()).await),
                _ => self.write_once(&progress).await,
            }
            self.dice.think(1500).await;
        }
    }

    async fn write_once(&self, progress: &Progress) {
        let id = self.book.next_id();
        let floor = self.book.latest();
        let command = (id, "x".repeat(1 << self.dice.below(self.size_bits)));
        let call = self.in_time(self.client.execute(&command));
        if let Some(outcome) = self.dice.mistreat(call).await {
            if let Ok(applied) = &outcome {
                progress
                    .length
                    .update(|seen| seen.max(applied.reply.length));
            }
            self.book.on_written(id, floor, outcome);
        }
    }

    async fn read(&self) {
        let progress = self.book.follow(format!("the reader of {}", self.name));
        // A member sends its state to one client at a time, and small pieces make that take seconds.
        // Readers that kept asking would overload it, so each needs only one copy after the faults.
        let mut needs_state = true;
        loop {
            let latest = self.book.latest();
            let (options, floor) = match self.dice.below(4) {
                0 => (ReadLevel::Local.after(Position(latest.index)), latest),
                1 => (
                    ReadLevel::Bounded(BOUND).into(),
                    self.book.latest_since(BOUND),
                ),
                2 => (ReadLevel::Lease.into(), latest),
                _ => (ReadLevel::Linearizable.into(), latest),
            };
            let tag = self.dice.below(1000);
            let is_calm = self.dice.is_calm.get();
            let read = async {
                match self.dice.below(6) {
                    0 if needs_state => self.client.state(options).await.map(|state| {
                        needs_state = !is_calm;
                        self.book.check_state(&state.reply);
                        Applied {
                            position: state.position,
                            reply: (tag, state.reply.last()),
                        }
                    }),
                    1..4 => self.in_time(self.client.read(options, &tag)).await,
                    _ => self.in_time(self.client.query(&tag)).await,
                }
            };
            match self.dice.mistreat(read).await {
                Some(Ok(answer)) => {
                    self.book
                        .see_since(floor, &untagged(&answer, tag), "a read");
                    progress.length.set(answer.reply.1.length);
                }
                Some(Err(error)) => self.on_error(&error).await,
                None => {}
            }
            self.dice.think(1000).await;
        }
    }

    async fn feed(&self) {
        if !self.dice.has(Subject::Feeds) {
            return;
        }
        let progress = self.book.follow(format!("the feed of {}", self.name));
        let mut feed = self.begin_feed(&progress);
        loop {
            let length = progress.length.get() + 1;
            match self.dice.mistreat(feed.next()).await {
                Some(Ok(entry)) => {
                    let item = Item {
                        length,
                        id: entry.command.0,
                        index: entry.position.0,
                    };
                    self.book.see(item, "a feed");
                    let time = entry.time.unwrap_or_default();
                    self.book.see_time(item.index, time.0);
                    progress.length.set(length);
                }
                Some(Err(FeedError::Dropped(_))) => self.skip(&mut feed, &progress).await,
                None if self.dice.below(4) == 0 => {
                    self.dice.think(1000).await;
                    self.skip(&mut feed, &progress).await;
                }
                Some(Err(FeedError::Client(error))) => self.on_error(&error).await,
                Some(Err(error)) => {
                    panic!("faults cause only retryable errors: a feed got {error:?}")
                }
                None => {}
            }
            if self.dice.below(20) == 0 {
                self.book.cursor.set(Some(feed.cursor()));
                feed = self.client.resume_feed(feed.cursor());
            }
        }
    }

    /// Begins a feed at the first index, at that of a recent item, or just behind that.
    fn begin_feed(&self, progress: &Progress) -> Feed<List> {
        let back = self.dice.below(20) as usize;
        let recent = self
            .book
            .item(self.book.latest().length.saturating_sub(back));
        let recent = recent.filter(|item| self.book.is_own(*item));
        let (from, length) = match (self.dice.below(3), recent) {
            (0, Some(item)) => (item.index, item.length - 1),
            (1, Some(item)) => (item.index + 1, item.length),
            _ => (1, 0),
        };
        progress.length.set(length);
        self.client.feed(Position(from))
    }

    async fn skip(&self, feed: &mut Feed<List>, progress: &Progress) {
        let skipped = self.dice.mistreat(feed.skip_to_state()).await;
        sleep(AFTER_ERROR).await;
        if let Some(Ok(state)) = skipped {
            self.book.check_state(&state);
            let before = progress.length.replace(state.items.len());
            assert!(
                before <= state.items.len(),
                "a feed has each command once: it skips back"
            );
        }
    }

    async fn watch(&self, tag: u64) {
        if !self.dice.has(Subject::Watches) {
            return;
        }
        let progress = self.book.follow(format!("a watch of {}", self.name));
        loop {
            let floor = self.book.latest();
            let mut watch = self.client.watch(&tag);
            let mut last = None;
            // At the end, a new watch must not hide one that hangs.
            while self.dice.is_calm.get() || self.dice.below(30) > 0 {
                match self.dice.mistreat(watch.next()).await {
                    Some(Ok(answer)) => {
                        let length = answer.reply.1.length;
                        assert!(
                            last < Some(length),
                            "a watch only goes on: it has {answer:?} after {last:?}"
                        );
                        assert!(
                            length >= self.book.fresh_from.get(),
                            "a watch is fresh after a pause: that of {} has {answer:?}",
                            self.name
                        );
                        self.book
                            .see_since(floor, &untagged(&answer, tag), "a watch");
                        last = Some(length);
                        progress.length.set(length);
                    }
                    Some(Err(error)) => self.on_error(&error).await,
                    None if self.dice.below(2) == 0 => break,
                    None => {}
                }
                self.dice.think(1000).await;
            }
        }
    }
}

fn untagged(answer: &Applied<(u64, Item)>, tag: u64) -> Applied<Item> {
    let (own, reply) = answer.reply;
    assert!(
        own == tag,
        "a query gets its own answer: {tag} got {answer:?}"
    );
    Applied {
        position: answer.position,
        reply,
    }
}
