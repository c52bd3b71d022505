//! Simulated clients: their requests, the members they ask, and the answers.

mod workload;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Position, RequestError, Rng, SessionCall, SessionId};

pub(crate) use self::workload::{AnyWorkload, Read, Typed};
use crate::checker::{Verdict, fingerprint};
use crate::linearizability::{Operation, Outcome};
use crate::plan::{Clients, PLACES_MAX};
use crate::{Ended, Moment};

/// All clients of a log with all their requests.
pub(crate) struct Crowd<'a> {
    pub(crate) workload: Box<dyn AnyWorkload + 'a>,
    pub(crate) habits: Clients,
    rng: Rng,
    /// Members that clients can reach, one bit each.
    pub(crate) reach: u64,
    /// Last request of each client.
    last: BTreeMap<u64, usize>,
    /// Number of clients that have finished.
    done: u64,
    /// Session of each client and the last number used in it.
    sessions: BTreeMap<u64, (SessionId, u64)>,
    requests: Vec<Request>,
    /// Request of each command, by fingerprint. Never iterated.
    commands: HashMap<u64, usize>,
}

/// Result of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    /// Number of the output in the workload.
    pub(crate) output: usize,
    /// History of the member that has answered. `None` for a local read of an empty member.
    pub(crate) history: Option<usize>,
}

struct Request {
    /// Client that sent the request. `None` if no client waits for it.
    client: Option<u64>,
    member: usize,
    called: Moment,
    retries: u32,
    /// Session and number of the command.
    call: Option<(SessionId, u64)>,
    /// `true` if an earlier attempt can have had an effect, or can still have one.
    maybe: bool,
    fate: Fate,
}

/// Request to a member.
#[derive(Clone, Debug)]
pub(crate) enum Ask {
    /// Run a read.
    Read,
    /// Apply a command.
    Apply(Bytes),
    /// Open or use a session.
    Call(SessionCall, Bytes),
}

#[derive(Clone, Debug)]
enum Fate {
    Open,
    Answered(Moment, Answer),
    Refused,
    Unknown,
}

impl Fate {
    const fn ended(&self) -> Ended {
        match self {
            Self::Answered(..) => Ended::Answered,
            Self::Refused => Ended::Refused,
            Self::Open | Self::Unknown => Ended::Unknown,
        }
    }
}

/// Next action of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Next {
    /// Send the same request again.
    Retry { after: Duration },
    /// Send the next request after a pause.
    Another { client: u64, after: Duration },
    /// Do nothing.
    Rest,
}

impl<'a> Crowd<'a> {
    pub(crate) fn new(
        workload: Box<dyn AnyWorkload + 'a>,
        habits: Clients,
        rng: Rng,
        reach: u64,
    ) -> Self {
        Self {
            workload,
            habits,
            rng,
            reach,
            last: BTreeMap::new(),
            done: 0,
            sessions: BTreeMap::new(),
            requests: Vec::new(),
            commands: HashMap::new(),
        }
    }

    /// Creates a client's next request to a random member. `None` if the client has finished.
    pub(crate) fn ask(&mut self, now: Moment, client: u64) -> Option<usize> {
        let last = self.last.get(&client);
        let last = last.map(|last| (*last, self.requests[*last].fate.ended()));
        if !self.workload.add_next(&mut self.rng, client, last) {
            self.done += 1;
            return None;
        }
        let member = self.member();
        let request = self.push(now, Some(client), member, self.habits.retries);
        self.last.insert(client, request);
        Some(request)
    }

    /// Creates a request to `member` that belongs to no client.
    pub(crate) fn ask_of(&mut self, now: Moment, member: usize) -> usize {
        self.workload.add_drawn(&mut self.rng);
        self.push(now, None, member, self.habits.retries)
    }

    /// Returns `true` if clients go on after the faults, and some have not finished.
    pub(crate) fn is_finishing(&self) -> bool {
        self.workload.goes_on() && self.done < self.habits.count
    }

    /// Returns `true` if no client waits for an answer. Clients do not wait forever.
    pub(crate) fn is_quiet(&self) -> bool {
        !self.last.values().any(|request| self.is_open(*request))
    }

