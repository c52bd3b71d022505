//! Faults of the runs with several directories for each member.

use std::time::Duration;

use quorate_core::Rng;

use crate::{
    Cluster, ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, Guarantee, Moment, Options, Plan,
    Protocol, Rot,
};

/// First of the seeds that all have a [`HistoryFault`]. Below it, every seventh has.
pub const HISTORY_SEEDS: u64 = 1_000_000_000_000;

/// Fault of a run in which a member can have several directories. Members count from zero.
///
/// With one of these in the plan, messages travel over connections that the members have accepted.
/// Faults that change a disk behind their backs are skipped then, such as [`Fault::Wipe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HistoryFault {
    /// The member does not run. At the beginning of a run, it is a late founder.
    Down(usize),
    /// The process or the host ends during the disk call of this number, counted from now.
    CrashInCall(usize, u64),
    /// Two members cannot reach each other.
    Cut(usize, usize),
    /// The member stops, and starts on an empty directory at the end.
    Lose(usize),
    /// The same, but it starts without `--repair` until it is refused. This needs members that have
    /// all met it, because others would let it vote.
    LoseWithoutRepair(usize),
    /// The same for all members, which then found another cluster.
    LoseAll,
    /// The member stops, and starts at the end on a directory that it had before.
    Return(usize),
    /// The directory is copied, and the member restarts. At the end it starts on the copy, if all
    /// others have met a later start. Otherwise nobody could notice it.
    OlderCopy(usize),
    /// The process freezes, and another one starts on an empty directory. At the end both run.
    Freeze(usize),
    /// A second process starts on an empty directory, beside the first.
    Duplicate(usize),
    /// The host restarts with a damaged file.
    Damage(usize, Rot),
    /// The member starts once with a wall clock that is an hour ahead.
    ClockAhead(usize),
    /// An operator tells the member to found with a majority, if no cluster was ever founded.
    Found(usize),
}

impl Plan {
    /// Returns `true` if the members of a run with such faults start with `--repair`.
    pub(crate) fn allows_repairs(&self) -> bool {
        !Rng::new(self.seed ^ 0x7265_7061_6972).one_in(5)
    }

    /// Returns the settings of its members. Their quorums are majorities, as those of the server are,
    /// unless four or more run Multi-Paxos. Those may have unequal quorums that do without one member.
    pub(crate) fn cluster_with_repairs(&self, protocol: &impl Protocol) -> Cluster {
        let mut cluster = self.cluster();
        cluster.changes = self.voters() < 4 || protocol.rules(&cluster).chained;
        if !cluster.changes {
            cluster.left = self.voters() - 1;
        }
        cluster
    }
}

impl ExtendedPlan {
    /// Draws the plan of a seed for `protocol`: as [`Self::draw`] does, or one with
    /// [`HistoryFault`]s if the protocol readmits members and never loses a committed entry.
    pub fn draw_for<P: Protocol>(protocol: &P, seed: u64, options: &Options) -> Self {
        let options = options.of(protocol);
        if (seed % 7 == 6 || seed >= HISTORY_SEEDS) && protocol.readmits() {
            let drawn = draw(seed, &options);
            if protocol.guarantee(&drawn.plan.cluster_with_repairs(protocol)) == Guarantee::Kept {
                return drawn;
            }
        }
        Self::draw(seed, &options)
    }

    /// Returns `true` if the plan has a [`HistoryFault`].
    pub(crate) fn has_histories(&self) -> bool {
        let mut kinds = self.extra.iter().map(|fault| &fault.kind);
        kinds.any(|kind| matches!(kind, ExtraFaultKind::History(_)))
    }
}

fn draw(seed: u64, options: &Options) -> ExtendedPlan {
    let mut rng = Rng::new(seed ^ 0x6869_7374_6f72);
    let drawn = [1, 2, 3, 3, 3, 3, 3, 4, 5, 5][rng.below(10) as usize];
    let options = Options {
        members: options.members.or(Some(drawn)),
        lasts: options
            .lasts
            .or(Some(Duration::from_secs(20 + rng.below(20)))),
        directed: options.directed,
        appointed: options.appointed,
        transfers: options.transfers,
        ..Options::default()
    };
    let mut plan = Plan::draw(seed, &options);
    // One run in three keeps the usual faults. In the others, those below meet each other more often.
    let is_mixed = Rng::new(seed ^ 0x6d69_7865_6400).one_in(3);
    let loses = |fault: &Fault| matches!(fault, Fault::Decay { .. } | Fault::Wipe(_));
    plan.faults
        .retain(|planned| is_mixed && !loses(&planned.fault));
    (plan.lost, plan.core) = (0, (1 << plan.members) - 1);
    let mut extended = ExtendedPlan::from(plan);
    extended.extra = draw_faults(rng, &extended.plan);
    extended
}

