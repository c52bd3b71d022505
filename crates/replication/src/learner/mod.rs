//! Learners: members without a vote that pull committed entries from any member, and from each other.
//!
//! ```text
//!   leader ──► follower                     a page: what is chosen, and nothing else
//!                 │ ▲
//!            Page │ │ Pull (waits at the source until there is something)
//!                 ▼ │
//!             learner 11 ──► learner 12 ──► learner 13 …      the leader feeds none of them
//! ```
//! Committed entries are the same on every member. So it does not matter which member sends them, or in how many parts,
//! and uncommitted entries are never sent. A page that does not continue the learner's entries is dropped, and a new
//! stream starts at the right place.

mod config;
mod prefix;
mod pulling;
mod record;
mod restore;

use alloc::vec::Vec;
use core::marker::PhantomData;

use quorate_core::parts::DiskCursor;
use quorate_core::{
    Batch, ByteBudget, Committed, Configuration, Epoch, Input, Instant, Life, Mark, NodeId, Outbox,
    Output, PersistedState, Position, Rejection, ReplicatedLog, RestoreError, RoleKind,
    SnapshotMeta, Status,
};
use smallvec::SmallVec;

pub use self::config::LearnerConfig;
use self::prefix::Prefix;
use self::pulling::Pulling;
pub use self::record::LearnedRecord;
use crate::feed::Feed;
use crate::frame::{Body, Frame, FrameHeader, Page, Pull};
use crate::sending::UNCOUNTED;

type Out<L> = Outbox<Learner<L>>;

/// Copy without a vote of a log `L`, whose voters are [`Linked`](crate::Linked).
///
/// It exchanges frames with the voters, keeps its own journal, and drives a state machine like any member. It rejects
/// writes and reads, and names the leader.
pub struct Learner<L> {
    config: LearnerConfig,
    configuration: Configuration,
    prefix: Prefix,
    /// The journal. No message waits there.
    disk: DiskCursor<()>,
    heard: Heard,
    pulling: Pulling,
    feeds: Vec<Feed>,
    newest: Option<SnapshotMeta>,
    /// Work that the first step has to do.
    resume: Option<Resume>,
    log: PhantomData<fn() -> L>,
}

/// Work left after a start.
#[derive(Clone, Copy, Debug)]
struct Resume {
    /// First committed entry that the snapshot does not include. Entries from there on are delivered to the state
    /// machine.
    from: Position,
    /// Set if the journal does not yet record the installed snapshot.
    unwritten: bool,
}

/// Knowledge about the leader.
#[derive(Clone, Copy, Debug)]
struct Heard {
    /// Highest known epoch, and the record that holds it.
    epoch: Epoch,
    mark: Mark,
    /// Highest durable epoch, which may be reported.
    durable: Epoch,
    leader: Option<NodeId>,
    /// Highest known commit index.
    committed: Position,
}

impl<L: ReplicatedLog> Learner<L> {
    fn persist(&mut self, record: LearnedRecord, out: &mut Out<L>) -> Mark {
        let mark = self.disk.advance();
        out.push(Output::Persist { mark, record });
        mark
    }

    /// Sends `body` to a member. `run` is its start number if known.
    fn say(&self, to: NodeId, run: Life, body: Body<L::Message>, out: &mut Out<L>) {
        let head = FrameHeader {
            life: self.config.life,
            heard: run,
            ..UNCOUNTED
        };
        out.send(to, Frame { head, body });
    }

    fn pull(&self, pull: Pull, out: &mut Out<L>) {
        self.say(self.pulling.source(), Life::ZERO, Body::Pull(pull), out);
    }

    fn begin(&mut self, out: &mut Out<L>) {
        let ahead = self.config.budget.fetch_bytes;
        let pull = self.pulling.begin(self.prefix.last().next(), ahead);
        self.pull(pull, out);
    }

    fn on_tick(&mut self, now: Instant, out: &mut Out<L>) {
        let last = self.prefix.last();
        let missing = self.heard.committed > last && self.takes_more();
        if let Some(pull) = self
            .pulling
            .on_tick(now, &self.config, last.next(), missing)
        {
            self.pull(pull, out);
            if let Some(better) = self.pulling.better() {
                // Only checks if that member answers.
                let pull = self.pulling.none(pull.from);
                self.say(better, Life::ZERO, Body::Pull(pull), out);
            }
        }
        if !self.pulling.is_heard() {
            self.heard.leader = None;
        }
    }

