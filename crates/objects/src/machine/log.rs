//! The machine of a log, as a cluster sees it.

use std::marker::PhantomData;
use std::path::Path;
use std::{fmt, io};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate::parts::hash_of;
use quorate::{
    ApplyContext, Client, ClusterError, ClusterMachine, DiskMachine, Encoding, LogContext,
    MalformedSnapshot, Position, RequestError, StateMachine, Timestamp,
};

use super::Machine;
use super::files::{Place, Snapshot};
use crate::client::logs::Kind;
use crate::code::Versions;
use crate::format::{Answer, Call, Entry, Query, Reply};
use crate::{Object, ObjectError};

/// State machine of one log of the collection of `O`, for the calls of a
/// [`Cluster`](quorate::Cluster) that name a type. [`Objects`](crate::Objects) adds it to a host.
pub struct ObjectLog<O>(Machine, PhantomData<fn() -> O>);

impl<O: Object> ObjectLog<O> {
    /// Returns the names of all logs of the collection. It needs no cluster.
    pub fn names() -> Vec<String> {
        Kind::of::<O>().log_names().collect()
    }

    /// Returns the name of the log that holds a key.
    ///
    /// # Errors
    /// [`ObjectError::Invalid`] if it is no key.
    pub fn name_for(key: &str) -> Result<String, ObjectError> {
        let kind = Kind::of::<O>();
        Ok(kind.log_name(kind.place_of(key)?))
    }

    fn place<'a>(log: &'a LogContext, folder: &'a Path) -> io::Result<Place<'a>> {
        Place::new(log, folder, O::NAME, O::LOGS, Versions::of::<O>())
    }
}

impl<O: Object> StateMachine for ObjectLog<O> {
    type Reply = Reply;
    type Snapshot = Snapshot;

    const HASHES_VALUES: bool = false;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Reply {
        self.0.apply(at, command)
    }

    fn apply_hashed(
        &mut self,
        at: ApplyContext,
        command: &[u8],
        stored: Option<&mut Vec<u8>>,
        is_awaited: bool,
    ) -> (Option<Reply>, Option<u64>) {
        let reply = self.0.apply(at, command);
        if let Some(stored) = stored {
            Self::store_reply(&reply, stored);
        }
        let hash = reply.hash();
        (is_awaited.then_some(reply), Some(hash))
    }

    fn check_command(&self, command: &[u8]) -> Result<(), RequestError> {
        self.0.check(command)
    }

    fn adds_data(&self, command: &[u8]) -> bool {
        // A refusal of deliveries would keep the queues of other logs from getting shorter.
        match Entry::decode(command) {
            Some(Entry::Call(call)) => call.command.is_some(),
            entry => matches!(entry, Some(Entry::Upload { .. } | Entry::Vacuum)),
        }
    }

    fn switch_in(&self, command: &[u8]) -> Option<u16> {
        Encoding::switch_in(command)
    }

    fn apply_switch(&mut self, at: ApplyContext, version: u16) {
        self.0.switch(at, version);
    }

    fn command_version(&self) -> u16 {
        // After the switch, the members need not tell each other their versions.
        if self.version_in_use() < O::VERSION {
            O::VERSION
        } else {
            1
        }
    }

    fn version_in_use(&self) -> u16 {
        self.0.summary.version
    }

    fn halted(&self) -> Option<&str> {
        self.0.halted()
    }

    fn advance(&mut self, time: Timestamp) {
        self.0.advance(time);
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.0.wakeup()
    }

    fn snapshot_bytes(&self) -> Option<u64> {
        Some(self.0.store.totals().bytes)
    }

    fn snapshot(&self) -> Snapshot {
        self.0.snapshot()
    }

    fn restore(_: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        Err(MalformedSnapshot("objects need a folder: use `Objects`"))
    }

    fn digest(&self) -> u64 {
        self.0.store.totals().digest ^ hash_of(&self.0.summary)
    }

    fn compares_replies(&self) -> bool {
        true
    }
}

impl<O: Object> ClusterMachine for ObjectLog<O> {
    type Query = Query;
    type Answer = Answer;

    const LATEST_VERSION: u16 = O::VERSION;
    const MAY_BE_SLOW: bool = O::MAY_BE_SLOW;

    fn answer_query(&self, query: Query) -> Answer {
        self.0.answer(query)
    }

    fn reports_damage(answer: &Answer) -> bool {
        matches!(answer, Answer::Damaged)
    }

    fn vacuum(log: Client<Self>) -> BoxFuture<'static, Result<(), ClusterError>> {
        Box::pin(async move { Ok(log.propose(Entry::Vacuum.encode()).await.map(drop)?) })
    }

    fn accept_command(entry: Bytes) -> Result<Bytes, RequestError> {
        if let Some(Entry::Call(Call {
            command: Some(command),
            ..
        })) = Entry::decode(&entry)
            && (Versions::of::<O>().all()).any(|code| (code.is_too_deep)(command))
        {
            return Err(RequestError::UNDECODABLE);
        }
        Ok(entry)
    }
}

impl<O: Object> DiskMachine for ObjectLog<O> {
    const CHECKS_ITS_FILES: bool = true;
    // The store frees the worker itself, and only when it has to wait for the disk.
    const IS_ALWAYS_QUICK: bool = true;
    const IS_LINKED: bool = true;

    fn needed_entries(&self) -> Vec<(String, Position)> {
        self.0.needed_entries()
    }

    fn open(log: &LogContext, folder: &Path) -> io::Result<Self> {
        Ok(Self(Self::place(log, folder)?.open()?, PhantomData))
    }

    fn load(
        log: &LogContext,
        folder: &Path,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> io::Result<Self> {
        Ok(Self(Self::place(log, folder)?.load(chunks)?, PhantomData))
    }

    fn close(self) -> io::Result<()> {
        self.0.close()
    }
}

impl<O> fmt::Debug for ObjectLog<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ObjectLog")
            .field(&self.0.summary.log)
            .finish()
    }
}
