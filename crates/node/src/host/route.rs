//! The way of frames between the shared connections and each log. [`LogPeers`] makes the decisions.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Life, NodeId};
use quorate_engine::{Greeting, HostHeartbeats, LogFrame, LogName, LogPeers, Outcome};
use quorate_transport::{
    ConnectionId, CredentialVerifier, Frame, Lane, Received, Sink, Transport, Verdict,
};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};
use tracing::{Instrument, Span};

use super::overload::CallLimit;
use crate::log::admission::Verifier;
use crate::log::parts::{Addressing, Alert, Alerts, Connections, Frames};
use crate::log::peer_inbox::Inbox;
use crate::runtime::BoxFuture;
use crate::runtime::clock::Clocks;
use crate::runtime::gather::Gather;
use crate::runtime::knob::Knob;
use crate::runtime::lock;
use crate::runtime::memory::{Part, Share};
use crate::runtime::system::RepeatableMap;
use crate::runtime::tasks::{spawn, spawn_blocking};
use crate::runtime::threads::before_turn;

/// Number of logs whose admissions may wait for the disk at once, each on a thread.
const DECISIONS_MAX: Knob = Knob::new("decisions at once", 4, 1);
/// Shortest time between the ticks of any two admissions. Each needs a thread, and thousands may wait for their founders.
const TICK_GAP: Duration = Duration::from_millis(4);

/// Number of logs whose reminders leave together. Those of thousands would fill the lane.
const REMINDERS_MAX: Knob = Knob::new("reminders at once", 128, 1);
/// Size below which a message with entries is copied, in bytes. It is a slice of a read buffer of
/// twice that size, which a quiet log would keep alive long after its busy neighbours.
const COPIED_BYTES: usize = 32 << 10;

/// First byte of a frame that is for the host itself. Those of logs begin with lower ones.
pub(super) const FOR_HOST: u8 = 128;

/// Receiver of all frames on the shared connections.
pub(crate) struct Router {
    routes: RwLock<RepeatableMap<LogName, Arc<Route>>>,
    /// Queue of the frames for the host itself, once somebody reads them.
    pub(super) mailbox: OnceLock<mpsc::Sender<(NodeId, Bytes)>>,
    pub(crate) dropped: AtomicU64,
    clocks: Clocks,
    hosts: Mutex<HostHeartbeats<ConnectionId>>,
    pub(super) calls: Arc<CallLimit>,
    gather: Gather,
    decisions: Semaphore,
    /// Latest time that an admission was given for its next tick.
    last_tick: Mutex<Instant>,
}

/// Part of one run of a log in the shared connections.
struct Route {
    name: LogName,
    router: Arc<Router>,
    /// Messages enter the inbox and greetings leave under this lock, which keeps them in order.
    peers: Mutex<LogPeers<(Lane, Bytes)>>,
    inbox: Arc<dyn Inbox>,
    memory: Arc<Share>,
    alerts: Alerts,
    /// Held from a decision of the admission until `peers` has followed it.
    deciding: Mutex<()>,
    changed: Notify,
    is_closed: AtomicBool,
}

/// A route as its log sees it.
pub(crate) struct RouteConnections {
    route: Arc<Route>,
    transport: Transport,
}

impl Router {
    pub(crate) fn new(clocks: Clocks) -> Arc<Self> {
        Arc::new(Self {
            clocks,
            hosts: Mutex::default(),
            routes: RwLock::default(),
            mailbox: OnceLock::new(),
            dropped: AtomicU64::new(0),
            calls: Arc::default(),
            gather: Gather::default(),
            decisions: Semaphore::new(DECISIONS_MAX.get()),
            last_tick: Mutex::new(Instant::now()),
        })
    }

    /// Adds a run of a log, and starts the task that greets its peers.
    pub(crate) fn add(
        self: &Arc<Self>,
        (name, life): (LogName, Life),
        (inbox, memory): (Arc<dyn Inbox>, Arc<Share>),
        verifier: &Arc<Verifier>,
        transport: Transport,
    ) -> RouteConnections {
        let route = Arc::new(Route {
            peers: Mutex::new(LogPeers::new(name.clone(), life, verifier.show(None))),
            name: name.clone(),
            router: Arc::clone(self),
            inbox,
            memory,
            alerts: Arc::clone(&verifier.alerts),
            deciding: Mutex::default(),
            changed: Notify::new(),
            is_closed: AtomicBool::new(false),
        });
        let mut routes = self.routes.write().unwrap_or_else(PoisonError::into_inner);
        routes.insert(name, Arc::clone(&route));
        let greeting = Arc::clone(&route).greet(Arc::clone(verifier), transport.clone());
        spawn(greeting.in_current_span());
        RouteConnections { route, transport }
    }

