//! Draws a plan. Each seed enables a different set of faults, with different strengths and limits (swarm testing, Groce et
//! al., ISSTA 2012).

use std::time::Duration;

use quorate_core::Rng;

pub(super) use super::dice::{LEASE_PPM, millis, pick};
use super::strikes::Draw;
use super::{
    Around, Clients, ExtendedPlan, ExtraFaultKind, HOSTS_MAX, MEMBERS_MAX, NetworkMix, Plan,
    bandwidth, catching_up, changes, clocks, damage, deposed, disks, distance, leases, orders,
    outages, promises, renames, repairs, returns, shortage, traps, votes,
};
use crate::{Limits, Moment, Protocol};

/// Settings that are not drawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "each says one thing of a run"
)]
pub struct Options {
    /// Number of voters. `None` draws it.
    pub members: Option<usize>,
    /// Duration of the faults. `None` draws it, about half a minute.
    pub lasts: Option<Duration>,
    /// `true` to corrupt more disks than a cluster can survive.
    pub unsafe_disks: bool,
    /// `true` to change the replication mode of links during the run. The protocol must support that.
    pub directed: bool,
    /// `true` to appoint leaders at critical times, for protocols with appointed leaders.
    pub appointed: bool,
    /// `true` to add learners to some runs. The protocol must support them.
    pub learners: bool,
    /// `true` to change the members in some runs. The protocol must support that.
    pub changes: bool,
    /// `true` to transfer leadership. The protocol must support that.
    pub transfers: bool,
}

impl Options {
    /// Returns the settings with everything enabled that the protocol supports.
    pub fn of<P: Protocol>(self, protocol: &P) -> Self {
        Self {
            directed: protocol.is_directed(),
            appointed: protocol.is_appointed(),
            learners: protocol.has_learners(),
            changes: protocol.changes_members(),
            transfers: protocol.transfers(),
            ..self
        }
    }
}

impl Plan {
    /// Draws the plan of a seed, without the faults that only an [`ExtendedPlan`] has.
    pub fn draw(seed: u64, options: &Options) -> Self {
        ExtendedPlan::draw(seed, options).plan
    }
}

impl ExtendedPlan {
    /// Draws the plan of a seed with faults of all kinds.
    ///
    /// A run with busy clients is short, unless its duration is given. It would take ten times as long as others, and several
    /// short ones find more.
    pub fn draw(seed: u64, options: &Options) -> Self {
        let drawn = Self::draw_once(seed, options);
        let short = drawn.plan.limits.election_timeout * 16;
        let long = Duration::from_nanos(drawn.plan.heals.0) > short;
        if options.lasts.is_some() || !long || !drawn.plan.clients.are_busy() {
            return drawn;
        }
        let options = Options {
            lasts: Some(short),
            ..*options
        };
        Self::draw_once(seed, &options)
    }

    fn draw_once(seed: u64, options: &Options) -> Self {
        let mut plan = usual(seed, options);
        shortage::draw(&mut Rng::new(seed ^ 0x7368_6f72_7400), &mut plan);
        leases::draw(&mut Rng::new(seed ^ 0x6c65_6173_6573), &mut plan);
        let mut dice = Rng::new(seed ^ 0x7472_6170_7300);
        traps::draw(&mut dice, &mut plan, options.transfers);
        renames::draw(&mut Rng::new(seed ^ 0x7265_6e61_6d65), &mut plan);
        deposed::draw(
            &mut Rng::new(seed ^ 0x6465_706f_7365),
            &mut plan,
            options.transfers,
        );
        clocks::draw(&mut Rng::new(seed ^ 0x636c_6f63_6b73), &mut plan);
        // In pull mode, links have timeouts of their own that do not fit long round trips.
        if !options.directed {
            distance::draw(&mut Rng::new(seed ^ 0x6661_7200), &mut plan);
        }
        let extra = returns::draw(&mut Rng::new(seed ^ 0x7265_7475_726e), &mut plan);
        let mut extended = Self { plan, extra };
        let mut rng = Rng::new(seed ^ 0x6f6c_6464_6973_6d00);
        disks::draw(&mut rng, &mut extended, ExtraFaultKind::OldDisk, 24);
        changes::draw(&mut Rng::new(seed ^ 0x6368_616e_6765_8500), &mut extended);
        let mut dice = Rng::new(seed ^ 0x766f_7465_7300);
        votes::draw(&mut dice, &mut extended, options.transfers);
        damage::draw(&mut Rng::new(seed ^ 0x6461_6d61_6765), &mut extended);
        repairs::draw(&mut Rng::new(seed ^ 0x7265_7061_6972), &mut extended);
        damage::draw_dispute(&mut Rng::new(seed ^ 0x6469_7370_7574), &mut extended);
        let mut rng = Rng::new(seed ^ 0x7072_6f6d_6973);
        promises::draw(&mut rng, &mut extended, options.transfers);
        bandwidth::draw(&mut Rng::new(seed ^ 0x6e61_7272_6f77), &mut extended);
        if options.lasts.is_none() {
            // Appointed leaders have no leases, and links add nothing to them.
            if options.transfers && !options.appointed && !options.directed {
                traps::draw_lease_ends(&mut Rng::new(seed ^ 0x6472_6966_7400), &mut extended);
            }
            let mut rng = Rng::new(seed ^ 0x6f75_7461_6765);
            outages::draw(&mut rng, &mut extended, options.learners);
            catching_up::draw(&mut Rng::new(seed ^ 0x6361_7463_6800), &mut extended);
        }
        if options.appointed && extended.extra.is_empty() {
            let mut rng = Rng::new(seed ^ 0x6f6c_6470_7269_6d00);
            disks::draw(&mut rng, &mut extended, ExtraFaultKind::OldPrimaryDisk, 8);
        }
        extended
    }
}

