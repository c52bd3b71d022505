//! Event loop, admission and frames of an open log.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Instant, Life, Position, Ticket};
use quorate_host::{
    Admission, Credentials, Ending, Greeting, HistoryId, LogFrame, LogName, LogPeers, Outcome,
    Pressure, View,
};
use quorate_journal::{JournalError, Keep, StreamId};

use super::budget;
use super::member::{AnyReplica, Input, Output, State};
use super::world::{At, Happening, Own, Step, World, id, index};
use crate::Moment;
use crate::checker::Verdict;
use crate::disk::SimDisk;
use crate::host::Exit;

/// Time between two ticks of an admission that is not idle.
const TICK: Duration = Duration::from_millis(100);

pub(super) struct Running {
    pub(super) replica: Box<dyn AnyReplica>,
    pub(super) admission: Admission<SimDisk>,
    pub(super) state: State,
    pub(super) stream: StreamId,
    /// This run, as the simulator knows it.
    pub(super) own: Origin,
    /// Senders of the last greetings that have arrived, and of those that the admission has accepted.
    greeted: BTreeMap<usize, Origin>,
    pub(super) accepted: BTreeMap<usize, Origin>,
    peers: LogPeers<Frame>,
    view: View,
    /// Messages with entries that the replica does not take yet.
    entries: VecDeque<Frame>,
    /// Fingerprints of the commands of clients.
    pub(super) commands: BTreeMap<Ticket, u64>,
    pub(super) has_former_records: bool,
    pub(super) replacing_until: Moment,
    wake: Option<Moment>,
    tick: Option<Moment>,
}

/// A run of a log, and the number of changes in its credentials.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) life: Life,
    pub(super) serial: u64,
    pub(super) history: Option<HistoryId>,
}

/// A frame, with facts for the checks that its bytes need not tell.
#[derive(Clone)]
pub(super) struct Frame {
    pub(super) from: At,
    pub(super) to: usize,
    /// Processes at the two ends of the connection.
    processes: (u64, u64),
    pub(super) origin: Origin,
    /// Run of the receiver that the sender had accepted.
    pub(super) meant_for: Option<Life>,
    is_bulk: bool,
    bytes: Bytes,
}

impl Running {
    pub(super) fn new(
        (name, life, stream): (LogName, Life, StreamId),
        replica: Box<dyn AnyReplica>,
        admission: Admission<SimDisk>,
    ) -> Self {
        Self {
            peers: LogPeers::new(name, life, admission.credentials(None).to_bytes().into()),
            state: replica.state(),
            replica,
            admission,
            stream,
            own: Origin {
                life,
                serial: 0,
                history: None,
            },
            greeted: BTreeMap::new(),
            accepted: BTreeMap::new(),
            view: View::default(),
            entries: VecDeque::new(),
            commands: BTreeMap::new(),
            has_former_records: true,
            replacing_until: Moment::START,
            wake: None,
            tick: None,
        }
    }
}

