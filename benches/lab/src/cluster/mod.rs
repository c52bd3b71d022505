//! Clusters of server processes on this host.
//!
//! Most end with the command that started them. Those of `cargo xtask cluster` live on: `target/cluster/cluster.json` holds
//! their processes for the next command.

pub(crate) mod change;
pub(crate) mod foreign;
pub(crate) mod layout;
mod links;
pub(crate) mod operator;
pub(crate) mod process;
#[cfg(target_os = "linux")]
mod procfs;
pub(crate) mod promotion;
#[cfg(any(test, not(target_os = "linux")))]
mod ps;
pub(crate) mod shards;
pub(crate) mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_core::Durability;
use quorate_load::raw::Usage;
use quorate_netsim::Condition;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use self::foreign::Foreign;
use self::layout::Layout;
use self::links::Links;
use self::operator::Operator;
use self::process::{Process, describe};
use self::status::{Status, ask};
use crate::sync::retry;
use crate::workspace;

/// Time limit for a member to get ready.
const READY: Duration = Duration::from_secs(30);
/// Time limit for a member to notice a damaged state, and to repair it.
const REPAIR: Duration = Duration::from_secs(20);
/// Time limit for a member to stop when asked.
const STOPPED: Duration = Duration::from_secs(10);

/// A cluster: its members, and how they are started.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cluster {
    /// Directories, ports and policy.
    pub(crate) layout: Layout,
    /// The processes of members that were started and not stopped, by member.
    members: BTreeMap<u16, Process>,
    /// The members that must find their data when they start.
    have_data: BTreeSet<u16>,
    /// The members that joined later, and the voters that each was told of.
    #[serde(default)]
    joined: BTreeMap<u16, Vec<u16>>,
    /// The former members.
    #[serde(default)]
    removed: BTreeSet<u16>,
    /// The kind of server, unless it is Quorate's. Such members can only be started and killed.
    #[serde(skip)]
    pub(crate) foreign: Option<Foreign>,
    /// Time limit for a member to get ready, in place of [`READY`].
    #[serde(skip)]
    pub(crate) ready_within: Option<Duration>,
    /// The relays between the members.
    #[serde(skip)]
    relays: Option<Links>,
    /// Members drop one in this many messages. Zero means none.
    #[serde(skip)]
    message_loss: u64,
    /// `true` if the founders are seeds, so that the cluster manages itself.
    #[serde(skip)]
    has_seeds: bool,
    /// Further flags for every member.
    #[serde(skip)]
    flags: Vec<String>,
    /// Distance from the port under which the others know a member to that at which it listens.
    #[serde(skip)]
    relay_offset: u16,
    /// `true` if the members end with this program. Otherwise they are noted for the next command, and each step is printed.
    #[serde(skip)]
    bound: bool,
}

impl Cluster {
    /// Returns a cluster that ends when this value is dropped. No member runs yet.
    pub(crate) fn bound(layout: Layout) -> Self {
        Self {
            bound: true,
            ..Self::lasting(layout)
        }
    }

    /// Returns a cluster that lives on after this program. No member runs yet.
    pub(crate) fn lasting(layout: Layout) -> Self {
        Self {
            layout,
            ..Self::default()
        }
    }

    /// Adds these words to the command line of every member.
    pub(crate) fn with_flags(mut self, flags: &str) -> Self {
        self.flags = flags.split_whitespace().map(str::to_owned).collect();
        self
    }

    /// Lets the cluster manage itself, and spread database 0 over the hosts that are started.
    pub(crate) fn managed(mut self) -> Self {
        self.has_seeds = true;
        self.with_flags("--cluster-name lab --redis-cluster")
    }

    /// Starts the members of a condition behind its links, and makes member 1 the leader.
    pub(crate) async fn start_behind(&mut self, condition: &Condition) -> Result<()> {
        if condition.packet_loss > 0 {
            bail!(
                "the relays of --network lie above TCP, and cannot lose packets; run \
                 `cargo xtask compare --networks {}`",
                condition.name
            );
        }
        // Relays take the peer addresses, and the members listen at the ports behind them.
        let count = condition.members() as u16;
        self.relay_offset = count;
        let addresses = |id| [id, id + count].map(|id| self.layout.peer_addr(id));
        let links = Links::start(condition, (1..=count).map(addresses).collect()).await?;
        self.relays = Some(links);
        self.start_led_by_first(condition).await
    }

    /// Starts the voters and learners of a condition, and makes member 1 the leader.
    pub(crate) async fn start_led_by_first(&mut self, condition: &Condition) -> Result<()> {
        self.message_loss = condition.message_loss;
        self.start_all().await?;
        for _ in 0..condition.learners {
            self.join(&[]).await?;
        }
        let operator = self.operator();
        // On a network that loses packets, a transfer can expire before all connections are open.
        retry(READY, || operator.transfer(Some(1))).await?;
        let first_leads = |status: &Status| status.get("leader") == "1";
        operator
            .until("waiting for member 1 to lead", first_leads)
            .await?;
        self.lose_messages().await
    }