    /// Creates the final requests to a member.
    pub(crate) fn closing(&mut self, now: Moment, member: usize) -> Vec<usize> {
        let added = 0..self.workload.add_closing(None);
        added
            .map(|_| self.push(now, None, member, u32::MAX))
            .collect()
    }

    /// Creates a replacement for a final command with an unknown outcome, or returns `None` if `request` needs none.
    ///
    /// The command may have been lost at the member that was asked, so it does not show that this member serves requests.
    /// `nth` is the command's index among the final requests.
    pub(crate) fn renew(&mut self, now: Moment, nth: usize, request: usize) -> Option<usize> {
        if !matches!(self.requests[request].fate, Fate::Unknown) {
            return None;
        }
        self.workload.add_closing(Some(nth));
        Some(self.push(now, None, self.member_of(request), u32::MAX))
    }

    /// Records the request whose input the workload has just added.
    fn push(&mut self, now: Moment, client: Option<u64>, member: usize, retries: u32) -> usize {
        self.requests.push(Request {
            client,
            member,
            called: now,
            retries,
            call: None,
            maybe: false,
            fate: Fate::Open,
        });
        self.requests.len() - 1
    }

    pub(crate) fn member_of(&self, request: usize) -> usize {
        self.requests[request].member
    }

    /// Returns the client that sent the request, if there is one.
    pub(crate) fn client_of(&self, request: usize) -> Option<u64> {
        self.requests[request].client
    }

    pub(crate) fn is_open(&self, request: usize) -> bool {
        matches!(self.requests[request].fate, Fate::Open)
    }

    /// Returns the request that a command belongs to, by its fingerprint.
    pub(crate) fn request_of(&self, command: u64) -> Option<usize> {
        self.commands.get(&command).copied()
    }

    /// Returns what to ask of the member.
    ///
    /// A client with sessions opens one before its first command. Each command gets the next number and keeps it when it is
    /// repeated.
    pub(crate) fn asks(&mut self, request: usize) -> Ask {
        let asked = &mut self.requests[request];
        let Some(command) = self.workload.command(request) else {
            return Ask::Read;
        };
        self.commands.insert(fingerprint(0, &command), request);
        let (Some(ttl), Some(client)) = (self.habits.sessions, asked.client) else {
            return Ask::Apply(command);
        };
        if asked.call.is_none() {
            let Some((session, last)) = self.sessions.get_mut(&client) else {
                return Ask::Call(SessionCall::open(ttl), Bytes::new());
            };
            *last += 1;
            asked.call = Some((*session, *last));
        }
        let (session, sequence) = asked.call.expect("it has a number by now");
        let call = SessionCall::Apply {
            session,
            sequence,
            // The client does not wait for requests that it has given up.
            received: sequence - 1,
        };
        Ask::Call(call, command)
    }

    /// Stores a new session. The command that needed it can be sent now.
    pub(crate) fn on_opened(&mut self, request: usize, session: SessionId) -> Next {
        let Some(client) = self.requests[request].client else {
            return Next::Rest;
        };
        self.sessions.entry(client).or_insert((session, 0));
        if !self.is_open(request) || self.requests[request].call.is_some() {
            return Next::Rest;
        }
        Next::Retry {
            after: Duration::ZERO,
        }
    }

    /// Returns `true` if the client sends the request to another member before the first one has answered. Only numbered
    /// commands can be repeated safely.
    pub(crate) fn again(&mut self, request: usize) -> bool {
        if !self.is_open(request) || self.requests[request].call.is_none() || !self.rng.one_in(4) {
            return false;
        }
        let member = self.member();
        let asked = &mut self.requests[request];
        (asked.member, asked.maybe) = (member, true);
        true
    }

    /// Returns `true` if the request has been answered before.
    pub(crate) fn is_answered(&self, request: usize) -> bool {
        matches!(self.requests[request].fate, Fate::Answered(..))
    }

    /// Drops an expired session. The client's next command opens a new one.
    fn on_expired(&mut self, request: usize) {
        let Request { client, call, .. } = &self.requests[request];
        let Some((client, (session, _))) = client.zip(*call) else {
            return;
        };
        if self
            .sessions
            .get(&client)
            .is_some_and(|(now, _)| *now == session)
        {
            self.sessions.remove(&client);
        }
    }