fn usual(seed: u64, options: &Options) -> Plan {
    let mut rng = Rng::new(seed ^ 0x5157_0a7e_0000_0000);
    let voters = match options.members {
        Some(members) => members.clamp(1, MEMBERS_MAX),
        None => *pick(&mut rng, &[1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 5, 6, 7]),
    };
    // With separate random numbers, learners make no other difference to a run.
    let mut dice = Rng::new(seed ^ 0x6c65_6172_6e00);
    let learners = if options.learners && dice.one_in(3) {
        (1 + dice.below(2) as usize).min(MEMBERS_MAX - voters)
    } else {
        0
    };
    let members = voters + learners;
    let mut dice = Rng::new(seed ^ 0x6f72_6465_7273);
    let beside = beside(&mut dice, options.changes, members);
    let (changes, spares) = (beside.changes, beside.spares);
    let lasts = millis(&mut rng, 10_000, 40_000);
    let lasts = options.lasts.unwrap_or(lasts);
    let limits = limits(&mut rng);
    let around = around(&mut rng, &limits);
    let mut faults = Vec::new();
    let mut draw = Draw {
        rng: rng.fork(),
        members: members + spares,
        founders: members,
        voters,
        lasts,
        election_timeout: limits.election_timeout,
        unsafe_disks: options.unsafe_disks,
        directed: options.directed,
        appointed: options.appointed,
    };
    let lost = draw.lost_disks();
    draw.all(&mut faults, &lost);
    orders::draw(
        &mut dice,
        (changes, options.transfers),
        (members + spares, lasts, limits.election_timeout),
        &mut faults,
    );
    faults.sort_by_key(|planned| planned.at);
    let gone = lost.iter().fold(0u16, |gone, member| gone | 1 << member);
    let everybody = (1u16 << (members + spares)) - 1;
    Plan {
        seed,
        members,
        learners,
        spares,
        changes,
        bare: beside.bare,
        lost: gone,
        lease: beside.lease,
        limits,
        around,
        network: network(&mut rng),
        clients: Clients {
            sessions: beside.sessions,
            ..clients(&mut rng)
        },
        faults,
        heals: Moment::START.after(lasts),
        core: match core(&mut rng, (voters, members), &lost) {
            _ if changes => everybody & !gone,
            core => core,
        },
        unsafe_disks: options.unsafe_disks,
    }
}

/// Settings with separate random numbers, so that they do not change other parts of a run.
struct Beside {
    changes: bool,
    spares: usize,
    lease: Option<u32>,
    bare: bool,
    sessions: Option<Duration>,
}

fn beside(dice: &mut Rng, changes: bool, members: usize) -> Beside {
    let changes = changes && dice.one_in(2);
    let spares = if changes {
        1 + dice.below((HOSTS_MAX - members).min(5) as u64) as usize
    } else {
        0
    };
    let lives = [500, 3_000, 60_000].map(Duration::from_millis);
    Beside {
        changes,
        spares,
        lease: dice.one_in(4).then_some(LEASE_PPM),
        bare: changes && dice.one_in(2),
        sessions: dice.one_in(2).then(|| *pick(dice, &lives)),
    }
}

fn limits(rng: &mut Rng) -> Limits {
    let election_timeout = millis(rng, 300, 1_500);
    let window_bytes = *pick(rng, &[1 << 10, 16 << 10, 1 << 20, 64 << 20]);
    let uncommitted_bytes = *pick(rng, &[2u64 << 10, 16 << 10, 1 << 20, 64 << 20]);
    Limits {
        election_timeout,
        heartbeat_interval: election_timeout / *pick(rng, &[3, 4, 5, 8]),
        window_bytes,
        window_messages: *pick(rng, &[1, 1, 3, 64, 4096]),
        gather: !(election_timeout.as_millis()).is_multiple_of(3),
        // A message becomes one record, which must fit into a segment.
        message_bytes: *pick(rng, &[1 << 10, 4 << 10, 16 << 10]),
        uncommitted_bytes,
        log_bytes: (*pick(rng, &[8u64 << 10, 64 << 10, 1 << 20, 1 << 30]))
            .max(2 * uncommitted_bytes),
        reads: *pick(rng, &[2, 64, 65_536]),
    }
}

