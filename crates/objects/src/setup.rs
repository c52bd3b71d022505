//! The collections and handlers of a program, and what they add to a host.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use quorate::{Cluster, ClusterConfig, ClusterError, Led, LogSpec};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::client::logs::Kind;
use crate::courier::{self, Duty};
use crate::machine::Settings;
use crate::names::{LogName, check_name};
use crate::{Effect, Object, ObjectLog, values};

/// Memory for one collection, unless the program chooses.
const CACHE_BYTES: usize = 96 << 20;
/// Pause before a host tries again to create logs.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An effect for its handler.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DueEffect<E> {
    /// The effect.
    pub effect: E,
    /// Text that is the same in each attempt, and that no other effect of this cluster ever has.
    /// Pass it on as an idempotency key.
    pub id: String,
    /// [Name](Object::NAME) of the collection of the object that has given it.
    pub collection: &'static str,
    /// Key of that object.
    pub key: String,
    /// Number of the attempts that are known to have failed.
    pub failures: u32,
}

pub(crate) type Handler =
    Arc<dyn Fn(DueEffect<bytes::Bytes>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// One collection of a program.
#[derive(Clone)]
struct Added {
    kind: Kind,
    spec: LogSpec,
    add_machine: fn(ClusterConfig, Settings) -> ClusterConfig,
    create: fn(Cluster, String, LogSpec) -> BoxFuture<'static, Result<(), ClusterError>>,
    lead: fn(Cluster, Arc<Duty>) -> BoxFuture<'static, Result<(), ClusterError>>,
}

/// The collections of a program, and the handlers of their effects. Give all hosts the same.
///
/// Each host creates the logs that are missing. The leader of a log delivers its messages, fires its
/// timers, and calls the handlers of its effects.
///
/// ```
/// # use quorate::ClusterConfig;
/// # use quorate_objects::{Object, Objects};
/// # fn configure<Wallet: Object, Board: Object>(config: ClusterConfig) -> ClusterConfig {
/// Objects::new().collection::<Wallet>().collection::<Board>().apply_to(config)
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Objects {
    collections: Vec<Added>,
    handlers: BTreeMap<&'static str, Handler>,
    cache_bytes: usize,
}

impl Default for Objects {
    fn default() -> Self {
        Self::new()
    }
}

impl Objects {
    /// Begins without a collection.
    pub const fn new() -> Self {
        Self {
            collections: Vec::new(),
            handlers: BTreeMap::new(),
            cache_bytes: CACHE_BYTES,
        }
    }

    /// Adds the collection of `O`, with three copies of each log under Raft.
    ///
    /// # Panics
    /// If its [`NAME`](Object::NAME) is invalid, or that of another collection.
    #[track_caller]
    pub fn collection<O: Object>(self) -> Self {
        self.collection_with::<O>(LogSpec::default())
    }

    /// Does the same with the policy and the copies that its logs get when they are created.
    ///
    /// # Panics
    /// As [`Self::collection`], or if the policy can lose acknowledged writes.
    #[track_caller]
    pub fn collection_with<O: Object>(self, spec: LogSpec) -> Self {
        self.add(Added {
            kind: Kind::of::<O>(),
            spec,
            add_machine: |config, settings| {
                config.machine_on_disk_with::<ObjectLog<O>>(O::NAME, settings)
            },
            create: |host, name, spec| {
                Box::pin(async move { host.create::<ObjectLog<O>>(&name, spec).await.map(drop) })
            },
            lead: |host, duty| Box::pin(lead::<O>(host, duty)),
        })
    }

    #[track_caller]
    fn add(mut self, added: Added) -> Self {
        let name = added.kind.name;
        if let Err(why) = check_name(name) {
            panic!("{why}");
        }
        assert!(
            self.collections.iter().all(|other| other.kind.name != name),
            "two collections have the name {name:?}"
        );
        let policy = added.spec.policy();
        assert!(
            policy.keeps_acknowledged() && policy.durability != quorate::Durability::Memory,
            "the policy {policy} can lose writes, which would lose or repeat messages of {name:?}"
        );
        self.collections.push(added);
        self
    }

    /// Sets the handler of the effects `E`. It is called at least once for each, on the host that
    /// leads its log, and for up to 32 effects of a log at once, in any order.
    ///
    /// After an error, a panic or a minute, the effect comes again. The pause grows from a second to
    /// five minutes, and the health names the failure. Return `Ok` to give an effect up.
    pub fn on_effect<E, F, Error>(
        mut self,
        handler: impl Fn(DueEffect<E>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        E: Effect,
        F: Future<Output = Result<(), Error>> + Send + 'static,
        Error: fmt::Display,
    {
        let handler: Handler = Arc::new(move |due| {
            let attempt = values::decode(&due.effect).map(|effect| {
                handler(DueEffect {
                    effect,
                    id: due.id,
                    collection: due.collection,
                    key: due.key,
                    failures: due.failures,
                })
            });
            Box::pin(async move {
                let attempt = attempt.map_err(|why| format!("its type cannot read it: {why}"))?;
                attempt.await.map_err(|error| error.to_string())
            })
        });
        self.handlers.insert(E::NAME, handler);
        self
    }

    /// Sets the memory that each collection may use on this host for the objects that were used
    /// last, beside the [budget](ClusterConfig::budget). No result depends on it. Default: 96 MiB.
    pub const fn cache_bytes(mut self, bytes: usize) -> Self {
        self.cache_bytes = bytes;
        self
    }

    /// Adds the collections to the config of a host.
    pub fn apply_to(&self, mut config: ClusterConfig) -> ClusterConfig {
        for added in &self.collections {
            let logs = usize::from(added.kind.logs);
            let wakers: Vec<_> = (0..logs).map(|_| Arc::new(Notify::new())).collect();
            let duty = Arc::new(Duty {
                kind: added.kind,
                kinds: self.collections.iter().map(|added| added.kind).collect(),
                handlers: self.handlers.clone(),
                wakers: wakers.clone(),
            });
            let settings = Settings {
                cache_bytes: self.cache_bytes / logs,
                wakers,
            };
            let lead = added.lead;
            let added = added.clone();
            config = (added.add_machine)(config, settings)
                .task(move |host| added.clone().create_logs(host))
                .task(move |host| {
                    let leading = lead(host, Arc::clone(&duty));
                    async move {
                        if let Err(error) = leading.await {
                            tracing::error!(%error, "this host delivers no messages");
                        }
                    }
                });
        }
        config
    }
}

async fn lead<O: Object>(host: Cluster, duty: Arc<Duty>) -> Result<(), ClusterError> {
    let own = host.clone();
    let task = move |led: Led<ObjectLog<O>>| {
        let log = courier::OwnLog {
            name: led.name.clone(),
            client: led.log.clone().cast(),
            fence: led.fence,
        };
        let led = Arc::new(led);
        let report = move |findings| -> BoxFuture<'static, ()> {
            let led = Arc::clone(&led);
            Box::pin(async move { led.report(findings).await })
        };
        courier::run(own.clone(), Arc::clone(&duty), log, Box::new(report))
    };
    host.on_each_led(O::NAME, task).await
}

impl Added {
    async fn create_logs(self, host: Cluster) {
        while let Err(error) = self.create_missing_logs(&host).await {
            // Until then the cluster may well wait for its founding, or for a restore.
            if error.is_retryable() {
                tracing::debug!(collection = self.kind.name, %error, "cannot create its logs yet");
            } else {
                tracing::warn!(collection = self.kind.name, %error, "cannot create its logs");
                sleep(10 * RETRY_AFTER).await;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn create_missing_logs(&self, host: &Cluster) -> Result<(), ClusterError> {
        let kind = &self.kind;
        let mut missing = Vec::new();
        for name in kind.log_names() {
            if !host.has_log(&name).await? {
                missing.push(name);
            }
        }
        let catalog = host.catalog();
        let mut present = catalog.all_logs().filter(|(_, log)| log.kind == kind.name);
        let is_foreign = |name| LogName::parse(name).is_some_and(|name| name.logs != kind.logs);
        if let Some((_, log)) = present.find(|(_, log)| is_foreign(&log.name)) {
            return Err(ClusterError::Config(format!(
                "the cluster has the log {:?}: set `LOGS` back to its number",
                log.name
            )));
        }
        if missing.len() == usize::from(kind.logs) && kind.versions.latest.version > 1 {
            // A new collection needs no former version.
            (kind.switch)(host.clone()).await?;
        }
        let create = |name| (self.create)(host.clone(), name, self.spec.clone());
        try_join_all(missing.into_iter().map(create))
            .await
            .map(drop)
    }
}

impl fmt::Debug for Objects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.collections.iter().map(|added| added.kind.name);
        f.debug_list().entries(names).finish()
    }
}
