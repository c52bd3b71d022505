//! A leader's view of one acceptor, and the messages to it.
//!
//! New slots are sent in order, as far as the window allows, and answers may come in any order. A slot that the acceptor lacks
//! although later ones were sent counts as lost after two heartbeats. Only lost slots are sent again, one gap at a
//! time, in a window that doubles with every round trip.

use quorate_core::parts::{Flight, RoundTrips, SendCredit};
use quorate_core::{
    Instant, Life, NodeId, Outbox, PeerStatus, Position, Ranges, ReplicatedLog, SenderInfo,
    SnapshotMeta, Window,
};

use crate::ballot::slots;
use crate::message::{Accepted, Offer};
use crate::peer_disk::PeerDisk;
use crate::slots::Slots;
use crate::{Ballot, Message, PaxosConfig};

#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// Durable slots that it has accepted in this ballot. These count towards a quorum.
    pub(crate) taken: Ranges,
    /// It is excluded, so its answers do not count.
    excluded: bool,
    /// Start number with which it last restarted with less data than it had confirmed.
    returned: Option<Life>,
    pub(crate) disk: PeerDisk,
    /// The time of its last answer in this ballot, or at which the leader began to wait for one.
    pub(crate) heard: Instant,
    /// The time of its last answer in this ballot, unless it has returned with less data since.
    pub(crate) answered: Option<Instant>,
    /// The newest round of reads that it has answered.
    pub(crate) round: u64,
    /// The last slot that it was told to be chosen.
    told: Position,
    /// Log index from which on entries are known to be on their way to it.
    pub(crate) in_transit: Option<Position>,
    /// `None` until it has told which slots it lacks.
    sending: Option<Sending>,
}

#[derive(Clone, Debug)]
struct Sending {
    /// The first slot that was not sent yet.
    next: Position,
    /// The first slot that it lacks, and the end of that gap.
    lacks: (Position, Position),
    window: Window,
    /// The time since which it lacks the same slot.
    stuck: Option<Instant>,
    /// Slots before this one are sent again as soon as they turn out to be missing.
    repair: Position,
    /// The gap that is being sent again.
    gap: Option<Gap>,
    /// The snapshot offered instead of deleted slots, and when.
    offer: Option<(Offer, Instant)>,
}

/// Consecutive lost slots that are being sent again.
#[derive(Clone, Debug)]
struct Gap {
    /// The first slot that was not sent again yet.
    next: Position,
    /// The first slot after the gap.
    end: Position,
    window: Window,
}

/// The leader's state, as messages need it.
pub(crate) struct View<'a> {
    pub(crate) config: &'a PaxosConfig,
    pub(crate) slots: &'a Slots,
    /// The last slot with a proposal in this ballot.
    pub(crate) last: Position,
    pub(crate) trips: &'a RoundTrips,
    pub(crate) ballot: Ballot,
    pub(crate) newest: Option<&'a Offer>,
    pub(crate) now: Instant,
}

impl Sending {
    /// Removes and returns the gap that is being sent again, or a new one if the first missing slot is lost.
    fn take_gap(&mut self, in_transit: Option<Position>, view: &View<'_>) -> Option<Gap> {
        let (next, end) = self.lacks;
        // On a full link, a second copy of what is still on its way would delay everything else.
        let end = in_transit.map_or(end, |in_transit| end.min(in_transit));
        let is_lost = next < self.repair && self.stuck.is_none() && next < end;
        self.gap.take().or_else(|| {
            is_lost.then(|| Gap {
                next,
                end,
                window: Window::after_loss(view.config.window),
            })
        })
    }
}

impl Peer {
    /// Creates a peer. `chosen` is the last slot that it has delivered, if its promise has told that.
    pub(crate) fn new(id: NodeId, chosen: Option<Position>, view: &View<'_>) -> Self {
        let mut peer = Self {
            id,
            taken: Ranges::new(),
            excluded: false,
            returned: None,
            disk: PeerDisk::default(),
            heard: view.now,
            answered: None,
            round: 0,
            told: Position::ZERO,
            in_transit: None,
            sending: None,
        };
        if let Some(chosen) = chosen {
            peer.begin(chosen, view);
        }
        peer
    }

    /// Returns the last slot up to which it holds everything durably.
    pub(crate) fn matched(&self) -> Position {
        let lacks = self.sending.as_ref().map(|sending| sending.lacks.0);
        lacks.unwrap_or(Position::ZERO).prev()
    }

