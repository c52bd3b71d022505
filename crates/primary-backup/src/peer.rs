//! A primary's view of a backup, and the messages to it.

use core::mem::take;
use core::time::Duration;

use quorate_core::parts::{ChainedLog, ConfigurationHistory, Flight, RoundTrips, SendCredit};
use quorate_core::{
    Epoch, Instant, Life, NodeId, Outbox, Position, ReplicatedLog, SenderInfo, SnapshotMeta,
};
use smallvec::SmallVec;

use crate::message::{Holding, Missing, length};
use crate::{Append, Message, Point, PrimaryBackupConfig, Run};

/// Backup as its primary sees it.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// Last position up to which the backup has the primary's log on disk.
    pub(crate) held: Position,
    /// The same without acknowledgements from before the backup was excluded. This part counts towards a quorum.
    pub(crate) matched: Position,
    /// `true` while messages arrive that the backup wrote when it was excluded.
    pub(crate) excluded: bool,
    /// Start number with which it last restarted with less data than it had confirmed.
    returned: Option<Life>,
    /// Latest start number, and the one with which it confirmed `held`.
    lives: (Option<Life>, Option<Life>),
    /// Last entry on its disk, as reported with the current message.
    durable: Option<Position>,
    /// Latest round of reads that it has answered.
    pub(crate) round: u64,
    /// Time of its last report in this epoch.
    pub(crate) heard: Option<Instant>,
    /// Commit index that it was last told.
    told: Position,
    /// Entries in flight. `None` if the primary has compacted the entries that the backup needs, so that it needs a snapshot
    /// first.
    flight: Option<Flight>,
    /// `true` if a message was lost or reordered since entries were last sent at full speed.
    lossy: bool,
    /// Log index from which on entries are known to be on their way to it.
    pub(crate) in_transit: Option<Position>,
    /// Snapshot without which the backup cannot continue.
    need: Option<Need>,
    /// Time at which it was told instead that its disk has lost something.
    refused: Option<Instant>,
}

/// Snapshot that a backup needs.
#[derive(Clone, Copy, Debug)]
struct Need {
    /// Position that the snapshot must exceed.
    beyond: Position,
    /// `true` if committed entries of the backup are not in the primary's log.
    lost: bool,
    /// Offered snapshot and the time of the offer.
    offer: Option<(SnapshotMeta, Instant)>,
}

/// State of the primary that its messages depend on.
pub(crate) struct View<'a> {
    pub(crate) config: &'a PrimaryBackupConfig,
    pub(crate) log: &'a ChainedLog,
    pub(crate) epoch: Epoch,
    pub(crate) newest: Option<&'a SnapshotMeta>,
    pub(crate) history: &'a ConfigurationHistory,
    pub(crate) trips: &'a RoundTrips,
    pub(crate) now: Instant,
}

impl Peer {
    /// Creates the state of a backup that a new primary knows nothing about.
    pub(crate) fn new(id: NodeId, next: Position) -> Self {
        Self {
            id,
            held: Position::ZERO,
            matched: Position::ZERO,
            excluded: false,
            returned: None,
            lives: (None, None),
            durable: None,
            round: 0,
            heard: None,
            told: Position::ZERO,
            flight: Some(Flight::probe(next)),
            lossy: false,
            in_transit: None,
            need: None,
            refused: None,
        }
    }

    /// Handles the state that a backup reports with each message. If it has restarted with less data than it had confirmed,
    /// all knowledge about it is reset.
    pub(crate) fn on_sender(&mut self, info: &SenderInfo, next: Position) {
        self.excluded = info.returning;
        // Messages with entries carry no facts.
        if info.life.is_some() {
            (self.lives.0, self.durable) = (info.life, info.durable);
        }
        if info.returning && self.returned != info.life {
            (self.held, self.matched, self.round) = (Position::ZERO, Position::ZERO, 0);
            (self.heard, self.need, self.returned) = (None, None, info.life);
            self.probe(next);
        }
    }

    /// Sends as many entries as credit and window allow.
    pub(crate) fn pump(
        &mut self,
        credit: &mut SendCredit,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let last = view.log.last().position;
        while let Some(flight) = &mut self.flight
            && let Some((next, room)) = flight.ready(last)
        {
            if next <= view.log.base().position {
                // The next entry that the backup needs is compacted.
                return self.wait(next.prev(), false);
            }
            let budget = credit.left().min(room);
            if budget == 0 {
                return;
            }
            let read = view
                .log
                .read(next, budget.min(view.config.append_bytes_max));
            let (prev, runs) = read.expect("next lies behind the base and not beyond the end");
            let runs: SmallVec<Run, 1> = runs.map(|(epoch, batch)| Run { epoch, batch }).collect();
            let end = prev.position.plus(length(&runs));
            let bytes = runs.iter().map(|run| run.batch.bytes()).sum();
            credit.spend(bytes);
            flight.push(end, bytes, view.now);
            let commit = view.log.committed();
            self.told = self.told.max(commit.min(end));
            let append = Append {
                epoch: view.epoch,
                prev: prev.into(),
                commit,
                runs,
            };
            out.send(self.id, Message::Append(append));
        }
    }