    fn on_frame(&mut self, now: Instant, from: NodeId, frame: Frame<L::Message>, out: &mut Out<L>) {
        let Frame { head, body } = frame;
        match body {
            Body::Page(page) if head.heard == self.config.life => {
                self.on_page((from, head.life), page, out);
            }
            Body::Pull(pull) => {
                let ahead = self.config.budget.fetch_bytes;
                if let Some(feed) = self.feeds.iter_mut().find(|feed| feed.id == from) {
                    feed.on_pull(now, head.life, pull, ahead);
                }
            }
            // The log's own messages are not for learners.
            Body::Page(_)
            | Body::Carried(_)
            | Body::Hollow { .. }
            | Body::Probe
            | Body::Ask(_)
            | Body::Lend { .. } => {}
        }
    }

    fn on_page(&mut self, (from, life): (NodeId, Life), page: Page, out: &mut Out<L>) {
        if self.pulling.is_better(from) {
            self.pulling.turn_to(from);
            return self.begin(out);
        }
        if from != self.pulling.source() {
            if !page.runs.is_empty() {
                // An earlier source is still sending, so its stream is stopped.
                let pull = self.pulling.none(self.prefix.last().next());
                self.say(from, Life::ZERO, Body::Pull(pull), out);
            }
            return;
        }
        if page.stream != self.pulling.stream() {
            return;
        }
        if !self.pulling.is_from_one_run(life) {
            return self.begin(out);
        }
        self.pulling.on_heard();
        self.on_news(&page, out);
        if let Some(snapshot) = page.gone.filter(|meta| meta.position > self.prefix.last()) {
            return out.push(Output::Fetch { from, snapshot });
        }
        if page.runs.is_empty() || !self.takes_more() {
            return;
        }
        if page.first > self.prefix.last().next() {
            // A page was lost.
            return self.begin(out);
        }
        let (sent, mark) = (page.sent, self.append(page, out));
        self.pulling.on_page(sent, mark);
        if self.pulling.spare(self.heard.leader) {
            self.begin(out);
        } else if mark <= self.disk.durable() {
            // The page held nothing new, so no write will confirm it.
            self.ask_on(out);
        }
    }

    /// Returns `true` if the learner may hold more entries. Otherwise it drops what it receives.
    const fn takes_more(&self) -> bool {
        self.disk.room && self.prefix.bytes() < self.config.log_bytes_max
    }

    /// Appends the new entries of a page. Returns the write after which all of them are durable.
    fn append(&mut self, page: Page, out: &mut Out<L>) -> Mark {
        let (mut at, first) = (page.first, self.prefix.last().next());
        let (mut fresh, mark) = (SmallVec::new(), self.disk.next());
        for (epoch, batch) in page.runs {
            let news = self.prefix.news(at, &batch);
            at = at.plus(batch.len());
            if let Some(batch) = news {
                let run = self.prefix.push(epoch, batch.clone(), mark);
                out.push(Output::Commit(run.clone()));
                fresh.push((epoch, batch));
            }
        }
        if fresh.is_empty() {
            return self.disk.last();
        }
        let runs = fresh;
        self.persist(LearnedRecord::Chosen { first, runs }, out)
    }

    /// Processes the epoch, leader and commit index of a page.
    ///
    /// An epoch counts only once it has a leader. A candidate may fail, and the next leader may have a lower epoch.
    fn on_news(&mut self, page: &Page, out: &mut Out<L>) {
        self.heard.committed = self.heard.committed.max(page.committed);
        if page.epoch > self.heard.epoch && page.leader.is_some() {
            let epoch = page.epoch;
            self.heard.epoch = epoch;
            self.heard.mark = self.persist(LearnedRecord::Heard { epoch }, out);
        }
        if page.epoch >= self.heard.epoch {
            self.heard.leader = page.leader;
        }
    }

    fn on_durable(&mut self, upto: Mark, out: &mut Out<L>) {
        if let Some(below) = self.disk.on_durable(upto) {
            out.push(Output::Reclaim { below });
        }
        if self.heard.mark <= self.disk.durable() {
            self.heard.durable = self.heard.epoch;
        }
        self.ask_on(out);
    }

    /// Counts the durable bytes and requests more.
    fn ask_on(&mut self, out: &mut Out<L>) {
        let ahead = self.config.budget.fetch_bytes;
        if let Some(pull) = self.pulling.on_durable(self.disk.durable(), ahead)
            && self.takes_more()
        {
            self.pull(pull, out);
        }
    }

    fn on_compact(&mut self, upto: Position, snapshot: SnapshotMeta, out: &mut Out<L>) {
        self.newest = Some(snapshot);
        self.forget(upto.min(snapshot.position), out);
        if self.prefix.bytes() > self.config.log_bytes_max / 2 {
            // The log could fill up, so everything that the snapshot covers is removed.
            self.forget(snapshot.position, out);
        }
    }

    fn forget(&mut self, upto: Position, out: &mut Out<L>) {
        let upto = upto.min(self.prefix.last());
        if upto > self.prefix.base() {
            self.rebase(upto, out);
        }
    }

