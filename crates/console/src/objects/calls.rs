//! The calls that need the type of an object, behind the name of its collection.

use std::marker::PhantomData;

use async_trait::async_trait;
use quorate::archive::{Archive, LogReport, Moment, Offline};
use quorate::parts::catch_panic;
use quorate::{Cluster, ReadLevel};
use quorate_objects::{
    Collection, Counts, Id, Listed, LoggedCommand, Object, ObjectError, ObjectLog, PastObject,
    SavedObject, SetAside, Traffic,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::Result;
use crate::failure::{Failure, SETTINGS, UNKNOWN};
use crate::json::{json, parse};
use crate::machines::{Format, Look};
use crate::moments;

/// An object in a running cluster.
#[derive(Clone, Copy)]
pub(crate) struct Live<'a> {
    pub(crate) host: &'a Cluster,
    pub(crate) key: &'a str,
}

/// An object in an archive.
#[derive(Clone, Copy)]
pub(crate) struct Archived<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) key: &'a str,
}

/// An object at a past moment.
pub(crate) struct Seen {
    /// The part to print. `None` for the state of a key without an object.
    pub(crate) text: Option<String>,
    pub(crate) report: LogReport,
    pub(crate) saved: SavedObject,
}

/// An entry that concerns one object.
pub(crate) struct Logged {
    pub(crate) index: u64,
    pub(crate) time: String,
    pub(crate) action: Value,
    /// The object that has sent it.
    pub(crate) from: Option<String>,
    pub(crate) idempotency_key: Option<String>,
    /// As JSON.
    pub(crate) command: Option<String>,
}

/// A message that is set aside.
pub(crate) struct Message {
    pub(crate) key: String,
    pub(crate) id: Id,
    pub(crate) from: String,
    /// As JSON.
    pub(crate) command: String,
    pub(crate) reason: String,
    pub(crate) was_skipped: bool,
}

#[async_trait]
pub(crate) trait Calls: Send + Sync {
    fn name(&self) -> &'static str;
    fn version(&self) -> u16;
    fn log_names(&self) -> Vec<String>;
    fn log_of(&self, key: &str) -> Result<String>;