    /// Lets the decisions go first that wait now. So foundings that have begun end before many others begin.
    pub(crate) async fn await_decisions(&self) {
        drop(self.decisions.acquire().await);
    }

    /// Sends the heartbeats of this host, wakes the logs whose contacts change, and tells the limit on
    /// calls how late the host is. Never returns.
    pub(crate) async fn send_heartbeats(&self, transport: &Transport) {
        loop {
            before_turn().await;
            let now = self.clocks.now();
            let delay = lock(&self.hosts).delay(now);
            self.calls.on_tick(delay);
            let connection = |to| transport.connection(to, Lane::Control);
            let tick = lock(&self.hosts).tick(now, connection);
            for (to, heartbeat) in tick.heartbeats {
                // The next one follows.
                let _ = transport.send(to, Frame::new(Lane::Control, heartbeat));
            }
            for host in tick.changed {
                for route in self.all_routes() {
                    route.tell_of_contact(&lock(&route.peers), host);
                }
            }
            let interval = lock(&self.hosts).interval();
            sleep(interval).await;
        }
    }

    /// Greets the silent members of all logs, which would each need a timer for that. Never returns.
    pub(crate) async fn send_reminders(&self, transport: &Transport) {
        loop {
            let now = self.clocks.now();
            sleep(LogPeers::<()>::next_reminder(now).since(now)).await;
            for some in self.all_routes().chunks(REMINDERS_MAX.get()) {
                for route in some {
                    route.queue_greetings(transport);
                }
                transport.flush_all();
                yield_now().await;
            }
        }
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "the hasher is fixed, so the order repeats"
    )]
    fn all_routes(&self) -> Vec<Arc<Route>> {
        let routes = self.routes.read().unwrap_or_else(PoisonError::into_inner);
        routes.values().cloned().collect()
    }

    /// Writes what logs have queued, once all that are ready have had their turn. Never returns.
    pub(crate) async fn flush(&self, transport: &Transport) {
        loop {
            self.gather.ready().await;
            transport.flush_all();
        }
    }
}

impl Sink for Router {
    fn poll_deliver(
        &self,
        _: &mut Context<'_>,
        slot: &mut Option<Received>,
    ) -> Poll<ControlFlow<()>> {
        if let Some(Received {
            from,
            life,
            lane,
            payload,
            ..
        }) = slot.take()
        {
            if lane == Lane::Control
                && lock(&self.hosts).on_frame(self.clocks.now(), from, life, &payload)
            {
                return Poll::Ready(ControlFlow::Continue(()));
            }
            if let (Some(&FOR_HOST), Some(mailbox)) = (payload.first(), self.mailbox.get()) {
                // Such messages are repeated.
                let _ = mailbox.try_send((from, payload.slice(1..)));
                return Poll::Ready(ControlFlow::Continue(()));
            }
            // A frame never creates a log.
            let routes = self.routes.read().unwrap_or_else(PoisonError::into_inner);
            match LogFrame::decode(&payload)
                .and_then(|(name, frame)| Some((routes.get(name)?, frame)))
            {
                Some((route, frame)) => route.on_frame(from, lane, frame),
                None => drop(self.dropped.fetch_add(1, Ordering::Relaxed)),
            }
        }
        Poll::Ready(ControlFlow::Continue(()))
    }
}

impl Connections for RouteConnections {
    fn transport(&self) -> &Transport {
        &self.transport
    }

    fn addressing(&self, to: NodeId) -> Addressing<'_> {
        match lock(&self.route.peers).header(to) {
            Some(header) => Addressing::Wrapped(header, &self.route.name),
            None => Addressing::Refused,
        }
    }

    /// Sends at once if this log is alone. Otherwise the frames leave with those of the others.
    fn send(&self, frames: &mut Frames) -> usize {
        let (gather, transport) = (&self.route.router.gather, &self.transport);
        if gather.on_use(self.route.id()) {
            return Connections::send(transport, frames);
        }
        let queued = frames.drain(..);
        let queued = queued.map(|(to, connection, frame)| transport.queue(connection, to, frame));
        let lost = queued.filter(Result::is_err).count();
        gather.on_queued();
        lost
    }

    fn is_alone(&self) -> bool {
        self.route.router.gather.is_alone(self.route.id())
    }

    fn host(&self) -> Option<&Mutex<HostHeartbeats<ConnectionId>>> {
        Some(&self.route.router.hosts)
    }

    fn set_members(&self, members: &mut dyn Iterator<Item = NodeId>) {
        lock(&self.route.peers).set_members(members);
        self.route.changed.notify_one();
    }

    fn decisions(&self) -> Option<&Semaphore> {
        Some(&self.route.router.decisions)
    }

    fn tick_at(&self, due: Instant) -> Instant {
        let mut last = lock(&self.route.router.last_tick);
        *last = due.max(*last + TICK_GAP);
        *last
    }

    fn verify(&self, verifier: &Verifier, decide: &mut dyn FnMut() -> Verdict) {
        self.route.verify(verifier, None, decide);
    }

    fn close(&self, _: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async { self.route.close() })
    }
}

