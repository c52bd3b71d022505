//! Faults that the seed draws.

use std::time::Duration;

use quorate_node::SessionConfig;
use quorate_node::runtime::simulated::DiskSpeed;

use super::{STEADY, Simulation};
use crate::Health;

const SECOND: Duration = Duration::from_secs(1);
/// Time in which a cluster works around a disk that hangs, or a host that receives nothing.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);
/// Longest wait for the call of a disk in which a process is to die.
const CALL_WITHIN: Duration = Duration::from_millis(300);

#[derive(Clone, Copy)]
enum Kind {
    Crash,
    PowerLoss,
    PowerLossOfAll,
    Stop,
    Pause,
    PauseOfAny,
    Isolation,
    IsolationOfAny,
    IsolationOfAll,
    Cut,
    OneWayCut,
    Deafness,
    Lateness,
    SlowDisk,
    HungDisk,
    FullDisk,
    FullDisks,
}

/// Each kind of fault, and how often it comes.
const WEIGHTS: [(Kind, usize); 17] = [
    (Kind::Crash, 4),
    (Kind::PowerLoss, 4),
    (Kind::PowerLossOfAll, 2),
    (Kind::Stop, 2),
    (Kind::Pause, 3),
    (Kind::PauseOfAny, 1),
    (Kind::Isolation, 3),
    (Kind::IsolationOfAny, 2),
    (Kind::IsolationOfAll, 1),
    (Kind::Cut, 4),
    (Kind::OneWayCut, 1),
    (Kind::Deafness, 1),
    (Kind::Lateness, 2),
    (Kind::SlowDisk, 2),
    (Kind::HungDisk, 1),
    (Kind::FullDisk, 6),
    (Kind::FullDisks, 6),
];

impl Simulation {
    /// Draws faults for at least this long: crashes, power losses and stops, also of all hosts at
    /// once, pauses, cuts in one or both ways, disks that are slow or hang, and late hosts. Then it
    /// [heals](Self::heal) and [settles](Self::settle).
    ///
    /// Most calls leave out some kinds, so that the others come densely. Some faults wait for a
    /// log to move, to be restored or to change its policy. Some outages outlast the default deadline
    /// of a client. A host loses its disk only while the cluster is settled, and each log has three
    /// live copies.
    pub fn random_faults(&mut self, time: Duration) {
        self.strike_for(time);
        self.settle();
    }

    /// Draws faults as [`Self::random_faults`] does, and does not wait for the cluster to settle.
    pub fn strike_for(&mut self, time: Duration) {
        let until = self.elapsed().saturating_add(time);
        let kinds = self.draw_kinds();
        while self.elapsed() < until {
            if self.rng.one_in(5) && self.may_wipe_disks {
                self.wipe_if_safe();
            }
            for _ in 0..=self.random(3) {
                let host = self.aim();
                let kind = self.pick(&kinds);
                self.strike(kind, host);
                let most = self.pick(&[SECOND / 10, SECOND, SECOND * 4]);
                self.wait_up_to(most);
            }
            if self.may_fill_disks {
                self.machines.values().for_each(|one| one.limit_disk(None));
            }
            self.heal();
            self.wait_up_to(SECOND * 3);
        }
    }

    /// Returns some kinds of faults, each as often as its weight says.
    fn draw_kinds(&mut self) -> Vec<Kind> {
        let takes_all = self.rng.one_in(4);
        let mut kinds = Vec::new();
        while kinds.is_empty() {
            for (kind, weight) in WEIGHTS {
                let is_taken = match kind {
                    Kind::FullDisk | Kind::FullDisks => self.may_fill_disks,
                    _ => takes_all || self.rng.one_in(2),
                };
                if is_taken {
                    kinds.extend(std::iter::repeat_n(kind, weight));
                }
            }
        }
        kinds
    }

    /// Returns the host that the next fault strikes. It may first wait for a change to be under way.
    fn aim(&mut self) -> u64 {
        let involved = self.rng.one_in(2).then(|| self.await_phase()).flatten();
        let Some(mut hosts) = involved else {
            return self.victim();
        };
        let most = self.pick(&[SECOND / 200, SECOND / 20, SECOND / 5]);
        self.wait_up_to(most);
        // That may be the leader of the catalog, which takes part in each change.
        hosts.push(self.victim());
        self.pick(&hosts)
    }

