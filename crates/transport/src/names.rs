//! Look-ups of host names, which may take far longer than a connection does.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::blocking::spawn_blocking;
use crate::exposure::{is_loopback, names_loopback};

/// Time after which the last answer takes the place of one that has not arrived.
const LAST_ANSWER_AFTER: Duration = Duration::from_millis(200);
/// Time after which an attempt without any answer fails. The next attempt waits for the same one.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of names whose answers a resolver keeps. The addresses of a peer are dialled in turn.
const NAMES_MAX: usize = 8;

type Answer = io::Result<Vec<SocketAddr>>;

/// Resolver for the attempts to connect to one peer.
///
/// A look-up outlives the attempt that has begun it, so that a slow answer is not lost. While
/// the name server is slow or fails, the last answer serves.
#[derive(Debug, Default)]
pub struct Resolver {
    /// The name that was used last is at the end.
    names: Vec<Name>,
}

/// Look-ups of one name.
#[derive(Debug, Default)]
struct Name {
    address: String,
    last: Vec<SocketAddr>,
    pending: Option<JoinHandle<Answer>>,
}

impl Resolver {
    /// Returns the sockets for `host:port`. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    /// If the name has never had an answer, and is unknown or gets none within 30 s.
    pub async fn resolve(&mut self, address: &str) -> Answer {
        let begin = |address: String| spawn_blocking(move || look_up(&address));
        self.resolve_with(address, begin).await
    }

    async fn resolve_with(
        &mut self,
        address: &str,
        begin: impl FnOnce(String) -> JoinHandle<Answer>,
    ) -> Answer {
        if let Ok(socket) = address.parse() {
            return Ok(vec![socket]);
        }
        let known = self.names.iter().position(|name| name.address == address);
        let mut name = known.map_or_else(Name::default, |index| self.names.remove(index));
        address.clone_into(&mut name.address);
        if self.names.len() == NAMES_MAX {
            self.names.remove(0);
        }
        let index = self.names.len();
        self.names.push(name);
        self.names[index].resolve(begin).await
    }
}

impl Name {
    async fn resolve(&mut self, begin: impl FnOnce(String) -> JoinHandle<Answer>) -> Answer {
        let pending = self
            .pending
            .get_or_insert_with(|| begin(self.address.clone()));
        let answer = if self.last.is_empty() {
            timeout(FIRST_ANSWER_TIMEOUT, pending).await?
        } else if let Ok(answer) = timeout(LAST_ANSWER_AFTER, pending).await {
            answer
        } else {
            // Empty members rely on being dialled about once a second.
            return Ok(self.last.clone());
        };
        self.pending = None;
        match answer? {
            Ok(sockets) => self.last = sockets,
            Err(error) if self.last.is_empty() => return Err(error),
            // A failing name server may also deny that the name exists. If another host has the
            // address by now, the handshake shows that.
            Err(error) => tracing::debug!(address = self.address, %error, "using the last answer"),
        }
        Ok(self.last.clone())
    }
}

fn look_up(address: &str) -> Answer {
    let unknown = |error| io::Error::new(ErrorKind::AddrNotAvailable, error);
    Ok(address.to_socket_addrs().map_err(unknown)?.collect())
}

/// Checks that a host does not listen on loopback by accident. Blocks on the name server.
///
/// Debian, for one, gives a machine's own name the address 127.0.1.1. `address` is `None` if nobody
/// has chosen one, and the host takes loopback for that reason. Logs a warning with the `advice` if
/// the `seeds` may all be on this machine.
///
/// # Errors
/// A message with the `advice`, if a seed is on another machine.
pub fn check_loopback(address: Option<&str>, seeds: &[String], advice: &str) -> Result<(), String> {
    let is_local = |socket: &SocketAddr| UdpSocket::bind((socket.ip(), 0)).is_ok();
    let found = judge_loopback(address, seeds, look_up, is_local);
    if let Some(why) = found.map_err(|why| format!("{why}: {advice}"))? {
        tracing::warn!("{why}: {advice}");
    }
    Ok(())
}