    /// Lets the members drop messages if their network does. A restart, and the end of a partition,
    /// make them forget that.
    pub(crate) async fn lose_messages(&self) -> Result<()> {
        if self.message_loss > 0 {
            let order = format!("* in drop {}", 1.0 / self.message_loss as f64);
            for id in self.ids() {
                self.fault(id, &order).await?;
            }
        }
        Ok(())
    }

    /// Returns the lasting cluster that is up, if one is.
    pub(crate) fn find() -> Result<Option<Self>> {
        let text = match fs::read(file()) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).context("cannot read target/cluster/cluster.json"),
        };
        let cluster = serde_json::from_slice(&text).context(
            "target/cluster/cluster.json is damaged; end the processes `quorate-kv` and delete it",
        )?;
        Ok(Some(cluster))
    }

    /// Notes the processes of a lasting cluster for the next command.
    fn note(&self) -> Result<()> {
        if self.bound {
            return Ok(());
        }
        fs::create_dir_all(cluster_dir()).context("cannot create target/cluster")?;
        let text = serde_json::to_vec_pretty(self).expect("a cluster is plain data");
        let new = cluster_dir().join("cluster.json.new");
        fs::write(&new, text)
            .and_then(|()| fs::rename(&new, file()))
            .context("cannot write target/cluster/cluster.json")
    }

    /// Prints a step, if somebody carries out the commands by hand.
    fn tell(&self, step: &str) {
        if !self.bound {
            println!("{step}");
        }
    }

    /// Returns the ids of all present and former members, ascending.
    fn all_ids(&self) -> impl Iterator<Item = u16> {
        self.layout.ids().chain(self.joined.keys().copied())
    }

    /// Returns the ids of the members, ascending.
    pub(crate) fn ids(&self) -> Vec<u16> {
        let members = self.all_ids().filter(|id| !self.removed.contains(id));
        members.collect()
    }

    /// Returns the members, each with its clients' address.
    pub(crate) fn members(&self) -> Vec<(u16, String)> {
        let ids = self.ids().into_iter();
        ids.map(|id| (id, self.layout.client_addr(id))).collect()
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        let members = self.members().into_iter();
        members.map(|(_, address)| address).collect()
    }

    pub(crate) fn operator(&self) -> Operator {
        Operator::new(self.members())
    }

    /// Waits for a leader and returns its id.
    pub(crate) async fn leader(&self) -> Result<u16> {
        let Some(foreign) = &self.foreign else {
            return self.operator().leader().await.map(|(id, _)| id);
        };
        let end = Instant::now() + READY;
        while Instant::now() < end && self.running().len() == self.ids().len() {
            if let Some(leader) = foreign.leader(&self.layout).await {
                return Ok(leader);
            }
            sleep(Duration::from_millis(50)).await;
        }
        let dir = self.layout.dir.display();
        bail!("a member has ended, or there was no leader for {READY:?}; see {dir}")
    }

    /// Returns the resources that all members have used so far.
    pub(crate) async fn usage(&self) -> Result<Usage> {
        let pids: Vec<_> = self.running().into_iter().map(|(_, pid)| pid).collect();
        let mut usage = Usage::of(&pids, &self.layout.dir);
        if let Some(foreign) = &self.foreign {
            usage.sent_bytes = foreign.sent_bytes(&self.layout).await?;
            return Ok(usage);
        }
        for (id, status) in self.operator().statuses().await {
            let status = status.with_context(|| format!("member {id}"))?;
            let field = |name| {
                let number = status.number(name);
                number.with_context(|| format!("member {id} does not say its {name}"))
            };
            *usage.sent_bytes.get_or_insert(0) += field("bytes_sent")?;
            *usage.messages.get_or_insert(0) += field("frames_sent")?;
        }
        Ok(usage)
    }

    /// Starts all members and waits until they are ready and have a leader.
    pub(crate) async fn start_all(&mut self) -> Result<()> {
        self.start_missing().await?;
        self.leader().await.map(drop)
    }

    /// Starts the members that do not run and waits until they are ready. Returns their number.
    pub(crate) async fn start_missing(&mut self) -> Result<usize> {
        workspace::create(&self.layout.dir)?;
        // On loopback and in memory, members found their cluster by themselves.
        let needs_init = self.layout.has_namespaces
            && self.foreign.is_none()
            && self.have_data.is_empty()
            && self.layout.policy.durability != Durability::Memory;
        let mut starting = Vec::new();
        for id in self.ids() {
            if self.process(id).is_err() {
                starting.push((id, self.spawn(id)?));
            }
        }
        for &(id, from) in &starting {
            self.wait_ready(id, from).await?;
        }
        if needs_init {
            operator::init(&self.layout.client_addr(1)).await?;
        }
        Ok(starting.len())
    }

    /// Starts member `id` and waits until it is ready. Returns the time that this took.
    pub(crate) async fn start(&mut self, id: u16) -> Result<Duration> {
        let began = Instant::now();
        let from = self.spawn(id)?;
        self.wait_ready(id, from).await?;
        Ok(began.elapsed())
    }

    fn command(&self, id: u16) -> Result<Command> {
        if let Some(foreign) = &self.foreign {
            return foreign.command(&self.layout, id);
        }
        let founders: Vec<_> = self.layout.ids().collect();
        let others = match self.joined.get(&id) {
            _ if self.has_seeds => ("--seeds", &founders[..]),
            None => ("--peers", &founders[..]),
            Some(voters) => ("--join", &voters[..]),
        };
        let listen = self.layout.peer_addr(id + self.relay_offset);
        let mut command = self
            .layout
            .command(id, self.have_data.contains(&id), &listen, others);
        if self.relay_offset > 0 {
            command.args(["--address", &self.layout.peer_addr(id)]);
        }
        // With the usual ports, this is the server's default. Unlike the flag, that also suits the
        // server without metrics that a demo may have built meanwhile.
        if !self.bound && self.layout.base_port != layout::BASE_PORT {
            command.args(["--metrics-addr", &self.layout.http_addr(id)]);
        }
        command.args(&self.flags);
        Ok(command)
    }

    /// Starts the process of member `id`. Returns the length of its output so far.
    fn spawn(&mut self, id: u16) -> Result<u64> {
        let mut command = self.command(id)?;
        let from = self.layout.output(id).attach(&mut command)?;
        let process = if self.bound {
            Process::spawn(command)
        } else {
            Process::spawn_detached(command)
        };
        let process =
            process.with_context(|| format!("cannot start {}", self.layout.binary.display()))?;
        self.members.insert(id, process);
        self.note()?;
        Ok(from)
    }

    async fn wait_ready(&mut self, id: u16, from: u64) -> Result<()> {
        // Other servers print no such line.
        if self.foreign.is_some() {
            return Ok(());
        }
        let (output, limit) = (self.layout.output(id), self.ready_within.unwrap_or(READY));
        let process = self.members.get_mut(&id).expect("it was started just now");
        let ready = process.ready(&output.stdout, from, limit).await;
        ready.with_context(|| format!("member {id}: see {}", output.stderr.display()))?;
        self.have_data.insert(id);
        self.note()
    }

    /// Returns `true` if member `id` has all that it promised: a member without disk never does, and promises nothing.
    pub(crate) fn has_data(&self, id: u16) -> bool {
        self.have_data.contains(&id) || self.layout.policy.durability == Durability::Memory
    }

    /// Returns the process of member `id`.
    pub(crate) fn process(&self, id: u16) -> Result<&Process> {
        self.check(id)?;
        let process = self.members.get(&id);
        let running = process.filter(|process| process.state().is_some());
        running.with_context(|| format!("member {id} is not running"))
    }

    /// Checks that there is a member `id`.
    pub(crate) fn check(&self, id: u16) -> Result<()> {
        let ids = self.ids();
        if !ids.contains(&id) {
            let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
            bail!(
                "there is no member {id}; the members are {}",
                ids.join(", ")
            );
        }
        Ok(())
    }

    /// Returns the members that run, each with the pid of its process.
    pub(crate) fn running(&self) -> Vec<(u16, u32)> {
        let ids = self.ids().into_iter();
        ids.filter_map(|id| Some((id, self.process(id).ok()?.pid())))
            .collect()
    }

    /// Checks that no member has ended that nobody stopped. The error names its exit code and its log.
    pub(crate) fn all_run(&mut self) -> Result<()> {
        for (&id, process) in &mut self.members {
            if process.state().is_none() {
                let status = process.exit_status().map_or_default(describe);
                let log = self.layout.output(id).stderr;
                bail!(
                    "member {id} ended unexpectedly: {status}; see {}",
                    log.display()
                );
            }
        }
        Ok(())
    }

    /// Ends member `id` with SIGKILL, if it runs.
    pub(crate) fn kill(&mut self, id: u16) -> Result<()> {
        if let Some(mut process) = self.members.remove(&id) {
            process.kill();
        }
        self.note()
    }

    /// Stops member `id`, if it runs, also if it is paused. A member of a lasting cluster that does not stop in time is killed.
    pub(crate) async fn stop(&mut self, id: u16) -> Result<()> {
        if let Ok(process) = self.process(id) {
            process.signal(Signal::TERM)?;
            process.signal(Signal::CONT)?;
            let in_time = process.ends_within(STOPPED).await;
            let status = self.members.get_mut(&id).and_then(Process::exit_status);
            if !in_time && self.bound {
                bail!("member {id} did not stop in time");
            } else if !in_time {
                println!("member {id} did not stop in time and is killed");
            } else if let Some(status) = status.filter(|status| !status.success()) {
                bail!(
                    "member {id} ended otherwise than it should: {}",
                    describe(status)
                );
            }
        }
        self.kill(id)
    }

    /// Deletes the data of member `id`.
    pub(crate) fn erase(&mut self, id: u16) -> Result<()> {
        self.have_data.remove(&id);
        let dir = self.layout.data_dir(id);
        match fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot delete {}", dir.display()))
            }
            _ => self.note(),
        }
    }

    /// Kills all members, and deletes the directory of the cluster.
    pub(crate) fn delete(self) -> Result<()> {
        let dir = self.layout.dir.clone();
        drop(self);
        fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))
    }

    /// Stops all members of a lasting cluster, and deletes what they and former members have left.
    pub(crate) async fn down(mut self) -> Result<()> {
        let ids: Vec<_> = self.all_ids().collect();
        for &id in &ids {
            self.stop(id).await?;
        }
        for id in ids {
            self.erase(id)?;
            let output = self.layout.output(id);
            for file in [output.stdout, output.stderr] {
                // A member that was never started has no output.
                let _ = fs::remove_file(file);
            }
        }
        // If there are other files in the directory, it stays.
        let _ = fs::remove_dir(&self.layout.dir);
        fs::remove_file(file()).context("cannot delete target/cluster/cluster.json")
    }

    /// Waits until member `id` notices that its state differs from that of the others, or until it agrees again.
    pub(crate) async fn until_state(&self, id: u16, differs: bool) -> Result<()> {
        let noticed = if differs { "noticed" } else { "repaired" };
        self.until(id, |status| status.state_differs() == differs)
            .await
            .with_context(|| format!("member {id} has not {noticed} its damaged state"))
    }

    /// Starts member `id`, which has lost data, and waits until it has everything again and votes. Returns the time that this took.
    pub(crate) async fn start_repaired(&mut self, id: u16) -> Result<Duration> {
        let began = Instant::now();
        // Its directory may be gone.
        self.have_data.remove(&id);
        self.start(id).await?;
        self.until(id, |status| !status.is_returning())
            .await
            .with_context(|| format!("member {id} has not got its data back"))?;
        Ok(began.elapsed())
    }

    async fn until(&self, id: u16, fact: impl Fn(&Status) -> bool) -> Result<()> {
        let address = self.layout.client_addr(id);
        let wait = async {
            while !Status::of(&address).await.is_ok_and(|status| fact(&status)) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(REPAIR, wait).await.context("it takes too long")
    }

    /// Kills member `id` and deletes its data, which it is expected to have.
    pub(crate) fn lose_disk(&mut self, id: u16) -> Result<()> {
        self.kill(id)?;
        let dir = self.layout.data_dir(id);
        fs::remove_dir_all(&dir).with_context(|| format!("cannot delete {}", dir.display()))
    }

    /// Flips a bit of the oldest record in the journal of member `id`, which does not run.
    pub(crate) fn flip_bit(&self, id: u16) -> Result<()> {
        // Behind the header page and the header of the record.
        const FIRST_PAYLOAD: usize = 4096 + 48;
        let files = fs::read_dir(self.layout.data_dir(id))?;
        let files = files.filter_map(|entry| Some(entry.ok()?.path()));
        let segments = files.filter(|path| path.extension().is_some_and(|is| is == "segment"));
        let oldest = segments.min().context("there is no journal")?;
        let mut bytes = fs::read(&oldest)?;
        bytes[FIRST_PAYLOAD] ^= 1;
        fs::write(&oldest, bytes).context("cannot write the journal")
    }

    /// Sends `QUORATE FAULT` and these words to member `id`, which injects or ends a fault.
    pub(crate) async fn fault(&self, id: u16, words: &str) -> Result<()> {
        let words = ["QUORATE", "FAULT"]
            .into_iter()
            .chain(words.split_whitespace());
        let words: Vec<_> = words.collect();
        ask(&self.layout.client_addr(id), &words).await.map(drop)
    }
}

/// Returns the directory for the members of a lasting cluster, unless another is chosen.
pub(crate) fn default_dir() -> PathBuf {
    cluster_dir().join("members")
}

fn cluster_dir() -> PathBuf {
    workspace::root().join("target").join("cluster")
}

fn file() -> PathBuf {
    cluster_dir().join("cluster.json")
}
