//! The calls that need the type of a state machine, behind the name of its kind.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use quorate::archive::{Archive, LogReport, Moment, Offline};
use quorate::{Client, Cluster, ClusterMachine, LogSpec, Queryable, ReadLevel};

use crate::Result;
use crate::failure::{Failure, SETTINGS};
use crate::former::Former;
use crate::json::{json, parse, write_json};
use crate::objects::calls::Calls;
use crate::output::write_text;

/// The way in which the console reads and writes the values of a machine `S`.
#[async_trait]
pub(crate) trait Format<S: ClusterMachine>: 'static {
    /// For a database, the query that stands for its state.
    const SCHEMA: Option<&str> = None;
    /// For a log of objects, the calls to its collection.
    const COLLECTION: Option<&'static dyn Calls> = None;

    fn query(text: &str) -> Result<S::Query> {
        parse("query", text)
    }

    fn answer(answer: S::Answer, is_json: bool) -> Result<String> {
        json(&answer, !is_json)
    }

    fn state(_: &S, _: &mut dyn Write, _is_json: bool) -> Result {
        Err(has_own_encoding())
    }

    /// Returns a stored command as JSON. `None` if this program cannot read it.
    fn describe(_: &[u8]) -> Option<String> {
        None
    }

    async fn execute(_: Client<S>, _text: &str, _is_json: bool) -> Result<String> {
        Err(has_own_encoding())
    }
}

fn has_own_encoding() -> Failure {
    Failure::refused("this kind of log has an encoding of its own: only `query` looks into it")
}

pub(crate) struct OwnEncoding;

impl<S: ClusterMachine> Format<S> for OwnEncoding {}

pub(crate) struct Typed;

#[async_trait]
impl<S: Queryable<Command: Send + Sync>> Format<S> for Typed {
    fn state(state: &S, output: &mut dyn Write, is_json: bool) -> Result {
        write_json(output, state, !is_json)
    }

    fn describe(command: &[u8]) -> Option<String> {
        let command: S::Command = quorate::Encoding::decode(command).ok()?;
        Some(json(&command, false).ok()?.trim_end().to_owned())
    }

    async fn execute(log: Client<S>, text: &str, is_json: bool) -> Result<String> {
        let command: S::Command = parse("command", text)?;
        json(&log.execute(&command).await?.reply, !is_json)
    }
}

/// A moment of a log in an archive.
pub(crate) struct Past<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) offline: &'a Offline,
    pub(crate) name: &'a str,
    pub(crate) moment: Moment,
}

/// Part of a state to show.
#[derive(Clone, Copy)]
pub(crate) enum Look<'a> {
    Nothing,
    State,
    Query(&'a str),
}

/// A log of a running cluster.
#[derive(Clone, Copy)]
pub(crate) struct Present<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) name: &'a str,
}

#[async_trait]
pub(crate) trait Machine: Send + Sync {
    fn machine_type(&self) -> TypeId;
    fn version(&self) -> u16;
    /// Returns the same machine with a former version.
    fn after(&self, former: Former) -> Arc<dyn Machine>;
    fn schema(&self) -> Option<&'static str>;
    fn collection(&self) -> Option<&'static dyn Calls>;
    /// Returns a stored command as JSON, in the worst case as a text with its bytes.
    fn describe(&self, command: &[u8]) -> String;
    /// Shows the state in a backup, and blocks.
    fn show(&self, backup: &Path, kind: &str, output: &mut dyn Write, is_json: bool) -> Result;
    async fn create(&self, log: Present<'_>, spec: LogSpec) -> Result;
    async fn switch(&self, cluster: &Cluster) -> Result<bool>;
    async fn restore(
        &self,
        log: Present<'_>,
        spec: LogSpec,
        backup: &Path,
        replaces: bool,
    ) -> Result;
    async fn query(
        &self,
        log: Present<'_>,
        text: &str,
        level: ReadLevel,
        is_json: bool,
    ) -> Result<String>;
    async fn execute(&self, log: Present<'_>, text: &str, is_json: bool) -> Result<String>;
    async fn look(
        &self,
        past: Past<'_>,
        look: Look<'_>,
        output: &mut (dyn Write + Send),
        is_json: bool,
    ) -> Result<LogReport>;
}

struct Known<S, F> {
    former: Option<Former>,
    types: PhantomData<fn() -> (S, F)>,
}

/// Shows the state in a backup, and blocks.
pub(crate) fn show_backup<S: ClusterMachine, F: Format<S>>(
    backup: &Path,
    kind: &str,
    output: &mut dyn Write,
    is_json: bool,
) -> Result {
    let state = Cluster::read_backup(backup, kind, |chunks| {
        S::restore(chunks).map_err(io::Error::other)
    });
    let why = |error| Failure::refused(format_args!("this program cannot read the state: {error}"));
    F::state(&state.map_err(why)?, output, is_json)
}

#[async_trait]
impl<S: ClusterMachine<Query: Sync>, F: Format<S>> Machine for Known<S, F> {
    fn machine_type(&self) -> TypeId {
        TypeId::of::<S>()
    }

    fn version(&self) -> u16 {
        S::LATEST_VERSION
    }

    fn after(&self, former: Former) -> Arc<dyn Machine> {
        Arc::new(Self {
            former: Some(former),
            types: PhantomData,
        })
    }

    fn schema(&self) -> Option<&'static str> {
        F::SCHEMA
    }

    fn collection(&self) -> Option<&'static dyn Calls> {
        F::COLLECTION
    }

