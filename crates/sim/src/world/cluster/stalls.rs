//! Scenes in which copies run and are of no use: they hang, apply nothing, or crash again and again.

use std::time::Duration;

use quorate_core::{NodeId, Rng};
use quorate_placement::{Excuse, Log, Order, Standing, Subject, Trouble};

use super::machines::MachineFault;
use super::probe::views_of;
use super::script::{Cue, Taken, wait};
use crate::Moment;
use crate::checker::Violation;
use crate::world::{World, index};

/// Time for which a host in a crash loop runs. It is never silent, and its copies become live.
const UPTIME: Duration = Duration::from_secs(2);

/// Step of such a scene. Logs are named by their index in the world.
#[derive(Clone, Debug)]
pub(super) enum Stall {
    Begin(NodeId, usize, MachineFault),
    /// All hosts call this copy stalled.
    IsNamed(NodeId, usize),
    /// Copies of this log that hang at the same command count against no host.
    IsShared(usize),
    /// The log leaves this host, if it can do without it and another host is free.
    IsReplaced(NodeId, usize),
    /// The host crashes again and again until that is so.
    CrashLoop(NodeId, usize),
    /// All state machines go on.
    End,
}

impl Stall {
    pub(super) fn draw(world: &World<'_>, rng: &mut Rng) -> Vec<Cue> {
        let logs: Vec<_> = world.cluster().truth.all_logs().collect();
        let Some(&(id, entry)) = logs.get(rng.below(logs.len().max(1) as u64) as usize) else {
            return Vec::new();
        };
        let Some(log) = world.index_of(id, entry) else {
            return Vec::new();
        };
        let host = entry.hosts[rng.below(entry.hosts.len() as u64) as usize];
        let hang = |host: &NodeId| Cue::Stall(Self::Begin(*host, log, MachineFault::Hangs));
        let never = MachineFault::Slow(Duration::from_secs(3_600));
        let named = [
            Cue::Touch(log),
            wait(7),
            Cue::Stall(Self::IsNamed(host, log)),
            Cue::Probe,
        ];
        let replaced = Cue::Stall(Self::IsReplaced(host, log));
        let mut cues = Vec::new();
        match rng.below(7) {
            // In most clusters, no other host could take the copy, and a crash loop would end at once.
            3..=5 if should_leave(world, host, log) => {
                cues.push(Cue::Stall(Self::CrashLoop(host, log)));
            }
            0 | 3..=5 => cues.extend([hang(&host)].into_iter().chain(named).chain([replaced])),
            1 => {
                cues.push(Cue::Stall(Self::Begin(host, log, never)));
                cues.extend(named.into_iter().chain([replaced]));
            }
            2 => cues.extend(entry.hosts.iter().map(hang).chain([
                Cue::Touch(log),
                wait(7),
                Cue::Stall(Self::IsShared(log)),
                Cue::Probe,
            ])),
            _ => {
                let mut new = world.usable();
                new.retain(|host| !entry.hosts.contains(host));
                new.truncate(3);
                cues.extend(
                    new.iter()
                        .map(|host| Cue::Stall(Self::Begin(*host, log, never))),
                );
                cues.extend([Cue::Order(Order::Move(id, new)), wait(8), Cue::Probe]);
            }
        }
        cues.push(Cue::Stall(Self::End));
        cues
    }

    pub(super) fn take(&self, world: &mut World<'_>) -> Taken {
        match *self {
            Self::Begin(host, log, fault) => {
                let at = world.place(index(host), log);
                world[at].copy.machine.set(fault, Moment(u64::MAX));
            }
            Self::IsNamed(host, log) => {
                let views: Vec<_> = views_of(world, world.cluster().logs[log].copy).collect();
                let mut copies = views.iter().flat_map(|(_, health)| &health.copies);
                if let Some(copy) =
                    copies.find(|copy| copy.host == host && copy.standing != Standing::Stalled)
                {
                    let invariant = "a copy that applies nothing is named (G11)";
                    return Err(Violation::new(invariant, format!("{copy:?}")));
                }
                world.trace.mark("a copy that applied nothing was named");
            }
            Self::IsShared(log) => check_shared_hang(world, log)?,
            Self::IsReplaced(host, log) if should_leave(world, host, log) => {
                return Ok(Err(format!("the stalled copy on host {host} stays")));
            }
            // A move is an entry of the catalog.
            Self::CrashLoop(host, log)
                if should_leave(world, host, log) && !world.catalog_needs(host, host) =>
            {
                let place = world.places[index(host)];
                let driver = world.hosts[place].driver.as_ref();
                if driver.is_some_and(|driver| driver.began.after(UPTIME) <= world.now) {
                    world.trace.mark("a host was in a crash loop");
                    world.switch_off(index(host));
                    world.switch_on(index(host));
                    world.note_disturbance();
                }
                return Ok(Err(format!("host {host} keeps its copy in a crash loop")));
            }
            Self::IsReplaced(..) | Self::CrashLoop(..) => {}
            Self::End => {
                for slot in world.hosts.iter_mut().flat_map(|host| &mut host.slots) {
                    slot.copy.machine.heal();
                }
            }
        }
        Ok(Ok(()))
    }
}

/// Checks the findings on a log whose voters hang until it has no leader, and the readiness of their hosts.
fn check_shared_hang(world: &mut World<'_>, log: usize) -> Result<(), Violation> {
    let id = world.cluster().logs[log].copy;
    for (host, health) in views_of(world, id).collect::<Vec<_>>() {
        let hangs = |host: &NodeId| {
            health
                .copy_on(*host)
                .is_some_and(|copy| copy.trouble == Some(Trouble::Hangs))
        };
        if health.leader.is_some() || health.hosts.iter().filter(|host| hangs(host)).count() < 2 {
            continue;
        }
        world.trace.mark("the copies of a log hung");
        let mut found = health
            .findings
            .iter()
            .filter(|finding| finding.trouble() == Some(&Trouble::Hangs));
        let keeper = &world.driver(world.places[index(host)]).keeper;
        if found.any(|finding| finding.about != Subject::Log(id.log))
            || (hangs(&host) && keeper.excuse(id) != Excuse::Any)
        {
            let what = format!("host {host} finds {:?}", health.findings);
            return Err(Violation::new(
                "a fault of all copies is that of the log (G11)",
                what,
            ));
        }
    }
    Ok(())
}

/// Returns `true` if a log has a copy on `host`, a quorum without it, and a free host.
fn should_leave(world: &World<'_>, host: NodeId, log: usize) -> bool {
    let cluster = world.cluster();
    let can_leave = |entry: &Log| {
        entry.hosts.contains(&host) && (3..world.usable().len()).contains(&entry.hosts.len())
    };
    cluster
        .truth
        .log_of(cluster.logs[log].copy)
        .is_some_and(can_leave)
}
