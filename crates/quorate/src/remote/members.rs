//! The part of a client that does not depend on the state machine.
//!
//! What the typed client calls returns a boxed future. The body of an `async fn` would be compiled
//! again in each program.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use quorate_core::{Position, ReadLevel, ReadOptions, RequestError};
use quorate_engine::HistoryId;
use quorate_node::embedded::pieces::chunks_of;
use quorate_node::log::retries::{Endpoint, NO_ANSWER, Retrying};
use quorate_node::runtime::BoxFuture;
use quorate_node::runtime::background::in_task;
use quorate_node::{Applied, SessionConfig};
use tokio::time::Instant;

use super::connection::Remote;
use super::download::Download;
use super::logs::Logs;
use super::member::Member;
use super::messages::{Answer, Call, WITH_HASHES, WITH_TIMES, read_page};
use super::quiet_watches::QuietWatches;
use super::route::Route;
use super::shared_query::SharedQueries;
use super::versions::KnownVersions;
use super::waits::Waits;
use super::{ClientConfig, ClientError};
use crate::remote::feed::Page;

type Pending<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// Members of one log, and the session with them.
pub(crate) struct Members {
    pub(super) retrying: Retrying<Member>,
    history: Arc<OnceLock<HistoryId>>,
    pub(super) waits: Waits,
    pub(super) watched: SharedQueries,
    pub(super) quiet: QuietWatches,
    pub(crate) versions: KnownVersions,
    /// Table from which all who ask a cluster for this log get it.
    pub(super) shared_by: Option<Weak<Logs>>,
}

impl Members {
    pub(super) fn new(
        members: Vec<Member>,
        timeouts: SessionConfig,
        history: Arc<OnceLock<HistoryId>>,
    ) -> Self {
        Self {
            retrying: Retrying::new(members, timeouts),
            history,
            waits: Waits::default(),
            watched: SharedQueries::default(),
            quiet: QuietWatches::default(),
            versions: KnownVersions::default(),
            shared_by: None,
        }
    }

    /// Returns the members at the addresses in `config`.
    pub(super) fn at(config: ClientConfig) -> Self {
        let config = Arc::new(config);
        let history = Arc::new(config.history.map_or_else(OnceLock::new, OnceLock::from));
        let member = |address: &String| {
            let mut remote = Remote::new(address.clone(), config.caller(), Arc::clone(&config));
            remote.history = Arc::clone(&history);
            Member::At(Arc::new(remote), None)
        };
        Self::new(
            config.members.iter().map(member).collect(),
            config.timeouts,
            history,
        )
    }

    /// Returns the way to the log, if that is in a cluster.
    pub(super) fn route(&self) -> Option<&Arc<Route>> {
        match self.retrying.members() {
            [Member::Of(route, _), ..] => Some(route),
            _ => None,
        }
    }

    /// Returns the number of the log, if that is in a cluster.
    pub(crate) fn log(&self) -> Option<u32> {
        self.route().map(|route| route.target.log)
    }

