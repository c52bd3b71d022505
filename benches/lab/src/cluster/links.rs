//! Narrow and long links between members, without privileges.
//!
//! A relay listens at the address under which the others know a member, and passes each connection
//! on. It holds bytes back for as long as the sender's link and the distance would.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_netsim::{Condition, QUEUE, with_headers};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::sync::lock;

/// Length of the start of a hello that ends with the id of its sender (`crates/transport/FORMAT.md`).
const HELLO_TO_SENDER: usize = 28;
/// Largest piece that a connection puts into a queue at once. It takes 6 ms at 20 Mbit/s.
const PIECE: usize = 16 * 1024;
/// Pieces that one connection may have on their way.
const IN_FLIGHT: usize = 4096;
/// Half the resolution of timers, which round up. Waits are shortened by it.
const GRAIN: Duration = Duration::from_micros(500);

/// The relays of all members. They end when this value is dropped.
#[derive(Debug)]
pub(crate) struct Links {
    _relays: JoinSet<()>,
}

struct Network {
    /// The link on which each member sends.
    outbound: Vec<Link>,
    /// The link on which the last member receives, if that is limited.
    slow: Option<Link>,
    round_trips: Vec<Vec<Duration>>,
}

/// One direction of a host's link, which its connections share.
struct Link {
    mbit: u64,
    /// Time at which its queue is empty.
    free: Mutex<Instant>,
}

impl Link {
    fn new(mbit: u64) -> Self {
        let free = Mutex::new(Instant::now());
        Self { mbit, free }
    }

    /// Queues `bytes`, and returns the time at which they have left the link.
    fn send(&self, bytes: usize) -> Instant {
        let mut free = lock(&self.free);
        let nanos = with_headers(bytes as u64) * 8000 / self.mbit;
        *free = (*free).max(Instant::now()) + Duration::from_nanos(nanos);
        *free
    }
}

impl Links {
    /// Starts the relays. Each member has an address that the others use, and one where it listens.
    pub(crate) async fn start(condition: &Condition, members: Vec<[String; 2]>) -> Result<Self> {
        let network = Arc::new(Network {
            outbound: members.iter().map(|_| Link::new(condition.mbit)).collect(),
            slow: condition.slow_mbit.map(Link::new),
            round_trips: condition.round_trips.clone(),
        });
        let mut relays = JoinSet::new();
        for (to, [known, listens]) in members.into_iter().enumerate() {
            let listener = TcpListener::bind(&known).await;
            let listener = listener.with_context(|| format!("cannot listen at {known}"))?;
            let network = Arc::clone(&network);
            relays.spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    // Members open a connection again if it fails.
                    tokio::spawn(Arc::clone(&network).relay(stream, to, listens.clone()));
                }
            });
        }
        Ok(Self { _relays: relays })
    }
}

impl Network {
    /// Connects `sender` to member `to`, until one of them closes the connection.
    async fn relay(
        self: Arc<Self>,
        mut sender: TcpStream,
        to: usize,
        address: String,
    ) -> io::Result<()> {
        let mut hello = [0; HELLO_TO_SENDER];
        sender.read_exact(&mut hello).await?;
        let id = u64::from_le_bytes(*hello.last_chunk().expect("it ends with an id"));
        let from = (1..)
            .zip(0..self.outbound.len())
            .find(|(known, _)| *known == id);
        let (_, from) = from.ok_or(io::ErrorKind::InvalidData)?;
        let mut receiver = TcpStream::connect(address).await?;
        sender.set_nodelay(true)?;
        receiver.set_nodelay(true)?;
        receiver.write_all(&hello).await?;
        let (sender, receiver) = (sender.into_split(), receiver.into_split());
        let there = self.carry([from, to], sender.0, receiver.1);
        let back = self.carry([to, from], receiver.0, sender.1);
        tokio::try_join!(there, back).map(drop)
    }

    /// Carries one direction of a connection.
    async fn carry(
        &self,
        [from, to]: [usize; 2],
        mut source: OwnedReadHalf,
        mut sink: OwnedWriteHalf,
    ) -> io::Result<()> {
        let slow = self.slow.as_ref().filter(|_| to + 1 == self.outbound.len());
        let (wire, mut arrivals) = mpsc::channel::<(Instant, Vec<u8>)>(IN_FLIGHT);
        let send = async move {
            loop {
                let mut piece = Vec::with_capacity(PIECE);
                let bytes = source.read_buf(&mut piece).await?;
                let left = self.outbound[from].send(bytes);
                let left = slow.map_or(left, |slow| slow.send(bytes).max(left));
                let arrives = left + self.round_trips[from][to] / 2;
                if bytes == 0 || wire.send((arrives, piece)).await.is_err() {
                    return Ok(());
                }
                // A full queue takes no more, and TCP passes that on to the sender.
                wait(left - QUEUE).await;
            }
        };
        let deliver = async move {
            while let Some((arrives, piece)) = arrivals.recv().await {
                wait(arrives).await;
                sink.write_all(&piece).await?;
            }
            Ok(())
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}

async fn wait(until: Instant) {
    if until > Instant::now() + GRAIN {
        sleep_until(until - GRAIN).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;
    use crate::cluster::layout::free_ports;

    #[tokio::test]
    async fn bytes_arrive_whole_and_no_sooner_than_rate_and_distance_allow() {
        let mut condition = Condition::new("", 2, Duration::from_millis(100));
        condition.mbit = 8;
        let member = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = free_ports(22_001, 2).unwrap();
        let known = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        let listens = member.local_addr().unwrap().to_string();
        let members = known.clone().map(|known| [known, listens.clone()]);
        let _links = Links::start(&condition, members.into()).await.unwrap();

        let mut sent: Vec<u8> = (0..100_000_u32).map(|at| at as u8).collect();
        sent[20..28].copy_from_slice(&1_u64.to_le_bytes());
        let began = Instant::now();
        let write = async {
            let mut stream = TcpStream::connect(&known[1]).await.unwrap();
            stream.write_all(&sent).await.unwrap();
        };
        let receive = async {
            let (mut stream, mut received) = (member.accept().await.unwrap().0, Vec::new());
            stream.read_to_end(&mut received).await.unwrap();
            received
        };
        assert!(tokio::join!(write, receive).1 == sent);
        // A byte takes a microsecond, and the way there 50 ms.
        assert!(began.elapsed() >= Duration::from_millis(150));
    }
}