    fn on_fetched(&mut self, snapshot: SnapshotMeta, out: &mut Out<L>) {
        if snapshot.position > self.prefix.last() {
            self.newest = Some(snapshot);
            self.rebase(snapshot.position, out);
            out.push(Output::Install { snapshot });
            self.begin(out);
        }
    }

    fn rebase(&mut self, upto: Position, out: &mut Out<L>) {
        let epoch = self.heard.epoch;
        let mark = self.persist(LearnedRecord::Base { upto, epoch }, out);
        self.prefix.forget(upto);
        let below = self.prefix.oldest_mark().unwrap_or(mark);
        self.disk.reclaim(mark, below);
    }

    fn not_leader(&self) -> Rejection {
        let Status { leader, epoch, .. } = self.status();
        Rejection::NotLeader { leader, epoch }
    }

    /// Does the work that is left after the start.
    fn resume(&mut self, out: &mut Out<L>) {
        let Some(Resume { from, unwritten }) = self.resume.take() else {
            return;
        };
        if unwritten {
            self.rebase(self.prefix.base(), out);
        }
        let mut at = from;
        while let Some(run) = self.prefix.run_at(at) {
            at = run.last().next();
            out.push(Output::Commit(run));
        }
    }

    fn feed(&mut self, now: Instant, out: &mut Out<L>) {
        let status = self.status();
        let mut feeds = core::mem::take(&mut self.feeds);
        let patience = crate::Linked::<L>::LEARNER_PATIENCE;
        for feed in feeds.iter_mut().filter(|feed| feed.is_live(now, patience)) {
            while let Some(page) = feed.page(self, &status, self.newest) {
                self.say(feed.id, feed.life, Body::Page(page), out);
            }
        }
        self.feeds = feeds;
    }
}

impl<L: ReplicatedLog> ReplicatedLog for Learner<L> {
    type Config = LearnerConfig;
    type Message = Frame<L::Message>;
    type Record = LearnedRecord;
    const ELECTS: bool = L::ELECTS;
    const CAN_BE_REPAIRED: bool = L::CAN_BE_REPAIRED;

    fn within(mut config: LearnerConfig, budget: &ByteBudget) -> LearnerConfig {
        config.log_bytes_max = budget.log;
        config.budget = config.budget.within(budget);
        config
    }

    fn member_id(config: &mut LearnerConfig, id: NodeId) -> NodeId {
        config.id = config.id.or(id);
        config.id
    }

    fn restore(
        config: LearnerConfig,
        now: Instant,
        memory: PersistedState<'_, LearnedRecord>,
    ) -> Result<Self, RestoreError> {
        restore::restore(config, now, memory)
    }

    fn step(&mut self, now: Instant, input: Input<Self::Message>, out: &mut Outbox<Self>) {
        self.resume(out);
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => self.on_frame(now, from, message, out),
            Input::Propose { ticket, .. } | Input::Read { ticket } => {
                let why = self.not_leader();
                out.push(Output::Reject { ticket, why });
            }
            Input::Promote { ticket, .. }
            | Input::Reconfigure { ticket, .. }
            | Input::Transfer { ticket, .. } => {
                let why = Rejection::Unsupported;
                out.push(Output::Reject { ticket, why });
            }
            Input::Durable { upto } => self.on_durable(upto, out),
            Input::Room { available } => self.disk.room = available,
            Input::Compact { upto, snapshot } => self.on_compact(upto, snapshot, out),
            Input::Fetched { snapshot } => self.on_fetched(snapshot, out),
            // Learners fetch snapshots from their source, which need not be the leader.
            Input::Held { .. }
            | Input::Gone { .. }
            | Input::Credit { .. }
            | Input::Direct { .. } => {}
        }
        self.feed(now, out);
    }

    fn keep_offer(&mut self, _: SnapshotMeta) -> bool {
        // A learner installs any snapshot that is ahead of it.
        true
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.pulling.deadline())
    }

    fn status(&self) -> Status {
        let last = self.prefix.last();
        Status {
            role: RoleKind::Learner,
            epoch: self.heard.durable,
            leader: self
                .heard
                .leader
                .filter(|_| self.heard.durable == self.heard.epoch),
            last,
            durable: self.prefix.durable(self.disk.durable()),
            committed: last,
            compacted: self.prefix.base(),
            bytes: self.prefix.bytes(),
            configured: Position::ZERO,
        }
    }

    fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    fn chosen(&self, at: Position, bytes_max: u64) -> Option<Committed> {
        let mut run = self.prefix.run_at(at)?;
        let end = run.batch.fit(0, bytes_max);
        if end < run.batch.len() {
            run.batch = run.batch.slice(0, end);
        }
        Some(run)
    }

    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        let run = self.chosen(at, bytes_max)?;
        Some((run.epoch, run.batch))
    }
}
