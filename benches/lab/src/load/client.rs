//! A client that sends one command at a time, to its own member or, while that takes no connection, to another. It follows `MOVED`.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use quorate_load::{Answer, Connection, Target, Way, in_this_thread};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::redirections::Redirections;
use crate::check::ledger::{Action, Outcome};

/// Time limit for an answer. Without one, the outcome is unknown.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause of a client that was rejected, or found no member, before its next command.
const BACKOFF: Duration = Duration::from_millis(10);

/// The clients' addresses of the members, for all clients. They may change while clients run.
#[derive(Clone, Debug)]
pub(crate) struct Addresses(Arc<RwLock<Vec<String>>>);

impl Addresses {
    /// Returns these addresses.
    pub(crate) fn new(addresses: Vec<String>) -> Self {
        Self(Arc::new(RwLock::new(addresses)))
    }

    /// Replaces all addresses.
    pub(crate) fn set(&self, addresses: Vec<String>) {
        // The list is replaced as a whole, so a panic elsewhere spoils nothing; likewise below.
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = addresses;
    }

    fn read<T>(&self, of: impl FnOnce(&[String]) -> T) -> T {
        of(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Target for Addresses {
    type Session = Connection;

    fn members(&self) -> usize {
        self.read(<[String]>::len)
    }

    async fn connect(&self, member: usize) -> io::Result<Connection> {
        let address = self.read(|addresses| addresses[member % addresses.len()].clone());
        Connection::open(&address, RESPONSE_TIMEOUT).await
    }
}

/// One client.
pub(crate) struct Client {
    way: Way<Addresses>,
    redirections: Redirections,
    /// `true` if the last command was rejected, or no member took a connection.
    rejected: bool,
}

impl Client {
    /// Returns the client with this number. All clients together spread over the members.
    pub(crate) fn new(addresses: &Addresses, number: usize) -> Self {
        Self {
            way: Way::new(Rc::new(addresses.clone()), number),
            redirections: Redirections::default(),
            rejected: false,
        }
    }

    /// Returns `true` if the client has a connection, after one try to make one if there is none.
    pub(crate) async fn connects(&mut self) -> bool {
        if self.rejected {
            sleep(BACKOFF).await;
        }
        self.rejected = self.way.session().await.is_none();
        !self.rejected
    }

    /// Sends a command and waits for its outcome.
    pub(crate) async fn ask(&mut self, action: &Action) -> Outcome {
        let Some(connection) = self.way.session().await else {
            self.rejected = true;
            return Outcome::Refused("nothing was sent: no member takes a connection".to_owned());
        };
        let outcome = match self.redirections.ask(connection, &action.words()).await {
            // Every other error says that nothing was applied.
            Ok(Answer::Error(error)) if error.starts_with(b"UNKNOWN") => {
                Outcome::Unknown(String::from_utf8_lossy(&error).into_owned())
            }
            Ok(Answer::Error(error)) => {
                Outcome::Refused(String::from_utf8_lossy(&error).into_owned())
            }
            Ok(answer) => Outcome::Acknowledged(answer),
            Err(error) => {
                self.way.leave();
                return Outcome::Unknown(error.to_string());
            }
        };
        self.rejected = !matches!(outcome, Outcome::Acknowledged(_));
        outcome
    }

    /// Returns the address that the client has asked last.
    pub(crate) fn place(&self) -> &str {
        let own = self.way.current().map_or("nowhere", Connection::address);
        self.redirections.last.as_deref().unwrap_or(own)
    }
}

/// Runs the clients that `make` returns to their end, all in one thread of their own. Returns what each of them returns.
pub(crate) fn together<F>(
    make: impl FnOnce() -> Vec<F> + Send + 'static,
) -> JoinHandle<Vec<F::Output>>
where
    F: Future<Output: Send> + 'static,
{
    tokio::task::spawn_blocking(|| {
        let clients = in_this_thread(async {
            let mut running = JoinSet::new();
            for client in make() {
                running.spawn_local(client);
            }
            running.join_all().await
        });
        clients.expect("the system grants epoll")
    })
}
