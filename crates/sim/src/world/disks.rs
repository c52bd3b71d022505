//! Journal writes, snapshots and disk failures.

use std::time::Duration;

use quorate_core::{
    Batch, BatchKind, Event, NodeId, Position, ReplicatedLog, RoleKind, SnapshotMeta, StateMachine,
};

use super::{Happening, Message, Own, World};
use crate::checker::{Verdict, Violation};
use crate::host::{Back, Errand, Exit, StartConfig, Written};
use crate::protocol::Member;
use crate::{Cluster, Protocol, Workload};

impl<P: Protocol, W: Workload> World<'_, P, W> {
    /// Returns the reserve of full disks in bytes, or `None` in the runs whose members stop at once.
    ///
    /// It is far below half a segment, so that the few clients of a run exceed it.
    pub(super) fn disk_reserve(&self) -> Option<u64> {
        (self.plan.seed % 5 == 4).then_some(1024)
    }

    /// Checks that a leader has no more data under way than a full disk would take.
    pub(super) fn judge_reserve(&self, host: usize) -> Verdict {
        let (Some(process), Some(reserve)) = (&self.hosts[host].process, self.disk_reserve())
        else {
            return Ok(());
        };
        let (replica, status) = (&process.replica, process.replica.status());
        // In a sparse log, the entries that a leader has taken over look like its own.
        if status.role != RoleKind::Leader || !self.rules.chained {
            return Ok(());
        }
        let (mut next, mut batches) = (status.committed.next(), Vec::new());
        while let Some((epoch, batch)) = replica.log().held(next, u64::MAX) {
            next = next.plus(batch.len());
            if epoch == status.epoch && batch.kind() == BatchKind::Commands {
                batches.push(batch);
            }
        }
        // The first batch may have any size.
        let commands = batches.iter().skip(1).flat_map(Batch::commands);
        let data = commands.filter(|(_, command)| replica.machine().adds_data(command));
        let bytes: u64 = data.map(|(_, command)| command.len() as u64).sum();
        if bytes <= reserve {
            return Ok(());
        }
        let what = format!("member {}: {bytes} bytes, {status:?}", host + 1);
        Err(Violation::new(
            "writes under way fit into the reserve of a disk",
            what,
        ))
    }

    pub(super) fn on_write(&mut self, host: usize) -> Verdict {
        let Some(process) = &mut self.hosts[host].process else {
            return Ok(());
        };
        let written = process.write();
        match self.hosts[host].unless_dead(written) {
            Ok(()) => {
                let (least, most) = self.plan.around.sync;
                let latency = self.rng.duration(least, most) + self.hosts[host].slow;
                self.own(host, latency, Own::Sync);
                Ok(())
            }
            Err(exit) => self.on_exit(host, &exit),
        }
    }

    pub(super) fn on_sync(&mut self, host: usize) -> Verdict {
        let uses_reserve = self.disk_reserve().is_some();
        let Some(process) = &mut self.hosts[host].process else {
            return Ok(());
        };
        let written = process.sync(uses_reserve);
        let Written { synced, room } = match self.hosts[host].unless_dead(written) {
            Ok(written) => written,
            Err(exit) => return self.on_exit(host, &exit),
        };
        let Some(process) = &mut self.hosts[host].process else {
            return Ok(());
        };
        process.busy = false;
        let (work, full) = (process.has_work(), process.is_full());
        if let Some(upto) = synced {
            self.trace.hash([self.now.0, host as u64, upto.0]);
            self.trace
                .line(self.now, Some(host), || format!("synced up to {upto}"));
            self.checkers.on_synced(host, upto)?;
            let late = self
                .rng
                .duration(Duration::ZERO, self.plan.around.told_late);
            self.own(host, late, Own::Event(Event::Durable { upto }));
        }
        if let Some(available) = room {
            self.trace.mark(if available {
                "a full disk has room again"
            } else {
                "a disk is full"
            });
            self.trace
                .line(self.now, Some(host), || format!("room: {available}"));
            self.own(
                host,
                Duration::from_micros(1),
                Own::Event(Event::Room { available }),
            );
        }
        if work {
            let wait = if full {
                Duration::from_millis(100)
            } else {
                Duration::from_micros(10)
            };
            if let Some(process) = &mut self.hosts[host].process {
                process.busy = true;
            }
            self.own(host, wait, Own::Write);
        }
        Ok(())
    }

    /// Delivers an event. Durability reports can be late and out of order, so only a higher mark counts (law 3 of
    /// [`ReplicatedLog`](quorate_core::ReplicatedLog)).
    pub(super) fn on_event(&mut self, host: usize, event: Event<Message<P>>) -> Verdict {
        if let (Event::Durable { upto }, Some(process)) = (&event, &mut self.hosts[host].process) {
            if *upto <= process.told {
                return Ok(());
            }
            process.told = *upto;
        }
        self.turn(host, |process, clock, out| {
            process.replica.step(clock, event, out);
        })
    }

    pub(super) fn on_errand(&mut self, host: usize, errand: Errand) -> Verdict {
        self.enter_program(host);
        let Some(process) = &mut self.hosts[host].process else {
            return Ok(());
        };
        let outcome = process.snapshots.run_errand(errand);
        match self.hosts[host].unless_dead(outcome) {
            Ok(Back::Events(events)) => {
                for event in events {
                    if let Event::Fetched { snapshot } | Event::SnapshotStored { snapshot } = &event
                    {
                        self.checkers.on_snapshot(host, snapshot.position);
                    }
                    if let Event::Fetched { snapshot } = &event {
                        self.on_fetched(host, snapshot)?;
                    }
                    self.trace
                        .line(self.now, Some(host), || format!("{event:?}"));
                    self.on_event(host, event)?;
                }
                Ok(())
            }
            Ok(Back::Loaded(restored)) => self.turn(host, |process, _, out| {
                process.replica.loaded(*restored, out);
            }),
            Err(exit) => self.on_exit(host, &exit),
        }
    }

    /// Checks that a member can load the snapshot that it has fetched.
    fn on_fetched(&mut self, host: usize, snapshot: &SnapshotMeta) -> Verdict {
        self.trace.mark("a snapshot was fetched");
        self.checkers.on_fetched(host, snapshot.position);
        let process = self.hosts[host].process.as_ref();
        let begin =
            process.and_then(|process| process.snapshots.store.read_chunk(snapshot, 0, 12).ok());
        // Three empty frames stand before several snapshots.
        if begin.is_some_and(|begin| begin[..] == [0; 12]) {
            self.trace
                .mark("a snapshot was fetched with those that it continues");
            if self.plan.entries_percent(NodeId(host as u64 + 1)).is_none() {
                let what = format!("member {} has fetched several as one", host + 1);
                return Err(Violation::new("a member can load what it fetches", what));
            }
        }
        Ok(())
    }

    /// Handles the end of a process. It starts again, unless its disk was rejected.
    pub(super) fn on_exit(&mut self, host: usize, exit: &Exit) -> Verdict {
        self.trace
            .line(self.now, Some(host), || format!("exit: {exit:?}"));
        if let Exit::Refused(why, _) = exit
            && why.contains("malformed snapshot")
            && self.replace_old_program(host, why)
        {
            return Ok(());
        }
        let machine = &mut self.hosts[host];
        machine.kill();
        let wait = Duration::from_millis(50 + self.rng.below(1_500));
        if machine.disk.outlive() {
            self.trace.mark("a process died in a call");
        } else if machine.disk.is_dead() {
            self.trace.mark("power was lost in a call");
            self.lose_power(host);
        } else if let Exit::Refused(why, keep) = exit {
            machine.refused = true;
            if !machine.spoilt {
                let what = format!("member {}: {why}", host + 1);
                return Err(Violation::new("a sound disk is not refused", what));
            }
            self.trace.mark("a disk that decayed was refused");
            if let Some(keep) = keep.filter(|_| self.repairs()) {
                self.repair_disk(host, keep);
            }
            return Ok(());
        } else {
            self.trace.mark("a member stopped because its disk failed");
        }
        self.agenda
            .put(self.now.after(wait), Happening::Start { host });
        Ok(())
    }

    pub(super) fn lose_power(&mut self, host: usize) {
        let boot = self.rng.below(1 << 50);
        let machine = &mut self.hosts[host];
        machine.kill();
        machine.disk.power_loss(self.survival[host]);
        machine.clock.reboot(self.now, boot);
    }

    pub(super) fn on_start(&mut self, host: usize) -> Verdict {
        let machine = &self.hosts[host];
        let Some(cluster) = self.clusters[host].clone() else {
            return Ok(());
        };
        if machine.process.is_some() || machine.refused {
            return Ok(());
        }
        let wiped = machine.born && machine.disk.used() == 0;
        let seed = if self.plan.around.in_step {
            self.plan.seed
        } else {
            self.rng.next()
        };
        let (id, protocol) = (NodeId(host as u64 + 1), self.protocol);
        let machine = &self.hosts[host];
        let misled = machine.founded.is_some()
            && !machine.spoilt
            && self.now < self.plan.heals
            && self.rng.one_in(8);
        let cluster = if misled {
            self.with_other_founders(id, cluster)
        } else {
            cluster
        };
        let is_weak = self.operator.as_ref().is_some_and(|one| one.has_weakened);
        let log = |life| {
            let member = Member {
                id,
                life,
                seed,
                cluster: cluster.clone(),
            };
            log_config(protocol, &member, is_weak)
        };
        let config = StartConfig {
            id,
            log: &log,
            plan: self.plan,
            seed: id.0 << 32 | self.hosts[host].run,
            requires_data: self.hosts[host].born,
            repairs: false,
        };
        self.enter_program(host);
        let empty = self.crowd.workload.machine();
        let outcome = self.hosts[host].start(self.now, &config, empty);
        match self.hosts[host].unless_dead(outcome) {
            Ok(_) if wiped => Err(Violation::new(
                "a wiped disk is not the old one (C7, B21)",
                format!("member {} starts with an empty disk", host + 1),
            )),
            Ok(started) => self.on_started(host, &started),
            Err(Exit::Refused(why, _)) if misled => {
                self.trace.mark("another list of founders was refused");
                self.trace.line(self.now, Some(host), || why);
                let soon = self.now.after(Duration::from_millis(100));
                self.agenda.put(soon, Happening::Start { host });
                Ok(())
            }
            Err(exit) => {
                if self.hosts[host].disk.is_dead() {
                    self.trace.mark("power was lost in a recovery");
                } else if wiped {
                    self.trace.mark("a wiped disk was refused");
                }
                self.on_exit(host, &exit)
            }
        }
    }

    /// Returns a cluster with founders that an operator may name by mistake: only this member, one too few or one too many.
    fn with_other_founders(&mut self, id: NodeId, mut cluster: Cluster) -> Cluster {
        let members = &mut cluster.members;
        // Other settings depend on this number, such as the level of primary-backup, and must stay.
        let gone = members.len().saturating_sub(cluster.left);
        match self.rng.below(3) {
            0 => *members = vec![id],
            1 if members.len() > 2 => {
                let others = members.iter().position(|member| *member != id);
                members.remove(others.expect("there are three"));
            }
            _ => members.push(NodeId(99)),
        }
        cluster
            .learners
            .retain(|learner| !members.contains(learner));
        cluster.left = members.len().saturating_sub(gone);
        cluster
    }

    fn on_started(
        &mut self,
        host: usize,
        started: &crate::host::Started<<P::Log as ReplicatedLog>::Record>,
    ) -> Verdict {
        if started.cut {
            self.trace.mark("a torn tail was cut");
        }
        let machine = &mut self.hosts[host];
        if machine.image.is_some() {
            // A start syncs everything it relies on, including its start number, so a later loss goes back no further.
            machine.image = Some(machine.disk.image());
        }
        if started.snapshot > Position::ZERO {
            self.trace.mark("a member started from a snapshot");
        }
        if started.is_continued {
            self.trace
                .mark("a member started from a snapshot and the entries behind it");
        }
        let count = started.records.len();
        self.trace.hash([self.now.0, host as u64, count as u64]);
        self.trace.line(self.now, Some(host), || {
            format!("started with {count} records")
        });
        let records = started
            .records
            .iter()
            .map(|(mark, print, record)| (*mark, *print, self.protocol.remembered(record)));
        self.checkers
            .on_recovered(host, started.snapshot, records.collect())?;
        self.observe(host)?;
        self.set_wake(host);
        self.kick(host);
        Ok(())
    }
}

/// Returns the config of a member's log. It `is_weak` once the operator has lowered the level.
fn log_config<P: Protocol>(
    protocol: &P,
    member: &Member,
    is_weak: bool,
) -> <P::Log as ReplicatedLog>::Config {
    let mut config = protocol.config(member);
    if is_weak {
        protocol.weaken(&mut config);
    }
    config
}
