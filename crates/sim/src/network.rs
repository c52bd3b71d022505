//! Simulated network that delays, drops and duplicates messages.

use std::time::Duration;

use quorate_core::Rng;

use crate::Moment;
use crate::plan::{Fault, HOSTS_MAX, NetworkMix, PLACES_MAX};

pub(crate) struct Network {
    mix: NetworkMix,
    rng: Rng,
    /// Active faults with their indices in the plan.
    on: Vec<(usize, Fault)>,
    now: Conditions,
    /// Arrival time of the last message on each link, so that later ones do not overtake it.
    last: Vec<[Moment; PLACES_MAX]>,
    /// Latest arrival time of any message on each link, also of one that is still in flight.
    latest: Vec<[Moment; PLACES_MAX]>,
    /// Time before which all messages of a link are lost, because their connection has failed.
    dead: Vec<[Moment; PLACES_MAX]>,
    /// Bytes of entries and snapshots that each host can send in a second, if that is limited.
    pub(crate) rate: Option<u64>,
    /// Time at which each host has sent those that wait for its link.
    free: [Moment; PLACES_MAX],
}

/// Combined effect of all active faults.
#[derive(Clone, Default)]
struct Conditions {
    lost: u16,
    doubled: u16,
    late: u16,
    late_by: Duration,
    slow: Duration,
    blocked: [u16; HOSTS_MAX],
    slow_links: Vec<(usize, usize, Duration)>,
}

impl Network {
    pub(crate) fn new(mix: NetworkMix, rng: Rng) -> Self {
        Self {
            mix,
            rng,
            on: Vec::new(),
            now: Conditions::default(),
            last: vec![[Moment::START; PLACES_MAX]; PLACES_MAX],
            latest: vec![[Moment::START; PLACES_MAX]; PLACES_MAX],
            dead: vec![[Moment::START; PLACES_MAX]; PLACES_MAX],
            rate: None,
            free: [Moment::START; PLACES_MAX],
        }
    }

    /// Starts a network fault. Other faults are ignored.
    pub(crate) fn begin(&mut self, now: Moment, index: usize, fault: &Fault) {
        match fault {
            Fault::HalfOpen { from, to } => self.dead[*from][*to] = now,
            Fault::Weather { .. } | Fault::Cut(_) | Fault::SlowLink { .. } => {}
            _ => return,
        }
        self.on.push((index, fault.clone()));
        self.sum_up();
    }

    /// Returns `true` if a message sent at this time was lost with its connection.
    pub(crate) fn is_lost(&self, from: usize, to: usize, sent: Moment) -> bool {
        sent < self.dead[from][to]
    }

    /// Returns a number that changes when the connection from one member to another is lost.
    pub(crate) fn connection(&self, from: usize, to: usize) -> u64 {
        self.dead[from][to].0
    }

    /// Returns `true` if a fault keeps messages from passing between two members in either direction.
    pub(crate) const fn is_cut(&self, one: usize, other: usize) -> bool {
        (self.now.blocked[one] >> other | self.now.blocked[other] >> one) & 1 == 1
    }

    /// Returns `true` if any link of a member is cut. Faults name only the first members.
    pub(crate) fn has_cut(&self, member: usize) -> bool {
        member < HOSTS_MAX && (0..HOSTS_MAX).any(|other| self.is_cut(member, other))
    }

    pub(crate) fn end(&mut self, index: usize) {
        self.on.retain(|(on, _)| *on != index);
        self.sum_up();
    }

    /// Ends all faults and returns the time by which all messages in flight arrive.
    ///
    /// A healed network has bounded delays again, also for earlier messages (partial synchrony: Dwork, Lynch, Stockmeyer
    /// 1988).
    pub(crate) fn heal(&mut self, now: Moment) -> Moment {
        self.on.clear();
        self.rate = None;
        self.sum_up();
        let latest = now.after(self.mix.delay.1);
        for last in self.last.as_flattened_mut() {
            *last = latest.min(*last);
        }
        latest
    }

    /// Disconnects the members outside `core` for good, and drops their messages in flight: an order among them could make
    /// them members again.
    pub(crate) fn isolate(&mut self, now: Moment, core: u16) {
        let mut blocked = [0; HOSTS_MAX];
        for (member, blocked) in blocked.iter_mut().enumerate() {
            *blocked = if core >> member & 1 == 1 {
                !core
            } else {
                self.dead[member] = [now; PLACES_MAX];
                u16::MAX
            };
        }
        self.on.push((usize::MAX, Fault::Cut(blocked)));
        self.sum_up();
    }

    /// Returns the arrival times of a message and of its duplicate. `None` if it is lost.
    pub(crate) fn fate(&mut self, now: Moment, from: usize, to: usize) -> [Option<Moment>; 2] {
        let has_faults = from.max(to) < HOSTS_MAX;
        if (has_faults && self.now.blocked[from] >> to & 1 == 1) || self.strikes(self.now.lost) {
            return [None, None];
        }
        let first = self.arrival(now, from, to);
        let second = self
            .strikes(self.now.doubled)
            .then(|| self.arrival(now, from, to));
        let latest = &mut self.latest[from][to];
        *latest = first.max(second.unwrap_or(first)).max(*latest);
        [Some(first), second]
    }

