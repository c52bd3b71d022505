//! The way of a command to the host that has its key, by `MOVED`.

use std::collections::HashMap;
use std::io;

use quorate_load::{Answer, Connection, Session};

use super::client::RESPONSE_TIMEOUT;

/// Number of hosts that one command is sent to at most, as in ioredis.
const HOPS_MAX: usize = 16;

/// Hosts to which a client was redirected.
///
/// They are remembered by key, not by slot. A client has few keys, and so each of them meets a stale map by itself.
#[derive(Default)]
pub(crate) struct Redirections {
    hosts: HashMap<Vec<u8>, String>,
    connections: HashMap<String, Connection>,
    /// Address of the host that got the last command, unless that was the client's own.
    pub(crate) last: Option<String>,
}

impl Redirections {
    /// Sends a command to the host of its first key, which is `home` until a host names another.
    ///
    /// # Errors
    /// As [`Connection::ask`]. If that host takes no connection, nothing was sent, so the answer is a refusal.
    pub(crate) async fn ask<W: AsRef<[u8]>>(
        &mut self,
        home: &mut Connection,
        words: &[W],
    ) -> io::Result<Answer> {
        let key = words[1].as_ref();
        for _ in 0..HOPS_MAX {
            self.last = self.hosts.get(key).cloned();
            let connection = match &self.last {
                Some(address) => connect(&mut self.connections, address).await,
                None => Some(&mut *home),
            };
            let Some(connection) = connection else {
                self.hosts.remove(key);
                return Ok(Answer::Error("UNREACHABLE nothing was sent".into()));
            };
            let answer = connection.ask(words).await?;
            let Some(address) = moved_to(&answer) else {
                return Ok(answer);
            };
            self.hosts.insert(key.to_vec(), address);
        }
        Ok(Answer::Error("MOVED too often".into()))
    }
}

async fn connect<'a>(
    open: &'a mut HashMap<String, Connection>,
    address: &str,
) -> Option<&'a mut Connection> {
    if open.get_mut(address).is_none_or(Session::is_ended) {
        let connection = Connection::open(address, RESPONSE_TIMEOUT).await.ok()?;
        open.insert(address.to_owned(), connection);
    }
    open.get_mut(address)
}

fn moved_to(answer: &Answer) -> Option<String> {
    let Answer::Error(error) = answer else {
        return None;
    };
    let rest = str::from_utf8(error.strip_prefix(b"MOVED ")?).ok()?;
    Some(rest.split_once(' ')?.1.to_owned())
}
