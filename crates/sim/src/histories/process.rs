//! Start, events and end of a process, as the node and the server drive them.

use std::time::Duration;

use quorate_core::{
    Clock, Effect, Effects, Event, Instant, NodeId, Participation, Replica, ReplicaMessage,
    ReplicatedLog, SenderInfo, encode_with_info,
};
use quorate_host::{Admission, Ending, Failure, HistoryStatus, Outcome, Repairs, View};
use quorate_journal::JournalError;

use super::connections::Packet;
use super::{Happening, Histories, Own};
use crate::checker::{Verdict, Violation};
use crate::disk::SimDisk;
use crate::host::{Back, Exit, StartConfig, entry};
use crate::tap::{TappedLog, TappedMachine};
use crate::{Member, Protocol, Survival, Workload};

type Log<P> = TappedLog<<P as Protocol>::Log>;
type Machine<W> = TappedMachine<<W as Workload>::Machine>;
type Todo<P, W> = Effects<Log<P>, Machine<W>>;
type Message<P> = <<P as Protocol>::Log as ReplicatedLog>::Message;

impl<P: Protocol, W: Workload> Histories<'_, P, W> {
    pub(super) fn on_start(&mut self, at: usize) -> Verdict {
        let directory = &mut self.directories[at];
        if !directory.is_mounted || directory.host.process.is_some() {
            return Ok(());
        }
        let (id, seed) = (directory.id, self.rng.next());
        let log = |life| {
            let cluster = self.cluster.clone();
            self.protocol.config(&Member {
                id,
                life,
                seed,
                cluster,
            })
        };
        let config = StartConfig {
            id,
            log: &log,
            plan: self.plan,
            seed,
            requires_data: false,
            repairs: self.repairs,
        };
        directory.facts.first_start.get_or_insert(self.now);
        directory.facts.last_start = self.now;
        let started = directory
            .host
            .start(self.now, &config, self.workload.machine());
        if let Err(exit) = directory.host.unless_dead(started) {
            return self.on_exit(at, &exit);
        }
        let life = directory.host.life;
        self.line(at, || format!("started as {life}"));
        self.own(at, Duration::ZERO, Own::Tick { dials: true });
        self.decide(at, |_, _| Ok(Outcome::default()))?;
        self.turn(at, |_, _, _| {})
    }

    pub(super) fn kill(&mut self, at: usize) {
        self.disconnect(at, None);
        self.directories[at].host.kill();
    }

    /// Handles the end of a process. The server repairs it, or a supervisor starts it again.
    fn on_exit(&mut self, at: usize, exit: &Exit) -> Verdict {
        self.line(at, || format!("exit: {exit:?}"));
        self.kill(at);
        let mut wait = Duration::from_millis(10);
        let directory = &mut self.directories[at];
        let now = directory.host.clock.monotonic(self.now);
        match exit {
            Exit::Refused(_, Some(keep)) if directory.repairs.permit(now, *keep).is_ok() => {
                let repaired =
                    directory
                        .host
                        .repair(self.now, directory.id, self.rng.next(), *keep);
                self.check_repair(at, exit, repaired.ok())?;
            }
            _ => {
                directory.repairs = Repairs::new(self.repairs);
                wait = self
                    .rng
                    .duration(Duration::from_millis(50), Duration::from_secs(2));
                self.check_repair(at, exit, None)?;
            }
        }
        let disk = &self.directories[at].host.disk;
        if !disk.outlive() && disk.is_dead() {
            disk.power_loss(Survival::Sectors);
        }
        self.after(wait, Happening::Start(at));
        Ok(())
    }

    /// Lets the admission of a process decide, and carries out the outcome. Returns `true` if it
    /// accepts a peer.
    pub(super) fn decide(
        &mut self,
        at: usize,
        call: impl FnOnce(&mut Admission<SimDisk>, Instant) -> Result<Outcome, JournalError>,
    ) -> Result<bool, Violation> {
        let host = &mut self.directories[at].host;
        let now = host.clock.monotonic(self.now);
        let Some(process) = &mut host.process else {
            return Ok(false);
        };
        process.admission.set_view(View::of(&process.replica));
        let outcome = call(&mut process.admission, now).map_err(Exit::from);
        let status = process.admission.status();
        self.carry_out(at, outcome, status)
    }

    fn carry_out(
        &mut self,
        at: usize,
        outcome: Result<Outcome, Exit>,
        status: HistoryStatus,
    ) -> Result<bool, Violation> {
        let host = &self.directories[at].host;
        let outcome = match host.unless_dead(outcome) {
            Ok(outcome) => outcome,
            Err(exit) => return self.on_exit(at, &exit).map(|()| false),
        };
        if outcome.changed {
            self.line(at, || format!("{status:?}"));
        }
        self.check_status(at, &status, outcome.has_founded)?;
        match status.ending {
            None => {}
            Some(Ending::Restart { .. }) => {
                self.trace
                    .mark("a member restarted with a higher start number");
                self.kill(at);
                self.after(Duration::from_millis(10), Happening::Start(at));
                return Ok(false);
            }
            Some(ending) => {
                let is_retired = matches!(ending, Ending::Retired { .. });
                let keep = Failure::Retired.keep().filter(|_| is_retired);
                let exit = Exit::Refused(format!("{ending:?}"), keep);
                return self.on_exit(at, &exit).map(|()| false);
            }
        }
        for peer in outcome.disconnect {
            self.disconnect(at, Some(peer));
        }
        if outcome.changed {
            self.renew(at);
            self.own(at, Duration::from_millis(20), Own::Tick { dials: false });
        }
        if outcome.has_founded {
            self.turn(at, |replica, clock, _| replica.found(clock.now))?;
        }
        Ok(outcome.accepted)
    }

    pub(super) fn on_own(&mut self, at: usize, own: Own) -> Verdict {
        let host = &mut self.directories[at].host;
        let Some(process) = &mut host.process else {
            return Ok(());
        };
        let events = match own {
            Own::Wake => {
                host.wake = host.wake.filter(|wake| *wake > self.now);
                Ok(vec![Event::Tick])
            }
            Own::Tick { dials } => {
                if dials {
                    let wait = self
                        .rng
                        .duration(Duration::from_millis(20), Duration::from_secs(1));
                    self.own(at, wait, Own::Tick { dials });
                }
                self.dial(at);
                return self.decide(at, Admission::tick).map(drop);
            }
            Own::Sync => {
                process.busy = false;
                let synced = process.write().and_then(|()| process.sync(false));
                let durable = |upto| Event::Durable { upto };
                synced.map(|written| written.synced.map(durable).into_iter().collect())
            }
            Own::Errand(errand) => match process.snapshots.run_errand(errand) {
                Ok(Back::Events(events)) => Ok(events),
                Ok(Back::Loaded(state)) => {
                    return self.turn(at, |replica, _, out| replica.loaded(*state, out));
                }
                Err(exit) => Err(exit),
            },
        };
        match host.unless_dead(events) {
            Ok(events) => self.turn(at, |replica, clock, out| {
                for event in events {
                    replica.step(clock, event, out);
                }
            }),
            Err(exit) => self.on_exit(at, &exit),
        }
    }

    /// Passes an event to a replica, and then does everything that a driver does in an iteration.
    pub(super) fn turn(
        &mut self,
        at: usize,
        feed: impl FnOnce(&mut Replica<Log<P>, Machine<W>>, Clock, &mut Todo<P, W>),
    ) -> Verdict {
        let host = &mut self.directories[at].host;
        let (clock, mut out) = (host.clock.read(self.now), Vec::new());
        let Some(process) = &mut host.process else {
            return Ok(());
        };
        feed(&mut process.replica, clock, &mut out);
        self.finish_turn(at, clock, out)
    }

    fn finish_turn(&mut self, at: usize, clock: Clock, mut out: Todo<P, W>) -> Verdict {
        self.perform(at, clock, &mut out);
        let process = self.directories[at].host.process.as_mut().expect("it runs");
        process.replica.flush(clock, &mut out);
        while process
            .replica
            .apply(self.plan.around.apply_bytes, &mut out)
        {}
        self.perform(at, clock, &mut out);
        let was_voting = self.directories[at].facts.is_voting;
        self.check_replica(at)?;
        let directory = &mut self.directories[at];
        let (host, is_voting) = (&mut directory.host, directory.facts.is_voting);
        let process = host.process.as_mut().expect("it runs");
        if let Some(by) = process.replica.disproved_by() {
            return self
                .decide(at, |admission, _| admission.on_disproved(by))
                .map(drop);
        }
        let syncs = process.has_work() && !std::mem::replace(&mut process.busy, true);
        let due = process
            .replica
            .deadline()
            .map(|due| host.clock.moment_of(due));
        let due = due.map(|due| due.max(self.now.after(Duration::from_micros(100))));
        if let Some(due) = due.filter(|due| host.wake.is_none_or(|wake| wake > *due)) {
            host.wake = Some(due);
            self.agenda
                .put(due, Happening::Own(at, host.run, Own::Wake));
        }
        if syncs {
            let (least, most) = self.plan.around.sync;
            let wait = self.rng.duration(least, most);
            self.own(at, wait, Own::Sync);
        }
        if was_voting != is_voting {
            self.own(at, Duration::from_millis(1), Own::Tick { dials: false });
        }
        Ok(())
    }

    fn perform(&mut self, at: usize, clock: Clock, out: &mut Todo<P, W>) {
        for effect in out.drain(..) {
            let process = self.directories[at].host.process.as_mut().expect("it runs");
            match effect {
                Effect::Persist { mark, record } => process.queue.push_back(entry(mark, &record).0),
                Effect::Reclaim { below } => process.reclaim = process.reclaim.max(Some(below)),
                Effect::Fail { failure, .. } => {
                    let member = self.directories[at].id.0 as usize - 1;
                    self.trace
                        .line(self.now, Some(member), || format!("fail: {failure}"));
                }
                Effect::Send { to, parcel } => self.send_message(at, clock, to, &parcel),
                effect => {
                    if let Some((_, errand)) = process.snapshots.errand_of(effect) {
                        self.own(at, Duration::from_micros(500), Own::Errand(errand));
                    }
                }
            }
        }
    }

    fn send_message(
        &mut self,
        at: usize,
        clock: Clock,
        to: NodeId,
        message: &ReplicaMessage<Message<P>>,
    ) {
        let replica = &self.directories[at]
            .host
            .process
            .as_ref()
            .expect("it runs")
            .replica;
        let info = if message.is_bulk() {
            SenderInfo::default()
        } else {
            replica.sender_info(clock, to, message)
        };
        let is_voting = replica.participation() != Participation::Excluded;
        let is_retired = is_voting && self.directories[at].facts.retired.is_some();
        let packet = Packet::Message(encode_with_info(message, &info).to_bytes(), is_retired);
        self.send(at, (to, message.is_bulk()), packet);
    }
}
