//! Draws runs of a cluster: faults and orders at random, and scenes after it has healed.

use std::time::Duration;

use quorate_core::Rng;

use super::dice::{millis, pick};
use super::hosts::{Class, Drawn::Usual, Generator, settings, some};
use crate::{ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, HostFault, Moment, Options};

/// Order or fault in a cluster. Members count from zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterFault {
    /// An operator creates the log that this seed draws.
    Create(u64),
    /// An operator gives the order that this seed draws.
    Order(u64),
    /// A further host is started.
    Join(usize),
    /// A host stops for good.
    Die(usize),
    /// A host stops, and starts with an empty disk at the end.
    Lose(usize),
    /// A host restarts at another address.
    NewAddress(usize),
    /// A host restarts, and its disk is copied for [`Scene::OlderCopy`].
    CopyDisk(usize),
    /// This follows once the cluster has met its goals.
    Scene(Scene),
    /// The state machines of a host apply their commands seconds late.
    SlowApply(usize),
    /// The state machines of a host hang in their next commands.
    HangingApply(usize),
    /// A host restores the log that this seed draws, often in place of another. It may die meanwhile.
    Restore(u64),
    /// An operator gives a log the policy that this seed draws. Only for `protocols::SWITCHES`.
    Switch(u64),
    /// Many scenes that overlap take the place of the single [`ClusterFault::Scene`].
    Overlap,
    /// The actions of keepers begin and end after the delays that this seed draws.
    Delays(u64),
}

/// Event in a cluster that has met its goals. It has to meet them again afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scene {
    /// All hosts restart in turn. Nothing may move.
    Restarts,
    /// A third of the hosts is cut off for long. Nothing may move.
    Outage,
    /// A host dies, and another one may be started. Or its disk is full for long.
    Death,
    /// An operator gives orders while a host is down.
    HostDown,
    /// All hosts restart, but for a majority of the voters of the catalog. Logs have to serve.
    NoCatalog,
    /// All seeds come back empty. They must not found a second cluster.
    LostSeeds,
    /// A host is drained while one link is cut.
    CutLink,
    /// A log moves to hosts that are slow to load it. The move must not be undone.
    SlowMove,
    /// Right after a move, only a majority of the new hosts runs. The log has to serve.
    StopAfterMove,
    /// A host starts on an older copy of its disk.
    OlderCopy,
    /// The logs leave the seeds, which then all start on older copies of their disks.
    OlderSeeds,
    /// All further hosts are started within three seconds.
    Growth,
    /// Copies hang, apply nothing, or are in a crash loop. They have to be named and replaced.
    Stall,
    /// Each host stops that says that it may. No log may stop with it.
    PlannedStops,
}

const SCENES: [Scene; 14] = [
    Scene::Restarts,
    Scene::Outage,
    Scene::Death,
    Scene::HostDown,
    Scene::NoCatalog,
    Scene::LostSeeds,
    Scene::CutLink,
    Scene::SlowMove,
    Scene::StopAfterMove,
    Scene::OlderCopy,
    Scene::OlderSeeds,
    Scene::Growth,
    Scene::Stall,
    Scene::PlannedStops,
];

/// Faults of hosts and links. None of them loses data.
const CLASSES: &[Class] = &[
    |it| Usual(Fault::Kill(it.draw.member())),
    |it| Usual(it.draw.power_loss()),
    |it| Usual(Fault::Pause(it.draw.member())),
    |it| Usual(it.draw.cut()),
    |it| Usual(it.draw.jump()),
    |it| Usual(it.draw.slow_link()),
    |it| Usual(it.draw.slow_disk()),
    |it| Usual(Fault::Snapshot(it.draw.member())),
    Generator::in_call,
    Generator::disk_full,
    Generator::cut,
    Generator::bad_links,
    Generator::blow,
];

/// Time in which seeds found their cluster, in milliseconds.
const FOUNDING: u64 = 6_500;

/// Returns `true` if the scenes of a seed overlap, and its keepers have delays.
const fn overlaps(seed: u64) -> bool {
    // The others have a single scene, which can expect more: for example, that nothing moves.
    !seed.is_multiple_of(3)
}