    fn strike(&mut self, kind: Kind, host: u64) {
        let any = self.pick(&self.all());
        match kind {
            Kind::Crash => {
                self.await_disk_call(host);
                self.crash(host);
            }
            Kind::PowerLoss => {
                self.await_disk_call(host);
                self.lose_power(host);
            }
            Kind::PowerLossOfAll => {
                self.await_disk_call(host);
                for host in self.hosts() {
                    self.lose_power(host);
                }
            }
            Kind::Stop => self.stop(host),
            Kind::Pause => {
                self.pause(host);
                let most = self.pick(&[SECOND, NOTICED_WITHIN]);
                self.wait_up_to(most);
            }
            Kind::PauseOfAny => self.pause(any),
            Kind::Isolation => self.isolate(host),
            Kind::IsolationOfAny => self.isolate(any),
            Kind::IsolationOfAll => {
                for host in self.hosts() {
                    self.isolate(host);
                }
                self.wait(SessionConfig::default().deadline + SECOND * 3);
            }
            Kind::Cut if any != host => self.cut(host, any),
            Kind::OneWayCut if any != host => self.cut_one_way(host, any),
            Kind::Cut | Kind::OneWayCut => {}
            Kind::Deafness => {
                for other in self.all().into_iter().filter(|other| *other != host) {
                    self.cut_one_way(other, host);
                }
                self.wait_up_to(NOTICED_WITHIN);
            }
            Kind::Lateness => {
                let most = self.pick(&[SECOND / 20, SECOND / 2, SECOND * 5]);
                self.make_late(host, most);
            }
            Kind::SlowDisk => {
                self.note(host, "gets a slow disk");
                let speed = DiskSpeed::UpTo(SECOND / 4);
                self.machine(host).0.set_disk_speed(Some(speed));
            }
            Kind::HungDisk => {
                self.hang_disk(host);
                self.wait_up_to(NOTICED_WITHIN);
            }
            Kind::FullDisk => self.fill_disk(host),
            Kind::FullDisks => {
                self.hosts()
                    .into_iter()
                    .for_each(|host| self.fill_disk(host));
                self.wait_up_to(NOTICED_WITHIN);
            }
        }
    }

    fn fill_disk(&mut self, host: u64) {
        let free = self.pick(&[0, 1 << 10, 32 << 10, 256 << 10]);
        self.note(host, &format!("has {free} bytes of free space"));
        self.machine(host).0.limit_disk(Some(free));
    }

    /// Draws a host, and prefers those that lead a log.
    fn victim(&mut self) -> u64 {
        let mut hosts = self.hosts();
        let witness = self.pick(&hosts);
        if let Some(cluster) = self.machines[&witness].cluster() {
            let health = cluster.last_health();
            let logs = health.logs.iter().chain([&health.catalog]);
            hosts.extend(logs.filter_map(|log| Some(log.leader?.0)));
        }
        self.pick(&hosts)
    }

    /// Lets the disk of a host stop within one of its next calls. The caller has to end the process.
    fn await_disk_call(&mut self, id: u64) {
        let Some(run) = self.machine(id).0.run.clone() else {
            return;
        };
        // Two drawn deaths may hit the same call of a state machine. That would close its copy
        // until an order, which a user's test does not give. Another program opens it again.
        self.machine(id).0.fingerprint += 1;
        run.process.die_in_call(1 + self.random(12));
        let until = self.elapsed() + CALL_WITHIN;
        while !run.process.is_dead() && self.elapsed() < until {
            self.step();
        }
    }

    fn wipe_if_safe(&mut self) {
        let has_spare_copies = |health: &Health| {
            let mut logs = health.logs.iter().chain([&health.catalog]);
            health.is_settled() && logs.all(|log| log.live_copies >= 3)
        };
        self.wait(STEADY);
        if self.check_healths(has_spare_copies).is_ok() {
            let host = self.victim();
            self.wipe(host);
        }
    }

    fn wait_up_to(&mut self, most: Duration) {
        let time = self.rng.duration(Duration::ZERO, most);
        self.wait(time);
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        assert!(!among.is_empty(), "start some hosts first");
        among[self.random(among.len() as u64) as usize]
    }
}
