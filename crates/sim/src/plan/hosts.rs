//! Draws runs of hosts that each have several logs on one disk and one network.

use std::time::Duration;

use quorate_core::{ReplicationMode, Rng};

use super::dice::{millis, pick};
use super::strikes::Draw;
use super::{Act, Blow, Planned, cut};
use crate::{ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, HistoryFault, Moment, Options, Plan};

/// Fault of a host with several logs, or of one of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostFault {
    /// On all hosts, some disk calls of starts, copies, repairs, removals and imports fail, or end
    /// the process or the host.
    Aimed,
    /// The log is closed, and opened again within the duration of the fault.
    Close,
    /// The log stays closed here and on this other host until the other logs have served after the
    /// faults, with or without a quorum on the rest.
    Stall(usize),
    /// The log is exported, removed, and imported from the copy.
    ExportAndImport,
    /// The leader adds the host to the log as a voter, or removes it.
    ChangeMembers,
    /// The log is removed, and opened again.
    Remove,
    /// The log is removed on all hosts, and founded again. This host may be down and miss that.
    RemoveEverywhere,
    /// The log ends, and is repaired as after a wrong state.
    Halt,
    /// The host restarts with a damaged file of the log.
    DamageLog,
    /// The host restarts with a damaged file of the shared journal.
    DamageJournal,
    /// The host restarts with damaged records of one log, often its last ones.
    DamageRecord,
    /// The shared journal is damaged while the host runs.
    DamageRunningJournal,
    /// The host restarts without the files of the shared journal.
    LoseJournal,
}

pub(super) enum Drawn {
    Usual(Fault),
    Extra(ExtraFaultKind),
}

use Drawn::{Extra, Usual};

/// Generator of one kind of fault.
pub(super) type Class = fn(&mut Generator) -> Drawn;

pub(super) struct Generator {
    pub(super) draw: Draw,
    /// Host that loses most data, so that the logs keep a majority.
    victim: usize,
}

/// Faults that logs on a host meet in another way than a single log does.
const OF_HOSTS: &[Class] = &[
    |it| Usual(Fault::Kill(it.draw.member())),
    |it| Usual(it.draw.power_loss()),
    Generator::in_call,
    Generator::disk_full,
    Generator::cut,
    Generator::bad_links,
    |it| Usual(Fault::Pause(it.draw.member())),
    |it| Usual(it.draw.jump()),
    |it| it.anywhere(HostFault::Close),
    Generator::stall,
    |it| it.anywhere(HostFault::ExportAndImport),
    |it| it.anywhere(HostFault::ChangeMembers),
    |it| it.loss(HostFault::Remove),
    |it| it.loss(HostFault::RemoveEverywhere),
    |it| it.loss(HostFault::Halt),
    |it| it.loss(HostFault::DamageLog),
    |it| it.loss(HostFault::DamageJournal),
    |it| it.loss(HostFault::DamageRecord),
    |it| it.loss(HostFault::DamageRunningJournal),
    |it| it.loss(HostFault::LoseJournal),
    |it| it.directory(HistoryFault::Lose),
];

/// Faults of the other families of plans.
const OF_LOGS: &[Class] = &[
    |it| Usual(it.draw.weather()),
    |it| Usual(it.draw.cut()),
    |it| Usual(it.draw.slow_link()),
    |it| Usual(it.draw.half_open()),
    |it| Usual(it.draw.crash_in_recovery()),
    |it| Usual(it.draw.drift()),
    |it| Usual(it.draw.slow_disk()),
    |it| Usual(Fault::Promote(it.draw.member())),
    |it| Usual(Fault::Snapshot(it.draw.member())),
    Generator::blow,
    Generator::order,
    Generator::direct,
    Generator::burst,
    |_| {
        Extra(ExtraFaultKind::NarrowLinks {
            bytes_per_second: 100_000,
        })
    },
    |it| it.directory(HistoryFault::Down),
    |it| it.directory(HistoryFault::Lose),
    |it| it.directory(HistoryFault::Return),
    |it| it.directory(HistoryFault::OlderCopy),
    |it| it.directory(|_| HistoryFault::LoseAll),
];

