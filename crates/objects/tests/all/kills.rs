//! The bank on three processes, which are killed amid its payments.

use std::env;
use std::process::{Child, Command as Program, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate::{Cluster, ClusterClient, ClusterConfig, NodeId, random};
use quorate_fixtures::ports::reserved_address;
use quorate_objects::{Collection, DueEffect};
use tempfile::TempDir;
use tokio::task::{JoinSet, spawn_blocking};

use crate::bank::until;
use crate::wallets::{Action, Bank, Command, First, ON_PURPOSE, Receipt, draw_order, objects};

/// Variable with the lines that make a test process a host: its id, its directory, its address for
/// clients, and the addresses of all hosts.
const HOST: &str = "OBJECTS_TEST_HOST";

/// Runs a host until its input ends, if a test has started this process for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host() {
    let Ok(settings) = env::var(HOST) else { return };
    let [id, dir, for_clients, ref seeds @ ..] = settings.lines().collect::<Vec<_>>()[..] else {
        panic!("{settings}");
    };
    let id: u64 = id.parse().unwrap();
    let seeds = (1..).map(NodeId).zip(seeds.iter().copied());
    let config = ClusterConfig::new(NodeId(id), dir, seeds).client_address(for_clients);
    let objects = objects::<First>().cache_bytes([128 << 10, 1 << 20, 96 << 20][id as usize - 1]);
    let objects = objects.on_effect(async |_: DueEffect<Receipt>| std::io::Result::Ok(()));
    let _cluster = Cluster::start(objects.apply_to(config)).await.unwrap();
    let input = spawn_blocking(|| std::io::stdin().lines().count());
    input.await.unwrap();
}

/// It is killed when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

struct Hosts {
    running: [Option<Process>; 3],
    addresses: [String; 3],
    for_clients: [String; 3],
    dir: TempDir,
}

impl Hosts {
    fn start_all(&mut self) {
        for (number, process) in self.running.iter_mut().enumerate() {
            let id = (number + 1).to_string();
            let dir = self.dir.path().join(&id).display().to_string();
            let own = [id, dir, self.for_clients[number].clone()];
            let mut program = Program::new(env::current_exe().unwrap());
            program.args(["kills::host", "--exact"]);
            program.env(HOST, [own, self.addresses.clone()].concat().join("\n"));
            program.stdin(Stdio::piped()).stdout(Stdio::null());
            process.get_or_insert_with(|| Process(program.spawn().unwrap()));
        }
    }
}

#[derive(Default)]
struct Tally {
    has_ended: AtomicBool,
    drawn: AtomicU64,
    applied: AtomicU64,
    sent_botches: AtomicU64,
}

async fn customer(bank: Bank, customer: u8, tally: Arc<Tally>) {
    while !tally.has_ended.load(Ordering::Relaxed) {
        let number = tally.drawn.fetch_add(1, Ordering::Relaxed);
        let (key, order) = draw_order(customer, number, |bound| random() % bound);
        let is_applied = bank.order(&key, &order).await.is_some();
        (tally.applied).fetch_add(is_applied.into(), Ordering::Relaxed);
        let sends_botch = order.action == Action::SendBotch;
        (tally.sent_botches).fetch_add(sends_botch.into(), Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn the_bank_keeps_its_sum_while_its_hosts_are_killed() {
    let mut hosts = Hosts {
        running: [None, None, None],
        addresses: [(); 3].map(|()| reserved_address()),
        for_clients: [(); 3].map(|()| reserved_address()),
        dir: tempfile::tempdir().unwrap(),
    };
    hosts.start_all();
    let mut config = ClusterClient::config(&hosts.for_clients);
    config.timeouts.deadline = Duration::from_secs(60);
    let client = ClusterClient::connect_with(config).await.unwrap();
    let bank: Bank = Bank {
        wallets: Collection::remote(&client),
        tills: Collection::remote(&client),
    };
    bank.open_wallets().await.unwrap();
    let tally = Arc::new(Tally::default());
    let customers = (0..16).map(|number| customer(bank.clone(), number, Arc::clone(&tally)));
    let customers: JoinSet<_> = customers.collect();
    let go_on = async || {
        let goal = tally.applied.load(Ordering::Relaxed) + 30 + random() % 30;
        let is_reached = async || tally.applied.load(Ordering::Relaxed) >= goal;
        until("the customers go on", is_reached).await;
    };
    for victims in [&[0][..], &[0, 1, 2], &[2], &[0, 1]] {
        go_on().await;
        for victim in victims {
            hosts.running[*victim] = None;
        }
        if victims.len() == 1 {
            go_on().await;
        }
        hosts.start_all();
    }
    go_on().await;
    tally.has_ended.store(true, Ordering::Relaxed);
    customers.join_all().await;

    until("all has arrived", async || bank.is_quiet().await.unwrap()).await;
    let aside = bank.wallets.set_aside(usize::MAX).await.unwrap();
    for message in &aside {
        let is_botch = matches!(message.command, Ok(Command::Botch));
        assert!(
            is_botch && message.reason.contains(ON_PURPOSE),
            "{message:?}"
        );
    }
    let sent_botches = tally.sent_botches.load(Ordering::Relaxed);
    assert_eq!(aside.len() as u64, sent_botches);
    let orders = bank.audit().await.unwrap();
    assert_eq!(orders, tally.applied.load(Ordering::Relaxed));
}
