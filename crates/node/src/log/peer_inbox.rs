//! Queue for messages from other members. They are decoded by the tasks that read the sockets.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use quorate_core::parts::MemberMap;
use quorate_core::{DecodeError, Message, NodeId, SenderInfo};
use quorate_engine::Arrival;
use quorate_handoff::{BatchReceiver, BatchSender, PushError, batch_queue};
use quorate_replica::ReplicaMessage;
use quorate_transport::{Lane, LaneLimits, Received, Sink};

/// Memory counted for each message besides its bytes.
const OVERHEAD: usize = 128;

type Decode<M> = fn(Bytes) -> Result<(ReplicaMessage<M>, SenderInfo), DecodeError>;

/// Sending side, used by the transport.
///
/// Each lane has a bounded queue. If it is full, the readers of that lane wait.
pub(crate) struct PeerInbox<M> {
    lanes: [LaneInbox<M>; 2],
    decode: Decode<M>,
    pub(crate) malformed: AtomicU64,
    span: tracing::Span,
}

/// Receiving side, used by the event loop.
pub(crate) struct PeerInboxReceiver<M> {
    lanes: [BatchReceiver<Arrival<M>>; 2],
    inbox: Arc<PeerInbox<M>>,
}

struct LaneInbox<M> {
    queue: BatchSender<Arrival<M>>,
    weight_max: usize,
    readers: WaitingReaders,
}

/// Readers that wait for space in the queue.
#[derive(Default)]
struct WaitingReaders {
    /// Set if there are any `wakers`. Saves the event loop the lock.
    any: AtomicBool,
    /// Waker of each peer's reader.
    wakers: Mutex<MemberMap<Waker>>,
}

/// Creates both sides of an inbox with the given limits.
pub(crate) fn peer_inbox<M: Message>(
    control: &LaneLimits,
    bulk: &LaneLimits,
    decode: Decode<M>,
) -> (Arc<PeerInbox<M>>, PeerInboxReceiver<M>) {
    let open = |limits: &LaneLimits| {
        let weight_max = limits.inbox_bytes_max;
        let (queue, receiver) = batch_queue(weight_max);
        let readers = WaitingReaders::default();
        (
            LaneInbox {
                queue,
                weight_max,
                readers,
            },
            receiver,
        )
    };
    let ((control, control_receiver), (bulk, bulk_receiver)) = (open(control), open(bulk));
    let inbox = Arc::new(PeerInbox {
        lanes: [control, bulk],
        decode,
        malformed: AtomicU64::new(0),
        span: tracing::Span::current(),
    });
    let receiver = PeerInboxReceiver {
        lanes: [control_receiver, bulk_receiver],
        inbox: Arc::clone(&inbox),
    };
    (inbox, receiver)
}

impl<M: Message> PeerInbox<M> {
    /// Counts and logs a message that cannot be decoded. The caller closes the connection.
    fn on_malformed(&self, received: &Received, error: &dyn std::error::Error) {
        self.malformed.fetch_add(1, Ordering::Relaxed);
        let (from, lane, bytes) = (received.from, received.lane, received.payload.len());
        tracing::warn!(%from, %lane, bytes, %error, "malformed message: connection closed");
    }
}

/// Inbox of a log, whatever its messages are. A transport of its own uses it as a [`Sink`].
pub(crate) trait Inbox: Sink {
    /// Queues a message from shared connections. Returns `false` if it is dropped: a reader that
    /// waited would stop all logs.
    fn offer(&self, from: NodeId, lane: Lane, payload: Bytes) -> bool;
}

impl<M: Message> Inbox for PeerInbox<M> {
    fn offer(&self, from: NodeId, lane: Lane, payload: Bytes) -> bool {
        let (inbox, weight) = (&self.lanes[lane_index(lane)], payload.len() + OVERHEAD);
        match (self.decode)(payload) {
            Ok(arrived) => inbox
                .queue
                .push((from, arrived), weight.min(inbox.weight_max))
                .is_ok(),
            Err(error) => {
                if (self.malformed.fetch_add(1, Ordering::Relaxed) + 1).is_power_of_two() {
                    let _entered = self.span.enter();
                    tracing::warn!(%from, %error, "malformed message: check that this log has the same protocol on all hosts");
                }
                false
            }
        }
    }
}