fn draw_faults(mut rng: Rng, plan: &Plan) -> Vec<ExtraFault> {
    let mut extra = Vec::new();
    let member = |rng: &mut Rng| rng.below(plan.members as u64) as usize;
    // Most faults strike one member, so that they meet what the others have left.
    let victim = member(&mut rng);
    // Without its file `history`, a directory passes for one of an older release. Its peers tell it
    // the id again, but a sole member draws a new one.
    let rots = &[Rot::Flip, Rot::Zeros, Rot::Lost][..=plan.members.min(2)];
    let (founding, later) = (rng.below(4), 1 + rng.below(8));
    for nth in 0..founding + later {
        let one = if rng.one_in(2) {
            victim
        } else {
            member(&mut rng)
        };
        let is_early = nth < founding;
        // Without `--repair`, a lost disk can cost writes.
        let kinds = if is_early || !plan.allows_repairs() {
            6
        } else {
            22
        };
        let fault = match rng.below(kinds) {
            0 | 1 => HistoryFault::Down(one),
            2 | 3 => HistoryFault::Cut(one, member(&mut rng)),
            4 => HistoryFault::CrashInCall(one, 1 + rng.below(80)),
            5 => HistoryFault::Found(one),
            6..=9 => HistoryFault::Lose(one),
            10..=13 => HistoryFault::Return(one),
            15 => HistoryFault::LoseAll,
            16 | 17 => HistoryFault::OlderCopy(one),
            18 => HistoryFault::Freeze(one),
            14 | 19 => HistoryFault::Duplicate(one),
            20 => HistoryFault::ClockAhead(one),
            _ => HistoryFault::Damage(one, rots[rng.below(rots.len() as u64) as usize]),
        };
        let at = match fault {
            HistoryFault::Found(_) if is_early => rng.below(3_000_000_000),
            _ if is_early => rng.below(2) * rng.below(1_000_000_000),
            _ => rng.below(plan.heals.0),
        };
        let longest = Duration::from_secs([1, 8][rng.below(2) as usize]);
        let lasts = rng.duration(Duration::from_millis(10), longest);
        extra.push(ExtraFault::new(
            Moment(at),
            lasts,
            ExtraFaultKind::History(fault),
        ));
    }
    if plan.allows_repairs() && rng.one_in(4) {
        let at = Moment(rng.below(plan.heals.0 / 2));
        extra.extend(unmet_successor(at, victim, member(&mut rng), plan.members));
    }
    if plan.allows_repairs() && plan.members > 2 && rng.one_in(4) {
        let at = Moment(rng.below(plan.heals.0 / 2));
        extra.extend(damaged_successor(at, victim, &mut rng));
    }
    if plan.allows_repairs() && rng.one_in(3) {
        let at = Moment(plan.heals.0 / 8 + rng.below(plan.heals.0 / 2));
        extra.extend(lonely_start(at, victim, plan.members, rng.one_in(2)));
    }
    extra.sort_by_key(|fault| fault.at);
    extra
}

/// Returns faults by which a new disk of `victim` loses a file, perhaps before it is readmitted.
fn damaged_successor(at: Moment, victim: usize, rng: &mut Rng) -> [ExtraFault; 2] {
    let lasts = Duration::from_millis(10);
    let later = at.after(rng.duration(lasts * 20, lasts * 200));
    let faults = [
        (at, HistoryFault::Lose(victim)),
        (later, HistoryFault::Damage(victim, Rot::Lost)),
    ];
    faults.map(|(at, it)| ExtraFault::new(at, lasts, ExtraFaultKind::History(it)))
}

/// Returns faults after which `victim` runs and restarts for a while before it meets its cluster: on
/// an empty directory, or on an older copy.
fn lonely_start(
    at: Moment,
    victim: usize,
    members: usize,
    is_empty: bool,
) -> impl Iterator<Item = ExtraFault> {
    let first = if is_empty {
        (1_450, 100, HistoryFault::LoseWithoutRepair(victim))
    } else {
        (0, 1_550, HistoryFault::OlderCopy(victim))
    };
    let restarts = [4_000, 4_500].map(|after| (after, 10, HistoryFault::Down(victim)));
    let cuts = (0..members).map(move |one| (1_500, 4_000, HistoryFault::Cut(victim, one)));
    from_steps(at, [first].into_iter().chain(restarts).chain(cuts))
}

/// Returns faults after which a disk of `victim` comes back, and reaches only a member that has
/// never met its successor.
fn unmet_successor(
    at: Moment,
    victim: usize,
    other: usize,
    members: usize,
) -> impl Iterator<Item = ExtraFault> {
    let steps = [
        (0, 8_000, HistoryFault::Cut(victim, other)),
        (100, 100, HistoryFault::Lose(victim)),
        (7_900, 200, HistoryFault::Return(victim)),
    ];
    let rest = (0..members).filter(move |one| *one != other);
    let cuts = rest.map(move |one| (7_900, 2_000, HistoryFault::Cut(victim, one)));
    from_steps(at, steps.into_iter().chain(cuts))
}

/// Returns faults from their delays after `at` and their durations, in milliseconds.
fn from_steps(
    at: Moment,
    steps: impl Iterator<Item = (u64, u64, HistoryFault)>,
) -> impl Iterator<Item = ExtraFault> {
    steps.map(move |(after, lasts, fault)| {
        let [after, lasts] = [after, lasts].map(Duration::from_millis);
        ExtraFault::new(at.after(after), lasts, ExtraFaultKind::History(fault))
    })
}
