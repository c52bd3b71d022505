//! Faults that a test orders, or lets the seed draw.

use std::time::Duration;

use quorate_transport::Firewall;

use super::{STEADY, Simulation};
use crate::runtime::simulated::{DiskSpeed, name};
use crate::{Health, SessionConfig};

const SECOND: Duration = Duration::from_secs(1);
/// Time in which a cluster works around a disk that hangs, or a host that receives nothing.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);
/// Longest wait for the call of a disk in which a process is to die.
const CALL_WITHIN: Duration = Duration::from_millis(300);

impl Simulation {
    /// Kills the process of a host. What it has written stays, and its connections are closed.
    pub fn crash(&mut self, id: u64) {
        self.note(id, "crashes");
        let (machine, network) = self.machine(id);
        machine.kill(network);
    }

    /// Turns a host off. It loses some writes that were not synced, and tells nobody.
    pub fn lose_power(&mut self, id: u64) {
        self.note(id, "loses power");
        let (machine, network) = self.machine(id);
        machine.lose_power(network);
    }

    /// Turns a host off, and gives it an empty disk.
    pub fn wipe(&mut self, id: u64) {
        self.note(id, "loses its disk");
        let (machine, network) = self.machine(id);
        machine.wipe(network);
    }

    /// Leaves a host this many free bytes on its disk, or any number. That lasts until the next call,
    /// or until it loses the disk. The folders of machines on disk do not count.
    ///
    /// From its next start on, its journal has files of the real size, and so the real reserve.
    pub fn set_free_space(&mut self, id: u64, bytes: Option<u64>) {
        let amount = bytes.map_or("unlimited".into(), |bytes| format!("{bytes} bytes of"));
        self.note(id, &format!("has {amount} free space"));
        self.machine(id).0.set_free_space(bytes);
    }

    /// Lets the disk of a host finish no write, until [`Self::heal`] or the end of its process.
    pub fn hang_disk(&mut self, id: u64) {
        self.note(id, "gets a disk that hangs");
        self.machine(id).0.set_disk_speed(Some(DiskSpeed::Hangs));
    }

    /// Lets each write to the disk of a host take this long, until [`Self::heal`] or the end of its
    /// process.
    pub fn slow_disk(&mut self, id: u64, time: Duration) {
        self.note(id, &format!("gets a disk that takes {time:?}"));
        let speed = DiskSpeed::Exactly(time);
        self.machine(id).0.set_disk_speed(Some(speed));
    }

    /// Lets each turn of a host's logs and timers wait up to this long, as on a machine that lacks
    /// processor time. That lasts until [`Self::heal`] or the end of its process.
    pub fn make_late(&mut self, id: u64, most: Duration) {
        self.note(id, &format!("is late by up to {most:?}"));
        self.machine(id).0.set_lateness(most);
    }

    /// Drops the program of a host, lets its copies take snapshots, and
    /// [shuts it down](crate::Cluster::shutdown). A disk that hangs goes on first.
    pub fn stop(&mut self, id: u64) {
        if let Some(run) = &self.machine(id).0.run.clone() {
            if run.process.disk_speed.get() == DiskSpeed::Hangs {
                self.machine(id).0.set_disk_speed(None);
            }
            run.stop.notify_one();
            self.note(id, "is told to stop");
        }
        self.until(|this| match this.machine(id).0.run {
            Some(_) => Err(format!("{} has not stopped", name(id))),
            None => Ok(()),
        });
        let (machine, network) = self.machine(id);
        machine.kill(network);
    }

    /// [Stops](Self::stop) a host if it runs, and starts its program. It does not wait for that.
    pub fn restart(&mut self, id: u64) {
        self.stop(id);
        let (machine, network) = self.machine(id);
        machine.start(network);
    }

    /// Holds back all traffic between two hosts or clients, until [`Self::heal`].
    pub fn cut(&mut self, one: u64, other: u64) {
        self.note(one, &format!("is cut off from {}", name(other)));
        self.hold(one, other);
    }

