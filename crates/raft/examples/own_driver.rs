//! Raft alone, driven with threads, UDP sockets and files of the standard library.
//!
//! Three members fill a set with numbers. All restart twice, and member 3 misses so much that it
//! needs a snapshot. Run it with `cargo run -p quorate-raft --example own_driver`.
//!
//! To stay short, a snapshot has to fit into a datagram, and each write replaces the whole file.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_raft::{
    Batch, CommandId, Input, Instant, Mark, Message, NodeId, Outbox, Output, PersistedState, Raft,
    RaftConfig, ReplicatedLog, RoleKind, SnapshotMeta, Ticket, decode, encode,
};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type State = BTreeSet<u8>;

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Entries between two snapshots.
const SNAPSHOT_EVERY: u64 = 10;

/// Contents of a member's file.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    last: Mark,
    records: Vec<(Mark, Vec<u8>)>,
    snapshot: Option<(SnapshotMeta, State)>,
}

#[derive(Serialize, Deserialize)]
enum Packet {
    Raft(Vec<u8>),
    Fetch(SnapshotMeta),
    Snapshot(SnapshotMeta, State),
}

struct Member {
    id: NodeId,
    raft: Raft,
    inputs: VecDeque<Input<Message>>,
    state: State,
    path: PathBuf,
    stored: Stored,
    socket: UdpSocket,
    addresses: Vec<SocketAddr>,
    installed: usize,
}

