//! The runner behind every command that loads a cluster. The commands are presets of it.
//!
//! [`run`] starts the load, injects the faults meanwhile, waits for the end of the load, and checks
//! the cluster. A preset adds its own checks to the [`Samples`], and reports them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use quorate_load::timeline::Timeline;
use quorate_load::{Measured, Opened};
use tokio::time::sleep;

#[cfg(feature = "soak")]
use crate::check::linearizable::History;
use crate::check::lost_requests::Audit;
use crate::check::{Check, promises};
use crate::cluster::Cluster;
use crate::cluster::promotion::BeforeFailover;
use crate::fault::{Fault, PlannedFault};
#[cfg(feature = "compare")]
use crate::load::generator::Generator;
use crate::load::{ClientPlan, Clients};
use crate::report::console::{Console, Progress, Tone};

/// Interval at which a run shows its progress and looks for members that have ended.
const TICK: Duration = Duration::from_millis(100);

/// A load on a cluster, with faults and checks.
pub(crate) struct Scenario<'a, F: AsyncFnOnce(&mut Run<'_>) -> Result<()>> {
    /// A cluster that serves. Further scenarios can follow on it.
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) load: Load,
    /// Faults and changes. This function runs while the load does.
    pub(crate) faults: F,
    pub(crate) checks: Checks,
}

/// Source of the requests.
#[allow(clippy::large_enum_variant, reason = "a run has only one")]
pub(crate) enum Load {
    /// Clients that check every answer. They stop when the faults are over. The run is shown on
    /// the console.
    Clients(ClientPlan),
    /// A seeded workload of a fixed length, for figures. The run prints nothing.
    #[cfg(feature = "compare")]
    Generator(Generator),
}

/// Checks after the load. Every run fails if a member ends that nobody has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checks {
    None,
    /// The states are equal, and hold every acknowledged write and no rejected one.
    Promises,
    /// The same, and the history of further clients on shared keys is linearizable.
    #[cfg(feature = "soak")]
    Linearizable,
}

/// Record of a run. Fields that belong to the other kind of [`Load`] are empty.
#[derive(Default)]
pub(crate) struct Samples {
    pub(crate) events: Vec<Event>,
    /// Outcomes of the clients over time.
    pub(crate) timeline: Timeline,
    /// Number of times that the clients got each error.
    pub(crate) errors: BTreeMap<String, u64>,
    /// Checks of the answers and keys of the clients.
    pub(crate) checks: Vec<Check>,
    /// Rate and latency of the generator.
    pub(crate) measured: Measured,
    /// Every request of a generator in open loop.
    pub(crate) opened: Opened,
    /// Differences between these requests and the states of the members.
    pub(crate) audit: Audit,
}

/// A fault or a change. Times count from the beginning of the load.
#[derive(Clone, Debug, Default)]
pub(crate) struct Event {
    pub(crate) what: String,
    /// [`Fault::None`] for a planned change.
    pub(crate) fault: Fault,
    /// Member with the fault.
    pub(crate) member: u16,
    /// Leader at the beginning of the fault, if it is known.
    pub(crate) leader: Option<u16>,
    pub(crate) from: Duration,
    pub(crate) to: Duration,
    /// Time until the member was ready again, if it had to be started or repaired.
    pub(crate) restart: Option<Duration>,
    /// Longest time without an answer to the clients, until the next event. Zero below 10 ms.
    pub(crate) outage: Duration,
}