impl Route {
    fn id(&self) -> u64 {
        std::ptr::from_ref(self).addr() as u64
    }

    /// Lets the admission decide, on the greeting that it has `met` or on none, and follows that. Blocks on the disk.
    fn verify(
        &self,
        verifier: &Verifier,
        met: Option<(NodeId, &Greeting)>,
        decide: impl FnOnce() -> Verdict,
    ) {
        let _deciding = lock(&self.deciding);
        let (verdict, mut outcome) = (decide(), Outcome::default());
        (outcome.accepted, outcome.disconnect) = (verdict.accepted, verdict.disconnect);
        outcome.changed = verdict.renewed.is_some();
        let credentials = verifier.show(None);
        let mut peers = lock(&self.peers);
        let new = met.filter(|(id, greeting)| peers.run_of(*id) != Some(greeting.life()));
        let released = peers.on_outcome(met, &outcome, credentials);
        if let Some((id, _)) = new {
            self.tell_of_contact(&peers, id);
        }
        for (from, (lane, payload)) in released {
            self.deliver(from, lane, payload);
        }
        self.changed.notify_one();
    }

    fn tell_of_contact(&self, peers: &LogPeers<(Lane, Bytes)>, peer: NodeId) {
        if let Some(life) = peers.run_of(peer) {
            (self.alerts)(Alert::ContactChanged(peer, life));
        }
    }

    /// Queues the greetings that are due. Returns `true` if there were any.
    fn queue_greetings(&self, transport: &Transport) -> bool {
        let mut peers = lock(&self.peers);
        if self.is_closed.load(Ordering::Relaxed) {
            return false;
        }
        let due = peers.greetings(self.router.clocks.now());
        let has_any = !due.is_empty();
        for (to, greeting) in due {
            let connection = transport.connection(to, Lane::Control);
            // It is repeated.
            let _ = transport.queue(connection, to, Frame::new(Lane::Control, greeting));
        }
        has_any
    }

    /// Ends the run. No further frame reaches it.
    fn close(&self) {
        if !self.is_closed.swap(true, Ordering::Relaxed) {
            let routes = self.router.routes.write();
            routes
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&self.name);
            self.changed.notify_one();
        }
    }

    fn on_frame(&self, from: NodeId, lane: Lane, frame: LogFrame) {
        let mut peers = lock(&self.peers);
        match frame {
            LogFrame::Message(header, payload) => {
                if let Some((lane, payload)) =
                    peers.on_message(from, header, (payload.len(), (lane, payload)))
                {
                    return self.deliver(from, lane, payload);
                }
            }
            LogFrame::Greeting(greeting) => {
                peers.on_greeting(from, greeting);
                if !peers.has_greeting() {
                    return;
                }
            }
            _ => {}
        }
        self.changed.notify_one();
    }

    fn deliver(&self, from: NodeId, lane: Lane, mut payload: Bytes) {
        let (bytes, memory) = (payload.len(), &self.memory);
        let is_refused =
            lane == Lane::Bulk && memory.get(Part::Entries) > 0 && memory.pressure().refuses;
        if lane == Lane::Bulk && !is_refused {
            // Before the event loop can take it, which resets the count.
            memory.add(Part::Entries, bytes);
            if bytes < COPIED_BYTES {
                payload = Bytes::copy_from_slice(&payload);
            }
        }
        if is_refused || !self.inbox.offer(from, lane, payload) {
            self.router.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Passes greetings to the admission and sends those of this log, until the run ends.
    async fn greet(self: Arc<Self>, verifier: Arc<Verifier>, transport: Transport) {
        while !self.is_closed.load(Ordering::Relaxed) {
            if self.queue_greetings(&transport) {
                self.router.gather.on_queued();
            }
            let (arrived, deadline) = {
                let mut peers = lock(&self.peers);
                (peers.next_greeting(), peers.next_question())
            };
            if let Some((from, greeting)) = arrived {
                let _permit = self.router.decisions.acquire().await;
                let (this, verifier, span) =
                    (Arc::clone(&self), Arc::clone(&verifier), Span::current());
                let met = spawn_blocking(move || {
                    let meet = || {
                        verifier.meet(
                            (from, greeting.life()),
                            (true, None),
                            greeting.credentials(),
                        )
                    };
                    span.in_scope(|| this.verify(&verifier, Some((from, &greeting)), meet));
                });
                if met.await.is_err() {
                    return;
                }
            } else {
                let wait = deadline.map(|at| at.since(self.router.clocks.now()));
                tokio::select! {
                    () = self.changed.notified() => {}
                    () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                }
            }
        }
    }
}
