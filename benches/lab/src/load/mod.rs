//! Loads. [`Clients`] write and read keys of their own on all members, and check every answer. The
//! `generator` sends a seeded workload, for figures.

pub(crate) mod client;
#[cfg(feature = "compare")]
pub(crate) mod generator;
pub(crate) mod redirections;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_load::timeline::{Recorder, Tally};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use self::client::{Addresses, Client, together};
use crate::check::judge::Finding;
use crate::check::ledger::{Action, Ledger, Operation, Outcome, found};
use crate::check::stale_reads::Board;
use crate::sync::lock;

/// The number of findings that are kept word for word. All are counted.
const FINDINGS: usize = 20;

/// The commands that clients send, and the members that get them.
#[derive(Clone, Debug)]
pub(crate) enum Requests {
    /// Reads and writes of registers, counters and logs, on all members. Each client waits for this time before each.
    Mixed(Duration),
    /// Writes of one register for each client, and reads of all.
    Registers {
        /// Members to which the clients connect in turns, counted from zero.
        members: Vec<usize>,
        value_bytes: usize,
        /// Share of reads in percent.
        reads: u64,
    },
}

/// Plan of [`Clients`].
pub(crate) struct ClientPlan {
    pub(crate) count: usize,
    pub(crate) requests: Requests,
    pub(crate) seed: u64,
    /// Expected length of the load.
    pub(crate) expected: Duration,
}

/// Clients that run until they are told to stop.
pub(crate) struct Clients {
    shared: Arc<Shared>,
    clients: JoinHandle<Vec<Ledger>>,
}

/// State that all clients of a load share.
struct Shared {
    addresses: Addresses,
    requests: Requests,
    recorder: Recorder,
    board: Board,
    stop: AtomicBool,
    findings: Mutex<Findings>,
    longest_write: Mutex<Duration>,
    errors: Mutex<BTreeMap<String, u64>>,
}

/// Wrong answers that clients got while the load ran.
#[derive(Clone, Default)]
pub(crate) struct Findings {
    pub(crate) count: u64,
    /// The first of them.
    pub(crate) first: Vec<Finding>,
}

impl Clients {
    /// Starts clients of the members at `addresses`.
    pub(crate) fn start(addresses: Vec<String>, plan: &ClientPlan) -> Self {
        let seed = plan.seed;
        let ledgers: Vec<_> = (0..plan.count).map(Ledger::new).collect();
        let shared = Arc::new(Shared {
            addresses: Addresses::new(addresses),
            requests: plan.requests.clone(),
            recorder: Recorder::new(plan.expected),
            board: Board::new(ledgers.iter().map(|ledger| ledger.public_key().to_owned())),
            stop: AtomicBool::new(false),
            findings: Mutex::default(),
            longest_write: Mutex::default(),
            errors: Mutex::default(),
        });
        let of_clients = Arc::clone(&shared);
        let clients = together(move || {
            let ledgers = ledgers.into_iter().enumerate();
            let start = |(index, ledger)| {
                let home = match &of_clients.requests {
                    Requests::Mixed(_) => index,
                    Requests::Registers { members, .. } => members[index % members.len()],
                };
                let client = LoadClient {
                    index,
                    ledger,
                    rng: fastrand::Rng::with_seed(seed.wrapping_add(index as u64)),
                    client: Client::new(&of_clients.addresses, home),
                    shared: Arc::clone(&of_clients),
                };
                client.run()
            };
            ledgers.map(start).collect()
        });
        Self { shared, clients }
    }

    pub(crate) fn count(&self) -> u64 {
        self.shared.board.len() as u64
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.shared.recorder
    }

    pub(crate) fn addresses(&self) -> &Addresses {
        &self.shared.addresses
    }

    pub(crate) fn findings(&self) -> Findings {
        lock(&self.shared.findings).clone()
    }

    /// Returns the longest wait of a write that has ended since the last call, whatever its outcome.
    pub(crate) fn take_longest_write(&self) -> Duration {
        std::mem::take(&mut lock(&self.shared.longest_write))
    }