/// Runs a scenario.
pub(crate) async fn run<F>(scenario: Scenario<'_, F>) -> Result<Samples>
where
    F: AsyncFnOnce(&mut Run<'_>) -> Result<()>,
{
    let mut run = Run::new(scenario.cluster);
    let mut samples = Samples::default();
    match scenario.load {
        Load::Clients(plan) => {
            let clients = Clients::start(run.cluster.addresses(), &plan);
            #[cfg(feature = "soak")]
            let history = (scenario.checks == Checks::Linearizable)
                .then(|| History::start(clients.addresses(), plan.seed));
            run.begin = clients.recorder().started();
            run.progress = Some(run.console.progress(plan.expected));
            run.clients = Some(clients);
            (scenario.faults)(&mut run).await?;
            run.progress = None;
            let mut clients = run.clients.take().expect("it was set above");
            let mut ledgers = clients.stop().await;
            (samples.timeline, samples.errors) = (clients.recorder().finish(), clients.errors());
            run.note_outages(&samples.timeline);
            run.cluster.all_run()?;
            if scenario.checks != Checks::None {
                println!("the load has ended; checking all members");
                let began = Instant::now();
                #[cfg(feature = "soak")]
                if let Some(history) = history {
                    samples.checks = history.judge(&run.cluster.members()).await;
                }
                let kept = promises(run.cluster, &clients, &mut ledgers, run.exposed).await;
                samples.checks.extend(kept);
                let took = format!("checked in {:.1} s", began.elapsed().as_secs_f64());
                println!("{}", run.console.paint(Tone::Faint, &took));
            }
        }
        #[cfg(feature = "compare")]
        Load::Generator(generator) => {
            let running = generator.start(run.cluster).await?;
            run.begin = running.begin;
            (scenario.faults)(&mut run).await?;
            (samples.measured, samples.opened) = running.finish().await?;
            run.cluster.all_run()?;
            if scenario.checks != Checks::None {
                let audit = Audit::of(run.cluster, &samples.opened, &generator.workload);
                samples.audit = audit.await?;
            }
        }
    }
    run.cluster.all_run()?;
    samples.events = run.events;
    Ok(samples)
}

/// Runs a generator without faults and checks.
#[cfg(feature = "compare")]
pub(crate) async fn measure(cluster: &mut Cluster, generator: Generator) -> Result<Measured> {
    let scenario = Scenario {
        cluster,
        load: Load::Generator(generator),
        faults: async |_: &mut Run<'_>| Ok(()),
        checks: Checks::None,
    };
    Ok(run(scenario).await?.measured)
}

/// A scenario under load, as its faults see it.
pub(crate) struct Run<'a> {
    pub(crate) cluster: &'a mut Cluster,
    /// Beginning of the load. A generator connects before.
    pub(crate) begin: Instant,
    pub(crate) clients: Option<Clients>,
    pub(crate) events: Vec<Event>,
    /// Time after a fault until another member is promoted, where members do not elect a leader.
    pub(crate) promote_after: Duration,
    /// Source of further words for the line about the progress.
    pub(crate) remark: Box<dyn Fn() -> String>,
    /// Acknowledged writes that may be lost with killed primaries.
    exposed: u64,
    console: Console,
    progress: Option<Progress>,
}

impl<'a> Run<'a> {
    fn new(cluster: &'a mut Cluster) -> Self {
        Self {
            cluster,
            begin: Instant::now(),
            clients: None,
            events: Vec::new(),
            promote_after: Duration::ZERO,
            remark: Box::new(String::new),
            exposed: 0,
            console: Console::detect(),
            progress: None,
        }
    }

    /// Returns the time since the load began.
    pub(crate) fn now(&self) -> Duration {
        self.begin.elapsed()
    }

    /// Prints a line with the present time.
    pub(crate) fn tell(&self, what: &str, tone: Tone) {
        if let Some(progress) = &self.progress {
            let (at, what) = (self.now().as_secs_f64(), self.console.paint(tone, what));
            progress.line(&format!("  {at:>5.1} s  {what}"));
        }
    }

    /// Tells the clients of the members that they may use from now on.
    pub(crate) fn publish(&self, addresses: Vec<String>) {
        if let Some(clients) = &self.clients {
            clients.addresses().set(addresses);
        }
    }

    /// Shows the progress until `time`, and fails if a member ends unexpectedly.
    pub(crate) async fn pass_until(&mut self, time: Duration) -> Result<()> {
        loop {
            self.cluster.all_run()?;
            if let (Some(clients), Some(progress)) = (&self.clients, &mut self.progress) {
                let (totals, remark) = (clients.recorder().totals(), (self.remark)());
                progress.update(&format!(
                    "{} writes and {} reads acknowledged, {} rejected, {} unknown{remark}",
                    totals.writes, totals.reads, totals.refused, totals.unknown
                ));
            }
            let now = self.now();
            if now >= time {
                return Ok(());
            }
            sleep(TICK.min(time.saturating_sub(now))).await;
        }
    }

    /// Carries out a plan. `choose` gets the leader, the last event and the next fault, and
    /// returns the member for it.
    pub(crate) async fn follow(
        &mut self,
        plan: &[PlannedFault],
        choose: impl Fn(u16, Option<&Event>, Fault) -> u16,
    ) -> Result<()> {
        for &PlannedFault { kind, from, lasts } in plan {
            self.pass_until(from).await?;
            let leader = self.cluster.leader().await?;
            let member = choose(leader, self.events.last(), kind);
            let mut event = self.fail(kind, member, leader).await?;
            // A fault that begins late, because the one before took long to heal, lasts as long.
            if !kind.ends_by_itself() {
                self.pass_until(event.from + lasts).await?;
            }
            self.clear(&mut event).await?;
            self.events.push(event);
        }
        Ok(())
    }

    /// Injects a fault into a member. If that stops an appointed leader, promotes another member.
    pub(crate) async fn fail(&mut self, kind: Fault, member: u16, leader: u16) -> Result<Event> {
        let (policy, led) = (self.cluster.layout.policy, member == leader);
        let promotes = led && kind.needs_promotion() && !policy.protocol.is_consensus();
        // A primary that survives reports itself how many entries it had to remove.
        let loses = promotes && kind.kills() && !policy.keeps_acknowledged();
        let before = match &self.clients {
            Some(_) if loses => {
                Some(BeforeFailover::of(self.cluster, member, self.writes()).await?)
            }
            _ => None,
        };
        let role = if led { "the leader" } else { "a follower" };
        let who = format!("member {member}, {role}");
        let mut event = self.inject(kind, member, &who).await?;
        event.leader = Some(leader);
        let at_fault = self.writes();
        if promotes {
            sleep(self.promote_after).await;
            let promotion = self.cluster.promote_without(member).await?;
            if let (Some(before), Some(clients)) = (before, &self.clients) {
                self.exposed += before.exposed(promotion, at_fault, clients.count());
            }
            let news = format!("member {} was promoted", promotion.member);
            self.tell(&news, Tone::Good);
        }
        Ok(event)
    }

    /// Injects a fault into a member, which the report calls `who`.
    pub(crate) async fn inject(&mut self, fault: Fault, member: u16, who: &str) -> Result<Event> {
        let event = Event {
            what: format!("{who}: {}", fault.words().begins),
            fault,
            member,
            from: self.now(),
            ..Event::default()
        };
        self.tell(&event.what, Tone::Bad);
        fault.inject(self.cluster, member).await?;
        Ok(event)
    }

    /// Ends a fault, and waits until its member is ready.
    pub(crate) async fn clear(&mut self, event: &mut Event) -> Result<()> {
        let (fault, member) = (event.fault, event.member);
        event.to = self.now();
        event.restart = fault.clear(self.cluster, member).await?;
        self.cluster.lose_messages().await?;
        if fault.ends_by_itself() {
            event.to = self.now();
        }
        let what = format!("member {member}: {}", fault.words().ends);
        self.tell(&what, Tone::Good);
        Ok(())
    }

    /// Returns the number of writes that were acknowledged to the clients.
    fn writes(&self) -> u64 {
        let clients = self.clients.as_ref();
        clients.map_or(0, |clients| clients.recorder().totals().writes)
    }

    fn note_outages(&mut self, timeline: &Timeline) {
        let mut next = timeline.length;
        for event in self.events.iter_mut().rev() {
            event.outage = timeline.longest_gap(event.from, next).unwrap_or_default();
            next = event.from;
        }
    }
}