impl<M: Message> Sink for PeerInbox<M> {
    fn poll_deliver(
        &self,
        context: &mut Context<'_>,
        slot: &mut Option<Received>,
    ) -> Poll<ControlFlow<()>> {
        let Some(received) = slot.as_ref() else {
            return Poll::Ready(ControlFlow::Continue(()));
        };
        let arrived = match (self.decode)(received.payload.clone()) {
            Ok(arrived) => arrived,
            Err(error) => {
                self.on_malformed(received, &error);
                return Poll::Ready(ControlFlow::Break(()));
            }
        };
        let lane = &self.lanes[lane_index(received.lane)];
        let weight = received.payload.len() + OVERHEAD;
        match lane.poll_push(context, (received.from, arrived), weight) {
            Poll::Ready(ControlFlow::Continue(())) => {
                *slot = None;
                Poll::Ready(ControlFlow::Continue(()))
            }
            other => other,
        }
    }
}

impl<M> LaneInbox<M> {
    /// Queues a message. If the queue is full, registers the reader's waker instead.
    ///
    /// The decoded message is then dropped, and the reader decodes its payload again later. This is rare.
    fn poll_push(
        &self,
        context: &Context<'_>,
        arrival: Arrival<M>,
        weight: usize,
    ) -> Poll<ControlFlow<()>> {
        let weight = weight.min(self.weight_max);
        let arrival = match self.queue.push(arrival, weight) {
            Ok(()) => return Poll::Ready(ControlFlow::Continue(())),
            Err(PushError::Full(arrival)) => arrival,
            Err(_) => return Poll::Ready(ControlFlow::Break(())),
        };
        self.readers.add(arrival.0, context.waker());
        // The event loop may have made space before the waker was registered.
        match self.queue.push(arrival, weight) {
            Ok(()) => Poll::Ready(ControlFlow::Continue(())),
            Err(PushError::Full(_)) => Poll::Pending,
            Err(_) => Poll::Ready(ControlFlow::Break(())),
        }
    }
}

impl WaitingReaders {
    fn lock(&self) -> MutexGuard<'_, MemberMap<Waker>> {
        self.wakers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, peer: NodeId, waker: &Waker) {
        let mut wakers = self.lock();
        wakers.insert(peer, waker.clone());
        self.any.store(true, Ordering::Release);
    }

    fn wake_all(&self) {
        if !self.any.load(Ordering::Acquire) {
            return;
        }
        let woken = {
            let mut wakers = self.lock();
            self.any.store(false, Ordering::Release);
            std::mem::take(&mut *wakers)
        };
        for (_, reader) in woken {
            reader.wake();
        }
    }
}

impl<M> PeerInboxReceiver<M> {
    /// Takes all messages received on `lane`.
    pub(crate) fn take(&mut self, lane: Lane, arrivals: &mut Vec<Arrival<M>>) {
        let index = lane_index(lane);
        if self.lanes[index].take(arrivals) > 0 {
            self.inbox.lanes[index].readers.wake_all();
        }
    }

    /// Returns `true` if `lane` has messages. Otherwise the task is woken when one arrives.
    pub(crate) fn poll_arrived(&mut self, lane: Lane, context: &Context<'_>) -> bool {
        self.lanes[lane_index(lane)].poll_ready(context).is_ready()
    }

    /// Returns the number of messages that could not be decoded.
    pub(crate) fn malformed(&self) -> u64 {
        self.inbox.malformed.load(Ordering::Relaxed)
    }

