//! The end of a run: the cluster heals, meets one [`Scene`], heals again, and serves.
//!
//! If scenes overlap, [acts](Act) take the place of that scene.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Epoch, NodeId};
use quorate_placement::{
    Cause, ChangeState, CopyId, Finding, HostState, Log, LogId, Order, Step, Trouble,
};

use super::advice::Obstacle;
use super::driver::Awaited;
use super::gray::Gray;
use super::machines::MachineFault;
use super::operator::some_of;
use super::overlap::{Act, try_order};
use super::probe::{Probe, view_says};
use super::stalls::Stall;
use super::stops::PlannedStop;
use crate::checker::{Verdict, Violation};
use crate::world::{At, World, id, index};
use crate::{Fault, Moment, Scene};

/// Time in which a cluster has to meet its goals, beyond that for a replacement.
const HEALING: Duration = Duration::from_secs(240);
/// Time in which the planner has not noticed the death of a host. Its wait for calm begins after it.
const UNNOTICED: Duration = Duration::from_secs(3);
/// Time after which a cluster that has met its goals has also evened out its leaders, and time for
/// which nothing may happen after that.
const STILL: (Duration, Duration) = (Duration::from_secs(7), Duration::from_secs(4));
/// Number of the cut of a scene among the faults.
const CUT: usize = usize::MAX;

/// Outcome of a cue. The inner error tells what it waits for.
pub(super) type Taken = Result<Result<(), String>, Violation>;

pub(super) const fn wait(seconds: u64) -> Cue {
    Cue::Wait(Duration::from_secs(seconds))
}

/// Step of a scene. The next one follows once it is done.
#[derive(Clone, Debug)]
pub(super) enum Cue {
    /// All goals are met, and then nothing moves.
    Settle,
    /// Draws the cues of the scene.
    Scene,
    Wait(Duration),
    Stop(NodeId),
    Start(NodeId),
    Die(NodeId),
    Lose(NodeId),
    /// Takes all room from the disk of a host, or with `false` gives it back.
    Fill(NodeId, bool),
    CopyDisk(NodeId),
    /// Gives the logs that have a single copy more, or moves them from this host.
    Spread(NodeId),
    /// Stops a host that has just got a vote in a log of which this one had the only copy.
    StopHeir(NodeId),
    PutBack,
    /// Drops the logs of the seeds, or moves them to other hosts.
    LeaveSeeds,
    /// Starts all seeds on the copies of their disks, if no log needs them. That ends the scene.
    PutBackSeeds,
    /// Replaces the disk of a host that has only an older catalog.
    Rescue(NodeId),
    Cut(Option<Fault>),
    Order(Order),
    /// Drops a log, and checks what the leader of the catalog says about that.
    Drop(LogId),
    /// From now on, no copy and no vote may move.
    Freeze,
    /// From now on, snapshots arrive slowly, and no move may be undone.
    Slow,
    /// All copies of a log take a snapshot. After two, a new host has to fetch one.
    Snapshot(usize),
    /// A log is on these hosts. Then all hosts stop but a bare majority of them.
    StopAfterMove(LogId, Vec<NodeId>),
    /// A host has no copy of a log that has three. The link between the two others was cut too
    /// shortly before for a leader to notice.
    Drained(NodeId, Option<[NodeId; 2]>),
    /// Writes until a host has used up the reserve of its journal, unless that takes too long.
    Exhausted(NodeId),
    /// No copy that takes no entries stays on a host, if another one could have it.
    Relieved(NodeId),
    /// No host calls the cluster healthy.
    Unhealthy,
    /// The moves since hosts had these numbers of copies were needed.
    FewMoves(Vec<usize>),
    /// Each log with a majority of running hosts serves.
    Serve,
    /// The view of each host agrees with what becomes of writes.
    Probe,
    /// A log commits an entry.
    Touch(usize),
    Stall(Stall),
    /// Draws the cues of a gray failure.
    GrayScene,
    Gray(Gray),
    PlannedStop(PlannedStop),
    Act(Act),
}

/// Cues that follow each other. Each of the scenes that overlap has a track of its own.
#[derive(Default)]
pub(super) struct Track {
    cues: VecDeque<Cue>,
    /// Time at which the first cue began.
    began: Moment,
    /// Number of its cut among the faults.
    cut: usize,
}

