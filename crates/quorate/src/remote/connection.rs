//! Connection of a client to one member. Concurrent requests share it, and it is dialled on demand.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::Either;
use quorate_core::parts::without_hash;
use quorate_core::{RequestError, Ticket};
use quorate_engine::HistoryId;
use quorate_node::log::pending::PendingRequests;
use quorate_node::log::retries::NO_ANSWER;
use quorate_node::runtime::background::{enqueue, spawn_steady};
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::lock;
use quorate_node::runtime::tasks::boxed;
use quorate_transport::{Caller, ChannelDialler, ChannelReader, ChannelWriter};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::calls::Service;
use super::messages::{
    ANSWER_BYTES_MAX, Answer, Call, HEAD_BYTES_MAX, READS_HASHES, Request, read_history,
    reads_hashes, split,
};
use super::{ClientConfig, ClientError};

/// Number of requests that wait for the socket. Further callers wait for them.
const QUEUED_MAX: Knob = Knob::new("queued requests of a client", 256, 1);
/// Time without a byte after which calls begin elsewhere. A member sends a keepalive every second.
const HEARD_WITHIN: Duration = Duration::from_millis(1500);
/// The same from the start of an attempt to connect.
const CONNECTED_WITHIN: Duration = Duration::from_millis(250);
/// Shortest time between two attempts to connect for which no call waits.
const REDIAL_PAUSE: Duration = Duration::from_secs(1);

/// Port of a member or a host.
pub(crate) struct Remote {
    pub(super) address: String,
    /// Receiver of that port, if it is in this process. No connection is needed then.
    pub(super) local: Option<Arc<dyn Service>>,
    config: Arc<ClientConfig>,
    /// History to which the client belongs. The first member that names one decides it.
    pub(super) history: Arc<OnceLock<HistoryId>>,
    connection: Mutex<Option<Arc<Connection>>>,
    /// Only the task of a [`Dial`] takes this lock.
    dialler: tokio::sync::Mutex<ChannelDialler>,
    last_dial: Mutex<Option<Dial>>,
    contact: Arc<Contact>,
    /// Reason why the last attempt to connect failed. `None` if it did not.
    problem: Mutex<Option<io::Error>>,
    /// `true` if the last lookup that went to all hosts has waited for this one in vain.
    pub(super) is_silent: AtomicBool,
}

/// Attempt to connect. It has a task, so that callers with less time than it takes get their
/// connection in the end.
struct Dial {
    began: Instant,
    /// Closes at the end of the task.
    ended: watch::Receiver<()>,
}

/// Time by which the client expects to hear from a member.
struct Contact {
    origin: Instant,
    /// Milliseconds after `origin`, or `u64::MAX` if the client expects nothing.
    due: AtomicU64,
}

impl Contact {
    fn after(&self, time: Duration) -> u64 {
        (self.origin.elapsed() + time).as_millis() as u64
    }

    fn on_heard(&self) {
        self.due.store(self.after(HEARD_WITHIN), Ordering::Relaxed);
    }

    fn expect_within(&self, time: Duration) {
        self.due.fetch_min(self.after(time), Ordering::Relaxed);
    }

    /// Expects nothing more, unless the member is overdue already.
    fn on_closed(&self) {
        let forget = |due| (due > self.after(Duration::ZERO)).then_some(u64::MAX);
        let _ = self
            .due
            .try_update(Ordering::Relaxed, Ordering::Relaxed, forget);
    }

    fn is_overdue(&self) -> bool {
        self.due.load(Ordering::Relaxed) <= self.after(Duration::ZERO)
    }
}

/// Fails the requests of a connection at the end of its task, also if the runtime ends.
struct Receiving {
    pending: Arc<Mutex<Pending>>,
    contact: Arc<Contact>,
}

impl Drop for Receiving {
    fn drop(&mut self) {
        self.contact.on_closed();
        let mut pending = lock(&self.pending);
        pending
            .ended
            .get_or_insert_with(|| ErrorKind::BrokenPipe.into());
        pending.answers = PendingRequests::new();
    }
}

struct Connection {
    requests: mpsc::Sender<(Ticket, Request)>,
    pending: Arc<Mutex<Pending>>,
    /// Largest body that the member accepts, in bytes.
    limit: u64,
    /// `false` if the member runs Quorate 0.1.5.
    reads_hashes: bool,
    /// Task of the socket, which ends when this is dropped.
    _task: JoinSet<()>,
}

/// Requests that wait for an answer.
struct Pending {
    answers: PendingRequests<oneshot::Sender<Answer>>,
    /// Reason for the end of the connection.
    ended: Option<io::Error>,
}

