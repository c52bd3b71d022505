//! Requests that are executed separately: about the connection or the member, or with keys that are read first.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{ReadLevel, ReadOptions};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use super::{Connection, End};
use crate::server::admin::fault;
use crate::server::admin::info;
use crate::server::admin::members;
use crate::server::admin::order;
use crate::server::admin::sentinel;
use crate::server::admin::{self, Caller};
use crate::server::commands::Alone;
use crate::server::commands::answer::{Answer, failure, refused};
use crate::server::commands::arguments::Sizes;
use crate::server::commands::change::Change;
use crate::server::commands::multi::{Block, TOO_OLD, Watched};
use crate::server::commands::session::{self, SessionOrder};
use crate::server::script::{BUSY, Bounds, Call};
use crate::server::shard::Member;
use crate::store::{CommandError, KvStore, Reply, Trial};

/// Answer to a command whose keys were changed by others in each attempt.
const CONTENDED: &str =
    "TRYAGAIN nothing was applied: other clients changed the same keys all the time";

/// Commands that are worked out on a copy of the state.
#[derive(Debug)]
pub(crate) enum Work {
    Change(Change),
    Call(Call),
    Block(Block),
}

/// Answer to an attempt, and the command that has its effect. `None` if nothing has changed.
type Attempted = (Answer, Option<Bytes>);

impl Work {
    /// Returns `true` if it may take so long that it needs a thread of its own.
    fn is_slow(&self) -> bool {
        match self {
            Self::Change(_) => false,
            Self::Call(_) => true,
            Self::Block(block) => block.is_slow(),
        }
    }

    fn attempt(&self, mut trial: Trial, watched: &Watched, bounds: &Bounds) -> Attempted {
        let answer = match self {
            Self::Change(change) => change.attempt(&mut trial),
            Self::Call(call) => call.attempt(&mut trial, bounds),
            Self::Block(block) => match block.attempt(&mut trial, bounds) {
                Ok(answer) => answer,
                Err(refusal) => return (refusal, None),
            },
        };
        (answer, trial.effect(watched))
    }
}

impl<M: Member> Connection<M> {
    /// Answers a request about the connection or the member.
    pub(crate) async fn attend(&mut self, alone: Alone) -> io::Result<Option<End>> {
        let answer = match alone {
            Alone::Hello(words) => {
                let answer = self.hello(words).await;
                self.describe();
                answer
            }
            Alone::Auth(words) => self.authenticate(&words).await,
            Alone::Client(words) => {
                let answer = self.caller.client(&words, &self.shared.clients);
                self.describe();
                answer
            }
            Alone::Config(words) => admin::config(&words, &self.shared.config),
            Alone::Info(sections) => {
                let fields = self.member.fields().await;
                info::info(&sections, &fields, self.shared.clients.count())
            }
            Alone::Role => info::role(&self.member.fields().await),
            Alone::Wait => {
                info::acknowledged(self.shared.config.policy, &self.member.fields().await)
            }
            Alone::Quorate(words) if words[0].eq_ignore_ascii_case(b"backup") => {
                self.back_up(&words).await
            }
            Alone::Quorate(words) => self.quorate(&words).await,
            Alone::Watch(keys) => self.watch(keys).await,
            Alone::Change(change) => self.work(Work::Change(change), Watched::new()).await,
            Alone::Call(call) => self.work(Work::Call(call), Watched::new()).await,
            Alone::Script(words) => self.shared.scripts.order(&words),
            Alone::Sentinel(words) => {
                let fields = self.member.fields().await;
                let leads = fields.contains(&("role", "leader".to_owned()));
                let own = self.stream.local_addr().ok();
                sentinel::answer(&words, own.filter(|_| leads))
            }
            Alone::Subscribe(order) => {
                self.subscribe(order).await?;
                return Ok(None);
            }
            Alone::Multi | Alone::Discard | Alone::Unwatch | Alone::Exec => {
                unreachable!("they wait for nothing, or take their place among the writes")
            }
            Alone::Http => {
                tracing::warn!(
                    client = self.caller.id,
                    address = self.caller.address,
                    "connection closed: it sent an HTTP request, maybe from a web page that means to send commands"
                );
                return Ok(Some(End::Asked));
            }
            Alone::Reset => {
                self.multi.end(&self.shared.large_requests);
                self.unsubscribe();
                self.caller.reset();
                self.caller.right = self.shared.right_at_first();
                self.describe();
                Answer::Simple("RESET")
            }
            Alone::Quit => {
                self.say(Answer::OK)?;
                return Ok(Some(End::Asked));
            }
        };
        self.say(answer)?;
        Ok(None)
    }

