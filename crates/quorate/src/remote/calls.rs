//! Requests of clients, passed to the member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::parts::{StoresHashes, strip_hash};
use quorate_core::{
    ClusterId, Position, ReadLevel, ReadOptions, ReadStamp, RequestError, SnapshotSource,
    StateMachine, encode_command,
};
use quorate_node::Node;
use quorate_node::host::overload::{Arrivals, CallLimit};
use quorate_node::log::request::WriteKind;
use quorate_node::log::retries::NO_ANSWER;
use quorate_node::runtime::BoxFuture;
use tokio::time::{Instant, timeout};

use super::comparison::{self, REQUEST_TIME};
use super::export::Exports;
use super::machine::Codec;
use super::messages::{
    Answer, Call, Request, Target, WITH_HASHES, WITH_LENGTHS, WITH_TIMES, WITHOUT_COMMANDS,
    write_commands, write_history, write_times,
};
use super::queries::Queries;
use super::view_threads::ViewThreads;

/// Longest time for which a feed waits for a command before it answers.
const FEED_WAIT_MAX: Duration = Duration::from_secs(10);

/// Use of a host's copy to a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Presence {
    Live,
    /// It takes requests, but they may have to wait.
    Behind,
    Absent,
}

/// Receiver of the requests of a port: one member, or a host of a cluster.
pub(crate) trait Service: Send + Sync {
    /// Returns the cluster, and the body of the answer to [`Call::Hello`].
    fn hello(&self) -> (ClusterId, Bytes);

    /// Returns the shortest time after which a rejected request may succeed.
    fn retry_after(&self) -> Duration;

    /// Returns the limit that clients in the process of a host obey.
    fn call_limit(&self) -> Option<&CallLimit> {
        None
    }

    /// Says whether it has a copy of a log of a cluster.
    fn presence(&self, _: Target) -> Presence {
        Presence::Absent
    }

    /// Returns the read level of such a log, unless other hosts may know a later one.
    fn read_level(&self, _: Target) -> Option<ReadLevel> {
        None
    }

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer>;
}

impl<S: StateMachine> Service for Calls<S> {
    fn hello(&self) -> (ClusterId, Bytes) {
        let run = self.node.handle.run();
        let cluster = run.verifier.status.borrow().cluster;
        (cluster, write_history(run.history()))
    }

    fn retry_after(&self) -> Duration {
        self.node.retry_after()
    }

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(self.call(request.call, request.body))
    }
}

/// Member that answers calls.
pub(crate) struct Calls<S: StateMachine> {
    node: Node<S>,
    codec: Codec<S>,
    queries: Arc<Queries>,
    exports: Exports,
    pub(crate) arrivals: Arrivals,
}

impl<S: StateMachine> Calls<S> {
    pub(crate) fn new(node: Node<S>, codec: Codec<S>, threads: &ViewThreads) -> Self {
        Self {
            node,
            codec,
            queries: Queries::new(threads),
            exports: Exports::new(),
            arrivals: Arrivals::default(),
        }
    }

    pub(crate) const fn node(&self) -> &Node<S> {
        &self.node
    }

    pub(crate) async fn call(&self, call: Call, body: Bytes) -> Answer {
        let Call::Apply { place, version } = call else {
            // Boxed, so that the future of a command stays small.
            return Box::pin(self.other_call(call, body)).await;
        };
        let command = self.codec.accept(version, body)?;
        let applied = self
            .node
            .propose_of(WriteKind::at(place), version, command)
            .await?;
        // The client cannot decode an empty body either, and knows that the command was applied.
        let reply = (self.codec.reply)(&applied.reply).unwrap_or_default();
        Ok((applied.position.get(), reply))
    }

    async fn other_call(&self, call: Call, body: Bytes) -> Answer {
        let node = &self.node;
        match call {
            Call::Hello { .. }
            | Call::To(_)
            | Call::Find
            | Call::Cancel
            | Call::State { .. }
            | Call::Query { .. }
            | Call::Stopped => Err(RequestError::UNDECODABLE),
            Call::Open { ttl } => Ok((node.open_session(ttl).await?.0, Bytes::new())),
            Call::Close { session } => {
                node.close_session(session).await?;
                Ok((0, Bytes::new()))
            }
            Call::Touch => {
                node.touch().await?;
                let (applied, origin) = node.origin().await?;
                Ok((applied.get(), encode_command(&origin)))
            }
            Call::Apply { .. } => unreachable!("`call` takes commands"),
            Call::Read { level, after } => self.read(level.after(after), body).await,
            Call::Compare { after } => Box::pin(self.compare(after, body)).await,
            Call::WhyHalted => {
                let why = node.halted().map(|halted| halted.to_string());
                Ok((0, why.unwrap_or_default().into()))
            }
            Call::IsRunning => Ok((self.queries.is_running(&body).into(), Bytes::new())),
            Call::Export { id, level, after } => {
                self.export(id, level.after(after), body == WITH_HASHES)
                    .await
            }
            Call::Piece { id, number } => Box::pin(self.piece(id, number)).await,
            Call::EndExport { id } => {
                self.exports.close(id);
                Ok((0, Bytes::new()))
            }
            // Boxed, so that the future of a read stays small.
            Call::Feed { from, wait } if body == WITHOUT_COMMANDS => {
                Box::pin(self.next_index(from, wait.min(FEED_WAIT_MAX))).await
            }
            Call::Feed { from, wait } => {
                Box::pin(self.feed(from, wait.min(FEED_WAIT_MAX), &body)).await
            }
        }
    }