    fn describe(&self, command: &[u8]) -> String {
        let bytes = || serde_json::Value::from(format!("bytes {}", command.escape_ascii()));
        let of_former = self.former.and_then(|former| former.describe(command));
        let described = of_former.or_else(|| F::describe(command));
        described.unwrap_or_else(|| bytes().to_string())
    }

    fn show(&self, backup: &Path, kind: &str, output: &mut dyn Write, is_json: bool) -> Result {
        match self
            .former
            .filter(|former| former.has_written(backup, kind))
        {
            Some(former) => (former.show)(backup, kind, output, is_json),
            None => show_backup::<S, F>(backup, kind, output, is_json),
        }
    }

    async fn create(&self, log: Present<'_>, spec: LogSpec) -> Result {
        log.cluster.create::<S>(log.name, spec).await?;
        Ok(())
    }

    async fn switch(&self, cluster: &Cluster) -> Result<bool> {
        Ok(cluster.switch_version::<S>().await?)
    }

    async fn restore(
        &self,
        log: Present<'_>,
        spec: LogSpec,
        backup: &Path,
        replaces: bool,
    ) -> Result {
        if replaces {
            log.cluster
                .restore_replacing::<S>(log.name, spec, backup)
                .await?;
        } else {
            log.cluster.restore::<S>(log.name, spec, backup).await?;
        }
        Ok(())
    }

    async fn query(
        &self,
        log: Present<'_>,
        text: &str,
        level: ReadLevel,
        is_json: bool,
    ) -> Result<String> {
        let query = F::query(text)?;
        let client = log.cluster.log::<S>(log.name).await?;
        F::answer(client.read(level, &query).await?.reply, is_json)
    }

    async fn execute(&self, log: Present<'_>, text: &str, is_json: bool) -> Result<String> {
        F::execute(log.cluster.log::<S>(log.name).await?, text, is_json).await
    }

    async fn look(
        &self,
        past: Past<'_>,
        look: Look<'_>,
        output: &mut (dyn Write + Send),
        is_json: bool,
    ) -> Result<LogReport> {
        // A mistyped query fails before the long work.
        let query = match look {
            Look::Nothing => None,
            Look::State => F::SCHEMA.map(F::query).transpose()?,
            Look::Query(text) => Some(F::query(text)?),
        };
        let state = past
            .archive
            .state::<S>(past.name, past.moment, past.offline);
        let state = state.await?;
        if let Some(query) = query {
            let answer = F::answer(state.answer_query(query), is_json)?;
            write_text(output, &answer)?;
        } else if matches!(look, Look::State) {
            F::state(&state, output, is_json)?;
        }
        Ok(state.report().clone())
    }
}

/// All kinds of a program, by their names.
#[derive(Clone, Default)]
pub(crate) struct Machines(BTreeMap<String, Arc<dyn Machine>>);

impl Machines {
    pub(crate) fn add<S: ClusterMachine<Query: Sync>, F: Format<S>>(&mut self, kind: &str) {
        let machine = Arc::new(Known::<S, F> {
            former: None,
            types: PhantomData,
        });
        self.0.insert(kind.to_owned(), machine);
    }

    /// Gives a kind its former version. The config refuses a call without a kind.
    pub(crate) fn set_former(&mut self, kind: &str, former: Former) {
        if let Some(machine) = self.0.get_mut(kind) {
            *machine = machine.after(former);
        }
    }

    pub(crate) fn get(&self, kind: &str) -> Result<&dyn Machine> {
        let machine = self.0.get(kind).ok_or_else(|| {
            let known = self.0.keys();
            Failure::refused(format_args!(
                "this program has no kind {kind:?}, only {known:?}"
            ))
        })?;
        Ok(&**machine)
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn collections(&self) -> impl Iterator<Item = &'static dyn Calls> {
        self.0.values().filter_map(|machine| machine.collection())
    }

    /// Returns the machine for a kind that the operator can leave out if there is only one.
    pub(crate) fn choose<'a>(
        &'a self,
        kind: Option<&'a str>,
    ) -> Result<(&'a str, &'a dyn Machine)> {
        let only = self.0.keys().next().filter(|_| self.0.len() == 1);
        let kind = kind.or(only.map(String::as_str)).ok_or_else(|| {
            Failure::new(
                SETTINGS,
                format_args!("name one of the kinds {:?}", self.0.keys()),
            )
        })?;
        Ok((kind, self.get(kind)?))
    }

    /// Returns the kind that new databases get.
    #[cfg(feature = "sqlite")]
    pub(crate) fn database_kind(&self) -> Option<&str> {
        let found = self
            .0
            .iter()
            .find(|(_, machine)| machine.schema().is_some());
        found.map(|(kind, _)| kind.as_str())
    }

    /// Returns the machine for a new log. The library finds its kind by the type alone.
    pub(crate) fn for_new_log<'a>(&'a self, kind: Option<&'a str>) -> Result<&'a dyn Machine> {
        let (kind, machine) = self.choose(kind)?;
        let mut all = self.0.iter();
        match all.find(|(_, other)| other.machine_type() == machine.machine_type()) {
            Some((first, _)) if first != kind => Err(Failure::refused(format_args!(
                "the kinds {kind:?} and {first:?} have one type, and new logs get {first:?}"
            ))),
            _ => Ok(machine),
        }
    }
}

/// Fails unless a log is a database exactly if the command is `sql`.
pub(crate) fn check_language(machine: &dyn Machine, is_sql: bool) -> Result {
    match (machine.schema().is_some(), is_sql) {
        (true, false) => Err(Failure::refused("this log is a database: use `sql`")),
        (false, true) => Err(Failure::refused(
            "this log is no database: use `query` or `show`",
        )),
        _ => Ok(()),
    }
}