    /// Returns how often clients got each error.
    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        lock(&self.shared.errors).clone()
    }

    /// Lets every client finish its command, and returns the ledgers of all.
    pub(crate) async fn stop(&mut self) -> Vec<Ledger> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let ledgers = (&mut self.clients).await;
        ledgers.expect("a client neither panics nor is cancelled")
    }
}

struct LoadClient {
    index: usize,
    ledger: Ledger,
    rng: fastrand::Rng,
    client: Client,
    shared: Arc<Shared>,
}

impl LoadClient {
    async fn run(mut self) -> Ledger {
        while !self.shared.stop.load(Ordering::Relaxed) {
            if let Requests::Mixed(pace) = self.shared.requests
                && !pace.is_zero()
            {
                sleep(pace).await;
            }
            if !self.client.connects().await {
                continue;
            }
            if let Requests::Registers {
                value_bytes, reads, ..
            } = self.shared.requests
            {
                if self.rng.u64(..100) < reads {
                    self.read_public().await;
                } else {
                    self.write_public(value_bytes).await;
                }
                continue;
            }
            match self.rng.u32(0..8) {
                0 => self.write_public(0).await,
                1 => self.read_public().await,
                _ => {
                    let operation = self.ledger.next(&mut self.rng);
                    self.carry_out(operation).await;
                }
            }
        }
        self.ledger
    }

    async fn write_public(&mut self, bytes: usize) {
        let (operation, number) = self.ledger.public_write(bytes);
        let shared = Arc::clone(&self.shared);
        let board = &shared.board;
        board.issue(self.index, number);
        match self.carry_out(operation).await {
            Outcome::Acknowledged(_) => board.acknowledge(self.index, number),
            Outcome::Unknown(_) => board.renew(self.index, self.ledger.public_key()),
            Outcome::Refused(_) => {}
        }
    }

    async fn carry_out(&mut self, operation: Operation) -> Outcome {
        let outcome = self.ask(&operation.action).await;
        if let Some(finding) = self.ledger.settle(operation, &outcome) {
            self.report(&finding);
        }
        outcome
    }

    /// Reads the public register of another client, and compares the answer with the writes that were acknowledged to that
    /// client.
    async fn read_public(&mut self) {
        let owner = self.rng.usize(0..self.shared.board.len());
        let bound = self.shared.board.bound(owner);
        let get = Action::Get(bound.key.clone());
        if let Outcome::Acknowledged(answer) = self.ask(&get).await
            && let Some(finding) = self.shared.board.observe(&bound, found(&answer).as_deref())
        {
            self.report(&finding);
        }
    }

    async fn ask(&mut self, action: &Action) -> Outcome {
        let began = self.shared.recorder.now();
        let outcome = self.client.ask(action).await;
        let write = !matches!(action, Action::Get(_));
        let tally = match &outcome {
            Outcome::Acknowledged(_) if write => Tally::Write,
            Outcome::Acknowledged(_) => Tally::Read,
            Outcome::Refused(_) => Tally::Refused,
            Outcome::Unknown(_) if write => Tally::Unknown,
            Outcome::Unknown(_) => Tally::Unanswered,
        };
        self.shared.recorder.record(began, tally);
        if write {
            let mut longest = lock(&self.shared.longest_write);
            *longest = self
                .shared
                .recorder
                .now()
                .saturating_sub(began)
                .max(*longest);
        }
        if let Outcome::Refused(error) | Outcome::Unknown(error) = &outcome {
            // The rest has figures, with which a long run would collect ever more different errors.
            let words = error.split([':', '(']).next().unwrap_or_default();
            let error = words.trim().replace(|it: char| it.is_ascii_digit(), "#");
            *lock(&self.shared.errors).entry(error).or_default() += 1;
        }
        outcome
    }

    fn report(&self, finding: &Finding) {
        let mut findings = lock(&self.shared.findings);
        findings.count += 1;
        if findings.first.len() < FINDINGS {
            let text = format!("through {}: {}", self.client.place(), finding.text);
            findings.first.push(Finding { text, ..*finding });
        }
    }
}
