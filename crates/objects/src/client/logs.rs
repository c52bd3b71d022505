//! The way to the logs of a collection, without its type.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate::parts::lock;
use quorate::{
    Applied, Client, ClientError, Cluster, ClusterClient, ClusterError, ErrorKind, ReadLevel,
    ReadOptions, RequestError,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::watch::Follower;
use crate::code::Versions;
use crate::format::{Answer, Counts, Query, Reply};
use crate::names::{LogName, check_key};
use crate::{Context, Object, ObjectError, ObjectLog};

/// Longest wait for a log that is being created or replaced.
const APPEARS_WITHIN: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(crate) type Pending<'a, T> = BoxFuture<'a, Result<T, ObjectError>>;
/// Client of a log of any collection. All have the same entries and queries.
pub(crate) type Log = Client<ObjectLog<Untyped>>;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Untyped;

impl Object for Untyped {
    const NAME: &str = "";

    type Command = ();
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &mut Context<Self>, (): ()) {}

    fn query(&self, (): ()) {}
}

type OnHost<T> = BoxFuture<'static, Result<T, ClusterError>>;

/// An object type behind plain functions.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    pub(crate) logs: u16,
    pub(crate) versions: Versions,
    find: fn(Cluster, String) -> OnHost<Log>,
    pub(crate) switch: fn(Cluster) -> OnHost<bool>,
}

impl Kind {
    pub(crate) const fn of<O: Object>() -> Self {
        const {
            assert!(matches!(O::LOGS, 1..=256), "choose 1 to 256 `LOGS`");
            assert!(O::BYTES_MAX <= 16 << 20, "`BYTES_MAX` is at most 16 MiB");
            assert!(O::VERSION > 0, "versions begin at 1");
        }
        Self {
            name: O::NAME,
            logs: O::LOGS,
            versions: Versions::of::<O>(),
            find: |host, name| {
                Box::pin(async move { Ok(host.log::<ObjectLog<O>>(&name).await?.cast()) })
            },
            switch: |host| Box::pin(async move { host.switch_version::<ObjectLog<O>>().await }),
        }
    }

    pub(crate) fn log_name(&self, place: u16) -> String {
        let name = LogName {
            collection: self.name,
            place,
            logs: self.logs,
        };
        name.to_string()
    }

    pub(crate) fn log_names(&self) -> impl Iterator<Item = String> {
        (0..self.logs).map(|place| self.log_name(place))
    }

    /// Returns the place of the log that has a key.
    pub(crate) fn place_of(&self, key: &str) -> Result<u16, ObjectError> {
        check_key(key).map_err(ObjectError::Invalid)?;
        Ok(LogName::of_key(self.name, self.logs, key).place)
    }

    /// Looks one of its logs up. No error of that says that a call may have had an effect.
    pub(crate) async fn find(&self, host: &Cluster, name: &str) -> Result<Log, ObjectError> {
        let found = (self.find)(host.clone(), name.to_owned()).await;
        found.map_err(|error| match error {
            ClusterError::TimedOut(why) => ClientError::Unreachable(why).into(),
            ClusterError::Stopped => ClientError::Request(RequestError::Stopped).into(),
            other => other.into(),
        })
    }
}

pub(crate) enum Source {
    Host(Cluster),
    Remote(ClusterClient),
}

/// All logs of a collection. It follows each when a restore replaces it.
pub(crate) struct Logs {
    pub(crate) kind: Kind,
    source: Source,
    clients: Vec<Mutex<Option<Log>>>,
    pub(super) followers: Vec<Mutex<Weak<Follower>>>,
}

impl Logs {
    pub(crate) fn new(kind: Kind, source: Source) -> Arc<Self> {
        Arc::new(Self {
            kind,
            source,
            clients: (0..kind.logs).map(|_| Mutex::default()).collect(),
            followers: (0..kind.logs).map(|_| Mutex::default()).collect(),
        })
    }

    /// Returns the host, for an order that no other process may give.
    pub(crate) fn host(&self) -> Result<&Cluster, ObjectError> {
        match &self.source {
            Source::Host(host) => Ok(host),
            Source::Remote(_) => Err(ObjectError::Invalid(
                "only a host gives this order: use `Collection::new`".to_owned(),
            )),
        }
    }