impl World<'_> {
    pub(super) fn running(&mut self, at: At) -> &mut Running {
        self[at].running.as_mut().expect("the log is open")
    }

    pub(super) fn local(&self, at: At) -> Instant {
        self.hosts[at.host].clock.monotonic(self.now)
    }

    /// Returns the bytes that the logs of a host hold, and their number.
    pub(super) fn memory(&self, host: usize) -> (u64, u64) {
        let open = self.hosts[host]
            .slots
            .iter()
            .filter_map(|slot| slot.running.as_ref());
        open.fold((0, 0), |(bytes, logs), one| {
            (bytes + one.held_bytes(), logs + 1)
        })
    }

    pub(super) fn pressure(&self, at: At) -> Pressure {
        let own = self[at].running.as_ref().map_or(0, Running::held_bytes);
        Pressure::of(own, self.memory(at.host), budget(self.plan))
    }

    pub(super) fn on_own(&mut self, at: At, own: Own) -> Step {
        match own {
            Own::Input(input) => return self.turn(at, input),
            Own::Wake => {
                let now = self.now;
                let running = self.running(at);
                if running.wake.take_if(|wake| *wake <= now).is_none() {
                    return Ok(());
                }
                if running.tick.take_if(|tick| *tick <= now).is_some() {
                    let has_changed = running.state.status.configured > Position::ZERO;
                    self.decide(at, None, Admission::tick)?;
                    self[at].facts.has_changed.0 |= has_changed;
                }
            }
            Own::Meet => {
                while let Some((from, greeting)) = self.running(at).peers.next_greeting() {
                    let theirs =
                        Credentials::from_bytes(greeting.credentials(), from, greeting.life());
                    self.decide(at, Some((index(from), &greeting)), |admission, now| {
                        admission.on_dialled(now, from);
                        admission.meet(now, theirs.expect("the credentials of the sender"), None)
                    })?;
                }
            }
        }
        self.turn(at, Input::Nothing)
    }

    /// Lets the admission decide, on a greeting that it has `met` or on none, and follows that.
    pub(super) fn decide(
        &mut self,
        at: At,
        met: Option<(usize, &Greeting)>,
        call: impl FnOnce(&mut Admission<SimDisk>, Instant) -> Result<Outcome, JournalError>,
    ) -> Step {
        let (now, next) = (self.local(at), self.now.after(TICK));
        let running = self.running(at);
        running.follow_view(at.host, next);
        let outcome = call(&mut running.admission, now)?;
        let status = running.admission.status();
        if !running.admission.is_idle() {
            running.tick.get_or_insert(next);
        }
        running.own.serial += u64::from(outcome.changed);
        running
            .accepted
            .retain(|peer, _| !outcome.disconnect.contains(&id(*peer)));
        match met {
            Some((from, _)) if outcome.accepted => {
                running.accepted.insert(from, running.greeted[&from])
            }
            Some((from, _)) => running.accepted.remove(&from),
            None => None,
        };
        let credentials = running.admission.credentials(None).to_bytes().into();
        let met = met.map(|(from, greeting)| (id(from), greeting));
        let released = running.peers.on_outcome(met, &outcome, credentials);
        let founders = &self.logs[at.log].founders;
        if outcome.accepted && met.is_some_and(|(from, _)| !founders.contains(&from)) {
            self[at].facts.has_changed.1 = true;
        }
        if outcome.changed {
            self.line(at, || format!("{status:?}"));
        }
        self.check_status(at, &status)?;
        match status.ending {
            None => {}
            Some(Ending::Restart { .. }) => return Err(Exit::Disk("restart".to_owned()).into()),
            Some(ending) => {
                let keep = matches!(ending, Ending::Retired { .. }).then_some(Keep::Undamaged);
                return Err(Exit::Refused(format!("{ending:?}"), keep).into());
            }
        }
        if outcome.has_founded {
            self.turn(at, Input::Founded)?;
        }
        for (_, frame) in released {
            self.trace.mark("a message waited for credentials");
            self.deliver(at, frame)?;
        }
        Ok(())
    }

    /// Does iterations of the event loop until the replica takes no more, and sets the timer.
    pub(super) fn turn(&mut self, at: At, input: Input) -> Step {
        let (clock, now) = (self.hosts[at.host].clock.read(self.now), self.now);
        let mut next = Some(input);
        while let Some(input) = next {
            let shrinks = self.pressure(at).shrinks;
            shrinks.inspect(|_| self.trace.mark("a log shrank under pressure"));
            let running = self.running(at);
            let shrinks = (now < running.replacing_until).then_some(0).or(shrinks);
            let outputs = running.replica.turn(clock, input, shrinks)?;
            running.state = running.replica.state();
            for output in outputs {
                self.perform(at, output)?;
            }
            self.check_replica(at)?;
            let pressure = self.pressure(at);
            let running = self.running(at);
            let takes = !running.entries.is_empty() && running.replica.takes_entries(pressure);
            let frame = takes.then(|| running.entries.pop_front()).flatten();
            next = frame.map(|frame| Input::Message(id(frame.from.host), frame.bytes));
        }
        let running = self.running(at);
        if let Some(by) = running.state.disproved_by {
            return self.decide(at, None, |admission, _| admission.on_disproved(by));
        }
        running.follow_view(at.host, now);
        if running.has_former_records && !running.admission.is_repaired() {
            running.has_former_records = false;
            let (stream, name) = (running.stream, self.logs[at.log].name.clone());
            self.process(at.host)
                .directory
                .journal()
                .forget(&name, Some(stream));
        }
        self.greet_and_sleep(at);
        Ok(())
    }

    fn greet_and_sleep(&mut self, at: At) {
        let (now, clock) = (self.local(at), self.hosts[at.host].clock.clone());
        for (to, bytes) in self.running(at).peers.greetings(now) {
            self.send(at, index(to), false, bytes);
        }
        let (earliest, run) = (self.now.after(Duration::from_micros(100)), self[at].run);
        let running = self.running(at);
        let due = [Some(running.replica.wake_at(now)), running.peers.deadline()];
        let due = due
            .into_iter()
            .flatten()
            .min()
            .map(|due| clock.moment_of(due));
        let due = due
            .into_iter()
            .chain(running.tick)
            .min()
            .map(|due| due.max(earliest));
        if let Some(due) = due.filter(|due| running.wake.is_none_or(|wake| wake > *due)) {
            running.wake = Some(due);
            self.agenda.put(due, Happening::Own(at, run, Own::Wake));
        }
    }

    fn perform(&mut self, at: At, output: Output) -> Verdict {
        let (name, stream) = (self.logs[at.log].name.clone(), self.running(at).stream);
        match output {
            Output::Persist(record) => {
                self[at].facts.records.append(&record);
                let process = self.process(at.host);
                let record = process.directory.journal().append((&name, stream), record);
                let place = record.mark;
                process.queue.push_back(record);
                self[at].facts.records.newest = Some((place, true));
                self.wake_journal(at.host);
            }
            Output::Reclaim(below) => {
                self[at].facts.records.reclaim(below);
                self.process(at.host)
                    .directory
                    .journal()
                    .reclaim(stream, below);
            }
            Output::Send { to, is_bulk, bytes } => {
                if let Some(header) = self.running(at).peers.header(to) {
                    self.send(at, index(to), is_bulk, header.wrap(&name, &bytes));
                }
            }
            // One thread does them in order.
            Output::Errand(errand) => self.own(
                at,
                self.plan.around.sync.1,
                Own::Input(Input::Errand(errand)),
            ),
            Output::SnapshotFailed => self.own(at, 3 * TICK, Own::Input(Input::SnapshotFailed)),
            output => return self.check_output(at, &output),
        }
        Ok(())
    }

    fn send(&mut self, from: At, to: usize, is_bulk: bool, bytes: Bytes) {
        let (link, (least, mut most)) = (self.links[from.host][to], self.plan.network.delay);
        let is_bad = link.bad_until > self.now;
        let is_lost = link.cut_until > self.now || (is_bad && self.rng.one_in(4));
        if is_lost || self.hosts[from.host].disk.is_dead() || self.hosts[to].process.is_none() {
            return;
        }
        if is_bad && self.rng.one_in(4) {
            most = Duration::from_secs(1);
        }
        let arrival = self
            .now
            .after(self.rng.duration(least, most))
            .max(link.last[usize::from(is_bulk)]);
        self.links[from.host][to].last[usize::from(is_bulk)] = arrival;
        let processes = (self.hosts[from.host].run, self.hosts[to].run);
        let running = self.running(from);
        let (origin, meant_for) = (running.own, running.accepted.get(&to).map(|one| one.life));
        let frame = Frame {
            from,
            to,
            processes,
            origin,
            meant_for,
            is_bulk,
            bytes,
        };
        self.agenda.put(arrival, Happening::Arrive(frame));
    }

    pub(super) fn on_frame(&mut self, mut frame: Frame) -> Verdict {
        let (from, (sender, receiver)) = (frame.from.host, frame.processes);
        let heard = &mut self.links[from][frame.to].heard;
        if sender < *heard || receiver != self.hosts[frame.to].run {
            return Ok(());
        }
        *heard = sender;
        let (name, content) = LogFrame::decode(&frame.bytes).expect("a valid frame");
        let log = self.logs.iter().position(|log| log.name.as_str() == name);
        let at = At {
            host: frame.to,
            log: log.expect("a known log"),
        };
        // A frame never creates a log.
        let Some(running) = &mut self[at].running else {
            return Ok(());
        };
        let message = match content {
            LogFrame::Greeting(greeting) => {
                running.greeted.insert(from, frame.origin);
                running.peers.on_greeting(id(from), greeting);
                if running
                    .own
                    .history
                    .zip(frame.origin.history)
                    .is_some_and(|(a, b)| a != b)
                {
                    self.trace.mark("two histories of a log met");
                }
                let wait = self.rng.duration(Duration::ZERO, self.plan.around.sync.1);
                self.own(at, wait, Own::Meet);
                return Ok(());
            }
            LogFrame::Message(header, bytes) => {
                frame.bytes = bytes;
                running
                    .peers
                    .on_message(id(from), header, (frame.bytes.len(), frame))
            }
            _ => None,
        };
        if let Some(frame) = message {
            return self.attempt(at, |this| this.deliver(at, frame));
        }
        self.greet_and_sleep(at);
        Ok(())
    }

    fn deliver(&mut self, at: At, frame: Frame) -> Step {
        self.check_delivery(at, &frame)?;
        let pressure = self.pressure(at);
        let running = self.running(at);
        if frame.is_bulk && !running.replica.takes_entries(pressure) {
            if running.entries.is_empty() {
                running.entries.push_back(frame);
            }
            return Ok(());
        }
        self.turn(at, Input::Message(id(frame.from.host), frame.bytes))
    }
}

impl Running {
    fn held_bytes(&self) -> u64 {
        self.state.held_bytes
            + self
                .entries
                .iter()
                .map(|frame| frame.bytes.len() as u64)
                .sum::<u64>()
    }

    /// Passes a new view of the replica on. The admission then gets a tick at `tick`.
    fn follow_view(&mut self, host: usize, tick: Moment) {
        if let Some(view) = self.replica.new_view(&self.view) {
            let members = self.replica.configuration().members().iter();
            self.peers.set_members(
                members
                    .map(|member| member.id)
                    .filter(|member| *member != id(host)),
            );
            self.admission.set_view(view.clone());
            (self.view, self.tick) = (view, Some(tick));
        }
    }
}
