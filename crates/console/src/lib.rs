//! Makes your program a host of a Quorate cluster, and its own command line for operators.
//!
//! ```no_run
//! # use quorate::{ApplyContext, Cluster, Queryable, TypedStateMachine};
//! # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! # struct Counter(u64);
//! # impl TypedStateMachine for Counter {
//! #     type Command = u64;
//! #     type Reply = ();
//! #     fn apply(&mut self, _: ApplyContext, _: u64) {}
//! # }
//! # impl Queryable for Counter {
//! #     type Query = ();
//! #     type Answer = u64;
//! #     fn query(&self, (): ()) -> u64 { self.0 }
//! # }
//! # async fn serve(_: Cluster) -> quorate_console::Outcome { Ok(()) }
//! #[tokio::main]
//! async fn main() -> std::process::ExitCode {
//!     let console = quorate_console::Console::new(env!("CARGO_PKG_VERSION"));
//!     console.machine("counter", Counter::default).main(serve).await
//! }
//! ```
//!
//! ```console
//! $ shop secret > secret
//! $ shop run --id 1 --seeds 1=a:7000,2=b:7000,3=c:7000 --secret secret --archive /mnt/archive
//! $ shop status
//! $ shop show acme --at 14:03
//! $ shop restore acme --before 4711
//! ```
//!
//! `docs/library/console.md` has the settings and the rules, and `docs/library/runbook.md` the
//! duties on call.
#![forbid(unsafe_code)]
#![cfg_attr(not(unix), allow(dead_code, reason = "only Unix has the socket"))]

mod advice;
mod api;
mod arguments;
mod client;
mod durations;
mod failure;
mod former;
mod host;
mod json;
mod link;
mod log_output;
mod machines;
mod moments;
mod objects;
mod output;
mod paths;
mod run;
mod secret;
mod settings;
mod signals;
mod socket;
#[cfg(feature = "sqlite")]
mod sql;
mod store;
#[cfg(all(test, unix))]
mod tests;

use std::fmt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use quorate::{Cluster, ClusterConfig, ClusterMachine, LogContext, Queryable};

pub use self::arguments::Arguments;
use self::arguments::{Command, program};
use self::failure::{Failure, SETTINGS};
use self::machines::{Format, Machines, OwnEncoding, Typed};
use self::output::Terminal;
pub use clap;
pub use quorate_http::axum;

/// Result of a service. An error ends the process.
pub type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

type Configure = Arc<dyn Fn(ClusterConfig) -> ClusterConfig + Send + Sync>;

/// The state machines of a program, from which it makes a host and the commands for that host.
#[derive(Clone)]
#[must_use]
pub struct Console {
    release: String,
    command: Option<String>,
    machines: Machines,
    /// Name of the kind that was added last.
    last_kind: String,
    objects: quorate_objects::Objects,
    api: api::Served,
    configure: Vec<Configure>,
}

impl Console {
    /// Begins a console. The health shows `release` for each host, so pass the version of your
    /// program.
    pub fn new(release: impl Into<String>) -> Self {
        Self {
            release: release.into(),
            command: None,
            machines: Machines::default(),
            last_kind: String::new(),
            objects: quorate_objects::Objects::new(),
            api: api::Served::default(),
            configure: Vec::new(),
        }
    }