    /// Rejects further messages and wakes the waiting readers.
    pub(crate) fn close(&mut self) {
        for (queue, lane) in self.lanes.iter_mut().zip(&self.inbox.lanes) {
            queue.close();
            lane.readers.wake_all();
        }
    }
}

impl<M> Drop for PeerInboxReceiver<M> {
    fn drop(&mut self) {
        self.close();
    }
}

const fn lane_index(lane: Lane) -> usize {
    match lane {
        Lane::Control => 0,
        Lane::Bulk => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;

    use bytes::Bytes;
    use quorate_core::{Incarnation, Life, Serial, encode};
    use quorate_raft::Message;
    use quorate_replica::ReplicaMessage;

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn received(lane: Lane, payload: Bytes) -> Received {
        Received {
            from: NodeId(2),
            incarnation: Incarnation(1),
            life: Life(1),
            lane,
            payload,
        }
    }

    fn question(round: u64) -> Bytes {
        encode(&ReplicaMessage::<Message>::ReadAt {
            round: Serial {
                life: Life(1),
                number: round,
            },
            lease: false,
        })
        .to_bytes()
    }

    fn narrow() -> (Arc<PeerInbox<Message>>, PeerInboxReceiver<Message>) {
        let limits = LaneLimits {
            inbox_bytes_max: 400,
            ..LaneLimits::CONTROL
        };
        peer_inbox(&limits, &limits, quorate_core::decode_with_info)
    }

    #[test]
    fn a_full_queue_holds_up_its_lane_alone_and_taking_lets_it_go_on() {
        let (inbox, mut receiver) = narrow();
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        let context = &mut Context::from_waker(&waker);
        let mut delivered = 0;
        let mut slot = loop {
            let mut slot = Some(received(Lane::Bulk, question(delivered)));
            if inbox.poll_deliver(context, &mut slot).is_pending() {
                break slot;
            }
            assert_eq!(slot, None, "taken");
            delivered += 1;
            assert!(delivered < 10, "400 bytes hold only so many");
        };
        assert!(slot.is_some(), "left where it was");
        let mut control = Some(received(Lane::Control, question(99)));
        assert!(inbox.poll_deliver(context, &mut control).is_ready());
        let mut arrivals = Vec::new();
        receiver.take(Lane::Control, &mut arrivals);
        assert_eq!(
            woken.0.load(Ordering::Relaxed),
            0,
            "the other lane is full still"
        );
        receiver.take(Lane::Bulk, &mut arrivals);
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        assert!(inbox.poll_deliver(context, &mut slot).is_ready());
        receiver.take(Lane::Bulk, &mut arrivals);
        let rounds = arrivals.iter().map(|(_, (parcel, _))| match parcel {
            ReplicaMessage::ReadAt { round, .. } => round.number,
            other => panic!("{other:?}"),
        });
        assert_eq!(rounds.collect::<Vec<_>>(), [99, 0, 1, 2]);
    }

    #[test]
    fn what_is_no_parcel_closes_the_connection_and_is_counted() {
        let (inbox, receiver) = narrow();
        let context = &mut Context::from_waker(Waker::noop());
        let cut = question(7).slice(..4);
        for payload in [Bytes::new(), Bytes::from_static(&[0xff; 100]), cut] {
            let mut slot = Some(received(Lane::Control, payload));
            let broken = Poll::Ready(ControlFlow::Break(()));
            assert_eq!(inbox.poll_deliver(context, &mut slot), broken);
        }
        assert_eq!(receiver.malformed(), 3);
    }

    #[test]
    fn a_core_that_is_gone_lets_waiting_readers_go() {
        let (inbox, mut receiver) = narrow();
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        let context = &mut Context::from_waker(&waker);
        let mut slot = None;
        while slot.is_none() {
            slot = Some(received(Lane::Bulk, question(1)));
            let _ = inbox.poll_deliver(context, &mut slot);
        }
        receiver.close();
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        let broken = Poll::Ready(ControlFlow::Break(()));
        assert_eq!(inbox.poll_deliver(context, &mut slot), broken);
    }
}