/// Returns the reason for a warning, or fails with the reason for which the host cannot work.
fn judge_loopback(
    address: Option<&str>,
    seeds: &[String],
    look_up: impl Fn(&str) -> Answer,
    is_local: impl Fn(&SocketAddr) -> bool,
) -> Result<Option<String>, String> {
    let is_loopback_socket = |socket: &SocketAddr| is_loopback(socket.ip());
    // A listener takes the first socket.
    let means_loopback =
        |address| look_up(address).is_ok_and(|all| all.first().is_some_and(is_loopback_socket));
    let cause = match address {
        Some(address) if !names_loopback(address) && means_loopback(address) => {
            format!("{address} means loopback on this machine")
        }
        None if !seeds.iter().all(|seed| names_loopback(seed)) => {
            "this host has no address, and takes one on loopback".to_owned()
        }
        _ => return Ok(None),
    };
    let is_near = |socket: &SocketAddr| is_loopback_socket(socket) || is_local(socket);
    let is_remote = |seed: &&String| look_up(seed).is_ok_and(|all| !all.iter().any(is_near));
    match seeds.iter().find(is_remote) {
        Some(seed) => Err(format!("{cause}, where {seed} cannot reach this host")),
        None => Ok(Some(format!(
            "{cause}, where no other machine reaches this host"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_answer_outlives_its_attempt_and_serves_until_the_next_one() {
        let sockets = |port| vec![SocketAddr::from(([127, 0, 0, 1], port))];
        let slow = |port| {
            move |_| {
                tokio::spawn(async move {
                    sleep(Duration::from_secs(5)).await;
                    Ok(sockets(port))
                })
            }
        };
        let mut resolver = Resolver::default();
        let mut attempt = async |address, port| {
            let answer = resolver.resolve_with(address, slow(port));
            timeout(Duration::from_secs(3), answer).await.ok()?.ok()
        };
        assert_eq!(attempt("a:1", 1).await, None);
        assert_eq!(attempt("a:1", 2).await, Some(sockets(1)));
        let began = Instant::now();
        assert_eq!(attempt("a:1", 3).await, Some(sockets(1)));
        assert_eq!(began.elapsed(), LAST_ANSWER_AFTER);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(attempt("a:1", 4).await, Some(sockets(3)));
        assert_eq!(attempt("b:1", 5).await, None, "another name");
    }

    #[tokio::test(start_paused = true)]
    async fn each_name_keeps_its_last_answer_while_the_name_server_fails() {
        let mut resolver = Resolver::default();
        let mut attempt = async |address, port: Option<u16>| {
            let sockets = port.map(|port| vec![SocketAddr::from(([127, 0, 0, 1], port))]);
            let answer = sockets.ok_or_else(|| ErrorKind::AddrNotAvailable.into());
            let found = resolver.resolve_with(address, |_| tokio::spawn(async { answer }));
            Some(found.await.ok()?[0].port())
        };
        assert_eq!(attempt("a:1", Some(1)).await, Some(1));
        assert_eq!(attempt("b:1", Some(2)).await, Some(2));
        for _ in 0..NAMES_MAX {
            assert_eq!(attempt("a:1", None).await, Some(1));
            assert_eq!(attempt("b:1", None).await, Some(2));
            assert_eq!(attempt("c:1", None).await, None);
        }
        assert_eq!(attempt("a:1", Some(3)).await, Some(3));
    }

    #[test]
    fn loopback_that_nobody_chose_is_refused_beside_a_remote_seed() {
        let look_up = |address: &str| match address {
            "own:1" | "localhost:1" => Ok(vec![([127, 0, 1, 1], 1).into()]),
            "far:1" => Ok(vec![([192, 0, 2, 1], 1).into()]),
            _ => Err(ErrorKind::AddrNotAvailable.into()),
        };
        let warns = |address, seed: &str| {
            let found = judge_loopback(address, &[seed.to_owned()], look_up, |_| false);
            found.map(|warning| warning.is_some()).ok()
        };
        for accident in [Some("own:1"), None] {
            assert_eq!(warns(accident, "far:1"), None);
            assert_eq!(warns(accident, "late:1"), Some(true));
            assert_eq!(warns(accident, "own:1"), Some(true));
        }
        for chosen in ["localhost:1", "127.0.0.1:1", "far:1"] {
            assert_eq!(warns(Some(chosen), "far:1"), Some(false));
        }
        assert_eq!(warns(None, "[::1]:1"), Some(false));
    }
}