    /// Adds a kind of typed state machine, as [`ClusterConfig::machine`] does. The console shows its
    /// states, commands and answers as JSON.
    pub fn machine<S>(self, kind: &str, empty: impl Fn() -> S + Send + Sync + 'static) -> Self
    where
        S: Queryable<Command: Send + Sync, Query: Sync>,
    {
        self.machine_with(kind, move |_| empty())
    }

    /// Does the same as [`ClusterConfig::machine_with`] does.
    pub fn machine_with<S>(
        mut self,
        kind: &str,
        empty: impl Fn(&LogContext) -> S + Send + Sync + 'static,
    ) -> Self
    where
        S: Queryable<Command: Send + Sync, Query: Sync>,
    {
        let name = kind.to_owned();
        let empty = Arc::new(empty);
        self.api.add(|api| api.logs::<S>(kind));
        self.with_format::<S, Typed>(kind).configure(move |config| {
            let empty = Arc::clone(&empty);
            config.machine_with(&name, move |log| empty(log))
        })
    }

    /// Adds a kind whose logs are SQLite databases.
    #[cfg(feature = "sqlite")]
    pub fn sqlite(self, kind: &str) -> Self {
        use quorate_sqlite::Sqlite;

        let name = kind.to_owned();
        self.with_format::<Sqlite, sql::Sql>(kind)
            .configure(move |config| config.machine_on_disk::<Sqlite>(&name))
    }

    /// Adds a kind with an encoding of its own, which `add` has to add to the config. All commands
    /// work for its logs, apart from `show` and `execute`.
    pub fn other_machine<S: ClusterMachine<Query: Sync>>(
        self,
        kind: &str,
        add: impl Fn(ClusterConfig, &str) -> ClusterConfig + Send + Sync + 'static,
    ) -> Self {
        let name = kind.to_owned();
        self.with_format::<S, OwnEncoding>(kind)
            .configure(move |config| add(config, &name))
    }

    fn with_format<S: ClusterMachine<Query: Sync>, F: Format<S>>(mut self, kind: &str) -> Self {
        self.machines.add::<S, F>(kind);
        kind.clone_into(&mut self.last_kind);
        self
    }

    /// Changes the config of the host, for example to set [leases](ClusterConfig::leases). The
    /// settings of `run` come afterwards.
    pub fn configure(
        mut self,
        change: impl Fn(ClusterConfig) -> ClusterConfig + Send + Sync + 'static,
    ) -> Self {
        self.configure.push(Arc::new(change));
        self
    }

    /// Names the words that start this console, such as `shop admin`, for the lines to paste.
    /// Default: the program itself.
    pub fn command(mut self, words: impl Into<String>) -> Self {
        self.command = Some(words.into());
        self
    }

    /// Adds the machines and the release to a config, for a program that starts its own [`Cluster`].
    pub fn apply_to(&self, config: ClusterConfig) -> ClusterConfig {
        let config = self.objects.apply_to(config.release(&self.release));
        self.configure
            .iter()
            .fold(config, |config, change| change(config))
    }

    /// Carries out the command line of this process, and returns its exit code.
    ///
    /// The command `run` starts a host, and then `service`. The host goes on if that returns `Ok`.
    /// At SIGTERM or SIGINT, the host stops first, while its clients go on through the other hosts.
    /// The service then gets 2 s to end, so let it wait for [`Cluster::stopped`].
    ///
    /// Must be called within a tokio runtime with several threads.
    pub async fn main(self, service: impl AsyncFnOnce(Cluster) -> Outcome) -> ExitCode {
        self.main_with(async |cluster, ()| service(cluster).await)
            .await
    }

    /// Does the same with further settings `A` for `run`, such as the address of your service. They
    /// can stand in the file of settings, too.
    pub async fn main_with<A: clap::Args>(
        self,
        service: impl AsyncFnOnce(Cluster, A) -> Outcome,
    ) -> ExitCode {
        match Arguments::parse(&self.release) {
            Ok(arguments) => self.carry_out(arguments, service).await,
            Err(error) => {
                // Nothing can be told once the terminal is gone.
                let _ = error.print();
                ExitCode::from(if error.use_stderr() { SETTINGS } else { 0 })
            }
        }
    }

    /// Does the same with [`Arguments`] that are a subcommand of your own command line.
    pub async fn carry_out<A: clap::Args>(
        self,
        arguments: Arguments<A>,
        service: impl AsyncFnOnce(Cluster, A) -> Outcome,
    ) -> ExitCode {
        let mut terminal = Terminal::of_process();
        let outcome = match arguments.resolve() {
            Err(failure) => Err(failure),
            Ok(call) => match call.line.command {
                Command::Run(_) => run::run(&self, call, service).await,
                Command::Secret { clients, token } => {
                    let is_json = call.line.global.json;
                    secret::print(clients.as_deref(), token.as_deref(), is_json, &mut terminal)
                }
                Command::Completions { shell } => {
                    let mut script = Vec::new();
                    let mut definition = arguments::definition::<A>();
                    clap_complete::generate(shell, &mut definition, program(), &mut script);
                    terminal.print(&String::from_utf8_lossy(&script))
                }
                _ => client::carry_out(&self, call, &mut terminal).await,
            },
        };
        terminal.finish(outcome).into()
    }

    /// Answers the console for a [`Cluster`] that your program has started itself, until that ends.
    /// `dir` is the directory that operators name with `--dir`, usually that of the host.
    ///
    /// If the socket cannot be made there, it logs a warning and returns.
    ///
    /// # Cancel safety
    /// Safe to cancel: that closes the socket. Orders that have begun go on.
    pub async fn serve(&self, cluster: &Cluster, dir: impl AsRef<Path>) {
        let dir = dir.as_ref();
        cluster.advise_console(advice::Advice {
            console: self.line(&[("--dir", dir)]),
        });
        match socket::Listener::bind(dir).await {
            Ok(listener) => host::serve(&self.machines, cluster, listener).await,
            Err(error) => socket::warn(dir, &error),
        }
    }

    /// Returns the start of a line to paste, with these flags unless they have the default.
    fn line(&self, flags: &[(&str, &Path)]) -> String {
        let mut line = self.command.clone().unwrap_or_else(arguments::invocation);
        for (flag, path) in flags {
            let path = std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
            if path != arguments::default_dir() {
                line = format!("{line} {flag} {}", output::quoted(&path));
            }
        }
        line
    }
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Console")
            .field("release", &self.release)
            .finish_non_exhaustive()
    }
}

type Result<T = (), E = Failure> = std::result::Result<T, E>;