    async fn state(&self, at: Live<'_>, level: ReadLevel, is_json: bool) -> Result<Option<String>>;
    async fn query(
        &self,
        at: Live<'_>,
        text: &str,
        level: ReadLevel,
        is_json: bool,
    ) -> Result<String>;
    async fn execute(&self, at: Live<'_>, text: &str, is_json: bool) -> Result<String>;
    async fn delete(&self, at: Live<'_>) -> Result<bool>;

    async fn counts(&self, host: &Cluster) -> Result<Counts>;
    /// Lists the keys that begin with the given one.
    async fn keys(&self, at: Live<'_>, after: Option<&str>, limit: usize) -> Result<Vec<Listed>>;
    async fn largest(&self, host: &Cluster, count: usize) -> Result<Vec<Listed>>;
    async fn try_conversion(&self, host: &Cluster) -> Result;
    async fn erase(&self, host: &Cluster) -> Result;

    /// With an empty key, it lists the messages to all objects.
    async fn set_aside(&self, at: Live<'_>, limit: usize) -> Result<Vec<Message>>;
    async fn repeat(&self, at: Live<'_>, id: Id) -> Result<bool>;
    async fn discard(&self, at: Live<'_>, id: Id) -> Result<bool>;
    async fn acknowledge_losses(&self, host: &Cluster) -> Result;

    async fn look(
        &self,
        at: Archived<'_>,
        moment: Moment,
        offline: &Offline,
        look: Look<'_>,
        is_json: bool,
    ) -> Result<Seen>;
    async fn commands(
        &self,
        at: Archived<'_>,
        since: Moment,
        until: Moment,
        count: usize,
    ) -> Result<Vec<Logged>>;
    async fn traffic_since(&self, host: &Cluster, past: &SavedObject) -> Result<Traffic>;
    async fn restore(&self, host: &Cluster, past: &SavedObject) -> Result;
}

/// The collection of `O`.
pub(super) struct Of<O>(PhantomData<fn() -> O>);

impl<O: Object<Command: Send + Sync, Query: Send + Sync>> Format<ObjectLog<O>> for Of<O> {
    const COLLECTION: Option<&'static dyn Calls> = Some(&Self(PhantomData));

    fn describe(entry: &[u8]) -> Option<String> {
        let Some(logged) = LoggedCommand::<O::Command>::read(O::NAME, entry) else {
            return Some(json!({ "action": "upkeep" }).to_string());
        };
        let object = format!("{}/{}", O::NAME, logged.key);
        let logged = Logged::of(logged);
        let mut fields = json!({ "action": logged.action, "object": object });
        if let Some(from) = logged.from {
            fields["from"] = from.into();
        }
        Some(match logged.command {
            Some(command) => with_command(&fields, &command),
            None => fields.to_string(),
        })
    }
}

/// Adds the JSON of a command to a JSON object. A tree of the command would lose its order.
pub(crate) fn with_command(fields: &Value, command: &str) -> String {
    let fields = fields.to_string();
    let open = fields.strip_suffix('}').unwrap_or(&fields);
    format!(r#"{open},"command":{command}}}"#)
}

/// Returns a command as JSON, also one that only another version has.
fn readable(command: Result<impl Serialize, String>, cbor: &[u8]) -> String {
    let typed = command.ok().and_then(|command| json(&command, false).ok());
    let untyped = || {
        let value: ciborium::Value = ciborium::from_reader(cbor).ok()?;
        json(&value, false).ok()
    };
    let bytes = || json!(format!("bytes {}", cbor.escape_ascii())).to_string();
    let text = typed.or_else(untyped).unwrap_or_else(bytes);
    text.trim_end().to_owned()
}

impl Logged {
    fn of(logged: LoggedCommand<impl Serialize>) -> Self {
        Self {
            index: logged.position.get(),
            time: moments::show(logged.time.unwrap_or_default()),
            action: json!(logged.action),
            from: (logged.sender).map(|(collection, key)| format!("{collection}/{key}")),
            idempotency_key: logged.idempotency_key,
            command: (logged.command).map(|command| readable(command, &logged.cbor)),
        }
    }
}

impl Message {
    fn of(aside: SetAside<impl Serialize>) -> Self {
        Self {
            key: aside.key,
            id: aside.id,
            from: format!("{}/{}", aside.sender_collection, aside.sender_key),
            command: readable(aside.command, &aside.cbor),
            reason: aside.reason,
            was_skipped: aside.was_skipped,
        }
    }
}

#[async_trait]
impl<O: Object<Command: Send + Sync, Query: Send + Sync>> Calls for Of<O> {
    fn name(&self) -> &'static str {
        O::NAME
    }

    fn version(&self) -> u16 {
        O::VERSION
    }

    fn log_names(&self) -> Vec<String> {
        ObjectLog::<O>::names()
    }

    fn log_of(&self, key: &str) -> Result<String> {
        Ok(ObjectLog::<O>::name_for(key)?)
    }

    async fn state(&self, at: Live<'_>, level: ReadLevel, is_json: bool) -> Result<Option<String>> {
        let all = Collection::<O>::new(at.host);
        let state = all.key(at.key).read_state(level).await?.reply;
        state.map(|state| json(&state, !is_json)).transpose()
    }

    async fn query(
        &self,
        at: Live<'_>,
        text: &str,
        level: ReadLevel,
        is_json: bool,
    ) -> Result<String> {
        let query: O::Query = parse("query", text)?;
        let all = Collection::<O>::new(at.host);
        json(&all.key(at.key).read(level, &query).await?.reply, !is_json)
    }

    async fn execute(&self, at: Live<'_>, text: &str, is_json: bool) -> Result<String> {
        let command: O::Command = parse("command", text)?;
        let all = Collection::<O>::new(at.host);
        json(&all.key(at.key).execute(&command).await?.reply, !is_json)
    }

    async fn delete(&self, at: Live<'_>) -> Result<bool> {
        let all = Collection::<O>::new(at.host);
        Ok(all.key(at.key).delete().await?.reply)
    }

    async fn counts(&self, host: &Cluster) -> Result<Counts> {
        Ok(Collection::<O>::new(host).counts().await?)
    }

    async fn keys(&self, at: Live<'_>, after: Option<&str>, limit: usize) -> Result<Vec<Listed>> {
        let all = Collection::<O>::new(at.host);
        Ok(all.keys(at.key, after, limit).await?)
    }

    async fn largest(&self, host: &Cluster, count: usize) -> Result<Vec<Listed>> {
        Ok(Collection::<O>::new(host).largest(count).await?)
    }

    async fn try_conversion(&self, host: &Cluster) -> Result {
        Ok(Collection::<O>::new(host).try_conversion().await?)
    }

    async fn erase(&self, host: &Cluster) -> Result {
        Ok(Collection::<O>::new(host).erase().await?)
    }

    async fn set_aside(&self, at: Live<'_>, limit: usize) -> Result<Vec<Message>> {
        let all = Collection::<O>::new(at.host);
        let found = match at.key {
            "" => all.set_aside(limit).await?,
            key => all.key(key).set_aside(limit).await?,
        };
        Ok(found.into_iter().map(Message::of).collect())
    }

    async fn repeat(&self, at: Live<'_>, id: Id) -> Result<bool> {
        Ok(Collection::<O>::new(at.host).repeat(at.key, id).await?)
    }

    async fn discard(&self, at: Live<'_>, id: Id) -> Result<bool> {
        Ok(Collection::<O>::new(at.host).discard(at.key, id).await?)
    }

    async fn acknowledge_losses(&self, host: &Cluster) -> Result {
        Ok(Collection::<O>::new(host).acknowledge_losses().await?)
    }

    async fn look(
        &self,
        at: Archived<'_>,
        moment: Moment,
        offline: &Offline,
        look: Look<'_>,
        is_json: bool,
    ) -> Result<Seen> {
        // A mistyped query fails before the long work.
        let query: Option<O::Query> = match look {
            Look::Query(text) => Some(parse("query", text)?),
            Look::Nothing | Look::State => None,
        };
        let past = PastObject::<O>::read(at.archive, at.key, moment, offline).await?;
        let text = match (query, look) {
            (Some(query), _) => {
                let answer = catch_panic(|| past.state.unwrap_or_default().query(query));
                Some(json(&answer.map_err(ObjectError::Panicked)?, !is_json)?)
            }
            (None, Look::State) => past.state.map(|state| json(&state, !is_json)).transpose()?,
            (None, _) => Some(String::new()),
        };
        Ok(Seen {
            text,
            report: past.report,
            saved: past.saved,
        })
    }

    async fn commands(
        &self,
        at: Archived<'_>,
        since: Moment,
        until: Moment,
        count: usize,
    ) -> Result<Vec<Logged>> {
        let found = PastObject::<O>::commands(at.archive, at.key, since, until, count).await?;
        Ok(found.into_iter().map(Logged::of).collect())
    }

    async fn traffic_since(&self, host: &Cluster, past: &SavedObject) -> Result<Traffic> {
        Ok(past.traffic_since(&Collection::<O>::new(host)).await?)
    }

    async fn restore(&self, host: &Cluster, past: &SavedObject) -> Result {
        Ok(past.restore(&Collection::<O>::new(host)).await?)
    }
}

impl From<ObjectError> for Failure {
    fn from(error: ObjectError) -> Self {
        match error {
            ObjectError::Cluster(error) => error.into(),
            ObjectError::Archive(error) => error.into(),
            ObjectError::Invalid(why) => Self::new(SETTINGS, why),
            ObjectError::NoCollection(name) => Self::new(
                UNKNOWN,
                format_args!(
                    "the cluster lacks a log of {name:?}. A host creates that when it starts, \
                     unless `status` says that it waits for a restore"
                ),
            ),
            // A script must not take it for a refusal, and write again.
            error if error.may_have_applied() => Self::new(UNKNOWN, error),
            error => Self::refused(error),
        }
    }
}
