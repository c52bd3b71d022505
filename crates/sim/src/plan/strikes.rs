//! Draws faults of hosts, disks and the network.

use std::time::Duration;

use quorate_core::{ReplicationMode, Rng};

use super::draw::{millis, pick};
use super::{Blow, Fault, HOSTS_MAX, Planned};
use crate::{Moment, Rot, Survival};

/// Generator of faults.
pub(super) struct Draw {
    pub(super) rng: Rng,
    pub(super) members: usize,
    /// Number of members at the start, which are the first ones.
    pub(super) founders: usize,
    /// Number of voters, which are the first members.
    pub(super) voters: usize,
    pub(super) lasts: Duration,
    pub(super) election_timeout: Duration,
    pub(super) unsafe_disks: bool,
    pub(super) directed: bool,
    pub(super) appointed: bool,
}

impl Draw {
    /// Draws the members that lose their disks for good. They are a minority of the voters, unless the run tests a larger
    /// loss.
    pub(super) fn lost_disks(&mut self) -> Vec<usize> {
        let spare = if self.unsafe_disks {
            self.voters
        } else {
            (self.voters - 1) / 2
        };
        let count = self.rng.below(spare as u64 + 1) as usize;
        let first = self.rng.below(self.voters as u64) as usize;
        let voters = (0..count).map(|n| (first + n) % self.voters);
        let mut lost: Vec<usize> = voters.collect();
        for learner in self.voters..self.founders {
            if self.rng.one_in(4) {
                lost.push(learner);
            }
        }
        lost
    }

    pub(super) fn all(&mut self, faults: &mut Vec<Planned>, lost: &[usize]) {
        type Class = fn(&mut Draw) -> Fault;
        let classes: [(Class, u64); 14] = [
            (Self::weather, 6),
            (Self::cut, 8),
            (Self::slow_link, 4),
            (Self::half_open, 4),
            (|draw| Fault::Kill(draw.member()), 8),
            (Self::power_loss, 8),
            (Self::crash_in_call, 6),
            (Self::crash_in_recovery, 4),
            (|draw| Fault::Pause(draw.member()), 5),
            (Self::drift, 4),
            (Self::jump, 4),
            (Self::slow_disk, 4),
            (Self::disk_error, 4),
            (Self::disk_full, 4),
        ];
        for (class, most) in classes {
            if self.rng.one_in(2) {
                for _ in 0..=self.rng.below(most) {
                    let fault = class(self);
                    faults.push(self.planned(fault));
                }
            }
        }
        self.late_losses(faults);
        if self.rng.one_in(2) {
            for _ in 0..=self.rng.below(3) {
                let fault = Fault::Burst {
                    count: 5 + self.rng.below(60),
                    member: self.member(),
                };
                faults.push(self.planned(fault));
            }
        }
        if self.rng.one_in(2) {
            self.storm(faults);
        }
        for member in lost {
            let rot = *pick(&mut self.rng, &Rot::ALL);
            let wipe = self.rng.one_in(4);
            let fault = if wipe {
                Fault::Wipe(*member)
            } else {
                Fault::Decay {
                    member: *member,
                    rot,
                }
            };
            faults.push(self.planned(fault));
        }
        if self.directed && self.rng.one_in(2) {
            for _ in 0..=self.rng.below(60) {
                let fault = Fault::Direct {
                    member: self.member(),
                    direction: *pick(&mut self.rng, &ReplicationMode::ALL),
                };
                faults.push(self.planned(fault));
            }
        }
        if self.appointed && self.rng.one_in(2) {
            self.promotions(faults);
        }
    }

    /// Adds a loss of power after each process that dies during a disk call, because the next process must not have relied
    /// on unsynced data. Runs without losses of power stay without them.
    fn late_losses(&mut self, faults: &mut Vec<Planned>) {
        let loses = |planned: &Planned| matches!(planned.fault, Fault::PowerLoss { .. });
        if !faults.iter().any(loses) {
            return;
        }
        let died = |planned: &Planned| match planned.fault {
            Fault::CrashInCall {
                member,
                survival: Survival::Everything,
                ..
            } => Some((planned.at, member)),
            _ => None,
        };
        let died: Vec<_> = faults.iter().filter_map(died).collect();
        for (at, member) in died {
            let later = millis(&mut self.rng, 500, 8_000);
            let survival = self.survival();
            let mut planned = self.planned(Fault::PowerLoss { member, survival });
            planned.at = at.after(later);
            faults.push(planned);
        }
    }

    /// Promotes random members, no matter how far behind they are. Half of the promotions coincide with other faults, and a
    /// third come in pairs.
    fn promotions(&mut self, faults: &mut Vec<Planned>) {
        let moments: Vec<Moment> = faults.iter().map(|planned| planned.at).collect();
        for _ in 0..=self.rng.below(20) {
            let fault = Fault::Promote(self.member());
            let mut planned = self.planned(fault);
            if self.rng.one_in(2) && !moments.is_empty() {
                let after = self.rng.duration(Duration::ZERO, self.election_timeout);
                planned.at = pick(&mut self.rng, &moments).after(after);
            }
            if self.rng.one_in(3) {
                let fault = Fault::Promote(self.member());
                faults.push(Planned {
                    fault,
                    ..planned.clone()
                });
            }
            faults.push(planned);
        }
    }

