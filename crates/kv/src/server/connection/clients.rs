//! List of the connected clients, for `CLIENT LIST` and `CLIENT KILL`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::server::commands::answer::{Answer, Protocol};
use crate::server::commands::arguments::{integer, syntax_error};

/// All clients of a server, by their number.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    entries: Mutex<BTreeMap<u64, Entry>>,
    is_closed: AtomicBool,
}

#[derive(Debug)]
struct Entry {
    address: String,
    name: Bytes,
    protocol: Protocol,
    database: u16,
    since: Instant,
    /// Dropping it ends the connection. Unlike a signal that all share, it costs a request no lock.
    alive: Option<oneshot::Sender<()>>,
}

impl Clients {
    fn entries(&self) -> MutexGuard<'_, BTreeMap<u64, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a client. Its connection must end when the returned future resolves.
    pub(crate) fn join(&self, id: u64, address: &str) -> oneshot::Receiver<()> {
        let (alive, ended) = oneshot::channel();
        let mut entries = self.entries();
        let entry = Entry {
            address: address.to_owned(),
            name: Bytes::new(),
            protocol: Protocol::default(),
            database: 0,
            since: Instant::now(),
            alive: (!self.is_closed.load(Ordering::Relaxed)).then_some(alive),
        };
        entries.insert(id, entry);
        ended
    }

    /// Ends all connections once their requests are answered, also those that join later.
    pub(crate) fn close(&self) {
        // A client that joins takes the lock of the entries, so it either sees this or is found below.
        self.is_closed.store(true, Ordering::Relaxed);
        self.kill_if(|_, _| true);
    }

    /// Ends the newest connections beyond this `count`, once their requests are answered.
    pub(crate) fn keep_oldest(&self, count: usize) {
        for entry in self.entries().values_mut().skip(count) {
            entry.alive = None;
        }
    }

    /// Removes a client after the end of its connection.
    pub(crate) fn leave(&self, id: u64) {
        self.entries().remove(&id);
    }

    /// Records the name and the protocol version of a client.
    pub(crate) fn describe(&self, id: u64, name: &Bytes, (protocol, database): (Protocol, u16)) {
        if let Some(entry) = self.entries().get_mut(&id) {
            (entry.name, entry.protocol, entry.database) = (name.clone(), protocol, database);
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.entries().len()
    }

    /// Returns a line for each client, or for this one alone.
    pub(crate) fn list(&self, only: Option<u64>) -> Answer {
        let mut text = String::new();
        for (id, entry) in self.entries().iter() {
            if only.is_some_and(|only| only != *id) {
                continue;
            }
            let Entry {
                address,
                name,
                protocol,
                since,
                database,
                ..
            } = entry;
            let (name, age, resp) = (
                name.escape_ascii(),
                since.elapsed().as_secs(),
                protocol.number(),
            );
            writeln!(
                text,
                "id={id} addr={address} name={name} age={age} db={database} resp={resp}"
            )
            .expect("a string takes all");
        }
        Answer::text(text)
    }

    /// `CLIENT KILL address` and `CLIENT KILL [ID id] [ADDR address] [SKIPME yes | no]`, asked by client `me`. A connection ends
    /// once the requests that it has sent are answered.
    pub(crate) fn kill(&self, words: &[Bytes], me: u64) -> Answer {
        if let [address] = words {
            return match self.kill_if(|_, entry| entry.address.as_bytes() == address) {
                0 => Answer::err("No such client"),
                _ => Answer::OK,
            };
        }
        let (mut id, mut address, mut skip_me) = (None, None, true);
        let (options, rest) = words.as_chunks::<2>();
        if options.is_empty() || !rest.is_empty() {
            return syntax_error();
        }
        for [option, value] in options {
            match &option.to_ascii_lowercase()[..] {
                b"id" => match integer(value) {
                    Ok(number) => id = Some(number.unsigned_abs()),
                    Err(refusal) => return refusal,
                },
                b"addr" => address = Some(value),
                b"skipme" => skip_me = !value.eq_ignore_ascii_case(b"no"),
                _ => return syntax_error(),
            }
        }
        let killed = self.kill_if(|client, entry| {
            id.is_none_or(|id| id == client)
                && address.is_none_or(|address| entry.address.as_bytes() == address)
                && !(skip_me && client == me)
        });
        Answer::count(killed)
    }

    fn kill_if(&self, chosen: impl Fn(u64, &Entry) -> bool) -> u64 {
        let mut entries = self.entries();
        let chosen = entries.iter_mut().filter(|(id, entry)| chosen(**id, entry));
        chosen.map(|(_, entry)| entry.alive.take()).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn closing_ends_present_and_later_clients() {
        let clients = Clients::default();
        let mut present = clients.join(1, "a");
        assert_eq!(present.try_recv(), Err(TryRecvError::Empty));
        clients.close();
        assert_eq!(present.try_recv(), Err(TryRecvError::Closed));
        assert_eq!(clients.join(2, "b").try_recv(), Err(TryRecvError::Closed));
    }
}