impl Track {
    pub(super) fn new(cues: Vec<Cue>, began: Moment, cut: usize) -> Self {
        Self {
            cues: cues.into(),
            began,
            cut,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.cues.is_empty()
    }
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Script {
    pub(super) scene: Option<Scene>,
    pub(super) track: Track,
    /// Serial number and epoch of the catalog while all goals are met, and since when they are.
    met: Option<((u64, Epoch), Moment)>,
    /// `true` if no goal needed an operator at the last look.
    was_able: bool,
    /// `true` if the brake may have held at the last look.
    was_braked: bool,
    /// Time of the last fault, once they are over and no link is cut.
    pub(super) calm_since: Option<Moment>,
    pub(super) is_frozen: bool,
    pub(super) is_patient: bool,
    /// `true` while one link is cut, and all hosts hear of each other all the same.
    pub(super) is_watching_drop: bool,
    /// Number of copies that were ordered since the scene began.
    pub(super) moves: usize,
    /// Next steps that the operator has taken with an order since the last act began.
    pub(super) orders: Vec<Step>,
}

impl Script {
    pub(super) fn is_calm_since(&self, now: Moment, time: Duration) -> bool {
        self.calm_since.is_some_and(|it| it.after(time) <= now)
    }

    /// Returns `true` once the scene has begun.
    pub(super) fn is_in_scene(&self) -> bool {
        let Track { cues, began, .. } = &self.track;
        *began > Moment::START && !cues.iter().any(|cue| matches!(cue, Cue::Scene))
    }

    fn is_between_acts(&self) -> bool {
        self.track.cues.iter().any(|cue| matches!(cue, Cue::Act(_)))
    }

    /// Notes that a cue has disturbed the cluster.
    fn note_calm(&mut self, cue: &Cue, now: Moment) {
        match cue {
            Cue::Cut(cut) => self.calm_since = cut.is_none().then_some(now),
            Cue::Fill(_, is_on) | Cue::Gray(Gray::HangDisk(_, is_on)) => {
                self.calm_since = (!is_on).then_some(now);
            }
            Cue::Order(_)
            | Cue::Unhealthy
            | Cue::Stall(Stall::Begin(_, _, MachineFault::Slow(_))) => {}
            _ => self.calm_since = self.calm_since.map(|it| it.max(now)),
        }
    }
}

impl World<'_> {
    fn script(&mut self) -> &mut Script {
        &mut self.cluster_mut().script
    }

    /// Skips to the last cue, because the scene cannot get what it expects. Scenes that overlap
    /// expect nothing, and go on.
    pub(super) fn end_scene(&mut self) {
        if self.cluster().overlap.is_on {
            return;
        }
        let script = self.script();
        let cues = &mut script.track.cues;
        cues.drain(..cues.len().saturating_sub(1));
        script.is_frozen = false;
        script.is_patient = false;
    }

    /// Notes a fault within a cue.
    pub(super) fn note_disturbance(&mut self) {
        let now = self.now;
        self.script().note_calm(&Cue::Scene, now);
    }

    /// Returns the number of logs in six that are in memory.
    pub(super) fn share_in_memory(&self) -> u64 {
        match self.cluster().script.scene {
            // Such logs would be lost in the restarts, and others move because of that.
            Some(Scene::Restarts) => 0,
            Some(Scene::Outage) => 3,
            _ => 1,
        }
    }

    /// Lets a cluster meet its goals anew: a leader that is slow gives way, also a preferred one.
    pub(in crate::world) fn on_slow_leader(&mut self, at: At, is_done: bool) {
        let (own, now) = (self.id_of(at), self.now);
        if let Some(cluster) = &mut self.managed {
            cluster.script.met = None;
            if is_done && cluster.script.is_calm_since(now, Duration::ZERO) {
                cluster.logs[at.log].slow_leaders.push(own);
            }
        }
    }

    pub(in crate::world) fn begin_script(&mut self) {
        let (now, script) = (self.now, self.script());
        script.track = Track::new(vec![Cue::Settle, Cue::Scene, Cue::Serve], now, CUT);
        script.calm_since = Some(now.after(Duration::from_secs(8)));
    }

    /// Takes the cues that are due. Returns `true` after the last one.
    pub(in crate::world) fn follow_script(&mut self) -> Result<bool, Violation> {
        while let Some(cue) = self.script().track.cues.pop_front() {
            if let Err(why) = self.take_cue(&cue)? {
                let limit = HEALING + self.cluster().replace_after;
                if self.script().track.began.after(limit) < self.now {
                    let invariant = match cue {
                        Cue::Serve => "a log with a quorum serves (G10)",
                        _ => "all goals are met that need no operator (G9)",
                    };
                    return Err(Violation::new(invariant, why + &self.all_healths()));
                }
                self.script().track.cues.push_front(cue);
                return Ok(false);
            }
            self.trace.line(self.now, None, || format!("done: {cue:?}"));
            self.script().track.began = self.now;
            self.script().met = None;
        }
        Ok(true)
    }

    pub(super) fn healths(&self) -> impl Iterator<Item = (NodeId, quorate_placement::Health)> {
        self.cluster().truth.members().filter_map(|(id, _)| {
            let driver = self.hosts[self.places[index(id)]].driver.as_ref()?;
            Some((id, Arc::unwrap_or_clone(driver.keeper.view())))
        })
    }

    fn all_healths(&self) -> String {
        let lines = self
            .healths()
            .map(|(id, it)| format!("\n  host {id}: {it}"));
        lines.collect::<Vec<_>>().concat()
    }

    fn take_cue(&mut self, cue: &Cue) -> Taken {
        let now = self.now;
        match cue {
            Cue::Settle => return self.settle_cluster(),
            Cue::Scene => self.begin_scene(),
            Cue::Wait(time) if self.script().track.began.after(*time) > now => {
                return Ok(Err(String::new()));
            }
            Cue::Wait(_) => return Ok(Ok(())),
            Cue::Stop(host) => self.switch_off(index(*host)),
            Cue::Start(host) => self.switch_on(index(*host)),
            Cue::Die(host) => self.let_die(index(*host)),
            Cue::Lose(host) => self.lose_disk(index(*host), Duration::ZERO),
            Cue::Fill(host, is_full) => self.fill_disk(index(*host), *is_full),
            Cue::CopyDisk(host) => self.copy_disk(index(*host)),
            Cue::Spread(host) => self.spread_from(*host),
            Cue::StopHeir(host) => return Ok(self.stop_heir(*host)),
            Cue::PutBack => self.put_back_image(),
            Cue::LeaveSeeds => self.leave_seeds(),
            Cue::PutBackSeeds => self.put_back_seeds(),
            Cue::Rescue(host) => return Ok(self.rescue(*host)),
            Cue::Cut(cut) => self.set_cut(cut.as_ref()),
            Cue::Drop(log) => {
                self.script().is_watching_drop = true;
                self.add_cues(vec![Cue::Order(Order::Drop(*log))]);
            }
            Cue::Order(order) if self.cluster().overlap.is_on => try_order(self, order.clone())?,
            Cue::Order(order) => match self.leader_of(0) {
                Some(at) => self.propose(at.host, Awaited::Nothing, vec![order.clone()])?,
                None => return Ok(Err("no host takes orders".to_owned())),
            },
            Cue::Freeze => self.script().is_frozen = true,
            Cue::Slow => self.slow_snapshots(),
            Cue::Snapshot(log) => {
                for at in self.places_of(*log) {
                    self.order_snapshot(at)?;
                }
                self.add_cues(vec![Cue::Touch(*log)]);
            }
            Cue::StopAfterMove(log, hosts) => return Ok(self.stop_after_move(*log, hosts)),
            Cue::Drained(host, ends) => return Ok(self.check_drained(*host, *ends)),
            Cue::Exhausted(host) => return self.exhaust(*host),
            Cue::Relieved(host) => return Ok(self.check_relieved(*host)),
            Cue::Unhealthy => self.check_healths(false)?,
            Cue::FewMoves(before) => self.check_moves(before)?,
            Cue::Serve => return Ok(self.serve_logs().map(|()| self.add_cues(vec![Cue::Probe]))),
            Cue::Probe => return Ok(Probe::step(self)?.then_some(()).ok_or_else(String::new)),
            Cue::Touch(log) => {
                self.leader_of(*log)
                    .map_or(Ok(()), |at| self.touch(at, Awaited::Nothing))?;
            }
            Cue::Stall(stall) => {
                if let Err(why) = stall.take(self)? {
                    return Ok(Err(why));
                }
            }
            Cue::GrayScene => {
                let mut rng = self.rng.fork();
                self.script().is_frozen = false;
                self.script().is_patient = false;
                self.add_cues(Gray::draw(self, &mut rng));
            }
            Cue::Gray(gray) => gray.take(self)?,
            Cue::PlannedStop(stop) => return stop.take(self),
            Cue::Act(act) => return act.take(self),
        }
        self.script().note_calm(cue, now);
        Ok(Ok(()))
    }

    fn begin_scene(&mut self) {
        self.script().moves = 0;
        let cues = match self.cluster().script.scene {
            _ if self.cluster().overlap.is_on => Act::all(),
            Some(scene) => self.draw_scene(scene),
            None => Vec::new(),
        };
        self.add_cues(cues);
    }

    fn set_cut(&mut self, cut: Option<&Fault>) {
        let number = self.script().track.cut;
        match cut {
            Some(cut) => self.network.begin(self.now, number, cut),
            None => self.network.end(number),
        }
    }

    fn slow_snapshots(&mut self) {
        let cluster = self.cluster_mut();
        cluster.slow = STILL.0;
        // Another scene may have a good reason to undo the move.
        cluster.script.is_patient = !cluster.overlap.is_on;
    }

    pub(super) fn add_cues(&mut self, cues: Vec<Cue>) {
        for cue in cues.into_iter().rev() {
            self.script().track.cues.push_front(cue);
        }
    }

    /// Gives a host an empty disk if it has only an older catalog, and its health advises that.
    fn rescue(&mut self, host: NodeId) -> Result<(), String> {
        if self[self.place(index(host), 0)].facts.is_unchecked {
            let own = self.healths().find(|(id, _)| *id == host);
            let advises_it = |finding: &Finding| {
                let is_own =
                    |step| matches!(step, Step::NewDirectory { host: one, .. } if one == host);
                finding.steps().into_iter().any(is_own)
                    || matches!(finding.cause, Cause::Copy(one, Trouble::Failed(_)) if one == host)
            };
            if own.is_some_and(|(_, health)| !health.findings.iter().any(advises_it)) {
                return Err(format!("host {host} does not ask for an empty directory"));
            }
            self.trace.mark("an older copy of the catalog waited");
            self.lose_disk(index(host), Duration::ZERO);
        }
        self.note_disturbance();
        Ok(())
    }

    fn settle_cluster(&mut self) -> Taken {
        // The wait before a replacement begins anew when the brake ends, so the time limit does, too.
        let is_braked = self.may_be_braked();
        if std::mem::replace(&mut self.script().was_braked, is_braked) && !is_braked {
            self.trace.mark("the brake ended by itself");
            self.script().track.began = self.now;
        }
        let epoch = self
            .leader_of(0)
            .map(|at| self.running(at).state.status.epoch);
        let state = (self.cluster().truth.serial, epoch.unwrap_or_default());
        let (goals, now, is_able) = (self.check_goals(), self.now, self.is_able());
        // Time in which goals were excused is no time of rest: a lost log in memory is founded again.
        let was_able = std::mem::replace(&mut self.script().was_able, is_able);
        let met = self.script().met.take().filter(|_| was_able || !is_able);
        // A host that has crashed often, or whose disk has hung, gets its share only once it has been
        // well for a while.
        let names_unwell_host = met.is_some()
            && is_able
            && self.cluster().truth.members().any(|(host, _)| {
                let driver = self.hosts[self.places[index(host)]].driver.as_ref();
                let is_unwell = |finding: &Finding| {
                    matches!(
                        finding.trouble(),
                        Some(Trouble::CrashLoop | Trouble::DiskHangs)
                    )
                };
                driver.is_some_and(|driver| driver.keeper.view().findings.iter().any(is_unwell))
            });
        let met = met.filter(|_| !names_unwell_host);
        let was_still = met.is_some_and(|(_, since)| since.after(STILL.0) <= now);
        let met = met.filter(|it| it.0 == state && goals.is_ok());
        if was_still && !is_able {
            if let Err(why) = self.check_advice() {
                self.script().met = met;
                return Ok(Err(why));
            }
            self.trace.mark("a cluster needed an operator");
            self.end_scene();
            if !self.script().is_between_acts()
                && let Some(step) = self.next_step()?
            {
                self.trace.mark("an operator took a next step");
                self.add_cues(vec![step, wait(1), Cue::Settle]);
            }
            return Ok(Ok(()));
        } else if was_still && met.is_none() && self.plan.heals.after(UNNOTICED + STILL.0) <= now {
            let what = format!("{goals:?} at {state:?}");
            return Err(Violation::new("then nothing moves (G8)", what));
        } else if met.is_some_and(|(_, since)| since.after(STILL.0 + STILL.1) <= now) {
            self.trace.mark("a cluster met all its goals");
            if self.script().is_between_acts() {
                self.trace
                    .mark("a cluster met all its goals between overlapping scenes");
            }
            return self.check_healths(true).map(Ok);
        }
        self.script().met = met.or(Some((state, now))).filter(|_| goals.is_ok());
        Ok(goals.and(Err("the catalog goes on changing".to_owned())))
    }

    fn check_healths(&self, is_ok: bool) -> Verdict {
        let (cluster, last) = (self.cluster(), self.places.len() - 1);
        let waits = cluster.lacks_name(last) && self.runs(id(last));
        let is_true = |health: &quorate_placement::Health| {
            let mut logs = health.logs.iter().chain([&health.catalog]);
            logs.all(|it| it.unmet.is_empty()) == is_ok && (!is_ok || waits || health.is_ok())
        };
        if self.healths().all(|(_, health)| is_true(&health)) {
            return Ok(());
        }
        Err(Violation::new(
            "the health is true (G11)",
            self.all_healths(),
        ))
    }

    /// Returns `true` if the catalog has no quorum without `voter`, by the members that `host` has.
    pub(super) fn catalog_needs(&self, host: NodeId, voter: NodeId) -> bool {
        let present = self.configuration_of(self.place(index(host), 0));
        let quorum = present.and_then(|it| it.quorum().ok());
        quorum.is_some_and(|it| !it.reached(|id| id != voter))
    }

    fn check_drained(&mut self, host: NodeId, ends: Option<[NodeId; 2]>) -> Result<(), String> {
        // A sole voter has given a vote to a host that it seemed to reach. Each quorum needs both.
        if ends.is_some_and(|ends| ends.iter().all(|end| self.catalog_needs(host, *end)))
            && self.view_names(CopyId::CATALOG, Obstacle::NoQuorum)
        {
            self.network.end(CUT);
        }
        let truth = &self.cluster().truth;
        let mut logs = truth
            .all_logs()
            .filter(|(_, it)| it.copies == 3 && it.hosts.contains(&host));
        logs.next()
            .map_or(Ok(()), |it| Err(format!("host {host} keeps {it:?}")))
    }

    fn exhaust(&mut self, host: NodeId) -> Taken {
        if self.exhausted(host).next().is_some() {
            self.trace.mark("a copy took no entries for lack of room");
        } else if self.script().track.began.after(HEALING / 4) > self.now {
            // Leaders refuse the commands of clients by now, but still take this entry.
            for log in 1..self.logs.len() {
                if let Some(leader) = self.leader_of(log).filter(|at| self.is_served(*at)) {
                    self.touch(leader, Awaited::Nothing)?;
                }
            }
            return Ok(Err(String::new()));
        }
        Ok(Ok(()))
    }

    /// Returns the copies of a host that take no entries for lack of room.
    fn exhausted(&self, host: NodeId) -> impl Iterator<Item = CopyId> {
        let driver = &self.hosts[self.places[index(host)]].driver;
        let open = driver
            .iter()
            .flat_map(|it| &it.local.copies)
            .filter(|it| it.1.is_open);
        open.filter(|it| it.1.log.as_ref().is_some_and(|it| it.is_exhausted))
            .map(|it| *it.0)
    }

    fn check_relieved(&self, host: NodeId) -> Result<(), String> {
        // A move is an entry of the catalog.
        if self.catalog_needs(host, host)
            && self.exhausted(host).any(|it| it == CopyId::CATALOG)
            && view_says(self, CopyId::CATALOG, |finding| {
                finding.host() == Some(host)
            })
        {
            return Ok(());
        }
        let logs = self
            .exhausted(host)
            .filter_map(|it| self.cluster().truth.log_of(it));
        let mut held = logs.filter(|it| it.hosts.contains(&host));
        // It needs a quorum without that host, and another host.
        held.find(|it| (3..self.usable().len()).contains(&it.hosts.len()))
            .map_or(Ok(()), |it| {
                Err(format!("the full host {host} keeps {it:?}"))
            })
    }

    fn check_moves(&mut self, before: &[usize]) -> Verdict {
        let gained = before
            .iter()
            .enumerate()
            .map(|(it, had)| self.load_of(id(it)).saturating_sub(*had));
        let needed: usize = gained.sum();
        let moves = self.script().moves;
        self.trace.line(self.now, None, || {
            format!("{moves} copies moved, {needed} had to")
        });
        let (usable, truth) = (self.usable(), &self.cluster().truth);
        let is_even = usable.iter().all(|one| {
            let mut zone = usable
                .iter()
                .filter(|it| truth.zone_of(**it) == truth.zone_of(*one));
            zone.all(|it| self.load_of(*it) <= self.load_of(*one) + 1)
        });
        if 5 * moves <= 6 * needed && is_even {
            self.trace.mark("new hosts got their share");
            return Ok(());
        }
        let load = |it: &NodeId| (truth.zone_of(*it), self.load_of(*it));
        let loads: Vec<_> = usable.iter().map(load).collect();
        let what = format!("{moves} have moved, where {needed} had to: {loads:?}");
        Err(Violation::new(
            "new hosts get their share with few moves (G8)",
            what,
        ))
    }

    fn stop_after_move(&mut self, log: LogId, hosts: &[NodeId]) -> Result<(), String> {
        let present = &self.cluster().truth.logs[&log].hosts;
        if present.len() != hosts.len() || !hosts.iter().all(|it| present.contains(it)) {
            return Err(format!("log {log} is not on {hosts:?}"));
        }
        self.trace.mark("hosts stopped right after a move");
        let all: Vec<_> = (0..self.places.len())
            .map(id)
            .filter(|it| self.runs(*it))
            .collect();
        let stops = all.iter().copied().map(Cue::Stop);
        let starts = hosts[..=hosts.len() / 2]
            .iter()
            .chain(&all)
            .copied()
            .map(Cue::Start);
        let mut cues: Vec<_> = stops.chain(starts).collect();
        cues.insert(all.len() + hosts.len() / 2 + 1, Cue::Serve);
        self.add_cues(cues);
        Ok(())
    }

    fn serve_logs(&mut self) -> Result<(), String> {
        if self.is_stranded(0) && self.knows_of_a_restore() {
            self.trace
                .mark("the catalog lost its quorum during a restore");
        }
        let (truth, mut owing) = (Arc::clone(&self.cluster().truth), Vec::new());
        let is_off = |host: &NodeId| self.cluster().places[index(*host)].is_off;
        let takes_entries = |host: &NodeId| {
            !is_off(host) && self.hosts[self.places[index(*host)]].full_until <= self.now
        };
        let has_catalog = !self.is_stranded(0) && !truth.members().any(|it| is_off(&it.0));
        for (id, log) in truth
            .all_logs()
            .filter(|(_, it)| it.history.is_some() && !it.is_in_memory())
        {
            let index = self.index_of(id, log).expect("it has a history");
            let running: Vec<_> = log.hosts.iter().filter(|it| takes_entries(it)).collect();
            let is_steady = log.change.is_none() && !self.restore_waits(id, log);
            // A move that was undone may have swapped voters, which their leader has to swap back.
            let last = truth.changes.get(&log.placed);
            let swapped = self.cluster().logs[index].committed.as_ref();
            let swapped = swapped.filter(|_| last.is_some_and(|it| it.state != ChangeState::Done));
            let quorum = swapped.and_then(|it| it.1.quorum().ok());
            let has_quorum = 2 * running.len() > log.hosts.len()
                && quorum.is_none_or(|it| it.reached(|id| takes_entries(&id)))
                && !self.is_stranded(index);
            let places = running
                .iter()
                .map(|it| self.place(crate::world::index(**it), index));
            let mut whole = places.filter(|at| {
                self[*at].facts.is_whole()
                    && !self.awaits_replacement(*at, id)
                    && !self.has_missed_birth(*at, id)
            });
            if is_steady && has_quorum && (has_catalog || log.hosts.len() > 1) {
                owing.extend(whole.next());
            }
        }
        owing.retain(|at: &At| !self.has_served(*at));
        if let Some(at) = owing.first() {
            return Err(format!(
                "{}host {} does not serve",
                self.label(*at),
                self.id_of(*at)
            ));
        }
        let slots = self.hosts.iter_mut().flat_map(|it| &mut it.slots);
        slots.for_each(|slot| slot.closing = None);
        Ok(())
    }

    fn spread_from(&mut self, host: NodeId) {
        let mut others = self.usable();
        others.retain(|it| *it != host);
        let truth = Arc::clone(&self.cluster().truth);
        let few = truth
            .all_logs()
            .filter(|(_, it)| it.copies < 3 && it.hosts.contains(&host));
        let orders = few.map(|(id, _)| match self.rng.below(3) {
            0 => Order::Move(id, some_of(&mut self.rng, others.clone(), 3)),
            _ => Order::Copies(id, 3),
        });
        let cues = orders.chain([Order::Voters(3)]).map(Cue::Order).collect();
        self.add_cues(cues);
    }

    /// Returns another host that has stored its vote in a log which the catalog has on one host.
    fn heir_of(&self, (id, log): (LogId, &Log)) -> Option<NodeId> {
        let index = self.index_of(id, log).filter(|_| !log.is_in_memory())?;
        let (at, members) = self.cluster().logs[index].committed.as_ref()?;
        let has_vote = |heir: &NodeId| {
            let facts = &self[self.place(crate::world::index(*heir), index)].facts;
            members.votes(*heir) && facts.is_whole() && self.keeps_members(index, facts, *at)
        };
        // Until the joint configuration has ended, the log still has all its votes on one directory.
        let heir = log.heirs.iter().copied().find(has_vote);
        heir.filter(|_| !members.is_joint())
    }

    fn stop_heir(&mut self, host: NodeId) -> Result<(), String> {
        let truth = Arc::clone(&self.cluster().truth);
        let alone = truth.all_logs().filter(|it| it.1.hosts == [host]);
        let heirs: Option<Vec<_>> = alone.map(|it| self.heir_of(it)).collect();
        if heirs.is_none() && self.script().track.began.after(STILL.0) > self.now {
            return Err(String::new());
        } else if let Some([heir, ..]) = heirs.as_deref() {
            self.trace.mark("an heir stopped before its move was done");
            self.add_cues(vec![
                Cue::Stop(*heir),
                Cue::PutBack,
                wait(8),
                Cue::Start(*heir),
                // An order may have made this host the only voter of the catalog, too.
                Cue::Rescue(host),
            ]);
        }
        Ok(())
    }

    /// Starts a host on the copy of its disk, unless a log has no other voter to tell it from the
    /// present one. That is a stated limit.
    fn put_back_image(&mut self) {
        let Some(image) = self.cluster_mut().images.pop() else {
            return;
        };
        let (member, truth) = (self.hosts[image].member, &self.cluster().truth);
        let (alone, is_member) = (
            [id(member)],
            truth.state_of(id(member)) != HostState::Removed,
        );
        let is_noticed = |log: (LogId, &Log)| log.1.hosts != alone || self.heir_of(log).is_some();
        if is_member && self.voters() != alone && truth.all_logs().all(is_noticed) {
            self.note_loss(member);
            self.replace_disk(member, image);
            self.mount(image);
        }
    }

    fn leave_seeds(&mut self) {
        let (mut others, seeds) = (self.usable(), self.cluster().seeds);
        others.retain(|it| index(*it) >= seeds);
        let logs: Vec<_> = self.cluster().truth.logs.keys().copied().collect();
        let orders = logs.into_iter().map(|log| match self.rng.below(4) {
            0 => Order::Drop(log),
            _ => Order::Move(log, some_of(&mut self.rng, others.clone(), 3)),
        });
        let cues = orders.map(Cue::Order).collect();
        self.add_cues(cues);
    }

    /// The older copies form quorums among themselves, and only later hosts can expose them.
    fn put_back_seeds(&mut self) {
        let seeds = (0..self.cluster().seeds).map(id);
        let is_witness = |it: &NodeId| index(*it) >= self.cluster().seeds;
        if seeds.clone().any(|it| self.load_of(it) > 0) || !self.usable().iter().any(is_witness) {
            return;
        }
        self.trace.mark("several hosts started on older copies");
        for image in std::mem::take(&mut self.cluster_mut().images) {
            let member = self.hosts[image].member;
            if member < self.cluster().seeds {
                self.logs_of(image)
                    .for_each(|at| self[at].facts.needs_nobody = true);
                self.note_loss(member);
                self.replace_disk(member, image);
                self.mount(image);
            }
        }
        self.add_cues(vec![wait(12)]);
    }
}