/// Removes a request from [`Pending`] when its caller no longer waits.
struct Waiting<'a> {
    connection: &'a Connection,
    ticket: Ticket,
    is_query: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let unanswered = lock(&self.connection.pending).answers.take(self.ticket);
        if unanswered.is_none() || !self.is_query {
            return;
        }
        let cancel = Request {
            to: None,
            call: Call::Cancel,
            body: Bytes::new(),
        };
        // If the socket is that far behind, the query only runs in vain.
        let _ = self.connection.requests.try_send((self.ticket, cancel));
    }
}

impl Remote {
    pub(super) fn new(address: String, caller: Caller, config: Arc<ClientConfig>) -> Self {
        Self {
            address,
            local: None,
            config,
            history: Arc::default(),
            connection: Mutex::default(),
            dialler: ChannelDialler::new(caller).into(),
            last_dial: Mutex::default(),
            contact: Arc::new(Contact {
                origin: Instant::now(),
                due: AtomicU64::new(u64::MAX),
            }),
            problem: Mutex::default(),
            is_silent: AtomicBool::new(false),
        }
    }

    /// Returns the address and the reason if the member could not be reached at the last attempt.
    pub(super) fn problem(&self) -> Option<String> {
        let problem = lock(&self.problem);
        Some(format!("{}: {}", self.address, describe(problem.as_ref()?)))
    }

    /// Returns [`ClientError::OtherHistory`] if the last attempt to connect has failed with it.
    pub(super) fn other_history(&self) -> Option<ClientError> {
        let problem = lock(&self.problem);
        problem.as_ref()?.get_ref()?.downcast_ref().cloned()
    }

    /// Returns `false` if the member should have been heard, but was not. Calls avoid it then, so
    /// this also tries to connect again.
    pub(super) fn is_reachable(self: &Arc<Self>) -> bool {
        if self.local.is_some() || !self.contact.is_overdue() {
            return true;
        }
        if self.open_connection().is_none() {
            self.begin_dial(REDIAL_PAUSE);
        }
        false
    }

    pub(super) fn call(self: &Arc<Self>, request: Request) -> impl Future<Output = Answer> + Send {
        match &self.local {
            Some(local) => Either::Left(local.answer(request)),
            None => Either::Right(async move { self.send(&request).await }),
        }
    }

    async fn send(self: &Arc<Self>, request: &Request) -> Answer {
        let connection = match self.open_connection() {
            Some(connection) => connection,
            None => Box::pin(self.connect()).await?,
        };
        let (bytes, limit) = (without_hash(&request.body).len() as u64, connection.limit);
        if bytes > limit {
            return Err(RequestError::TooLarge { bytes, limit });
        }
        connection.call(request).await
    }

    fn open_connection(&self) -> Option<Arc<Connection>> {
        let mut slot = lock(&self.connection);
        slot.take_if(|connection| connection.requests.is_closed());
        slot.clone()
    }

    /// Begins to connect, and returns `true` if that succeeds within a moment.
    pub(super) async fn connects_quickly(self: &Arc<Self>) -> bool {
        matches!(timeout(CONNECTED_WITHIN, self.connect()).await, Ok(Ok(_)))
    }

    async fn connect(self: &Arc<Self>) -> Result<Arc<Connection>, RequestError> {
        let began = Instant::now();
        let _ = self.begin_dial(Duration::ZERO).changed().await;
        // The caller was not polled for so long that it would not wait for the answer.
        if began.elapsed() >= self.config.timeouts.patience {
            return Err(NO_ANSWER);
        }
        self.open_connection().ok_or_else(|| {
            match lock(&self.problem).as_ref().map(io::Error::kind) {
                // Waiting does not mend a wrong setting.
                Some(ErrorKind::InvalidData) => RequestError::Stopped,
                _ => NO_ANSWER,
            }
        })
    }

    /// Begins to connect, unless the last attempt still runs, or is younger than `pause`. Returns
    /// [`Dial::ended`].
    fn begin_dial(self: &Arc<Self>, pause: Duration) -> watch::Receiver<()> {
        let mut last = lock(&self.last_dial);
        last.take_if(|dial| dial.ended.has_changed().is_err() && dial.began.elapsed() >= pause);
        let dial = last.get_or_insert_with(|| {
            let (running, ended) = watch::channel(());
            if self.open_connection().is_none() {
                self.contact.expect_within(CONNECTED_WITHIN);
                let this = Arc::clone(self);
                spawn_steady(async move {
                    this.run_dial().await;
                    drop(running);
                });
            }
            Dial {
                began: Instant::now(),
                ended,
            }
        });
        dial.ended.clone()
    }