    /// Queues a message with entries or a snapshot chunk that would arrive `at`, and returns its actual arrival.
    pub(crate) fn queue(
        &mut self,
        now: Moment,
        [from, to]: [usize; 2],
        bytes: usize,
        at: Moment,
    ) -> Moment {
        let Some(rate) = self.rate else {
            return at;
        };
        let time = Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate.max(1));
        self.free[from] = self.free[from].max(now).after(time);
        let at = at.after(Duration::from_nanos(self.free[from].0 - now.0));
        self.latest[from][to] = self.latest[from][to].max(at);
        at
    }

    /// Returns the time after which no message that was sent so far arrives on this link.
    pub(crate) fn silent_from(&self, from: usize, to: usize) -> Moment {
        self.latest[from][to]
    }

    fn arrival(&mut self, now: Moment, from: usize, to: usize) -> Moment {
        let (least, most) = self.mix.delay;
        let mut delay = self.rng.duration(least, most);
        if !self.now.slow.is_zero() {
            delay += self.rng.duration(Duration::ZERO, self.now.slow);
        }
        for (a, b, by) in &self.now.slow_links {
            delay += if (*a, *b) == (from, to) {
                *by
            } else {
                Duration::ZERO
            };
        }
        if self.strikes(self.now.late) {
            // On an ordered link, too, others may overtake this one, because it comes from an earlier connection.
            return now.after(delay + self.rng.duration(Duration::ZERO, self.now.late_by));
        }
        let mut at = now.after(delay);
        if self.mix.ordered {
            let before = &mut self.last[from][to];
            at = at.max(*before);
            *before = at;
        }
        at
    }

    fn strikes(&mut self, per_mille: u16) -> bool {
        per_mille > 0 && self.rng.below(1_000) < u64::from(per_mille)
    }

    fn sum_up(&mut self) {
        let mut sum = Conditions::default();
        for (_, fault) in &self.on {
            match fault {
                Fault::Weather {
                    lost,
                    doubled,
                    late,
                    late_by,
                    slow,
                } => {
                    sum.late_by = sum.late_by.max(*late_by);
                    sum.lost = sum.lost.max(*lost);
                    sum.doubled = sum.doubled.max(*doubled);
                    sum.late = sum.late.max(*late);
                    sum.slow = sum.slow.max(*slow);
                }
                Fault::Cut(blocked) => {
                    sum.blocked
                        .iter_mut()
                        .zip(blocked)
                        .for_each(|(sum, one)| *sum |= one);
                }
                Fault::SlowLink { from, to, by } => sum.slow_links.push((*from, *to, *by)),
                Fault::HalfOpen { from, to } => sum.blocked[*from] |= 1 << to,
                _ => {}
            }
        }
        self.now = sum;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network() -> Network {
        let delay = (Duration::from_micros(1), Duration::from_millis(5));
        Network::new(
            NetworkMix {
                delay,
                ordered: true,
            },
            Rng::new(1),
        )
    }

    #[test]
    fn a_cut_is_one_way_and_ends() {
        let mut network = network();
        let mut blocked = [0; HOSTS_MAX];
        blocked[0] = 0b10;
        network.begin(Moment(0), 3, &Fault::Cut(blocked));
        assert_eq!(network.fate(Moment(0), 0, 1), [None, None]);
        assert!(network.fate(Moment(0), 1, 0)[0].is_some());
        network.end(3);
        assert!(network.fate(Moment(0), 0, 1)[0].is_some());
    }

    #[test]
    fn a_half_open_link_loses_what_is_under_way_and_what_is_sent_until_it_is_noticed() {
        let mut network = network();
        assert!(network.fate(Moment(4), 0, 1)[0].is_some());
        network.begin(Moment(5), 3, &Fault::HalfOpen { from: 0, to: 1 });
        assert!(network.is_lost(0, 1, Moment(4)) && !network.is_lost(1, 0, Moment(4)));
        assert_eq!(network.fate(Moment(6), 0, 1), [None, None]);
        assert!(network.fate(Moment(6), 1, 0)[0].is_some());
        network.end(3);
        assert!(network.fate(Moment(7), 0, 1)[0].is_some());
        assert!(!network.is_lost(0, 1, Moment(7)));
    }

    #[test]
    fn messages_to_all_members_share_a_narrow_link() {
        let mut network = network();
        network.rate = Some(1_000_000_000);
        let mut queue = |link| network.queue(Moment(0), link, 100, Moment(7));
        let arrivals = [[0, 1], [0, 2], [1, 0]].map(&mut queue);
        assert_eq!(arrivals, [107, 207, 107].map(Moment));
    }

    #[test]
    fn an_ordered_link_keeps_its_order() {
        let mut network = network();
        let arrivals: Vec<_> = (0..200).map(|n| network.fate(Moment(n), 0, 1)[0]).collect();
        assert!(arrivals.is_sorted());
    }

    #[test]
    fn only_the_core_is_connected_after_isolation() {
        let mut network = network();
        network.isolate(Moment(5), 0b011);
        assert!(network.is_lost(2, 0, Moment(4)) && !network.is_lost(1, 0, Moment(4)));
        let mut reaches = |from, to| network.fate(Moment(5), from, to)[0].is_some();
        assert!(reaches(0, 1) && reaches(1, 0));
        assert!(!reaches(0, 2) && !reaches(2, 0) && !reaches(2, 3));
    }
}