    /// Records the entries that the backup has.
    pub(crate) fn on_holding(&mut self, holding: Holding, view: &View<'_>) {
        let Holding {
            verified,
            matched,
            void,
        } = holding;
        self.hear(view.now);
        if matched >= self.held {
            (self.held, self.lives.1) = (matched, self.lives.0);
        }
        if !self.excluded {
            self.matched = self.matched.max(matched);
        }
        let reaches = verified >= view.log.base().position;
        let agrees = match &mut self.flight {
            Some(flight) => flight.on_report(verified, matched) && reaches,
            None => reaches && verified > Position::ZERO,
        };
        if agrees {
            if self.flight.is_none() {
                self.need = None;
            }
            let (next, window) = (verified.next(), view.config.window);
            self.flight = Some(Flight::stream(next, window, take(&mut self.lossy)));
        }
        match void {
            Some(beyond) => self.require(beyond, true),
            None if self.flight.is_none() => {}
            None => self.need = None,
        }
    }

    /// Records that the backup is alive, unless its answers do not count.
    fn hear(&mut self, now: Instant) {
        if !self.excluded {
            self.heard = Some(now);
        }
    }

    /// Records an answer to a heartbeat. If the backup has made no progress in two heartbeats although more was sent, those
    /// entries are lost.
    pub(crate) fn on_alive(&mut self, verified: Position, view: &View<'_>) {
        let trip = view.trips.to(self.id);
        let patience = Flight::patience(view.config.heartbeat_interval, trip);
        if let Some(flight) = &mut self.flight
            && let patience = flight.unless_in_transit(patience, verified, self.in_transit)
            && flight.on_alive(verified, view.now, patience)
        {
            self.probe(verified.max(self.held).next());
        }
    }

    /// Returns the last position that the backup had confirmed before its restart, if its disk has less now. A disk that
    /// keeps synced data never has less.
    pub(crate) fn lost(&self) -> Option<Position> {
        let (now, then) = self.lives;
        let restarted = now? > then?;
        (restarted && self.durable? < self.held).then_some(self.held)
    }

    /// Returns what to tell a backup whose disk has [lost](Self::lost) something.
    pub(crate) fn refusal(&self, epoch: Epoch) -> Option<Message> {
        let missing = |prev| Missing {
            epoch,
            prev,
            hint: Point::default(),
            base: Position::ZERO,
            floor: Position::ZERO,
        };
        self.lost().map(|prev| Message::Missing(missing(prev)))
    }

    /// Handles the rejection of the append after `prev`.
    pub(crate) fn on_missing(&mut self, missing: Missing, view: &View<'_>) {
        let log = view.log;
        self.hear(view.now);
        let Missing {
            prev,
            hint,
            base,
            floor,
            ..
        } = missing;
        // A backup whose state has diverged gets entries and offers at the same time.
        let offered = self.need.and_then(|need| need.offer);
        let has_later = hint.position > prev && offered.is_some_and(|(at, _)| at.position == prev);
        let Some(flight) = self.flight.as_ref().filter(|_| !has_later) else {
            return self.on_useless_offer(missing, log);
        };
        // The answer to a check that was given up as lost may still arrive on a slow link.
        let (is_expected, is_streaming) = (flight.is_refusable(prev), flight.streamed().is_some());
        let held = log.epoch_at(hint.position);
        let agrees = held == Some(hint.epoch);
        // The backup has everything that it has confirmed, or a later snapshot in its place. So a rejection below that is an
        // old message.
        let is_old = prev <= self.held && prev > Position::ZERO;
        if !is_expected || is_old && !(agrees && hint.position > self.held) {
            return;
        }
        self.lossy |= is_streaming;
        if agrees {
            return self.probe(hint.position.next());
        }
        if hint.position <= base {
            // No earlier entry can be compared. Either the logs have different histories, or the primary has compacted that
            // part.
            let lost = held.is_some() || hint.position > log.last().position;
            return self.wait(floor, lost && floor > Position::ZERO);
        }
        match log.floor(hint.position.min(prev.prev()), hint.epoch) {
            Some(common) => self.probe(common.position.next()),
            None => self.wait(floor, false),
        }
    }