fn around(rng: &mut Rng, limits: &Limits) -> Around {
    let fast = rng.one_in(2);
    let in_step = rng.one_in(4);
    Around {
        request_timeout: millis(rng, 1_000, 6_000),
        retry_interval: millis(rng, 100, 1_500),
        pending_max: *pick(rng, &[4, 64, 65_536]),
        pending_bytes: *pick(rng, &[4 << 10, 64 << 20]),
        backlog_bytes: *pick(rng, &[2 << 10, 64 << 20]),
        // A batch with its headers must fit into the limit for uncommitted entries.
        batch_bytes: (*pick(rng, &[64u64, 1 << 10, 16 << 10])).min(limits.uncommitted_bytes / 4),
        // The log keeps the entries of two snapshot intervals.
        snapshot_every: (*pick(rng, &[1u64 << 10, 4 << 10, 16 << 10, 1 << 20, 64 << 20]))
            .min(limits.log_bytes / 8),
        chunk_bytes: *pick(rng, &[512, 4 << 10, 256 << 10]),
        apply_bytes: *pick(rng, &[1, 512, 1 << 20]),
        timer_grain: if in_step {
            millis(rng, 5, 50)
        } else {
            Duration::from_nanos(1)
        },
        in_step,
        sync: if fast {
            (Duration::from_micros(50), Duration::from_micros(500))
        } else {
            (Duration::from_millis(1), Duration::from_millis(20))
        },
        told_late: if rng.one_in(2) {
            Duration::from_micros(10)
        } else {
            millis(rng, 1, 60)
        },
        short_reads: rng.one_in(4),
    }
}

fn network(rng: &mut Rng) -> NetworkMix {
    let least = Duration::from_micros(50 + rng.below(2_000));
    NetworkMix {
        delay: (least, least + Duration::from_micros(rng.below(10_000))),
        ordered: rng.one_in(2),
    }
}

fn clients(rng: &mut Rng) -> Clients {
    Clients {
        count: 1 + rng.below(6),
        think: millis(rng, 10, 400),
        patience: millis(rng, 2_000, 10_000),
        retries: rng.below(4) as u32,
        sessions: None,
    }
}

/// Draws the members that are healed: all of them, or a bare majority of the voters. Members with lost disks are never
/// included.
fn core(rng: &mut Rng, (voters, members): (usize, usize), lost: &[usize]) -> u16 {
    let everybody = (1u16 << members) - 1;
    let sound = lost
        .iter()
        .fold(everybody, |sound, member| sound & !(1 << member));
    if rng.one_in(2) {
        return sound;
    }
    let voting = (1u16 << voters) - 1;
    let mut core = sound;
    while (core & voting).count_ones() as usize > voters / 2 + 1 {
        core &= !(1 << rng.below(voters as u64));
    }
    for learner in voters..members {
        core &= !((rng.below(2) << learner) as u16);
    }
    core
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Fault;

    #[test]
    fn a_seed_names_a_plan() {
        let options = Options::default();
        let text = |seed| format!("{:?}", Plan::draw(seed, &options));
        assert_eq!(text(7), text(7));
        assert_ne!(text(7), text(8));
    }

    #[test]
    fn each_class_of_faults_is_off_in_about_half_the_seeds() {
        let mut on: BTreeMap<&str, u32> = BTreeMap::new();
        for seed in 0..1_000 {
            let options = Options {
                directed: true,
                appointed: true,
                changes: true,
                transfers: true,
                ..Options::default()
            };
            let ExtendedPlan { plan, extra } = ExtendedPlan::draw(seed, &options);
            let usual = plan.faults.iter().map(|one| one.fault.class());
            let mut classes: Vec<_> = usual.collect();
            classes.extend(extra.iter().map(|one| one.kind.class()));
            classes.sort_unstable();
            classes.dedup();
            for class in classes {
                *on.entry(class).or_default() += 1;
            }
        }
        assert_eq!(on.len(), 32, "{on:?}");
        let floors = BTreeMap::from([
            ("decay", 250),
            ("wipe", 90),
            ("narrow links", 190),
            ("returns with less", 40),
            ("old disk", 10),
            ("large state", 30),
            ("all voters replaced", 15),
            ("leader cut off from voters", 15),
            ("damaged state", 55),
            ("damaged records", 20),
            ("damage on most members", 20),
        ]);
        for (class, seeds) in &on {
            // A sequence replaces the usual faults in about a fifth of the runs.
            let floor = floors.get(class).copied().unwrap_or(351);
            assert!((floor..650).contains(seeds), "{class} of 1000 in {on:?}");
        }
    }

    #[test]
    fn a_majority_of_disks_is_never_lost_and_is_healed_in_the_end() {
        for seed in 0..2_000 {
            let options = Options {
                learners: true,
                ..Options::default()
            };
            let plan = Plan::draw(seed, &options);
            let lost = plan.faults.iter().filter_map(|one| match one.fault {
                Fault::Decay { member, .. } | Fault::Wipe(member) => Some(1u16 << member),
                _ => None,
            });
            let lost = lost.fold(0, |all, one| all | one);
            assert_eq!(plan.core & lost, 0, "{seed}");
            let voting = plan.core & ((1 << plan.voters()) - 1);
            assert!(voting.count_ones() as usize > plan.voters() / 2, "{seed}");
        }
    }
}