    /// Returns `true` if its answers count towards a quorum.
    pub(crate) const fn counts(&self) -> bool {
        !self.excluded && !self.disk.is_suspect() && !self.disk.is_disproved()
    }

    pub(crate) fn status(&self) -> PeerStatus {
        PeerStatus {
            id: self.id,
            matched: self.matched(),
            heard: self.answered.unwrap_or(Instant::ZERO),
        }
    }

    fn begin(&mut self, chosen: Position, view: &View<'_>) -> &mut Sending {
        let next = chosen.next();
        self.sending.insert(Sending {
            next,
            lacks: (next, next),
            window: Window::new(view.config.window),
            stuck: None,
            repair: Position::ZERO,
            gap: None,
            offer: None,
        })
    }

    /// Handles the state that the acceptor reports with each message. If it has restarted with less data than it had
    /// confirmed, all knowledge about it is reset.
    pub(crate) fn on_sender(&mut self, info: &SenderInfo) {
        self.excluded = info.returning;
        if info.returning && self.returned != info.life {
            (self.taken, self.round, self.told) = (Ranges::new(), 0, Position::ZERO);
            (self.sending, self.returned, self.answered) = (None, info.life, None);
        }
        self.disk.on_sender(info);
    }

    /// Takes a report of accepted slots. It may be an old one, but what it lists is durable.
    pub(crate) fn on_accepted(&mut self, report: &Accepted, view: &View<'_>) {
        if !self.excluded {
            (self.heard, self.answered) = (view.now, Some(view.now));
            self.round = self.round.max(report.round);
            for (start, end) in &report.taken {
                self.taken.insert(*start, *end);
            }
        }
        self.taken.remove_below(report.chosen.next().get());
        self.told = self.told.max(report.chosen);
        let mut lacks = (report.chosen.next(), None);
        for (start, end) in &report.taken {
            if *start > lacks.0.get() {
                lacks.1 = Some(Position(*start));
                break;
            }
            lacks.0 = Position(*end);
        }
        if self.sending.is_none() {
            self.begin(lacks.0.prev(), view);
        }
        let sending = self.sending.as_mut().expect("just begun");
        sending.next = sending.next.max(lacks.0);
        if sending.lacks.0 != lacks.0 {
            sending.stuck = None;
        }
        sending.lacks = (lacks.0, lacks.1.unwrap_or(sending.next));
        sending.window.release(lacks.0.prev());
        sending.gap.take_if(|gap| gap.end <= lacks.0);
        if let Some(gap) = &mut sending.gap {
            gap.next = gap.next.max(lacks.0);
            gap.window.release(lacks.0.prev());
        }
        if lacks.0 > view.slots.base() {
            sending.offer = None;
        }
    }

    /// Sends slots, or a snapshot offer, as far as the window and the credit allow.
    ///
    /// After a restart, a member first has to say what its disk holds. Otherwise, a snapshot could fill a gap before anybody notices it.
    pub(crate) fn pump(
        &mut self,
        credit: &mut SendCredit,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let Some(sending) = &mut self.sending else {
            return;
        };
        let last = view.last;
        if self.disk.lost(view.slots.settled()).is_some() {
            return;
        }
        if sending.lacks.0 <= view.slots.base() {
            return self.offer(view, out);
        }
        self.repair(credit, view, out);
        while let Some(sending) = self.sending.as_ref().filter(|s| s.next <= last) {
            let budget = sending.window.room().min(credit.left());
            if budget == 0 {
                return;
            }
            let (first, bytes) = (sending.next, budget.min(view.config.append_bytes_max));
            let (end, bytes) = self.accept(first, last, bytes, view, out);
            credit.spend(bytes);
            let sending = self.sending.as_mut().expect("still sending");
            sending.next = end;
            sending.window.push(end.prev(), bytes);
        }
    }

    /// Sends the first missing slots again, if they are known to be lost.
    fn repair(
        &mut self,
        credit: &mut SendCredit,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let Some(sending) = &mut self.sending else {
            return;
        };
        let (first, end) = sending.lacks;
        let Some(mut gap) = sending.take_gap(self.in_transit, view) else {
            return;
        };
        let end = end.min(gap.end);
        while gap.next < end {
            let budget = gap.window.room().min(credit.left());
            if budget == 0 {
                break;
            }
            let budget = budget.min(view.config.append_bytes_max);
            let (next, bytes) = self.accept(gap.next, end.prev(), budget, view, out);
            credit.spend(bytes);
            gap.next = next;
            gap.window.push(next.prev(), bytes);
        }
        let sending = self.sending.as_mut().expect("still sending");
        if first < gap.next {
            // The second copy can get lost, too.
            sending.stuck.get_or_insert(view.now);
        }
        sending.gap = Some(gap);
    }

