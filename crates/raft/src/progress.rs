//! A leader's knowledge of one peer, and the messages that follow from it.

use core::mem::take;

use quorate_core::parts::{ChainedLog, ConfigurationHistory, Flight, RoundTrips, SendCredit};
use quorate_core::{
    Instant, Life, NodeId, Outbox, Position, ReplicatedLog, SenderInfo, SnapshotMeta,
};
use smallvec::SmallVec;

use crate::message::length;
use crate::{Append, Message, Point, RaftConfig, Run, Term};

/// One peer as its leader sees it.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// The last position up to which the peer has the leader's log on disk.
    held: Position,
    /// The same without acknowledgements from before the peer was excluded. This part counts towards the quorum.
    pub(crate) matched: Position,
    /// `true` while messages arrive that the peer wrote when it was excluded.
    pub(crate) excluded: bool,
    /// Start number with which it last returned without all confirmed data.
    returned: Option<Life>,
    /// The time of its last answer in this term, or at which the leader began to wait for one.
    pub(crate) heard: Instant,
    /// `true` if it has answered in this term, and has not returned with less data since.
    pub(crate) has_answered: bool,
    /// Latest round of reads that it has answered.
    pub(crate) round: u64,
    /// Commit index that it was last told.
    told: Position,
    /// `true` if a message was lost or reordered since entries were last sent at full speed.
    lossy: bool,
    /// Log index from which on entries are known to be on their way to it.
    pub(crate) in_transit: Option<Position>,
    progress: Progress,
}

#[derive(Clone, Debug)]
enum Progress {
    /// Entries are in flight.
    Entries(Flight),
    /// The next entry that the peer needs is compacted, so it has to fetch a snapshot.
    Snapshot(Offer),
}

#[derive(Clone, Debug)]
struct Offer {
    meta: SnapshotMeta,
    sent: Instant,
}

/// The state of a leader that its messages depend on.
pub(crate) struct View<'a> {
    pub(crate) config: &'a RaftConfig,
    pub(crate) log: &'a ChainedLog,
    pub(crate) term: Term,
    pub(crate) newest: Option<&'a SnapshotMeta>,
    pub(crate) history: &'a ConfigurationHistory,
    pub(crate) trips: &'a RoundTrips,
    pub(crate) now: Instant,
}