    /// Handles `QUORATE` commands: about this member, the client's session, and the members.
    async fn quorate(&self, words: &[Bytes]) -> Answer {
        let rest = &words[1..];
        match &words[0].to_ascii_lowercase()[..] {
            b"status" if rest.is_empty() => admin::status(self.member.fields().await),
            b"policy" if rest.is_empty() => admin::status(self.member.policy().await),
            b"policy" => match order::parse_direct(rest, &self.member.peers()) {
                Ok(order) => match self.member.direct(order) {
                    Ok(()) => Answer::OK,
                    Err(refused) => failure(refused),
                },
                Err(refusal) => refusal,
            },
            b"promote" => match order::parse_promote(rest) {
                Ok(order) => {
                    tracing::warn!(?order, "promotion ordered by a client");
                    order::promoted(self.member.promote(order).await)
                }
                Err(refusal) => refusal,
            },
            b"session" => match session::parse_order(rest) {
                Ok(order) => self.session(order).await,
                Err(refusal) => refusal,
            },
            b"fault" if !self.shared.config.allow_faults => {
                Answer::err("faults are off: start this member with --allow-faults")
            }
            b"fault" => match fault::parse(rest, &self.member.peers()) {
                Ok(order) => {
                    tracing::warn!(?order, "fault ordered by a client");
                    self.member.fault(&order);
                    Answer::OK
                }
                Err(refusal) => refusal,
            },
            b"index" if rest.is_empty() => Answer::count(self.seen.get()),
            b"members" if rest.is_empty() => members::listed(self.member.members().await),
            b"help" => members::help(),
            _ => self.order(words).await,
        }
    }

    /// Answers `QUORATE ADD …` and the other commands about members.
    async fn order(&self, words: &[Bytes]) -> Answer {
        match members::parse(words) {
            Some(Ok(order)) => {
                tracing::warn!(?order, "ordered by a client");
                members::ordered(self.member.order(order).await)
            }
            Some(Err(refusal)) => refusal,
            None => Answer::err("unknown subcommand of 'quorate', try QUORATE HELP"),
        }
    }

    async fn session(&self, order: SessionOrder) -> Answer {
        let answer = match order {
            SessionOrder::Open(ttl) => {
                let opened = self.member.open_session(ttl).await;
                opened.map(|id| Answer::count(id.0))
            }
            SessionOrder::Close(id) => {
                let closed = self.member.close_session(id).await;
                closed.map(|()| Answer::OK)
            }
        };
        answer.unwrap_or_else(failure)
    }

    /// Updates what `CLIENT LIST` shows of this client.
    fn describe(&self) {
        let Caller {
            id, name, protocol, ..
        } = &self.caller;
        self.shared.clients.describe(*id, name, *protocol);
    }

    /// Carries out a transaction that only reads, or that holds commands to be worked out first.
    pub(crate) async fn exec_here(&mut self, block: Block, watched: Watched) -> Answer {
        if !block.only_reads() {
            return self.work(Work::Block(block), watched).await;
        }
        let answer_bytes_max = self.shared.config.limits.answer_bytes_max;
        let query = move |store: &KvStore, now| {
            if is_unchanged(store, &watched) {
                block.ask((store, now), answer_bytes_max)
            } else {
                Answer::NilArray
            }
        };
        let level = self.shared.config.policy.read_level;
        match self.read(level.into(), query).await {
            Ok((answer, _)) => answer,
            Err(cause) => refused(cause),
        }
    }