    fn planned(&mut self, fault: Fault) -> Planned {
        let longest = if self.rng.one_in(3) { 10_000 } else { 2_500 };
        let at = self.rng.duration(Duration::ZERO, self.lasts);
        Planned {
            at: Moment::START.after(at),
            lasts: millis(&mut self.rng, 20, longest),
            fault,
        }
    }

    pub(super) fn member(&mut self) -> usize {
        self.rng.below(self.members as u64) as usize
    }

    pub(super) fn survival(&mut self) -> Survival {
        let all = [
            Survival::Nothing,
            Survival::Everything,
            Survival::Prefix,
            Survival::Sectors,
        ];
        *pick(&mut self.rng, &all)
    }

    pub(super) fn weather(&mut self) -> Fault {
        let per_mille = |rng: &mut Rng, most| {
            if rng.one_in(2) {
                rng.below(most) as u16
            } else {
                0
            }
        };
        Fault::Weather {
            lost: per_mille(&mut self.rng, 400),
            doubled: per_mille(&mut self.rng, 300),
            late: per_mille(&mut self.rng, 300),
            late_by: *pick(
                &mut self.rng,
                &[500, 2_000, 5_000].map(Duration::from_millis),
            ),
            slow: millis(&mut self.rng, 0, 300),
        }
    }

    /// Draws a network partition among randomly ordered members.
    pub(super) fn cut(&mut self) -> Fault {
        let mut order: Vec<usize> = (0..self.members).collect();
        for index in (1..order.len()).rev() {
            order.swap(index, self.rng.below(index as u64 + 1) as usize);
        }
        let side = 1 + self.rng.below(self.members as u64) as usize / 2;
        let shape = self.rng.below(6);
        let mut blocked = [0u16; HOSTS_MAX];
        for (a, from) in order.iter().enumerate() {
            for (b, to) in order.iter().enumerate() {
                let apart = match shape {
                    // Two sides.
                    0 => (a < side) != (b < side),
                    // One direction between two sides.
                    1 => a < side && b >= side,
                    // One member receives nothing, or nobody receives from it.
                    2 => b == 0,
                    3 => a == 0,
                    // Two sides that share one member.
                    4 => (a < side) != (b < side) && a != side && b != side,
                    // A chain: every member reaches its neighbours.
                    _ => a.abs_diff(b) > 1,
                };
                if apart && from != to {
                    blocked[*from] |= 1 << to;
                }
            }
        }
        Fault::Cut(blocked)
    }

    pub(super) fn slow_link(&mut self) -> Fault {
        Fault::SlowLink {
            from: self.member(),
            to: self.member(),
            by: millis(&mut self.rng, 50, 3_000),
        }
    }

    pub(super) fn half_open(&mut self) -> Fault {
        Fault::HalfOpen {
            from: self.member(),
            to: self.member(),
        }
    }

    /// Injects faults into one leader after the other, about as fast as they are elected.
    ///
    /// Each leaves uncommitted entries on some disks (figure 8 of Ongaro and Ousterhout 2014).
    fn storm(&mut self, faults: &mut Vec<Planned>) {
        let timeout = self.election_timeout;
        let mut at = self.rng.duration(Duration::ZERO, self.lasts);
        for _ in 0..=self.rng.below(40) {
            let blows = [
                Blow::Kill,
                Blow::Pause,
                Blow::CutOff,
                Blow::Deaf,
                Blow::Mute,
            ];
            let planned = Planned {
                at: Moment::START.after(at),
                lasts: self.rng.duration(timeout / 2, timeout * 6),
                fault: Fault::Leader(*pick(&mut self.rng, &blows)),
            };
            faults.push(planned);
            at += self.rng.duration(timeout / 4, timeout * 4);
            if at > self.lasts {
                return;
            }
        }
    }

    pub(super) fn power_loss(&mut self) -> Fault {
        Fault::PowerLoss {
            member: self.member(),
            survival: self.survival(),
        }
    }

    fn crash_in_call(&mut self) -> Fault {
        Fault::CrashInCall {
            member: self.member(),
            call: 1 + self.rng.below(60),
            survival: self.survival(),
        }
    }

    pub(super) fn crash_in_recovery(&mut self) -> Fault {
        Fault::CrashInRecovery {
            member: self.member(),
            call: 1 + self.rng.below(50),
            survival: self.survival(),
        }
    }

    pub(super) fn drift(&mut self) -> Fault {
        let ppm = *pick(
            &mut self.rng,
            &[-100_000, -1_000, 200, 10_000, 100_000, 250_000],
        );
        Fault::Drift {
            member: self.member(),
            ppm,
        }
    }

    pub(super) fn jump(&mut self) -> Fault {
        let millis = *pick(
            &mut self.rng,
            &[-3_600_000, -1_500, 700, 60_000, 86_400_000],
        );
        Fault::Jump {
            member: self.member(),
            millis,
        }
    }

    pub(super) fn slow_disk(&mut self) -> Fault {
        Fault::SlowDisk {
            member: self.member(),
            by: millis(&mut self.rng, 20, 2_000),
        }
    }

    fn disk_error(&mut self) -> Fault {
        Fault::DiskError {
            member: self.member(),
            call: 1 + self.rng.below(40),
        }
    }

    fn disk_full(&mut self) -> Fault {
        Fault::DiskFull {
            member: self.member(),
            spare: self.rng.below(70_000),
        }
    }
}