    /// Handles a rejected snapshot offer.
    fn on_useless_offer(&mut self, missing: Missing, log: &ChainedLog) {
        let Missing {
            prev, hint, floor, ..
        } = missing;
        if hint.position <= prev {
            // The backup has a later state.
            self.require(floor, false);
        } else if log.holds(hint) {
            // The backup has a later snapshot than the offered one, and its last entry is in this log.
            // If its state has diverged, the need ends only when it reports otherwise.
            self.need.take_if(|_| self.flight.is_none());
            self.probe(hint.position.next());
        } else {
            self.require(floor.max(hint.position), false);
        }
    }

    /// Tells the backup which of its entries are committed, unless it knows.
    pub(crate) fn tell(
        &mut self,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let commit = self.known_commit(view);
        if commit > self.told {
            self.told = commit;
            let epoch = view.epoch;
            out.send(self.id, Message::Commit { epoch, commit });
        }
    }

    /// Sends a heartbeat.
    pub(crate) fn heartbeat(
        &mut self,
        round: u64,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let commit = self.known_commit(view);
        self.told = self.told.max(commit);
        let (epoch, last) = (view.epoch, view.log.last().position);
        out.send(
            self.id,
            Message::Heartbeat {
                epoch,
                commit,
                last,
                round,
            },
        );
    }

    /// Returns the commit index for the backup. With the level `none`, this includes entries that the backup has not written
    /// yet, because it knows which entries it has compared.
    fn known_commit(&self, view: &View<'_>) -> Position {
        let sent = self.flight.as_ref().and_then(Flight::streamed);
        view.log.committed().min(sent.unwrap_or(self.held))
    }

    /// Records that a snapshot is deleted, which may have been offered to this backup.
    pub(crate) fn on_gone(&mut self, snapshot: &SnapshotMeta) {
        if let Some(need) = &mut self.need {
            need.offer.take_if(|(meta, _)| meta == snapshot);
        }
    }

    /// Offers a suitable snapshot if the backup needs one. If there is none, returns the position that a new snapshot must
    /// exceed.
    pub(crate) fn offer(
        &mut self,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) -> Option<Position> {
        if let Some(refusal) = self.refusal(view.epoch) {
            // With the snapshot, nobody could see any more that its disk has lost something.
            if self.need.is_some() && is_due(self.refused, view.config.patience, view.now) {
                self.refused = Some(view.now);
                out.send(self.id, refusal);
            }
            return None;
        }
        let need = self.need.as_mut()?;
        let fits = |meta: &SnapshotMeta| {
            meta.position > need.beyond && meta.position >= view.log.base().position
        };
        let standing = need.offer.filter(|(meta, _)| fits(meta));
        let (meta, sent) = match (standing, view.newest) {
            (Some((meta, sent)), _) => (meta, Some(sent)),
            (None, Some(newest)) if fits(newest) => (*newest, None),
            (None, _) => return Some(need.beyond),
        };
        if is_due(sent, view.config.patience, view.now) {
            need.offer = Some((meta, view.now));
            let configured = view.history.at(meta.position).cloned();
            let offer = Message::Snapshot {
                epoch: view.epoch,
                meta,
                lost: need.lost,
                configured: configured.map(Into::into),
            };
            out.send(self.id, offer);
        }
        None
    }

    /// Returns `true` if the backup has the whole log up to `last` and its state has not diverged.
    pub(crate) fn is_complete(&self, last: Position) -> bool {
        self.matched == last && self.need.is_none()
    }

    /// Sends no entries until the backup has a snapshot that ends after `beyond`.
    fn wait(&mut self, beyond: Position, lost: bool) {
        self.flight = None;
        self.require(beyond, lost);
    }

    fn require(&mut self, beyond: Position, lost: bool) {
        let offer = self.need.and_then(|need| need.offer);
        let lost = lost || self.need.is_some_and(|need| need.lost);
        self.need = Some(Need {
            beyond,
            lost,
            offer,
        });
    }

    /// Restarts the replication at `next`. The backup may also have lost the commit index that it was told.
    fn probe(&mut self, next: Position) {
        self.told = Position::ZERO;
        self.flight = Some(Flight::probe(next));
    }
}

/// Returns `true` if a message was never sent, or was sent too long ago.
fn is_due(sent: Option<Instant>, patience: Duration, now: Instant) -> bool {
    sent.is_none_or(|sent| now.since(sent) >= patience)
}
