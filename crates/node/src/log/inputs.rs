//! Inputs of the event loop.

use std::future::poll_fn;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_core::{Event, Instant, Mark, Restored, StateMachine};
use quorate_handoff::{BatchReceiver, Closed, Ended, Observer};
use quorate_transport::Lane;

use crate::error::StopReason;
use crate::host::clock::{Alarm, Clocks};
use crate::log::admission::Decision;
use crate::log::peer_inbox::PeerInboxReceiver;
use crate::log::request::Request;

/// Message from a thread of the member to its event loop.
pub(crate) enum Notice<M, S> {
    /// Event for the replica.
    Event(Event<M>),
    /// State that was loaded from a snapshot.
    Loaded(Box<Restored<S>>),
    /// A snapshot was not written, because the state's type could not decode it.
    Undecodable,
    /// Files on disk are damaged, but the state in memory is whole.
    Damaged,
    /// A record of this log in the shared journal is damaged.
    RecordsDamaged,
    /// Decision about the member's place in its cluster.
    Decided(Decision),
    /// The member has to end.
    Failed(StopReason),
}

impl<M, S> Notice<M, S> {
    /// Returns the memory that the notice holds while it is queued, in bytes.
    pub(crate) fn weight(&self) -> usize {
        let data = match self {
            Self::Event(Event::ChunkRead { data, .. }) => data.as_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        256 + data
    }
}

/// Receiving ends of all queues into the event loop.
pub(crate) struct Inputs<M, S: StateMachine> {
    pub(crate) clients: BatchReceiver<Request<S>>,
    pub(crate) peers: PeerInboxReceiver<M>,
    pub(crate) notices: BatchReceiver<Notice<M, S>>,
    pub(crate) durable: Option<Durable>,
    pub(crate) stop: StopSignal,
    pub(crate) alarm: Alarm,
}

/// Inputs that the event loop can accept at the moment. The others wait in bounded queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Accepting {
    /// Entries from other members.
    pub(crate) bulk: bool,
    /// Requests from clients.
    pub(crate) requests: bool,
}

/// Requests of clients, messages of other members, and notices of threads.
type Queues<M, S> = (
    BatchReceiver<Request<S>>,
    PeerInboxReceiver<M>,
    BatchReceiver<Notice<M, S>>,
);

impl<M, S: StateMachine> Inputs<M, S> {
    pub(crate) fn new(
        (clients, peers, notices): Queues<M, S>,
        durable: Option<Durable>,
        stopping: Observer,
        clocks: Clocks,
    ) -> Self {
        Self {
            clients,
            peers,
            notices,
            durable,
            stop: StopSignal::new(stopping),
            alarm: Alarm::new(clocks),
        }
    }

    /// Waits for an input or for `deadline`. Returns `true` if there was no need to wait.
    pub(crate) async fn ready(&mut self, accepting: Accepting, deadline: Option<Instant>) -> bool {
        let mut at_once = true;
        poll_fn(|context| {
            if self.poll_any(accepting, deadline, context) {
                return Poll::Ready(at_once);
            }
            at_once = false;
            Poll::Pending
        })
        .await
    }

    /// Polls the sources up to the first with an input. Without one, each of them can wake the task.
    fn poll_any(
        &mut self,
        accepting: Accepting,
        deadline: Option<Instant>,
        context: &mut Context<'_>,
    ) -> bool {
        // An iteration takes all other inputs, but learns of the signal only here. So nothing may hide it.
        self.stop.poll_news(context)
            || (self.durable.as_mut()).is_some_and(|durable| durable.poll_news(context))
            || self.peers.poll_arrived(Lane::Control, context)
            || (accepting.bulk && self.peers.poll_arrived(Lane::Bulk, context))
            || (accepting.requests && has_items(self.clients.poll_ready(context)))
            || has_items(self.notices.poll_ready(context))
            || deadline.is_some_and(|deadline| self.alarm.poll(deadline, context))
    }
}

/// Returns `true` if a queue has items. A closed queue is no reason to wake up.
pub(crate) const fn has_items(ready: Poll<Result<(), Closed>>) -> bool {
    matches!(ready, Poll::Ready(Ok(())))
}

/// Progress of the journal.
pub(crate) struct Durable {
    observer: Observer,
    news: Option<Result<Mark, Ended>>,
}

impl Durable {
    pub(crate) const fn new(observer: Observer) -> Self {
        Self {
            observer,
            news: None,
        }
    }

    fn poll_news(&mut self, context: &Context<'_>) -> bool {
        if let Poll::Ready(risen) = self.observer.poll_risen(context) {
            self.news = Some(risen.map(Mark));
        }
        self.news.is_some()
    }

    /// Returns the last durable record, if there are new ones since the last call.
    ///
    /// # Errors
    /// The journal has ended. Nothing more becomes durable.
    pub(crate) fn take(&mut self) -> Result<Option<Mark>, Ended> {
        let known = self.news.take().transpose()?;
        let risen = self.observer.observe()?.map(Mark);
        Ok(risen.or(known))
    }
}

/// Signal to stop the member: on request, or because all handles were dropped.
pub(crate) struct StopSignal {
    observer: Observer,
    raised: bool,
}

impl StopSignal {
    pub(crate) const fn new(observer: Observer) -> Self {
        Self {
            observer,
            raised: false,
        }
    }

    /// Returns `true` once, when the signal is raised.
    fn poll_news(&mut self, context: &Context<'_>) -> bool {
        if self.raised {
            return false;
        }
        self.raised = self.observer.poll_risen(context).is_ready();
        self.raised
    }

    pub(crate) const fn is_raised(&self) -> bool {
        self.raised
    }
}