    async fn run_dial(&self) {
        let mut dialler = self.dialler.lock().await;
        // The caller gives up after all of this time, and could not tell that nothing was sent.
        let patience = self.config.timeouts.patience / 4 * 3;
        let outcome = timeout(patience, self.dial(&mut dialler, patience)).await;
        match outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(connection) => {
                *lock(&self.problem) = None;
                *lock(&self.connection) = Some(connection.into());
            }
            Err(error) => {
                *lock(&self.problem) = Some(error);
                self.contact.expect_within(Duration::ZERO);
            }
        }
    }

    async fn dial(&self, dialler: &mut ChannelDialler, limit: Duration) -> io::Result<Connection> {
        let channel = dialler.dial(&self.address, limit, ANSWER_BYTES_MAX + HEAD_BYTES_MAX);
        let mut connection = Connection::new(channel.await?, Arc::clone(&self.contact));
        let cluster = self.config.cluster;
        let hello = Request {
            to: None,
            call: Call::Hello { cluster },
            body: READS_HASHES,
        };
        let Ok((limit, history)) = connection.call(&hello).await else {
            let ended = lock(&connection.pending).ended.take();
            return Err(ended.unwrap_or_else(|| ErrorKind::InvalidData.into()));
        };
        if limit == 0 {
            let why = format!("the member does not belong to cluster {cluster}");
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        // A member keeps its history as long as it runs, so one look covers the whole connection.
        let undecided = |_| io::Error::other("the member has not founded or joined its log yet");
        if let Some(found) = read_history(&history).map_err(undecided)? {
            let expected = *self.history.get_or_init(|| found);
            if found != expected {
                let other = ClientError::OtherHistory { expected, found };
                return Err(io::Error::new(ErrorKind::InvalidData, other));
            }
        }
        connection.limit = limit;
        connection.reads_hashes = reads_hashes(&history);
        Ok(connection)
    }
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            "it closed the connection at once: it has too many clients, wants other TLS settings, or \
             this is not its port for clients"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

impl Connection {
    fn new((reader, writer): (ChannelReader, ChannelWriter), contact: Arc<Contact>) -> Self {
        let (requests, queue) = mpsc::channel::<(Ticket, Request)>(QUEUED_MAX.get());
        let pending = Arc::new(Mutex::new(Pending {
            answers: PendingRequests::new(),
            ended: None,
        }));
        let receiving = Receiving {
            pending: Arc::clone(&pending),
            contact,
        };
        let mut task = JoinSet::new();
        task.spawn(boxed(async move {
            let sending = writer.send_parts(queue, |(id, request), head| {
                request.write_head(id.0, head);
                (head, std::slice::from_ref(&request.body))
            });
            let ended = tokio::select! {
                biased;
                ended = receive(reader, &receiving) => ended,
                ended = sending => ended,
            };
            lock(&receiving.pending).ended = ended.err();
        }));
        Self {
            requests,
            pending,
            limit: 0,
            reads_hashes: false,
            _task: task,
        }
    }

    async fn call(&self, request: &Request) -> Answer {
        let (sender, answer) = oneshot::channel();
        let waiting = {
            let mut pending = lock(&self.pending);
            if pending.ended.is_some() {
                return Err(NO_ANSWER);
            }
            Waiting {
                connection: self,
                ticket: pending.answers.insert(sender),
                is_query: request.call.is_query(),
            }
        };
        let request = if self.reads_hashes {
            request.clone()
        } else {
            request.clone().without_hashes()
        };
        // If the connection has ended, its task drops the sender of the answer.
        enqueue(&self.requests, (waiting.ticket, request)).await;
        let answer = answer.await;
        // Whoever had its sender has removed the request.
        std::mem::forget(waiting);
        answer.unwrap_or(Err(RequestError::Unknown))
    }
}

async fn receive(mut reader: ChannelReader, receiving: &Receiving) -> io::Result<()> {
    let Receiving { pending, contact } = receiving;
    loop {
        let payload = reader.recv_noting(&|| contact.on_heard()).await?;
        let Some((id, Some((head, body)))) = split::<Result<u64, _>>(&payload) else {
            return Err(ErrorKind::InvalidData.into());
        };
        let answer = lock(pending).answers.take(Ticket(id));
        if let Some(answer) = answer {
            // The caller may just have given up.
            let _ = answer.send(head.map(|number| (number, body)));
        }
    }
}
