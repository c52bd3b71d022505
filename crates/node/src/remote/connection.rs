//! Connection of a client to one member. Concurrent requests share it, and it is dialled on demand.

use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::Either;
use quorate_core::{RequestError, Ticket};
use quorate_host::HistoryId;
use quorate_transport::{Caller, ChannelDialler, ChannelReader, ChannelWriter};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::calls::Service;
use super::messages::{
    ANSWER_BYTES_MAX, Answer, Call, HEAD_BYTES_MAX, Request, read_history, split,
};
use super::{ClientConfig, ClientError};
use crate::log::pending::PendingRequests;
use crate::log::retries::{NO_ANSWER, lock};
use crate::runtime::tasks::boxed;

/// Number of requests that wait for the socket. Further callers wait for them.
const QUEUED_MAX: usize = 256;

/// Port of a member or a host.
pub(crate) struct Remote {
    pub(super) address: String,
    /// Receiver of that port, if it is in this process. No connection is needed then.
    pub(super) local: Option<Arc<dyn Service>>,
    config: Arc<ClientConfig>,
    /// History to which the client belongs. The first member that names one decides it.
    pub(super) history: Arc<OnceLock<HistoryId>>,
    connection: Mutex<Option<Arc<Connection>>>,
    dialler: tokio::sync::Mutex<ChannelDialler>,
    /// Reason why the last attempt to connect failed. `None` if it did not.
    problem: Mutex<Option<io::Error>>,
    /// `true` if the last lookup that went to all hosts has waited for this one in vain.
    pub(super) is_silent: AtomicBool,
}

struct Connection {
    requests: mpsc::Sender<(Ticket, Request)>,
    pending: Arc<Mutex<Pending>>,
    /// Largest body that the member accepts, in bytes.
    limit: u64,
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
struct Waiting<'a>(&'a Mutex<Pending>, Ticket);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(self.0).answers.take(self.1);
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

    pub(super) fn call(&self, request: Request) -> impl Future<Output = Answer> + Send {
        match &self.local {
            Some(local) => Either::Left(local.answer(request)),
            None => Either::Right(async move { self.send(&request).await }),
        }
    }

    async fn send(&self, request: &Request) -> Answer {
        let connection = match self.open_connection() {
            Some(connection) => connection,
            None => Box::pin(self.connect()).await?,
        };
        let (bytes, limit) = (request.body.len() as u64, connection.limit);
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

    async fn connect(&self) -> Result<Arc<Connection>, RequestError> {
        let mut dialler = self.dialler.lock().await;
        if let Some(connection) = self.open_connection() {
            return Ok(connection);
        }
        // The caller gives up after all of this time, and could not tell that nothing was sent.
        let patience = self.config.timeouts.patience / 4 * 3;
        let outcome = timeout(patience, self.dial(&mut dialler, patience)).await;
        let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let mut problem = lock(&self.problem);
        *problem = None;
        match outcome.map_err(|error| problem.insert(error).kind()) {
            Ok(connection) => Ok(Arc::clone(
                lock(&self.connection).insert(Arc::new(connection)),
            )),
            // Waiting does not mend a wrong setting.
            Err(ErrorKind::InvalidData) => Err(RequestError::Stopped),
            Err(_) => Err(NO_ANSWER),
        }
    }

    async fn dial(&self, dialler: &mut ChannelDialler, limit: Duration) -> io::Result<Connection> {
        let channel = dialler.dial(&self.address, limit, ANSWER_BYTES_MAX + HEAD_BYTES_MAX);
        let mut connection = Connection::new(channel.await?);
        let cluster = self.config.cluster;
        let hello = Request {
            to: None,
            call: Call::Hello { cluster },
            body: Bytes::new(),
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
    fn new((reader, writer): (ChannelReader, ChannelWriter)) -> Self {
        let (requests, queue) = mpsc::channel::<(Ticket, Request)>(QUEUED_MAX);
        let pending = Arc::new(Mutex::new(Pending {
            answers: PendingRequests::new(),
            ended: None,
        }));
        let (mut task, shared) = (JoinSet::new(), Arc::clone(&pending));
        task.spawn(boxed(async move {
            let sending = writer.send_parts(queue, |(id, request), head| {
                request.write_head(id.0, head);
                (head, std::slice::from_ref(&request.body))
            });
            let ended = tokio::select! {
                biased;
                ended = receive(reader, &shared) => ended,
                ended = sending => ended,
            };
            let mut pending = lock(&shared);
            pending.ended = Some(ended.err().unwrap_or_else(|| ErrorKind::BrokenPipe.into()));
            pending.answers = PendingRequests::new();
        }));
        Self {
            requests,
            pending,
            limit: 0,
            _task: task,
        }
    }

    async fn call(&self, request: &Request) -> Answer {
        let (sender, answer) = oneshot::channel();
        let waiting = {
            let mut pending = lock(&self.pending);
            if pending.ended.is_some() {
                return Err(RequestError::Unknown);
            }
            Waiting(&self.pending, pending.answers.insert(sender))
        };
        let slot = match self.requests.try_reserve() {
            Ok(slot) => Ok(slot),
            Err(_) => Box::pin(self.requests.reserve()).await,
        };
        // If the connection has ended, its task drops the sender of the answer.
        if let Ok(slot) = slot {
            slot.send((waiting.1, request.clone()));
        }
        let answer = answer.await;
        // Whoever had its sender has removed the request.
        std::mem::forget(waiting);
        answer.unwrap_or(Err(RequestError::Unknown))
    }
}

async fn receive(mut reader: ChannelReader, pending: &Mutex<Pending>) -> io::Result<()> {
    loop {
        let Some((id, Some((head, body)))) = split::<Result<u64, _>>(&reader.recv().await?) else {
            return Err(ErrorKind::InvalidData.into());
        };
        let answer = lock(pending).answers.take(Ticket(id));
        if let Some(answer) = answer {
            // The caller may just have given up.
            let _ = answer.send(head.map(|number| (number, body)));
        }
    }
}