    pub(super) fn apply(&self, version: u16, command: Bytes) -> Pending<'_, Applied<Bytes>> {
        let applied = self.retrying.apply(version, command);
        Box::pin(applied.or_else(|error| self.fail(error)))
    }

    pub(super) fn read(&self, options: ReadOptions, query: Bytes) -> Pending<'_, Applied<Bytes>> {
        Box::pin(async move { Ok(self.timed_read(options, &query).await?.0) })
    }

    pub(super) fn query(&self, query: Bytes) -> Pending<'_, Applied<Bytes>> {
        Box::pin(async move { Ok(self.timed_query(Position::ZERO, &query).await?.0) })
    }

    /// Does what [`Self::timed_read`] does, at the level of the log's policy.
    pub(super) async fn timed_query(
        &self,
        after: Position,
        query: &Bytes,
    ) -> Result<(Applied<Bytes>, Duration), ClientError> {
        let level = match self.route().map(|route| (route, route.safe_read_level())) {
            None => ReadLevel::Linearizable,
            Some((_, Some(level))) => level,
            Some((route, None)) => match self.send_query(Call::Query { after }, query).await {
                Err(ClientError::Request(RequestError::UNDECODABLE)) => {
                    route.recent_read_level().await
                }
                answer => return answer,
            },
        };
        self.timed_read(level.after(after), query).await
    }

    /// Answers a query. Also returns the time of the last attempt, which leaves out any outage.
    pub(super) async fn timed_read(
        &self,
        options: ReadOptions,
        query: &Bytes,
    ) -> Result<(Applied<Bytes>, Duration), ClientError> {
        let ReadOptions { level, after } = sendable(options);
        self.send_query(Call::Read { level, after }, query).await
    }

    pub(super) async fn send_query(
        &self,
        call: Call,
        query: &Bytes,
    ) -> Result<(Applied<Bytes>, Duration), ClientError> {
        let answer = self.retrying.read_slowly(|member, patience| async move {
            let began = Instant::now();
            let (position, reply) = member.query(call, query, patience).await?;
            let position = Position(position);
            Ok((Applied { position, reply }, began.elapsed()))
        });
        answer.or_else(|error| self.fail(error)).await
    }

    /// Closes the session, unless a cluster has given it to others, too.
    pub(super) fn close(self: Arc<Self>) -> Pending<'static, ()> {
        Box::pin(async move {
            if let Some(logs) = &self.shared_by {
                logs.upgrade().inspect(|logs| logs.release(&self));
                if Arc::strong_count(&self) > 1 {
                    return Ok(());
                }
            }
            self.retrying
                .close()
                .await
                .map_err(|error| self.explain(error))
        })
    }

    pub(crate) fn history(&self) -> Option<HistoryId> {
        self.history.get().copied()
    }

    /// Sends a request that changes nothing, and waits `patience` for each member.
    pub(crate) async fn ask(
        &self,
        call: Call,
        body: Bytes,
        patience: Duration,
    ) -> Result<Applied<Bytes>, ClientError> {
        let answer = self
            .retrying
            .read(patience, |member| member.call(call, body.clone()));
        let (position, reply) = answer.or_else(|error| self.fail(error)).await?;
        let position = Position(position);
        Ok(Applied { position, reply })
    }

    /// Returns the chunks of a snapshot of the state.
    pub(super) fn snapshot(
        self: Arc<Self>,
        options: ReadOptions,
    ) -> Pending<'static, Applied<Vec<Bytes>>> {
        // A member has one export at a time, which a paused caller must not keep.
        let fetched = in_task(async move {
            for _ in 0..Download::ATTEMPTS_MAX {
                let mut download = self.download(options).await?;
                let mut pieces = Vec::new();
                loop {
                    match download.next().await {
                        Ok(Some(piece)) => pieces.push(piece),
                        Ok(None) => {
                            return Ok(Applied {
                                position: download.position,
                                reply: chunks_of(pieces.into_iter(), download.has_lengths)
                                    .collect(),
                            });
                        }
                        Err(ClientError::TimedOut) => break,
                        Err(error) => return Err(error),
                    }
                }
            }
            Err(ClientError::TimedOut)
        });
        Box::pin(async { fetched.await? })
    }

    /// Waits for the next entries. Returns `None` if no member that answers has them any more.
    pub(super) fn next_page(
        self: Arc<Self>,
        from: Position,
        is_idle: bool,
    ) -> Pending<'static, Option<Page>> {
        Box::pin(async move {
            if is_idle {
                self.until_changed(Position(from.get() - 1)).await?;
            }
            self.page(from).await
        })
    }

    /// Returns the next entries, or an empty page after a while.
    async fn page(&self, from: Position) -> Result<Option<Page>, ClientError> {
        let patience = self.retrying.config().patience;
        let wait = patience / 2;
        let call = Call::Feed { from, wait };
        let mut answer = self.ask(call, WITH_HASHES, patience).await?;
        // Members drop their entries at different times.
        for member in self.retrying.members().iter().filter(|it| it.is_present()) {
            if answer.position != Position::ZERO {
                break;
            }
            let other = tokio::time::timeout(patience, member.call(call, WITH_HASHES)).await;
            let other: Answer = other.unwrap_or(Err(RequestError::Unknown));
            if let Some((next, list)) = other.ok().filter(|(next, _)| *next > from.get()) {
                (answer.position, answer.reply) = (Position(next), list);
            }
        }
        let next = answer.position;
        let page = read_page(next, &answer.reply).ok_or(ClientError::Answer(next))?;
        Ok((next != Position::ZERO).then_some(page))
    }

    /// Returns the commands that one member has applied from `from` on, if it answers in time.
    pub(crate) async fn page_at_once(&self, from: Position) -> Option<Page> {
        let (wait, patience) = (Duration::ZERO, self.retrying.config().patience);
        let asked = self.ask(Call::Feed { from, wait }, WITH_TIMES, patience);
        // `ask` would repeat the request until its deadline.
        let answer = tokio::time::timeout(patience, asked).await.ok()?.ok()?;
        read_page(answer.position, &answer.reply)
    }

    /// Ends a request with `error`, or with the cause if the members have halted.
    pub(super) fn fail<T>(&self, error: RequestError) -> Pending<'_, T> {
        Box::pin(async move {
            let error = self.explain(error);
            if error != RequestError::Stopped.into() {
                return Err(error);
            }
            let asked = tokio::time::timeout(self.retrying.config().patience, self.why_halted());
            Err(asked
                .await
                .ok()
                .flatten()
                .map_or(error, ClientError::Halted))
        })
    }

    /// Asks all members, because one may have been stopped.
    async fn why_halted(&self) -> Option<String> {
        for member in self.retrying.members().iter().filter_map(Member::fixed) {
            if let Ok((_, why)) = member.call(Call::WhyHalted, Bytes::new()).await
                && !why.is_empty()
            {
                return Some(String::from_utf8_lossy(&why).into_owned());
            }
        }
        None
    }

    /// Adds the reasons to an error that comes from failed connections.
    fn explain(&self, error: RequestError) -> ClientError {
        let members = self.retrying.members();
        if self.route().is_some_and(|route| route.is_gone()) && error != RequestError::Unknown {
            return ClientError::Gone;
        }
        if matches!(error, RequestError::Overloaded { .. }) {
            // A member has answered, and this has to be cheap.
            return error.into();
        }
        let members: Vec<_> = members.iter().filter_map(Member::remote).collect();
        let others: Option<Vec<_>> = members.iter().map(|it| it.other_history()).collect();
        if let Some(other) = others.and_then(|mut all| all.pop())
            && error != RequestError::Unknown
        {
            return other;
        }
        let problems: Option<Vec<_>> = members.iter().map(|it| it.problem()).collect();
        match problems.filter(|all| !all.is_empty() && error != RequestError::Unknown) {
            _ if self.retrying.members().is_empty() => {
                ClientError::Unreachable("no address is given".into())
            }
            Some(problems) => ClientError::Unreachable(problems.join("; ")),
            None if error == NO_ANSWER => ClientError::TimedOut,
            None => error.into(),
        }
    }
}

