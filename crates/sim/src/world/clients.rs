//! Requests from clients to members, and the answers.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Position, ReadLevel, ReadStamp, RequestError, Rng, SessionCall, SessionError, SessionId, Ticket,
};
use quorate_engine::{Request, WriteKind};

use super::engine::Input;
use super::io::Answering;
use super::phases::Phase;
use super::{At, Event, Family, Load, World};
use crate::checker::{Verdict, fingerprint};
use crate::client::{Answer, Ask, Next, Read};

/// Smallest id that a member draws for a session.
const DRAWN_MIN: u64 = 1 << 51;

impl World<'_> {
    pub(super) fn on_client(&mut self, log: usize, client: u64) {
        let one = &mut self.logs[log];
        let goes_on = one.crowd.workload.goes_on();
        let asks = match self.phase {
            // The rest of such a run would only take time.
            Phase::Faults if self.large_state.is_some_and(|large| large.is_met()) => {
                return self.after(Duration::from_secs(1), Event::Client { log, client });
            }
            Phase::Faults | Phase::Managing => one.load != Load::Quiet || !one.has_replied,
            Phase::Healing { .. } if goes_on => {
                return self.after(Duration::from_millis(100), Event::Client { log, client });
            }
            Phase::Serving { is_beside, .. } => goes_on || (is_beside && one.load == Load::Flood),
            Phase::Finishing { .. } => true,
            _ => false,
        };
        if asks && let Some(request) = one.crowd.ask(self.now, client) {
            self.send_for_a_while(log, request);
        }
    }

    /// Sends a request that belongs to no client.
    pub(super) fn ask_member(&mut self, member: usize, log: usize) {
        let request = self.logs[log].crowd.ask_of(self.now, member);
        self.send_for_a_while(log, request);
    }

    fn send_for_a_while(&mut self, log: usize, request: usize) {
        self.send_request(log, request, Duration::ZERO);
        let timeout = self.logs[log].crowd.habits.patience;
        self.after(timeout, Event::GiveUp { log, request });
    }

    pub(super) fn send_request(&mut self, log: usize, request: usize, wait: Duration) {
        let member = self.logs[log].crowd.member_of(request);
        let mut at = self.place(member, log);
        // An id with two processes has two addresses.
        let has_id = |one: &At| self.hosts[one.host].member == member && *one != at;
        let other = self
            .all_of(log)
            .filter(has_id)
            .find(|one| self.is_active(*one));
        at = other.filter(|_| self.rng.one_in(2)).unwrap_or(at);
        let way = Duration::from_micros(50 + self.rng.below(500));
        self.after(wait + way, Event::Request { at, request });
    }

    pub(super) fn is_lease_read(&self, event: &Event) -> bool {
        let Event::Request { at, request } = event else {
            return false;
        };
        self.logs[at.log].crowd.workload.level(*request) == ReadLevel::Lease
    }

    pub(super) fn on_request(&mut self, at: At, request: usize) -> Verdict {
        if !self.logs[at.log].crowd.is_open(request) {
            return Ok(());
        }
        if self[at].running.is_none() || !self.is_served(at) {
            // No process listens, so the connection is refused.
            self.answer(at.log, request, Err(RequestError::Stopped));
            return Ok(());
        }
        self.hash(at, request as u64);
        self.line(at, |this| {
            format!(
                "asked #{request} {}",
                this.logs[at.log].crowd.workload.describe_input(request)
            )
        });
        match self.accept_request(at, request) {
            Ok(request) => self.give(at, Input::Request(request)),
            Err(failure) => {
                self.refuse(at, request, failure);
                Ok(())
            }
        }
    }

    /// Does what the handle of a log does with a request.
    fn accept_request(&mut self, at: At, request: usize) -> Result<Request, RequestError> {
        let (crowd, ticket) = (&mut self.logs[at.log].crowd, Ticket(request as u64));
        let (kind, command) = match crowd.asks(request) {
            Ask::Read => {
                let (level, whose) = (
                    crowd.workload.level(request),
                    (request, crowd.client_of(request)),
                );
                let (now, history) = (self.now, self.history_mut(at));
                let options = history.map(|history| history.freshness.on_asked(now, whose, level));
                return Ok(Request::Read(ticket, options.unwrap_or(level.into())));
            }
            Ask::Apply(command) => (WriteKind::Plain, command),
            Ask::Call(call @ SessionCall::Open { .. }, _) => {
                (WriteKind::Session(call), self.draw_session(at)?)
            }
            Ask::Call(mut call, command) => {
                if let SessionCall::Apply { session, .. } = &mut call {
                    let history = self.history(at).ok_or(RequestError::Stopped)?;
                    let known = history
                        .id
                        .map_or(Some(*session), |id| id.session_in_log(*session));
                    *session = known.ok_or(RequestError::Session(SessionError::Expired))?;
                    self.within(
                        1_000,
                        Event::Again {
                            log: at.log,
                            request,
                        },
                    );
                }
                (WriteKind::Session(call), command)
            }
        };
        if self.pressure(at).refuses {
            self.trace.mark("a log refused commands under pressure");
            let retry_after = Duration::ZERO;
            return Err(RequestError::Overloaded { retry_after });
        }
        Ok(Request::Write(ticket, kind, command))
    }

    /// Returns the id of a new session as the log holds it, or nothing if its log index is its id.
    fn draw_session(&mut self, at: At) -> Result<Bytes, RequestError> {
        let random = Rng::new(self.events).next();
        let drawn = if self.family == Family::Faults {
            // These members meet no admission. Every other run stands for a history that is too old.
            (self.plan.seed & 1 == 0).then_some(SessionId(random | DRAWN_MIN))
        } else {
            let status = self.running(at).admission.status();
            if status.awaits_history() {
                return Err(RequestError::Stopped);
            }
            status.draw_session(random)
        };
        if let Some(history) = self.history_mut(at) {
            history.has_plain_sessions |= drawn.is_none();
        }
        Ok(drawn.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.0.to_le_bytes())))
    }

    /// Lets a client repeat its request before the first answer.
    pub(super) fn on_again(&mut self, log: usize, request: usize) {
        if self.logs[log].crowd.again(request) {
            self.trace
                .mark("a client with a session asked twice at once");
            self.send_request(log, request, Duration::ZERO);
        }
    }

    pub(super) fn on_opened(&mut self, at: At, request: usize, session: SessionId) -> Verdict {
        self.trace.mark("a session was opened");
        self.line(at, |_| format!("opened {session} for #{request}"));
        let holds = self.history_mut(at).is_none_or(|history| {
            let is_new = history.sessions.insert(session);
            if history.has_plain_sessions {
                // Only a log that loses entries gives out a log index twice.
                is_new || history.checkers.is_lossy()
            } else {
                // Few runs open two sessions at one log index, so already the first one counts.
                is_new && session.0 >= DRAWN_MIN
            }
        });
        let what = || format!("session {session} was opened before, or its id is a log index");
        self.ensure(holds, at, "no two sessions have one id (S8)", what)?;
        let id = self.history(at).and_then(|history| history.id);
        let session = id.map_or(session, |id| id.session_for_clients(session));
        let next = self.logs[at.log].crowd.on_opened(request, session);
        self.on_next(at.log, request, next);
        Ok(())
    }

    pub(super) fn on_reply(
        &mut self,
        at: At,
        request: usize,
        position: Position,
        output: usize,
        by: Answering,
    ) -> Verdict {
        self.check_answering(at, by)?;
        self.line(at, |this| {
            let output = this.logs[at.log].crowd.workload.describe_output(output);
            format!("reply #{request} at {position}: {output}")
        });
        // The reply to a rejected command has no entry.
        let has_rejected = self.running(at).engine.machine().has_rejected();
        let (now, log) = (self.now, &mut self.logs[at.log]);
        log.has_replied = true;
        if log.crowd.is_answered(request) {
            self.trace.mark("a reply of a session was given again");
        }
        let (client, command) = (
            log.crowd.client_of(request),
            log.crowd.workload.command(request),
        );
        let holds = self.history_mut(at).is_some_and(|history| {
            history.checkers.on_reply(at.host, position);
            history.freshness.on_reply(now, client, position);
            let command = command.map(|command| fingerprint(0, &command));
            has_rejected
                || history.checkers.is_lossy()
                || history.checkers.applied_at(position) == command
        });
        let what = || format!("#{request} is not the command at position {position}");
        self.ensure(
            holds,
            at,
            "no acknowledged write is contradicted (H4)",
            what,
        )?;
        let history = self[at].facts.history;
        self.answer(at.log, request, Ok(Answer { output, history }));
        Ok(())
    }

    pub(super) fn on_read(
        &mut self,
        at: At,
        request: usize,
        stamp: &ReadStamp,
        output: usize,
        by: Answering,
    ) -> Verdict {
        self.check_answering(at, by)?;
        let workload = &self.logs[at.log].crowd.workload;
        if workload.level(request) == ReadLevel::Local && !by.has_leader {
            self.trace
                .mark("a local read was answered without a leader");
        }
        if stamp.behind.is_some_and(|behind| !behind.is_zero()) {
            self.trace
                .mark("a bounded read was answered by an earlier round");
        }
        self.line(at, |this| {
            let output = this.logs[at.log].crowd.workload.describe_output(output);
            format!("read #{request} at {}: {output}", by.applied)
        });
        if stamp.level.is_linearizable() {
            self.check_expiries(at, request, by)?;
        }
        if let Some(history) = self.history_mut(at) {
            history.checkers.on_read(at.host, by.applied)?;
            if stamp.level.is_linearizable() {
                history.checkers.on_linearizable_read(at.host, by.applied)?;
            }
            if !history.checkers.may_have_lost() {
                history.freshness.on_answer(request, by.applied, stamp)?;
            }
            history.reads.push(Read {
                request,
                at: by.applied,
                output,
            });
        } else {
            let what = || format!("it answers #{request} outside of any history: {stamp}");
            self.ensure(
                stamp.behind.is_none(),
                at,
                "a read is as fresh as it says (R12, T2)",
                what,
            )?;
        }
        let history = self[at].facts.history;
        self.answer(at.log, request, Ok(Answer { output, history }));
        Ok(())
    }

    pub(super) fn refuse(&mut self, at: At, request: usize, failure: RequestError) {
        self.line(at, |_| format!("fail #{request}: {failure}"));
        self.answer(at.log, request, Err(failure));
    }

    fn answer(&mut self, log: usize, request: usize, outcome: Result<Answer, RequestError>) {
        let way = Duration::from_micros(50 + self.rng.below(500));
        self.after(
            way,
            Event::Answer {
                log,
                request,
                outcome,
            },
        );
    }

    pub(super) fn on_answer(
        &mut self,
        log: usize,
        request: usize,
        outcome: Result<Answer, RequestError>,
    ) {
        let crowd = &mut self.logs[log].crowd;
        let next = match outcome {
            Ok(answer) => crowd.on_answer(self.now, request, answer),
            Err(failure) => {
                self.trace.mark(match failure {
                    RequestError::Unknown => "a client was told that the outcome is unknown",
                    RequestError::Overloaded { .. } => "a client was refused: overloaded",
                    RequestError::NoRoom => "a client was refused: no room",
                    RequestError::Session(SessionError::Expired) => "a session had expired",
                    RequestError::Session(_) => "a session did not know any more",
                    RequestError::TooStale { .. } => "a read was refused: too stale",
                    RequestError::NotApplied { .. } => "a read was refused: not applied",
                    _ => "a client was refused: no leader",
                });
                crowd.on_failure(request, failure)
            }
        };
        self.on_next(log, request, next);
    }

    pub(super) fn on_next(&mut self, log: usize, request: usize, next: Next) {
        match next {
            Next::Retry { after } => self.send_request(log, request, after),
            Next::Another { client, after } => self.after(after, Event::Client { log, client }),
            Next::Rest => {}
        }
    }

    /// Checks the results of all clients, for each history.
    pub(crate) fn check_clients(&self) -> Verdict {
        for (index, history) in self.histories.iter().enumerate() {
            // If committed writes may be lost, the results cannot be checked.
            if !history.checkers.is_lossy() {
                let is_only = self
                    .histories
                    .iter()
                    .filter(|it| it.log == history.log)
                    .count()
                    == 1;
                let (crowd, applied) = (&self.logs[history.log].crowd, history.checkers.applied());
                let verdict = crowd.check(index, is_only, &applied, &history.reads);
                verdict.map_err(|violation| {
                    self.locate(
                        At {
                            host: 0,
                            log: history.log,
                        },
                        violation,
                    )
                })?;
            }
        }
        Ok(())
    }
}