impl Member {
    /// Starts a member from its file, or empty if it has none.
    fn start(id: NodeId, dir: &Path, socket: UdpSocket, addresses: &[SocketAddr]) -> Result<Self> {
        let path = dir.join(id.to_string());
        let stored: Stored = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Stored::default(),
            bytes => postcard::from_bytes(&bytes?)?,
        };
        let mut records = Vec::new();
        for (mark, bytes) in &stored.records {
            records.push((*mark, decode(bytes.clone().into())?));
        }
        let (snapshot, state) = stored.snapshot.clone().unzip();
        let persisted = PersistedState {
            records: &mut records.into_iter(),
            durable: stored.last,
            snapshot,
            configuration: None, // The members never change here.
        };
        let mut config = RaftConfig::new(id, &IDS);
        config.append_bytes_max = 4096;
        socket.set_read_timeout(Some(Duration::from_millis(10)))?;
        Ok(Self {
            id,
            raft: Raft::restore(config, Instant::ZERO, persisted)?,
            inputs: VecDeque::new(),
            state: state.unwrap_or_default(),
            path,
            stored,
            socket,
            addresses: addresses.to_vec(),
            installed: 0,
        })
    }

    /// Runs until no member lacks any of `goal` numbers. `lacking` counts those that do.
    fn run(mut self, goal: usize, lacking: &AtomicUsize) -> Result<Self> {
        let (began, mut is_done, mut outbox) = (std::time::Instant::now(), false, Outbox::new());
        while lacking.load(Ordering::SeqCst) > 0 {
            self.receive()?;
            let now = Instant::ZERO + began.elapsed();
            if self.raft.deadline().is_some_and(|due| due <= now) {
                self.inputs.push_back(Input::Tick);
            }
            let (status, count) = (self.raft.status(), self.state.len());
            if status.role == RoleKind::Leader && status.committed == status.last && count < goal {
                let batch = Batch::one(CommandId::default(), vec![count as u8].into());
                let ticket = Ticket(count as u64);
                self.inputs.push_back(Input::Propose { ticket, batch });
            }
            while let Some(input) = self.inputs.pop_front() {
                self.raft.step(now, input, &mut outbox);
                outbox.drain().try_for_each(|output| self.perform(output))?;
            }
            if self.state.len() == goal && !std::mem::replace(&mut is_done, true) {
                lacking.fetch_sub(1, Ordering::SeqCst);
            }
            assert!(began.elapsed().as_secs() < 60, "the members are stuck");
        }
        Ok(self)
    }

    /// Carries out an output. Raft itself holds back each message that has to wait for the disk.
    fn perform(&mut self, output: Output<Message, quorate_raft::Record>) -> Result<()> {
        match output {
            Output::Persist { mark, record } => {
                let bytes = encode(&record).to_bytes().to_vec();
                self.stored.records.push((mark, bytes));
                self.stored.last = mark;
                self.save()?;
                self.inputs.push_back(Input::Durable { upto: mark });
            }
            Output::Reclaim { below } => self.stored.records.retain(|(mark, _)| *mark >= below),
            Output::Send { to, message } => {
                self.send(to, &Packet::Raft(encode(&message).to_bytes().to_vec()))?;
            }
            Output::Commit(committed) => {
                let commands = committed.batch.commands();
                self.state.extend(commands.flat_map(|(_, bytes)| bytes));
                let snapshot = SnapshotMeta {
                    position: committed.last(),
                    epoch: committed.epoch,
                    bytes: self.state.len() as u64,
                    checksum: 0, // It tells snapshots of one position apart. These are all equal.
                };
                if self.store_snapshot(snapshot, self.state.clone(), SNAPSHOT_EVERY)? {
                    let upto = snapshot.position;
                    self.inputs.push_back(Input::Compact { upto, snapshot });
                }
            }
            Output::Fetch { from, snapshot } => self.send(from, &Packet::Fetch(snapshot))?,
            Output::Install { .. } => {
                self.state = self.stored.snapshot.clone().ok_or("it was fetched")?.1;
                self.installed += 1;
            }
            // `run` proposes a rejected number again, and asks for nothing else.
            _ => {}
        }
        Ok(())
    }

    /// Waits 10 ms at most for a packet.
    fn receive(&mut self) -> Result<()> {
        let mut buffer = vec![0; 1 << 16];
        let Ok((length, _)) = self.socket.recv_from(&mut buffer) else {
            return Ok(());
        };
        match postcard::from_bytes(&buffer[..length])? {
            (from, Packet::Raft(bytes)) => {
                let message = decode(bytes.into())?;
                self.inputs.push_back(Input::Receive { from, message });
            }
            (from, Packet::Fetch(snapshot)) => match self.stored.snapshot.clone() {
                Some((own, state)) if own == snapshot => {
                    self.send(from, &Packet::Snapshot(own, state))?;
                }
                _ => self.inputs.push_back(Input::Gone { snapshot }),
            },
            (_, Packet::Snapshot(snapshot, state)) => {
                if self.store_snapshot(snapshot, state, 0)? {
                    self.inputs.push_back(Input::Fetched { snapshot });
                }
            }
        }
        Ok(())
    }

    fn send(&self, to: NodeId, packet: &Packet) -> Result<()> {
        let bytes = postcard::to_vec(&(self.id, packet))?;
        let address = self.addresses[to.get() as usize - 1];
        // Raft repeats what is lost.
        let _ = self.socket.send_to(&bytes, address);
        Ok(())
    }

    /// Stores a snapshot that is at least `gap` entries ahead of the last. Returns `true` if it is.
    fn store_snapshot(&mut self, meta: SnapshotMeta, state: State, gap: u64) -> Result<bool> {
        let last = self.stored.snapshot.as_ref();
        if meta.position.get() < last.map_or(0, |(last, _)| last.position.get()) + gap {
            return Ok(false);
        }
        self.stored.snapshot = Some((meta, state));
        self.save().map(|()| true)
    }

    /// Replaces the file, so that a crash leaves the old one or the new one.
    fn save(&self) -> Result<()> {
        let new = self.path.with_extension("new");
        let mut file = File::create(&new)?;
        file.write_all(&postcard::to_vec(&self.stored)?)?;
        file.sync_all()?;
        fs::rename(new, &self.path)?;
        #[cfg(unix)]
        File::open(self.path.with_file_name("."))?.sync_all()?;
        #[cfg(windows)]
        file.sync_all()?;
        Ok(())
    }
}

/// Starts the first `running` members, and returns them once each has `goal` numbers.
fn run_cluster(dir: &Path, running: usize, goal: usize) -> Result<Vec<Member>> {
    let (mut sockets, mut addresses) = (Vec::new(), Vec::new());
    for _ in IDS {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        addresses.push(socket.local_addr()?);
        sockets.push(socket);
    }
    let lacking = &AtomicUsize::new(running);
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (id, socket) in IDS.into_iter().zip(sockets.drain(..running)) {
            let member = Member::start(id, dir, socket, &addresses)?;
            println!("member {id} starts with {} numbers", member.state.len());
            threads.push(scope.spawn(move || member.run(goal, lacking)));
        }
        let ended = threads.into_iter().map(|one| one.join().expect("no panic"));
        ended.collect()
    })
}

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    run_cluster(dir.path(), 3, 15)?;
    run_cluster(dir.path(), 2, 45)?;
    let members = run_cluster(dir.path(), 3, 50)?;
    for member in &members {
        assert!(member.state.iter().copied().eq(0..50));
        assert!(member.stored.records.len() < 30, "the log is compacted");
    }
    assert!(members[2].installed > 0);
    println!("all have 50 numbers, member 3 by a snapshot");
    Ok(())
}

#[test]
fn members_restart_and_one_catches_up_by_a_snapshot() -> Result<()> {
    main()
}