impl ExtendedPlan {
    /// Draws the plan of a seed for a cluster.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn draw_for_cluster(seed: u64, options: &Options) -> Self {
        let mut rng = Rng::new(seed ^ 0x63_6c75_7374_6572);
        let scene = *pick(&mut rng, &SCENES);
        if scene == Scene::Growth && rng.one_in(6) && !overlaps(seed) {
            return Self::of_growth(seed, 13, 16);
        }
        let members = match scene {
            Scene::OlderCopy if rng.one_in(2) => 1,
            Scene::OlderSeeds => 3,
            Scene::CutLink | Scene::Outage => 6,
            Scene::Stall | Scene::PlannedStops => *pick(&mut rng, &[3, 4, 5]),
            _ => *pick(&mut rng, &[1, 3, 3, 4, 5, 6]),
        };
        let lasts = Duration::from_secs(12 + rng.below(12));
        let options = Options {
            members: options.members.or(Some(members)),
            lasts: options.lasts.or(Some(lasts)),
            ..Options::default()
        };
        let mut this = Self::from(settings(&mut rng, seed, &options));
        let members = this.plan.members;
        this.plan.spares = rng.below(3) as usize + 4usize.saturating_sub(members);
        this.add(Moment::START, ClusterFault::Scene(scene));
        for _ in 0..2 + rng.below(4) {
            let at = this.draw_time(&mut rng, 4);
            this.add(at, ClusterFault::Create(rng.next()));
        }
        // Some clusters stay as they began, so that a scene can meet a sole voter.
        if !rng.one_in(if members == 1 || scene == Scene::OlderSeeds {
            2
        } else {
            10
        }) {
            this.add_storm(&mut rng);
        }
        if overlaps(seed) {
            this.add(Moment::START, ClusterFault::Overlap);
            this.add(Moment::START, ClusterFault::Delays(rng.next()));
        }
        this.plan.faults.sort_by_key(|planned| planned.at);
        this.extra.sort_by_key(|fault| fault.at);
        this
    }

    /// Draws the plan of a seed for a cluster whose logs change their protocols.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn draw_for_switches(seed: u64, options: &Options) -> Self {
        let mut rng = Rng::new(seed ^ 0x7377_6974_6368);
        let options = Options {
            members: options
                .members
                .or(Some(*pick(&mut rng, &[1, 3, 3, 3, 3, 4, 5]))),
            lasts: options
                .lasts
                .or(Some(Duration::from_secs(12 + rng.below(10)))),
            ..Options::default()
        };
        let mut this = Self::from(settings(&mut rng, seed, &options));
        this.plan.spares = rng.below(2) as usize + 4usize.saturating_sub(this.plan.members);
        // Scenes take most of the time of a run, and no log is sealed in them.
        match rng.below(8) {
            0 => this.add(Moment::START, ClusterFault::Scene(*pick(&mut rng, &SCENES))),
            1 => this.add(Moment::START, ClusterFault::Scene(Scene::OlderCopy)),
            _ => {}
        }
        for _ in 0..=rng.below(2) {
            let at = this.draw_time(&mut rng, 16);
            this.add(at, ClusterFault::Create(rng.next()));
        }
        for _ in 0..4 + rng.below(16) {
            let at = this.draw_time(&mut rng, 1);
            this.add(at, ClusterFault::Switch(rng.next()));
        }
        // A seal begins only while all voters are live, so some runs have only the aimed faults.
        if !rng.one_in(3) {
            this.add_storm(&mut rng);
        }
        this.plan.faults.sort_by_key(|planned| planned.at);
        this.extra.sort_by_key(|fault| fault.at);
        this
    }

    /// Returns `true` if logs change their protocols in this run, and no host is made too slow
    /// for busy clients. The cluster rightly gives up a move to such a host.
    pub(crate) fn has_busy_clients(&self) -> bool {
        let mut kinds = self.extra.iter().map(|fault| &fault.kind);
        let slow = ExtraFaultKind::Cluster(ClusterFault::Scene(Scene::SlowMove));
        kinds.clone().all(|kind| *kind != slow)
            && kinds.any(|kind| matches!(kind, ExtraFaultKind::Cluster(ClusterFault::Switch(_))))
    }

    /// Returns the plan in which three hosts with this many `logs` grow to this many `hosts` at
    /// once, at most 64. If they are more than [`HOSTS_MAX`](crate::HOSTS_MAX), at most 1.2 times
    /// the copies may move that have to.
    pub fn of_growth(seed: u64, hosts: usize, logs: usize) -> Self {
        let options = Options {
            members: Some(3),
            lasts: Some(Duration::from_millis(2 * FOUNDING)),
            ..Options::default()
        };
        let mut rng = Rng::new(seed ^ 0x6772_6f77);
        let mut this = Self::from(settings(&mut rng, seed, &options));
        this.plan.spares = hosts.clamp(3, 64) - 3;
        this.add(Moment::START, ClusterFault::Scene(Scene::Growth));
        for _ in 0..logs {
            let at = this.draw_time(&mut rng, 1);
            this.add(at, ClusterFault::Create(rng.next()));
        }
        this
    }

    fn add(&mut self, at: Moment, fault: ClusterFault) {
        let (lasts, kind) = (
            Duration::from_millis(at.0 % 3_000),
            ExtraFaultKind::Cluster(fault),
        );
        self.extra.push(ExtraFault::new(at, lasts, kind));
    }

    /// Draws a time in the first `part` of that between the founding and the end of the faults.
    fn draw_time(&self, rng: &mut Rng, part: u64) -> Moment {
        let rest = (self.plan.heals.0 / 1_000_000).saturating_sub(FOUNDING);
        Moment::START.after(millis(rng, FOUNDING, FOUNDING + rest / part))
    }

    fn add_storm(&mut self, rng: &mut Rng) {
        let (members, hosts) = (self.plan.members, self.plan.hosts());
        let mut generator = Generator::new(rng, &self.plan, hosts);
        generator.scatter(&some(rng, CLASSES), self);
        let spares_founding = rng.one_in(2);
        if spares_founding {
            // Faults would keep many clusters from their founding.
            self.plan.faults.retain(|it| it.at.0 > FOUNDING * 1_000_000);
        } else if rng.one_in(2) {
            let (member, log, fault) = (0, 0, HostFault::Aimed);
            let (at, kind) = (
                self.draw_time(rng, 2),
                ExtraFaultKind::Host { member, log, fault },
            );
            self.extra
                .push(ExtraFault::new(at, Duration::from_secs(8), kind));
        }
        let mut faults: Vec<_> = (members..hosts).map(ClusterFault::Join).collect();
        faults.truncate(1 + rng.below(hosts as u64) as usize);
        for _ in 0..rng.below(16) {
            let order = if rng.one_in(6) {
                ClusterFault::Create
            } else {
                ClusterFault::Order
            };
            faults.push(order(rng.next()));
        }
        // A sole seed that nobody reaches would found a second cluster. That is a stated limit.
        let victim = (rng.below(hosts as u64) as usize).max(usize::from(members == 1));
        faults.extend(match rng.below(8) {
            0 => vec![ClusterFault::Die(victim)],
            1 => vec![ClusterFault::Lose(victim)],
            2 => vec![ClusterFault::Lose(victim); 2],
            3 => vec![ClusterFault::NewAddress(victim)],
            4 | 5 => vec![ClusterFault::CopyDisk(victim)],
            _ => Vec::new(),
        });
        let slow = rng.below(hosts as u64) as usize;
        faults.extend(match rng.below(8) {
            0 => Some(ClusterFault::SlowApply(slow)),
            1 => Some(ClusterFault::HangingApply(slow)),
            _ => None,
        });
        for fault in faults {
            let at = self.draw_time(rng, 1);
            self.add(at, fault);
        }
        for _ in 0..rng.below(4).saturating_sub(1) {
            let at = self.draw_time(rng, 1);
            self.add(at, ClusterFault::Restore(rng.next()));
        }
    }
}