    async fn read(&self, options: ReadOptions, bytes: Bytes) -> Answer {
        let query = self.codec.decode_query(&bytes)?;
        self.queries.answer(&self.node, options, query, bytes).await
    }

    async fn compare(&self, after: Position, body: Bytes) -> Answer {
        let list = comparison::read(&body).ok_or(RequestError::UNDECODABLE)?;
        let options = ReadLevel::Local.after(after);
        let began = Instant::now();
        let mut first = None;
        let mut verdicts = Vec::new();
        while verdicts.len() < list.len() && (first.is_none() || began.elapsed() < REQUEST_TIME) {
            let visit = comparison::visit(&self.codec, &list[verdicts.len()..]);
            let visited = self
                .queries
                .answer(&self.node, options, visit, body.clone());
            let (position, more) = visited.await?;
            first.get_or_insert(position);
            verdicts.extend_from_slice(&more);
        }
        Ok((first.unwrap_or_default(), verdicts.into()))
    }

    async fn export(&self, id: u64, options: ReadOptions, wants_hash: bool) -> Answer {
        let retry_after = self.retry_after();
        let turn = self
            .exports
            .take_turn(id)
            .ok_or(RequestError::Overloaded { retry_after })?;
        let copy = move |state: &S, stamp: ReadStamp| {
            let mut snapshot = state.snapshot();
            // Each host has to read a backup.
            if wants_hash && state.stores_hashes() != StoresHashes::OnceHostsAgree(false) {
                snapshot.add_hash();
            }
            (stamp.applied, snapshot)
        };
        let (position, snapshot) = self.node.read(options, copy).await?;
        let has_lengths = self.codec.needs_its_chunks;
        Exports::open(turn, Box::new(snapshot), has_lengths);
        Ok((
            position.get(),
            if has_lengths {
                WITH_LENGTHS
            } else {
                Bytes::new()
            },
        ))
    }

    async fn piece(&self, id: u64, number: u64) -> Answer {
        let piece = self.exports.piece(id, number).await;
        if piece == Err(RequestError::NoRoom) {
            // If the disk has failed because the state is damaged, another copy has to give it.
            let is_sound = |state: &S, _| state.halted().is_none();
            if self.node.read(ReadLevel::Local, is_sound).await != Ok(true) {
                return Err(NO_ANSWER);
            }
        }
        Ok((0, piece?))
    }

    /// Returns the log index behind the last applied one, once `from` is applied or after `wait`.
    async fn next_index(&self, from: Position, wait: Duration) -> Answer {
        let applied = match timeout(wait, self.node.until_applied(from)).await {
            Ok(applied) => applied?,
            // A member that is cut off sees no commands either. Its client should ask another one.
            Err(_) => {
                self.node
                    .read(ReadLevel::Bounded(wait), |_, stamp| stamp.applied)
                    .await?
            }
        };
        Ok((applied.next().get(), Bytes::new()))
    }

    async fn feed(&self, from: Position, wait: Duration, body: &[u8]) -> Answer {
        let found = if wait.is_zero() {
            self.node.ask_for_page(from).await
        } else if let Ok(found) = timeout(wait, self.node.applied_commands(from)).await {
            found
        } else {
            // A member that is cut off sees no commands either. Its client should ask another one.
            self.node.read(ReadLevel::Bounded(wait), |_, _| ()).await?;
            return Ok((from.get().max(1), Bytes::new()));
        };
        Ok(found?.map_or_else(Default::default, |found| {
            let wants_hashes = body == WITH_HASHES;
            let times = (wants_hashes || body == WITH_TIMES).then(|| write_times(found.times()));
            // A machine with its own snapshots has its own commands, which only look like a hash.
            let keeps_bytes = wants_hashes || self.codec.needs_its_chunks;
            let commands = found.commands().map(|(at, command)| {
                (
                    at,
                    if keeps_bytes {
                        command
                    } else {
                        strip_hash(command)
                    },
                )
            });
            let list = write_commands(commands.chain(times));
            (found.next().get(), list)
        }))
    }
}
