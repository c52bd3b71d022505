//! Damage on most members at once, after which everything is still whole on some of them.

use std::time::Duration;

use quorate_journal::{Disk, Row, SegmentItem, inspect};

use crate::Survival;
use crate::world::{Event, World};

/// Number of records behind the damage. The last vote is repeated among so many.
const INTACT: usize = 80;

impl World<'_> {
    /// Corrupts the snapshots of all running members, which do not notice it.
    pub(super) fn damage_snapshots(&mut self) {
        for host in 0..self.hosts.len() {
            if self.hosts[host].process.is_some() {
                self.flip_snapshots(host);
            }
        }
    }

    /// Restarts all voters but one with corrupted snapshots.
    pub(super) fn lose_snapshots(&mut self, except: usize) {
        if !self.takes_back() {
            return;
        }
        for host in (0..self.plan.voters()).filter(|host| *host != except) {
            self.restart(host);
            self.flip_snapshots(host);
        }
        self.restart(except);
    }

    /// Restarts all running voters with two corrupted records each, all far from each other.
    pub(super) fn damage_journals(&mut self) {
        let running = (0..self.plan.voters()).filter(|host| self.hosts[*host].process.is_some());
        let journals: Vec<_> = running.map(|host| (host, self.records(host))).collect();
        let shortest = journals.iter().map(|(_, records)| records.len()).min();
        let step = shortest.unwrap_or(0).saturating_sub(INTACT) / (2 * journals.len() + 1);
        if step < 8 || !self.takes_back() {
            return;
        }
        for (nth, (host, records)) in journals.iter().enumerate() {
            self.restart(*host);
            let machine = &mut self.hosts[*host];
            for place in [nth + 1, nth + 1 + journals.len()] {
                let record = &records[place * step];
                machine
                    .disk
                    .flip(&record.file, Some(record.offset + record.bytes / 2));
            }
            machine.losses.is_spoilt = true;
        }
    }

    fn takes_back(&self) -> bool {
        self.logs[0].rules.chained && self.has_repairs()
    }

    fn records(&self, host: usize) -> Vec<Row> {
        let rows = inspect(self.hosts[host].disk.clone()).into_iter().flatten();
        rows.filter(|row| matches!(row.what, SegmentItem::Record { .. }))
            .collect()
    }

    fn flip_snapshots(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let names = machine.disk.list().unwrap_or_default();
        for name in names.iter().filter(|name| name.ends_with(".snapshot")) {
            machine.disk.flip(name, None);
            machine.losses.is_spoilt = true;
        }
    }

    fn restart(&mut self, host: usize) {
        self.lose_power(host, Survival::Everything);
        self.after(Duration::ZERO, Event::Start(host));
    }
}