    pub(crate) fn on_answer(&mut self, now: Moment, request: usize, answer: Answer) -> Next {
        if !self.is_open(request) {
            return Next::Rest;
        }
        self.requests[request].fate = Fate::Answered(now, answer);
        self.another(request)
    }

    /// Handles a failure. Requests that were certainly not executed can be repeated. With an unknown outcome, only numbered
    /// commands can.
    pub(crate) fn on_failure(&mut self, request: usize, failure: RequestError) -> Next {
        if !self.is_open(request) {
            return Next::Rest;
        }
        let numbered = self.requests[request].call.is_some();
        let opening = self.opens(request);
        if failure == RequestError::Unknown && !opening {
            self.requests[request].maybe = true;
        }
        let hopeless = matches!(failure, RequestError::Session(_)) && numbered;
        if hopeless {
            self.on_expired(request);
        }
        let unknown = failure == RequestError::Unknown && !numbered && !opening;
        if unknown || hopeless || self.requests[request].retries == 0 {
            let fate = if self.requests[request].maybe {
                Fate::Unknown
            } else {
                Fate::Refused
            };
            self.requests[request].fate = fate;
            return self.another(request);
        }
        let endless = self.requests[request].retries == u32::MAX;
        if !endless {
            let member = self.member();
            let request = &mut self.requests[request];
            (request.retries, request.member) = (request.retries - 1, member);
        }
        Next::Retry {
            after: Duration::from_millis(20 + self.rng.below(100)),
        }
    }

    /// Returns `true` if the request is still opening a session, so that its command was not sent yet.
    fn opens(&self, request: usize) -> bool {
        let Request { client, call, .. } = &self.requests[request];
        let has_sessions = self.habits.sessions.is_some() && client.is_some();
        has_sessions && call.is_none() && self.workload.command(request).is_some()
    }

    /// Ends the wait for an answer.
    pub(crate) fn give_up(&mut self, request: usize) -> Next {
        if !self.is_open(request) {
            return Next::Rest;
        }
        self.requests[request].fate = Fate::Unknown;
        self.another(request)
    }

    /// Checks the `reads` of a history against its `applied` commands, and its requests for
    /// linearizability. Unless it `is_only` one, a request that it has neither answered nor applied
    /// may have gone to another history, and is left out.
    pub(crate) fn check(
        &self,
        history: usize,
        is_only: bool,
        applied: &[(Position, u64)],
        reads: &[Read],
    ) -> Verdict {
        let request = |(at, print): &(Position, u64)| Some((*at, self.request_of(*print)?));
        let applied: Vec<_> = applied.iter().filter_map(request).collect();
        self.workload.check_reads(&applied, reads)?;
        if !is_only && self.workload.goes_on() {
            // Each of its requests relies on the one before.
            return Ok(());
        }
        let mut counts = vec![is_only; self.requests.len()];
        for (_, request) in applied {
            counts[request] = true;
        }
        let operation = |(input, request): (usize, &Request)| {
            let outcome = match request.fate {
                Fate::Answered(at, answer) if answer.history == Some(history) => {
                    Outcome::Returned {
                        at: at.0,
                        output: answer.output,
                    }
                }
                Fate::Refused => return None,
                _ => counts[input].then_some(Outcome::Unknown)?,
            };
            let called = request.called.0;
            Some(Operation {
                input,
                called,
                outcome,
            })
        };
        let operations = self.requests.iter().enumerate().filter_map(operation);
        self.workload
            .check_operations(&operations.collect::<Vec<_>>())
    }

    pub(crate) const fn count(&self) -> usize {
        self.requests.len()
    }

    fn another(&mut self, request: usize) -> Next {
        match self.requests[request].client {
            Some(client) => Next::Another {
                client,
                after: self.rng.duration(Duration::ZERO, self.habits.think),
            },
            None => Next::Rest,
        }
    }

    fn member(&mut self) -> usize {
        let nth = self.rng.below(u64::from(self.reach.count_ones()));
        let within = (0..PLACES_MAX).filter(|member| self.reach >> member & 1 == 1);
        within.into_iter().nth(nth as usize).unwrap_or(0)
    }
}