    /// Sends slots from `first` to `last`, as many as `budget` allows. Returns the next slot and the number of bytes.
    fn accept(
        &mut self,
        first: Position,
        last: Position,
        budget: u64,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) -> (Position, u64) {
        let values = view.slots.read(first, last, budget);
        assert!(
            !values.is_empty(),
            "a leader holds every slot behind its base"
        );
        let bytes = values.iter().map(|value| value.batch.bytes()).sum();
        let end = first.plus(slots(&values));
        let (ballot, chosen) = (view.ballot, view.slots.settled());
        self.told = self.told.max(chosen.min(end.prev()));
        out.send(
            self.id,
            Message::Accept {
                ballot,
                chosen,
                first,
                values,
            },
        );
        (end, bytes)
    }

    /// Records an answer to a heartbeat. Slots that are missing in two of them are lost.
    pub(crate) fn on_alive(&mut self, view: &View<'_>) {
        let Some(sending) = &mut self.sending else {
            return;
        };
        if sending.lacks.0 >= sending.next {
            (sending.stuck, sending.repair) = (None, Position::ZERO);
            return;
        }
        if sending.stuck.is_none() && sending.lacks.0 < sending.repair {
            return;
        }
        let since = *sending.stuck.get_or_insert(view.now);
        let beat = view.config.heartbeat_interval;
        if view.now.since(since) >= Flight::patience(beat, view.trips.to(self.id)) {
            (sending.stuck, sending.repair) = (None, sending.next);
            sending.gap = None;
        }
    }

    /// Tells it which of its slots are chosen, if it does not know.
    pub(crate) fn tell(
        &mut self,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let has = self.sending.as_ref().map_or(Position::ZERO, |s| s.lacks.0);
        let upto = view.slots.settled().min(has.prev());
        if upto > self.told {
            self.told = upto;
            let ballot = view.ballot;
            out.send(self.id, Message::Chosen { ballot, upto });
        }
    }

    /// Sends a heartbeat, and repeats a snapshot offer if that is due.
    pub(crate) fn heartbeat(
        &mut self,
        round: u64,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let (ballot, chosen) = (view.ballot, view.slots.settled());
        out.send(
            self.id,
            Message::Heartbeat {
                ballot,
                chosen,
                round,
            },
        );
        let offered = self.offered().filter(|_| !self.disk.is_suspect());
        if offered.is_some_and(|(_, at)| view.now.since(*at) >= view.config.election_timeout) {
            self.send_offer(view, out);
        }
    }

    /// Records that an offered snapshot is deleted.
    pub(crate) fn on_gone(&mut self, snapshot: &SnapshotMeta) {
        if let Some(sending) = &mut self.sending {
            sending.offer.take_if(|(offer, _)| offer.meta == *snapshot);
        }
    }

    fn offered(&self) -> Option<&(Offer, Instant)> {
        self.sending.as_ref()?.offer.as_ref()
    }

    fn offer(&mut self, view: &View<'_>, out: &mut Outbox<impl ReplicatedLog<Message = Message>>) {
        let base = view.slots.base();
        if self
            .offered()
            .is_none_or(|(offer, _)| offer.meta.position < base)
        {
            self.send_offer(view, out);
        }
    }

    /// Repeats the last offer, because it may be being fetched, unless that snapshot no longer reaches the log.
    fn send_offer(
        &mut self,
        view: &View<'_>,
        out: &mut Outbox<impl ReplicatedLog<Message = Message>>,
    ) {
        let sending = self.sending.as_mut().expect("it said what it lacks");
        let reaches = |offer: &&Offer| offer.meta.position >= view.slots.base();
        let offered = sending.offer.as_ref().map(|(offer, _)| offer);
        let offer = offered.filter(reaches).or(view.newest);
        let offer = offer.expect("what is forgotten is in a snapshot").clone();
        assert!(reaches(&&offer), "the snapshot reaches what is held");
        sending.offer = Some((offer.clone(), view.now));
        let (ballot, offer) = (view.ballot, offer.into());
        out.send(self.id, Message::Snapshot { ballot, offer });
    }
}