impl Peer {
    /// Returns a peer that a new leader knows nothing of. It counts as alive.
    pub(crate) fn new(id: NodeId, next: Position, now: Instant) -> Self {
        Self {
            id,
            held: Position::ZERO,
            matched: Position::ZERO,
            excluded: false,
            returned: None,
            heard: now,
            has_answered: false,
            round: 0,
            told: Position::ZERO,
            lossy: false,
            in_transit: None,
            progress: Progress::Entries(Flight::probe(next)),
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
        while let Progress::Entries(flight) = &mut self.progress
            && let Some((next, room)) = flight.ready(last)
        {
            if next <= view.log.base().position {
                return self.offer(view, out);
            }
            let budget = credit.left().min(room);
            if budget == 0 {
                return;
            }
            let read = view
                .log
                .read(next, budget.min(view.config.append_bytes_max));
            let (prev, runs) = read.expect("next lies behind the base and not beyond the end");
            let runs = runs.map(|(epoch, batch)| Run {
                term: Term::of(epoch),
                batch,
            });
            let runs: SmallVec<Run, 1> = runs.collect();
            let end = prev.position.plus(length(&runs));
            let bytes = runs.iter().map(|run| run.batch.bytes()).sum();
            credit.spend(bytes);
            flight.push(end, bytes, view.now);
            let commit = view.log.committed();
            self.told = self.told.max(commit.min(end));
            let append = Append {
                term: view.term,
                prev: prev.into(),
                commit,
                runs,
            };
            out.send(self.id, Message::Append(append));
        }
    }

    /// Processes the state that the peer reports with each message. If it has returned without some confirmed data, its
    /// progress is reset.
    pub(crate) fn on_sender(&mut self, info: &SenderInfo, next: Position) {
        self.excluded = info.returning;
        if info.returning && self.returned != info.life {
            (self.held, self.matched, self.round) = (Position::ZERO, Position::ZERO, 0);
            (self.returned, self.has_answered) = (info.life, false);
            self.probe(next);
        }
    }

    /// Records an answer, unless the peer's answers do not count.
    pub(crate) fn hear(&mut self, now: Instant) {
        if !self.excluded {
            (self.heard, self.has_answered) = (now, true);
        }
    }

    /// Records that the peer has the leader's entries up to `verified`, and has synced those up to `matched`.
    pub(crate) fn on_report(&mut self, verified: Position, matched: Position, view: &View<'_>) {
        if let Progress::Snapshot(offer) = &mut self.progress
            && matched > self.held
        {
            // It has installed a snapshot, and ignored the offers during that fetch. If it needs
            // another one, its gap would grow again while it waits, so the next heartbeat offers it.
            offer.sent = Instant::ZERO;
        }
        self.held = self.held.max(matched);
        if !self.excluded {
            self.matched = self.matched.max(matched);
        }
        let agrees = match &mut self.progress {
            Progress::Entries(flight) => flight.on_report(verified, matched),
            Progress::Snapshot(_) => verified >= view.log.base().position,
        };
        if agrees {
            let flight = Flight::stream(verified.next(), view.config.window, take(&mut self.lossy));
            self.progress = Progress::Entries(flight);
        }
    }

    /// Records an answer to a heartbeat from a peer that has the leader's entries up to `verified`.
    ///
    /// If two answers show no progress although more was sent, those entries are lost.
    pub(crate) fn on_alive(&mut self, verified: Position, view: &View<'_>) {
        let trip = view.trips.to(self.id);
        let patience = Flight::patience(view.config.heartbeat_interval, trip);
        if let Progress::Entries(flight) = &mut self.progress
            && let patience = flight.unless_in_transit(patience, verified, self.in_transit)
            && flight.on_alive(verified, view.now, patience)
        {
            self.probe(verified.max(self.held).next());
        }
    }

    /// Returns `true` if the peer has confirmed entries after `last`.
    pub(crate) fn has_confirmed_beyond(&self, last: Position) -> bool {
        self.held > last
    }

    /// Records that the append after `prev` does not match the peer's log, which has `hint`.
    pub(crate) fn on_rejected(&mut self, prev: Position, hint: Point, log: &ChainedLog) {
        let Progress::Entries(flight) = &self.progress else {
            return;
        };
        let is_streaming = flight.streamed().is_some();
        let is_expected = flight.is_refusable(prev) && (is_streaming || flight.is_asking());
        if !is_expected || prev <= self.held {
            return;
        }
        self.lossy |= is_streaming;
        let common = log.floor(hint.position.min(prev.prev()), hint.term.epoch());
        let next = common.map_or(Position::ZERO, |entry| entry.position.next());
        self.probe(next.max(self.held.next()));
    }

    /// Sends the commit index, unless the peer knows it.
    pub(crate) fn tell(
        &mut self,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let commit = view.log.committed().min(self.held);
        if commit > self.told {
            self.told = commit;
            let term = view.term;
            out.send(self.id, Message::Commit { term, commit });
        }
    }

    /// Sends a heartbeat, and repeats the offer of a snapshot if necessary.
    pub(crate) fn heartbeat(
        &mut self,
        round: u64,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let commit = view.log.committed().min(self.held);
        self.told = self.told.max(commit);
        let term = view.term;
        out.send(
            self.id,
            Message::Heartbeat {
                term,
                commit,
                round,
            },
        );
        if let Progress::Snapshot(offer) = &self.progress
            && view.now.since(offer.sent) >= view.config.election_timeout
        {
            self.offer(view, out);
        }
    }

    /// Offers a snapshot. The same one is offered again while the peer may be fetching it, unless the log no longer reaches
    /// back to it.
    fn offer(&mut self, view: &View<'_>, out: &mut Outbox<impl ReplicatedLog<Message = Message>>) {
        let base = view.log.base().position;
        let newest = *view
            .newest
            .expect("a log that begins behind its start has a snapshot");
        let meta = match &self.progress {
            Progress::Snapshot(offer) if offer.meta.position >= base => offer.meta,
            _ => newest,
        };
        assert!(meta.position >= base, "it reaches the log");
        let sent = view.now;
        self.progress = Progress::Snapshot(Offer { meta, sent });
        let configured = view.history.at(meta.position).cloned();
        let offer = Message::Snapshot {
            term: view.term,
            meta,
            configured: configured.map(Into::into),
        };
        out.send(self.id, offer);
    }

    /// Handles a deleted snapshot. If it was offered to the peer, the leader checks again which entries the peer needs.
    /// Everything up to `base` is compacted.
    pub(crate) fn on_gone(&mut self, snapshot: &SnapshotMeta, base: Position) {
        if matches!(&self.progress, Progress::Snapshot(offer) if offer.meta == *snapshot) {
            self.probe(base);
        }
    }

    /// Restarts the replication at `next`. The peer may also have lost the commit index that it was told.
    fn probe(&mut self, next: Position) {
        self.told = Position::ZERO;
        self.progress = Progress::Entries(Flight::probe(next));
    }
}