impl ExtendedPlan {
    /// Draws the plan of a seed for hosts with several logs.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn draw_for_hosts(seed: u64, options: &Options) -> Self {
        let mut rng = Rng::new(seed ^ 0x68_6f73_7473);
        let mut extended = Self::from(settings(&mut rng, seed, options));
        let lasts = Duration::from_nanos(extended.plan.heals.0);
        let mut generator = Generator::new(&mut rng, &extended.plan, extended.plan.members);
        // Without faults, no leader may change.
        if rng.one_in(20) {
            return extended;
        }
        let mut classes = some(&mut rng, OF_HOSTS);
        if rng.one_in(3) {
            classes.push(|it| it.anywhere(HostFault::Close));
        } else {
            classes.push(Generator::in_call);
            let (member, log, fault) = (0, 0, HostFault::Aimed);
            let kind = ExtraFaultKind::Host { member, log, fault };
            extended
                .extra
                .push(ExtraFault::new(Moment::START, lasts, kind));
        }
        generator.scatter(&classes, &mut extended);
        if rng.one_in(2) {
            generator.scatter(&some(&mut rng, OF_LOGS), &mut extended);
        }
        extended.plan.faults.sort_by_key(|planned| planned.at);
        extended.extra.sort_by_key(|fault| fault.at);
        extended
    }
}

/// Draws the kinds of faults of one run. With few, they meet each other more often.
pub(super) fn some(rng: &mut Rng, all: &[Class]) -> Vec<Class> {
    let rarity = 2 + rng.below(4);
    all.iter().copied().filter(|_| rng.one_in(rarity)).collect()
}

/// Draws a plan without faults.
pub(super) fn settings(rng: &mut Rng, seed: u64, options: &Options) -> Plan {
    let hosts = *pick(rng, &[3, 3, 3, 4, 4, 5]);
    let lasts = Duration::from_secs(5 + rng.below(8));
    let lasts = options.lasts.unwrap_or(lasts);
    let options = Options {
        members: Some(options.members.unwrap_or(hosts)),
        lasts: Some(lasts),
        ..Options::default()
    };
    let mut plan = Plan::draw(seed, &options);
    plan.faults.clear();
    (plan.heals, plan.core) = (Moment::START.after(lasts), (1 << plan.members) - 1);
    plan.lost = 0;
    let (limits, around) = (&mut plan.limits, &mut plan.around);
    limits.election_timeout = Duration::from_millis(400 + rng.below(400));
    limits.heartbeat_interval = limits.election_timeout / 3;
    (limits.log_bytes, limits.uncommitted_bytes) = (512 << (10 + rng.below(2)), 16 << 10);
    (around.pending_bytes, around.backlog_bytes) = (16 << 10, 64 << 10);
    around.snapshot_every = *pick(rng, &[4 << 10, 32 << 10, 1 << 20]);
    around.chunk_bytes = around.chunk_bytes.max(4 << 10);
    around.request_timeout = Duration::from_secs(2);
    around.retry_interval = Duration::from_millis(500);
    let mut longest = || Duration::from_millis(*pick(rng, &[1, 5, 20]));
    around.sync = (Duration::from_micros(100), longest());
    plan.network.delay = (Duration::from_micros(100), longest());
    plan.clients.patience = Duration::from_millis(2_500);
    plan
}

impl Generator {
    pub(super) fn new(rng: &mut Rng, plan: &Plan, hosts: usize) -> Self {
        Self {
            victim: rng.below(hosts as u64) as usize,
            draw: Draw {
                rng: rng.fork(),
                members: hosts,
                founders: hosts,
                voters: hosts,
                lasts: Duration::from_nanos(plan.heals.0),
                election_timeout: plan.limits.election_timeout,
                unsafe_disks: false,
                directed: true,
                appointed: true,
            },
        }
    }