/// Lowers a bound to the largest one that the text of a level can hold.
pub(super) fn sendable(mut options: ReadOptions) -> ReadOptions {
    if let ReadLevel::Bounded(bound) = &mut options.level {
        *bound = Duration::from_millis(u32::MAX.into()).min(*bound);
    }
    options
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicBool, Ordering};

    use quorate_core::{ClusterId, NodeId};
    use quorate_node::log::retries::PAUSE;
    use quorate_node::runtime::lock;
    use quorate_transport::Network;

    use super::*;
    use crate::remote::calls::Service;
    use crate::remote::hosts::Hosts;
    use crate::remote::messages::{Details, Found, LogDetails, Request, Target};
    use crate::remote::route::LEVEL_AGE_MAX;

    /// Member that has a leader from the second request on.
    struct Recovering(AtomicBool);

    impl Service for Recovering {
        fn hello(&self) -> (ClusterId, Bytes) {
            unreachable!("it needs no connection")
        }

        fn retry_after(&self) -> Duration {
            PAUSE
        }

        fn answer(&self, _: Request) -> BoxFuture<'_, Answer> {
            let serves = self.0.swap(true, Ordering::Relaxed);
            Box::pin(async move { serves.then(Default::default).ok_or(NO_ANSWER) })
        }
    }

    /// Host that refuses [`Call::Query`], as one does whose catalog may be outdated. Its one log
    /// has this read level. It answers a read with the level asked for.
    struct UnsureHost(Mutex<ReadLevel>);

    impl UnsureHost {
        fn found(&self) -> Found {
            let target = Target {
                log: 1,
                birth: 0,
                history: HistoryId::new(1),
            };
            let log = LogDetails {
                kind: String::new(),
                type_name: Some(String::new()),
                read_level: *lock(&self.0),
                hosts: Vec::new(),
                live_copies: 0,
            };
            Found {
                cluster: 1,
                serial: 1,
                hosts: Vec::new(),
                log: Some((target, Vec::new())),
                details: Details {
                    is_current: true,
                    places: Vec::new(),
                    log: Some(log),
                },
            }
        }
    }

    impl Service for UnsureHost {
        fn hello(&self) -> (ClusterId, Bytes) {
            unreachable!("it needs no connection")
        }

        fn retry_after(&self) -> Duration {
            PAUSE
        }

        fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
            Box::pin(std::future::ready(match request.call {
                Call::Find => Ok((0, self.found().encode())),
                Call::Read { level, .. } => Ok((1, level.to_string().into())),
                _ => Err(RequestError::UNDECODABLE),
            }))
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: `cargo xtask long-tests` runs it"]
    async fn an_idle_client_looks_up_the_read_level_if_a_host_refuses_a_query() {
        let host = Arc::new(UnsureHost(ReadLevel::Local.into()));
        let config = ClientConfig::new(ClusterId(1), ["here"]);
        let logs = Logs::new(Hosts::new(
            config,
            Some((host.clone(), NodeId(1), Network::Sockets)),
        ));
        let members = logs.client_for(&host.found()).unwrap();
        let level = async || members.query(Bytes::new()).await.unwrap().reply;
        assert_eq!(level().await, "local");
        *lock(&host.0) = ReadLevel::Linearizable;
        tokio::time::sleep(LEVEL_AGE_MAX).await;
        assert_eq!(level().await, "linearizable");
    }

    /// From 1 KiB on, glibc merges all its free blocks before each allocation.
    #[test]
    fn the_future_of_a_command_is_a_small_allocation() {
        let members = Members::at(ClientConfig::new(ClusterId(1), ["nowhere"]));
        let bytes = size_of_val(&*members.apply(0, Bytes::new()));
        assert!(bytes <= 1000, "{bytes}");
    }

    #[tokio::test]
    async fn an_outage_does_not_count_as_time_of_the_query() {
        let config = Arc::new(ClientConfig::new(ClusterId(1), ["here"]));
        let mut remote = Remote::new("here".into(), config.caller(), Arc::clone(&config));
        remote.local = Some(Arc::new(Recovering(false.into())));
        let member = Member::At(remote.into(), None);
        let members = Members::new(vec![member], config.timeouts, Arc::default());
        let began = Instant::now();
        let read = members
            .timed_read(ReadLevel::Local.into(), &Bytes::new())
            .await;
        let (_, took) = read.expect("the second attempt succeeds");
        assert!(took + PAUSE <= began.elapsed());
    }
}