    /// `WATCH`
    async fn watch(&mut self, keys: Vec<Bytes>) -> Answer {
        let query = move |store: &KvStore, _| {
            let keys = keys.into_iter().map(|key| {
                let fingerprint = store.fingerprint(&key);
                (key, fingerprint)
            });
            keys.collect::<Watched>()
        };
        let level = self.shared.config.policy.read_level;
        match self.read(level.into(), query).await {
            Ok((watched, _)) => self.multi.watch(watched, &self.shared.large_requests),
            Err(cause) => refused(cause),
        }
    }

    /// Executes commands on a copy of the state and proposes their effect. Repeats this until no other client has
    /// changed the same keys meanwhile.
    async fn work(&mut self, work: Work, watched: Watched) -> Answer {
        let limits = &self.shared.config.limits;
        let bounds = Bounds {
            scripts: Arc::clone(&self.shared.scripts),
            sizes: Sizes::new(limits),
            answer_bytes_max: limits.answer_bytes_max,
        };
        let task = Arc::new((work, watched, bounds));
        loop {
            let shared = Arc::clone(&task);
            let begin = move |store: &KvStore, now| {
                let (work, watched, bounds) = &*shared;
                if !is_unchanged(store, watched) {
                    return Ok((Answer::NilArray, None));
                }
                let trial = Trial::new(store, now);
                if work.is_slow() {
                    return Err(Box::new(trial));
                }
                Ok(work.attempt(trial, watched, bounds))
            };
            let (answer, command) = match self.read(self.fresh(), begin).await {
                Ok((Ok(attempted), _)) => attempted,
                Ok((Err(trial), _)) => self.attempt_apart(Arc::clone(&task), trial).await,
                Err(cause) => return refused(cause),
            };
            let Some(command) = command else {
                return answer;
            };
            if let Err(refusal) = self.await_transactions().await {
                return refusal;
            }
            if self.is_late() {
                return Answer::Error(CONTENDED.into());
            }
            let outcome = self.member.propose(None, command);
            match self.applied(outcome).await {
                Ok(Reply::Nil) => {}
                Ok(Reply::Refused(CommandError::NotACommand)) => return Answer::err(TOO_OLD),
                Ok(_) => return answer,
                Err(cause) => return refused(cause),
            }
        }
    }

    /// Executes commands on another thread, and waits no longer than this round may take.
    async fn attempt_apart(
        &mut self,
        task: Arc<(Work, Watched, Bounds)>,
        trial: Box<Trial>,
    ) -> Attempted {
        let running = Arc::clone(&task.2.scripts.running);
        let attempted = timeout_at(self.deadline, async {
            // The permit is kept until the thread has ended, even if nobody waits for it any more.
            let permit = running.acquire_owned().await.ok()?;
            let attempt = move || {
                let _permit = permit;
                let (work, watched, bounds) = &*task;
                work.attempt(*trial, watched, bounds)
            };
            spawn_blocking(attempt).await.ok()
        });
        match attempted.await {
            Ok(Some(attempted)) => attempted,
            Ok(None) | Err(_) => (Answer::Error(BUSY.into()), None),
        }
    }

    /// Returns the options for reading state on which a write may depend. It must be up to date, because the answer may
    /// come without a write.
    fn fresh(&self) -> ReadOptions {
        match self.shared.config.policy.read_level {
            ReadLevel::Lease => ReadLevel::Lease.into(),
            _ => ReadLevel::Linearizable.into(),
        }
    }
}

fn is_unchanged(store: &KvStore, watched: &Watched) -> bool {
    let mut watched = watched.iter();
    watched.all(|(key, fingerprint)| store.fingerprint(key) == *fingerprint)
}