    /// Adds faults of these kinds, more than one a second.
    pub(super) fn scatter(&mut self, classes: &[Class], extended: &mut ExtendedPlan) {
        let mut at = Moment::START.after(millis(&mut self.draw.rng, 0, 2_000));
        while at < extended.plan.heals && !classes.is_empty() {
            let drawn = pick(&mut self.draw.rng, classes)(self);
            let longest = match drawn {
                Usual(Fault::DiskFull { .. }) => 4_000,
                Usual(Fault::Kill(_) | Fault::PowerLoss { .. }) | Extra(_) => {
                    *pick(&mut self.draw.rng, &[10, 300, 3_000])
                }
                Usual(_) => 3_000,
            };
            let lasts = millis(&mut self.draw.rng, longest / 4, longest);
            match drawn {
                Usual(fault) => extended.plan.faults.push(Planned { at, lasts, fault }),
                Extra(kind) => extended.extra.push(ExtraFault::new(at, lasts, kind)),
            }
            at = at.after(
                self.draw
                    .rng
                    .duration(Duration::ZERO, Duration::from_millis(1_500)),
            );
        }
    }

    fn on(&mut self, member: usize, fault: HostFault) -> Drawn {
        let log = self.draw.rng.below(12) as usize;
        Extra(ExtraFaultKind::Host { member, log, fault })
    }

    fn anywhere(&mut self, fault: HostFault) -> Drawn {
        let member = self.draw.member();
        self.on(member, fault)
    }

    fn loser(&mut self) -> usize {
        let any = self.draw.member();
        if self.draw.rng.one_in(4) {
            any
        } else {
            self.victim
        }
    }

    fn loss(&mut self, fault: HostFault) -> Drawn {
        let member = self.loser();
        self.on(member, fault)
    }

    fn directory(&mut self, fault: fn(usize) -> HistoryFault) -> Drawn {
        Extra(ExtraFaultKind::History(fault(self.loser())))
    }

    fn stall(&mut self) -> Drawn {
        let other = self.draw.member();
        self.anywhere(HostFault::Stall(other))
    }

    pub(super) fn in_call(&mut self) -> Drawn {
        let (member, survival) = (self.draw.member(), self.draw.survival());
        let call = 1 + self.draw.rng.below(40);
        Usual(if self.draw.rng.one_in(3) {
            Fault::DiskError { member, call }
        } else {
            Fault::CrashInCall {
                member,
                call,
                survival,
            }
        })
    }

    pub(super) fn disk_full(&mut self) -> Drawn {
        let most = *pick(&mut self.draw.rng, &[2, 20_000, 100_000]);
        let (member, spare) = (self.draw.member(), self.draw.rng.below(most));
        Usual(Fault::DiskFull { member, spare })
    }

    pub(super) fn cut(&mut self) -> Drawn {
        let (from, to) = (self.draw.member(), self.draw.member());
        Usual(if self.draw.rng.one_in(4) {
            Fault::HalfOpen { from, to }
        } else {
            cut(&[from], &[to])
        })
    }

    pub(super) fn bad_links(&mut self) -> Drawn {
        let per_mille = *pick(&mut self.draw.rng, &[50, 250]);
        Usual(Fault::Weather {
            lost: per_mille,
            doubled: 0,
            late: per_mille,
            late_by: Duration::from_secs(1),
            slow: Duration::ZERO,
        })
    }

    pub(super) fn blow(&mut self) -> Drawn {
        let blows = [
            Blow::Kill,
            Blow::Pause,
            Blow::CutOff,
            Blow::Deaf,
            Blow::Mute,
        ];
        Usual(Fault::Leader(*pick(&mut self.draw.rng, &blows)))
    }

    fn order(&mut self) -> Drawn {
        let (to, rng) = (Some(self.draw.member()), &mut self.draw.rng);
        let (act, dice) = (*pick(rng, &Act::ALL), rng.next());
        Usual(if rng.one_in(3) {
            Fault::Transfer { to, dice }
        } else {
            Fault::Change { act, dice }
        })
    }

    fn direct(&mut self) -> Drawn {
        let member = self.draw.member();
        let direction = *pick(&mut self.draw.rng, &ReplicationMode::ALL);
        Usual(Fault::Direct { member, direction })
    }

    fn burst(&mut self) -> Drawn {
        let (member, count) = (self.draw.member(), 5 + self.draw.rng.below(60));
        Usual(Fault::Burst { count, member })
    }
}