    pub(super) async fn get(&self, place: u16) -> Result<Log, ObjectError> {
        let known = lock(&self.clients[usize::from(place)]).clone();
        match known {
            Some(log) => Ok(log),
            None => Box::pin(self.look_up(place)).await,
        }
    }

    async fn look_up(&self, place: u16) -> Result<Log, ObjectError> {
        let name = self.kind.log_name(place);
        let until = Instant::now() + APPEARS_WITHIN;
        loop {
            let found = match &self.source {
                Source::Host(host) => self.kind.find(host, &name).await,
                Source::Remote(client) => {
                    let found = client.log_of_kind(&name, self.kind.name).await;
                    found.map_err(ObjectError::from)
                }
            };
            match found {
                Ok(log) => return Ok(lock(&self.clients[usize::from(place)]).insert(log).clone()),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Err(_) if until <= Instant::now() => {
                    return Err(ObjectError::NoCollection(self.kind.name));
                }
                Err(_) => sleep(LOOK_EVERY).await,
            }
        }
    }

    pub(super) fn forget(&self, place: u16) {
        *lock(&self.clients[usize::from(place)]) = None;
    }

    /// Passes an error on, unless it only says that a log is new, or has been replaced.
    async fn wait_after(
        &self,
        error: ClientError,
        place: u16,
        until: &mut Option<Instant>,
    ) -> Result<(), ObjectError> {
        let until = *until.get_or_insert_with(|| Instant::now() + APPEARS_WITHIN);
        let is_new = error == RequestError::NOT_SWITCHED.into();
        if !(is_new || error.kind() == ErrorKind::NotFound) || until <= Instant::now() {
            return Err(error.into());
        }
        self.forget(place);
        sleep(LOOK_EVERY).await;
        Ok(())
    }

    pub(crate) fn propose(&self, place: u16, entry: Bytes) -> Pending<'_, Applied<Reply>> {
        Box::pin(async move {
            let mut until = None;
            loop {
                match self.get(place).await?.propose(entry.clone()).await {
                    Ok(applied) => return unless_failed(applied),
                    Err(error) => Box::pin(self.wait_after(error, place, &mut until)).await?,
                }
            }
        })
    }

    /// Answers a query with these options, or else at the read level of the log's policy.
    pub(crate) fn read(
        &self,
        place: u16,
        options: Option<ReadOptions>,
        query: Query,
    ) -> Pending<'_, Applied<Answer>> {
        Box::pin(async move {
            let mut until = None;
            loop {
                let log = self.get(place).await?;
                let answer = match options {
                    Some(options) => log.read(options, &query).await,
                    None => log.query(&query).await,
                };
                match answer {
                    Ok(Applied {
                        reply: Answer::Failed(failure),
                        ..
                    }) => return Err(failure.into()),
                    Ok(answer) => return Ok(answer),
                    Err(error) => self.wait_after(error, place, &mut until).await?,
                }
            }
        })
    }

    /// Does the same at the level [`ReadLevel::Linearizable`].
    pub(crate) fn ask(&self, place: u16, query: Query) -> Pending<'_, Applied<Answer>> {
        self.read(place, Some(ReadLevel::Linearizable.into()), query)
    }

    pub(crate) async fn counts_of(&self, place: u16) -> Result<Counts, ObjectError> {
        let answer = self.ask(place, Query::Counts).await?;
        Ok(unpack!(answer, Answer::Counts(counts) => counts))
    }
}

fn unless_failed(applied: Applied<Reply>) -> Result<Applied<Reply>, ObjectError> {
    match applied.reply {
        Reply::Failed(failure) => Err(failure.into()),
        _ => Ok(applied),
    }
}

/// Takes a value out of the one result that a request can have, or else returns an error.
macro_rules! unpack {
    ($applied:expr, $pattern:pat => $value:expr) => {
        match $applied {
            quorate::Applied {
                reply: $pattern, ..
            } => $value,
            other => return Err($crate::ObjectError::unexpected(other.position)),
        }
    };
}
pub(crate) use unpack;
