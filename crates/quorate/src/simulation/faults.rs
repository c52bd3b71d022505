//! Faults that a test orders.

use std::time::Duration;

use quorate_node::runtime::simulated::{DiskSpeed, name};
use quorate_transport::Firewall;

use super::Simulation;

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

    /// Lets a host or client stand still, as in a frozen virtual machine, until [`Self::heal`]. Its
    /// clocks go on, and so do the tasks that its program has spawned.
    pub fn pause(&mut self, id: u64) {
        self.note(id, "is paused");
        self.machine(id).0.pause();
        for other in self.all() {
            self.hold(id, other);
        }
    }

    /// Drops the program of a host, lets its copies take snapshots, and
    /// [shuts it down](crate::Cluster::shutdown). A pause, or a disk that hangs, ends first.
    pub fn stop(&mut self, id: u64) {
        if let Some(run) = &self.machine(id).0.run.clone() {
            if run.process.disk_speed.get() == DiskSpeed::Hangs {
                self.machine(id).0.set_disk_speed(None);
            }
            run.process.resume();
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

    /// Mends all links, slow disks, and late or paused hosts, and starts all that are down.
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
            machine.resume();
            if machine.run.is_none() && !machine.is_removed {
                machine.start(&mut self.network);
            }
        }
    }

    pub(super) fn all(&self) -> Vec<u64> {
        self.machines.keys().copied().collect()
    }
}