    /// Holds back what `from` sends to the ports of `to`, as a firewall does, until [`Self::heal`].
    /// The connections that `to` has opened go on working.
    pub fn cut_one_way(&mut self, from: u64, to: u64) {
        self.note(from, &format!("is cut off from the ports of {}", name(to)));
        self.machine(from);
        let network = self.machine(to).1;
        Firewall::block(network.lookup(name(from)), network.lookup(name(to)));
    }

    /// [Cuts](Self::cut) a host off from all present hosts and clients.
    pub fn isolate(&mut self, id: u64) {
        self.note(id, "is cut off from all");
        for other in self.all() {
            self.hold(id, other);
        }
    }

    fn hold(&mut self, one: u64, other: u64) {
        self.machine(one);
        self.machine(other).1.hold(name(one), name(other));
    }

    /// Mends all links, disks and late hosts, and starts all hosts and clients that are down.
    pub fn heal(&mut self) {
        self.record.note("all faults end");
        Firewall::open(|_, _| true);
        let all = self.all();
        for (id, machine) in &mut self.machines {
            for other in &all {
                self.network.release(name(*id), name(*other));
            }
            machine.set_disk_speed(None);
            machine.set_lateness(Duration::ZERO);
            if machine.run.is_none() && !machine.is_removed {
                machine.start(&mut self.network);
            }
        }
    }

    /// Draws faults for at least this long: crashes, power losses and stops, also of all hosts at
    /// once, cuts in one or both ways, disks that are slow or hang, and late hosts. Then it
    /// [heals](Self::heal) and [settles](Self::settle).
    ///
    /// Some outages outlast the default deadline of a client. A host loses its disk only while the
    /// cluster is settled, and each log has three live copies.
    pub fn random_faults(&mut self, time: Duration) {
        let until = self.elapsed().saturating_add(time);
        while self.elapsed() < until {
            if self.rng.one_in(5) {
                self.wipe_if_safe();
            }
            for _ in 0..=self.random(3) {
                self.strike();
                let most = [SECOND / 10, SECOND, SECOND * 4][self.random(3) as usize];
                self.wait_up_to(most);
            }
            self.heal();
            self.wait_up_to(SECOND * 3);
        }
        self.settle();
    }

    fn strike(&mut self) {
        let hosts = self.hosts();
        let host = self.victim();
        let any = self.pick(&self.all());
        match self.random(28) {
            0..4 => {
                self.await_disk_call(host);
                self.crash(host);
            }
            4..8 => {
                self.await_disk_call(host);
                self.lose_power(host);
            }
            8..10 => {
                self.await_disk_call(host);
                for host in hosts {
                    self.lose_power(host);
                }
            }
            10..12 => self.stop(host),
            12..15 => self.isolate(host),
            15..17 => self.isolate(any),
            17..21 if any != host => self.cut(host, any),
            21 => {
                for host in hosts {
                    self.isolate(host);
                }
                self.wait(SessionConfig::default().deadline + SECOND * 3);
            }
            22 => {
                self.hang_disk(host);
                self.wait_up_to(NOTICED_WITHIN);
            }
            23 => {
                for other in self.all().into_iter().filter(|other| *other != host) {
                    self.cut_one_way(other, host);
                }
                self.wait_up_to(NOTICED_WITHIN);
            }
            24 if any != host => self.cut_one_way(host, any),
            25 => {
                let most = [SECOND / 20, SECOND / 2, SECOND * 5][self.random(3) as usize];
                self.make_late(host, most);
            }
            _ => {
                self.note(host, "gets a slow disk");
                let speed = DiskSpeed::UpTo(SECOND / 4);
                self.machine(host).0.set_disk_speed(Some(speed));
            }
        }
    }

    /// Draws a host, and prefers those that lead a log.
    fn victim(&mut self) -> u64 {
        let mut hosts = self.hosts();
        let witness = self.pick(&hosts);
        if let Some(cluster) = self.machines[&witness].cluster() {
            let health = cluster.last_health();
            hosts.extend(health.logs.iter().filter_map(|log| Some(log.leader?.0)));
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

    fn pick(&mut self, among: &[u64]) -> u64 {
        assert!(!among.is_empty(), "start some hosts first");
        among[self.random(among.len() as u64) as usize]
    }

    fn all(&self) -> Vec<u64> {
        self.machines.keys().copied().collect()
    }
}
