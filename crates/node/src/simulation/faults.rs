//! Faults that a test orders, or lets the seed draw.

use std::time::Duration;

use super::{STEADY, Simulation};
use crate::runtime::simulated::name;
use crate::{Health, SessionConfig};

const SECOND: Duration = Duration::from_secs(1);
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

    /// Drops the program of a host, lets its copies take snapshots, and
    /// [shuts it down](crate::Cluster::shutdown).
    pub fn stop(&mut self, id: u64) {
        if let Some(run) = &self.machine(id).0.run {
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

    /// Mends all links, and starts all hosts and clients that are down.
    pub fn heal(&mut self) {
        self.record.note("all faults end");
        let all = self.all();
        for (id, machine) in &mut self.machines {
            for other in &all {
                self.network.release(name(*id), name(*other));
            }
            machine.set_disk_time(None);
            if machine.run.is_none() && !machine.is_removed {
                machine.start(&mut self.network);
            }
        }
    }

    /// Draws faults for at least this long: crashes, power losses, stops, cuts and slow disks, also
    /// of all hosts at once. Then it [heals](Self::heal) and [settles](Self::settle).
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
        match self.random(24) {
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
            _ => {
                self.note(host, "gets a slow disk");
                self.machine(host).0.set_disk_time(Some(SECOND / 4));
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
