//! Decisions of the admission of a log, and the work that follows from them.

use std::time::Duration;

use quorate_core::{Instant, NodeId, Position};
use quorate_engine::{Admission, Credentials, Ending, Failure, Greeting, Notice, Outcome};
use quorate_journal::JournalError;

use super::engine::Input;
use super::host::Shared;
use super::process::Exit;
use super::{At, Event, Family, LogEvent, Step, World};
use crate::checker::Verdict;
use crate::disk::SimDisk;

/// Time between two ticks of an admission that is not idle.
const TICK: Duration = Duration::from_millis(100);

impl World<'_> {
    pub(super) fn shared(&mut self, at: At) -> &mut Shared {
        let shared = self.running_mut(at).shared.as_mut();
        shared.expect("the log runs on a host with others")
    }

    /// Lets the admission decide, on a greeting that it has `met` or on none, and follows that.
    /// Returns `true` if it accepts a peer.
    pub(super) fn decide(
        &mut self,
        at: At,
        met: Option<(NodeId, &Greeting)>,
        call: impl FnOnce(&mut Admission<SimDisk>, Instant) -> Result<Outcome, JournalError>,
    ) -> Step<bool> {
        self.follow_view(at, TICK);
        let now = self.hosts[at.host].clock.monotonic(self.now);
        let outcome = call(&mut self.running_mut(at).admission, now)?;
        self.follow_outcome(at, met, &outcome)?;
        Ok(outcome.accepted)
    }

    fn follow_outcome(
        &mut self,
        at: At,
        met: Option<(NodeId, &Greeting)>,
        outcome: &Outcome,
    ) -> Step {
        self.survive(at.host)?;
        let running = self.running_mut(at);
        running.serial += u64::from(outcome.changed);
        let status = running.admission.status();
        if !running.admission.is_idle() {
            self.tick_after(at, TICK);
        }
        if outcome.changed {
            self.hash(at, self.events);
            self.line(at, |_| format!("{status:?}"));
        }
        self.check_status(at, &status, outcome.has_founded)?;
        match status.ending {
            None => {}
            Some(Ending::Restart { .. }) => return Err(Exit::Restart.into()),
            Some(ending) => {
                let is_retired = matches!(ending, Ending::Retired { .. });
                let keep = Failure::Retired.keep().filter(|_| is_retired);
                return Err(Exit::Refused(format!("{ending:?}"), keep).into());
            }
        }
        let released = if self.family == Family::Hosts {
            self.follow_with_frames(at, met, outcome)
        } else {
            self.follow_with_connections(at.host, outcome);
            Vec::new()
        };
        if outcome.has_founded {
            self.input(at, Input::Notice(Notice::Founded))?;
        }
        for (_, message) in released {
            self.trace.mark("a message waited for credentials");
            self.receive(at, message)?;
        }
        Ok(())
    }

    /// Tells the peers of a log on a host of an outcome. Returns the messages that have waited for it.
    fn follow_with_frames(
        &mut self,
        at: At,
        met: Option<(NodeId, &Greeting)>,
        outcome: &Outcome,
    ) -> Vec<(NodeId, super::Message)> {
        let credentials = self.running(at).admission.credentials(None).to_bytes();
        let shared = self.shared(at);
        shared
            .accepted
            .retain(|peer, _| !outcome.disconnect.contains(peer));
        match met {
            Some((from, _)) if outcome.accepted => {
                shared.accepted.insert(from, shared.greeted[&from])
            }
            Some((from, _)) => shared.accepted.remove(&from),
            None => None,
        };
        let released = shared.peers.on_outcome(met, outcome, credentials.into());
        released.into_iter().collect()
    }

    pub(super) fn meet_greeters(&mut self, at: At) -> Step {
        while let Some((from, greeting)) = self.shared(at).peers.next_greeting() {
            let theirs = Credentials::from_bytes(greeting.credentials(), from, greeting.life());
            let is_new = self.shared(at).peers.run_of(from) != Some(greeting.life());
            let is_accepted = self.decide(at, Some((from, &greeting)), |admission, now| {
                admission.on_dialled(now, from);
                admission.meet(now, theirs.expect("the credentials of the sender"), None)
            })?;
            if is_accepted {
                let peer = self.place(super::index(from), at.log);
                self.note_accepted(at, peer, greeting.life());
            }
            if is_new {
                self.tell_of_contact(at, from)?;
            }
        }
        self.set_wake(at);
        Ok(())
    }

    /// Does what a driver does for the admission and the journal after a turn.
    pub(super) fn follow_replica(&mut self, at: At) {
        if self.family == Family::Faults {
            return;
        }
        self.follow_view(at, Duration::ZERO);
        let running = self.running_mut(at);
        if let Some(shared) = &mut running.shared
            && shared.has_former_records
            && !running.admission.is_repaired()
        {
            shared.has_former_records = false;
            let stream = shared.stream;
            self.directory(at.host)
                .journal()
                .forget(&self.logs[at.log].name, stream);
        }
    }

    /// Passes a new view of the replica on. The admission then gets a tick after `wait`.
    fn follow_view(&mut self, at: At, wait: Duration) {
        let (own, running) = (self.id_of(at), self.running_mut(at));
        let Some(view) = running.engine.new_view(&running.view) else {
            return;
        };
        if let Some(shared) = &mut running.shared {
            let members = running.engine.configuration().members().iter();
            let members = members.map(|member| member.id);
            shared.peers.set_members(members.filter(|id| *id != own));
        }
        running.admission.set_view(view.clone());
        running.view = view;
        self.tick_after(at, wait);
    }

    fn tick_after(&mut self, at: At, wait: Duration) {
        let (due, running) = (self.now.after(wait), self.running_mut(at));
        if running.tick.is_none_or(|tick| tick > due) {
            running.tick = Some(due);
            self.agenda
                .put(due, Event::Log(at, self[at].run, LogEvent::Tick));
        }
    }

    pub(super) fn on_tick(&mut self, at: At) -> Step {
        let (now, running) = (self.now, self.running_mut(at));
        if running.tick.take_if(|tick| *tick <= now).is_none() {
            return Ok(());
        }
        let has_changed = running.state.status.configured > Position::ZERO;
        // The tick in which it gets its vote has not seen that yet.
        let was_voting = self[at].facts.is_voting;
        self.decide(at, None, Admission::tick)?;
        self[at].facts.has_seen_change |= has_changed;
        let has_room = self.hosts[at.host].full_until < self[at].facts.last_start;
        let is_voting = was_voting && self[at].facts.is_voting;
        self[at].facts.is_alone |= is_voting && has_room && self.is_only_voter(at);
        self.set_wake(at);
        Ok(())
    }

    /// Records that a repaired member takes part again, if it meets no peers and so gets no ticks.
    /// Returns `false` if the disk fails: the next start then assumes that it was not readmitted.
    pub(super) fn note_readmission(&mut self, at: At) -> bool {
        let now = self.hosts[at.host].clock.monotonic(self.now);
        let running = self.running_mut(at);
        if let Some(view) = running.engine.new_view(&quorate_engine::View::default()) {
            running.admission.set_view(view);
        }
        running.admission.tick(now).is_ok()
    }

    /// Tells a member to found a cluster with a majority.
    pub(super) fn order_founding(&mut self, at: At) -> Verdict {
        self.attempt(at, |this| {
            this.decide(at, None, |admission, now| {
                admission.order_founding(now).map(Result::unwrap_or_default)
            })?;
            this.set_wake(at);
            Ok(())
        })
    }
}
