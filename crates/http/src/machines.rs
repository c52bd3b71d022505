//! The calls that need the type of an object or a machine, with JSON in the place of its values.

use std::marker::PhantomData;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt};
use quorate::{Applied, Client, Cluster, ClusterError, Queryable};
use quorate_objects::{Collection, Listed, Object};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Problem, json};

type Pending<'a, T = String> = BoxFuture<'a, Result<T, Problem>>;
pub(crate) type Answers = BoxStream<'static, Result<String, Problem>>;

/// State machines of one type, by their names: the objects of a collection, or the logs of a kind.
pub(crate) trait Machines: Send + Sync {
    fn execute<'a>(
        &'a self,
        name: &'a str,
        idempotency_key: Option<&'a str>,
        command: &'a [u8],
    ) -> Pending<'a>;
    fn query<'a>(&'a self, name: &'a str, query: &'a str) -> Pending<'a>;
    fn watch<'a>(&'a self, name: &'a str, query: &'a str) -> Pending<'a, Answers>;
}

pub(crate) trait Objects: Machines {
    fn delete<'a>(&'a self, key: &'a str, idempotency_key: Option<&'a str>) -> Pending<'a>;
    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> Pending<'a, Vec<Listed>>;
}

fn read_command<T: Serialize + DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    json::read(body).map_err(|why| Problem::invalid(format!("the body is no command: {why}")))
}

fn read_query<T: Serialize + DeserializeOwned>(text: &str) -> Result<T, Problem> {
    json::read_word(text).map_err(|why| {
        Problem::invalid(if text.is_empty() {
            "name the query, as JSON in the parameter `query`".to_owned()
        } else {
            format!("the parameter `query` is no query: {why}")
        })
    })
}

fn show<T: Serialize, E: Into<Problem>>(outcome: Result<Applied<T>, E>) -> Result<String, Problem> {
    let reply = outcome.map_err(Into::into)?.reply;
    json::to_string(&reply)
        .map_err(|error| Problem::no_reply(format!("the result has no form in JSON: {error}")))
}

impl<O: Object<Command: Send + Sync, Query: Send + Sync>> Machines for Collection<O> {
    fn execute<'a>(
        &'a self,
        key: &'a str,
        idempotency_key: Option<&'a str>,
        command: &'a [u8],
    ) -> Pending<'a> {
        Box::pin(async move {
            let command = read_command(command)?;
            match idempotency_key {
                Some(once) => show(self.key(key).execute_once(once, &command).await),
                None => show(self.key(key).execute(&command).await),
            }
        })
    }

    fn query<'a>(&'a self, key: &'a str, query: &'a str) -> Pending<'a> {
        Box::pin(async move {
            let query = read_query(query)?;
            show(self.key(key).query(&query).await)
        })
    }

    fn watch<'a>(&'a self, key: &'a str, query: &'a str) -> Pending<'a, Answers> {
        Box::pin(async move {
            let watch = self.key(key).watch(&read_query(query)?)?;
            Ok(watch.into_stream().map(show).boxed())
        })
    }
}

impl<O: Object<Command: Send + Sync, Query: Send + Sync>> Objects for Collection<O> {
    fn delete<'a>(&'a self, key: &'a str, idempotency_key: Option<&'a str>) -> Pending<'a> {
        Box::pin(async move {
            match idempotency_key {
                Some(once) => show(self.key(key).delete_once(once).await),
                None => show(self.key(key).delete().await),
            }
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> Pending<'a, Vec<Listed>> {
        Box::pin(async move { Ok(self.keys(prefix, after, limit).await?) })
    }
}

/// The logs with the machine `S`.
pub(crate) struct Logs<S> {
    cluster: Cluster,
    machine: PhantomData<fn() -> S>,
}

impl<S: Queryable> Logs<S> {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            cluster: cluster.clone(),
            machine: PhantomData,
        }
    }

    async fn log(&self, name: &str) -> Result<Client<S>, Problem> {
        let found = self.cluster.log(name).await;
        found.map_err(|error| failed_lookup(&error))
    }
}

/// Returns the problem for a name that cannot be looked up. No command was sent then.
pub(crate) fn failed_lookup(error: &ClusterError) -> Problem {
    Problem::of_kind(error.kind(), error.to_string())
}

impl<S: Queryable<Command: Send + Sync, Query: Sync>> Machines for Logs<S> {
    fn execute<'a>(
        &'a self,
        name: &'a str,
        idempotency_key: Option<&'a str>,
        command: &'a [u8],
    ) -> Pending<'a> {
        Box::pin(async move {
            if idempotency_key.is_some() {
                return Err(Problem::invalid(
                    "only objects keep an Idempotency-Key: for a log, put an id into the command",
                ));
            }
            let command = read_command(command)?;
            let log = self.log(name).await?;
            show(log.execute(&command).await)
        })
    }

    fn query<'a>(&'a self, name: &'a str, query: &'a str) -> Pending<'a> {
        Box::pin(async move {
            let query = read_query(query)?;
            let log = self.log(name).await?;
            show(log.query(&query).await)
        })
    }

    fn watch<'a>(&'a self, name: &'a str, query: &'a str) -> Pending<'a, Answers> {
        Box::pin(async move {
            let query = read_query(query)?;
            Ok(self.log(name).await?.watch(&query).map(show).boxed())
        })
    }
}
