//! The console's own process. It opens all files, and builds all past states.
//!
//! A host under systemd cannot see the operator's paths, and a replay of old commands may end its
//! process. Everything else goes to the host as words.

mod conversation;
mod files;
mod objects;
mod past;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::Cluster;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::arguments::{Backup, Call, Command, Global, Restore, Words, program};
use crate::failure::{Failure, UNKNOWN};
use crate::link::{Frame, Link, lock};
use crate::machines::Look;
use crate::output::Terminal;
use crate::signals::Signals;
use crate::store::{self, Lent};
use crate::{Console, Result, socket};

use self::conversation::Files;

/// Time for which `wait` looks for a host that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a host has to answer a look at its health. The socket of a frozen one stays open.
const LOOK_TIMEOUT: Duration = Duration::from_secs(20);
/// Shells add the number of a signal to this exit code.
const SIGNALLED: i32 = 128;

struct Client<'a> {
    console: &'a Console,
    global: &'a Global,
    /// The archive that the settings name.
    archive: Option<String>,
    terminal: &'a mut Terminal,
    /// Connections through which it reads the host's archive.
    lenders: Vec<Link>,
    exposed: Arc<Exposed>,
    /// Limit on the wait for the next frame. Later ones may wait for a reader of the output.
    first_answer_within: Option<Duration>,
}

/// Work that an interrupt has to end.
#[derive(Default)]
struct Exposed {
    has_begun: AtomicBool,
    /// `true` if the order reads or writes this process's files, and so cannot go on without it.
    needs_console: AtomicBool,
    folders: Mutex<Vec<TempDir>>,
}

impl Exposed {
    fn fate_of_order(&self) -> Option<&'static str> {
        let fate = if self.needs_console.load(Ordering::Relaxed) {
            "the order needs this process for its files, and may be unfinished: repeat the command"
        } else {
            "the order goes on, and `status` shows it"
        };
        self.has_begun.load(Ordering::Relaxed).then_some(fate)
    }

    /// Ends the process at a signal. A return from `main` would wait for a replay that blocks.
    async fn end_at_signal(self: Arc<Self>, signals: Option<Signals>) {
        if let Some(mut signals) = signals {
            let number = signals.next().await;
            // The lock is kept, so that the command makes no further folder.
            let mut folders = lock(&self.folders);
            folders.clear();
            let fate = self.fate_of_order().unwrap_or("the cluster is unchanged");
            Terminal::of_process().note(&format!("\n{}: interrupted: {fate}", program()));
            std::process::exit(SIGNALLED + number);
        }
    }
}

pub(crate) async fn carry_out<A>(
    console: &Console,
    call: Call<A>,
    terminal: &mut Terminal,
) -> Result {
    let exposed = Arc::<Exposed>::default();
    let interrupt = tokio::spawn(Arc::clone(&exposed).end_at_signal(Signals::take().ok()));
    terminal.is_json = call.line.global.json;
    let mut client = Client {
        console,
        global: &call.line.global,
        archive: call.archive,
        terminal,
        lenders: Vec::new(),
        exposed: Arc::clone(&exposed),
        first_answer_within: None,
    };
    let outcome = Box::pin(client.run(&call.line.command, call.words)).await;
    interrupt.abort();
    lock(&exposed.folders).clear();
    outcome
}

impl Client<'_> {
    async fn run(&mut self, command: &Command, mut words: Words) -> Result {
        if Box::pin(self.run_for_objects(command, &words)).await? {
            return Ok(());
        }
        match command {
            Command::Show { log, view } if view.when.is_past() => {
                self.look(log, &view.when, Look::State, None).await
            }
            Command::Query { log, query, view } if view.when.is_past() => {
                self.look(log, &view.when, Look::Query(query), Some(false))
                    .await
            }
            Command::Sql {
                log,
                statement,
                view,
                ..
            } if view.when.is_past() => {
                let statement = self.text_of(statement)?;
                self.look(log, &view.when, Look::Query(&statement), Some(true))
                    .await
            }
            Command::Sql {
                statement: text, ..
            }
            | Command::Execute { command: text, .. } => {
                let link = self.connect().await?;
                words.replace_last(&self.text_of(text)?);
                self.ask(link, &words, Files::default()).await
            }
            Command::Commands(commands) => self.commands(commands).await,
            Command::Spans {
                log: Some(log),
                source,
            } => self.spans(log, source).await,
            Command::Spans { log: None, source } => self.archived_logs(source).await,
            Command::Verify(source) => self.verify(source).await,
            Command::Rescue(rescue) => self.rescue(rescue).await,
            Command::Show { .. } => self.show(&words).await,
            Command::Backup(backup) => self.backup(backup, &words).await,
            Command::Restore(restore) => self.restore(restore, words).await,
            Command::Wait { timeout } => {
                let link = self.connect_patiently(*timeout).await?;
                self.ask(link, &words, Files::default()).await
            }
            _ => {
                let is_look = matches!(
                    command,
                    Command::Status { .. } | Command::Logs(_) | Command::Hosts | Command::OkToStop
                );
                self.first_answer_within = is_look.then_some(LOOK_TIMEOUT);
                self.ask(self.connect().await?, &words, Files::default())
                    .await
            }
        }
    }

    async fn connect(&self) -> Result<Link> {
        socket::connect(&self.global.socket_dir()).await
    }

    async fn connect_patiently(&self, timeout: Option<Duration>) -> Result<Link> {
        let until = Instant::now() + START_TIMEOUT.min(timeout.unwrap_or(START_TIMEOUT));
        loop {
            match self.connect().await {
                Err(_) if Instant::now() < until => sleep(START_TIMEOUT / 100).await,
                link => return link,
            }
        }
    }

    /// Lets the host carry out a command line.
    async fn ask(&mut self, mut link: Link, words: &Words, files: Files<'_>) -> Result {
        link.peer.send(&Frame::Run(words.texts())).await?;
        match self.converse(&mut link, files).await {
            Ok(Frame::Exit(0, _)) => Ok(()),
            Ok(Frame::Exit(code, why)) => Err(Failure { code, why }),
            _ if self.exposed.has_begun.load(Ordering::Relaxed) => {
                let why = "the host has not told the outcome of the order: look at `status`";
                Err(Failure::new(UNKNOWN, why))
            }
            Ok(_) => Err(crate::link::lost()),
            Err(failure) => Err(failure),
        }
    }

    /// Returns a new folder in `parent`, which lasts until the command ends. Only this user can
    /// enter it.
    fn folder_in(&self, parent: &Path) -> Result<PathBuf> {
        #[cfg_attr(not(unix), expect(unused_mut))]
        let mut builder = tempfile::Builder::new();
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
        let mut folders = lock(&self.exposed.folders);
        let folder = builder.tempdir_in(parent).map_err(Failure::at(parent))?;
        let path = folder.path().to_owned();
        folders.push(folder);
        Ok(path)
    }

    fn temporary_folder(&self) -> Result<PathBuf> {
        self.folder_in(&std::env::temp_dir())
            .map_err(|Failure { code, why }| {
                Failure::new(
                    code,
                    format_args!("{why}: name another temporary folder in TMPDIR"),
                )
            })
    }

    async fn show(&mut self, words: &Words) -> Result {
        let path = self.temporary_folder()?.join("state");
        let files = Files {
            received: Some(&path),
            ..Files::default()
        };
        self.ask(self.connect().await?, words, files).await?;
        // For a database, the host has printed the schema instead.
        if !path.exists() {
            return Ok(());
        }
        let kind = Cluster::describe_backup(&path)
            .map_err(Failure::at(&path))?
            .kind;
        let machine = self.console.machines.get(&kind)?;
        machine.show(&path, &kind, self.terminal, self.global.json)
    }

    async fn backup(&mut self, backup: &Backup, words: &Words) -> Result {
        let link = self.connect().await?;
        let Some(name) = &backup.log else {
            self.lend(&link, store::create(&backup.to)?.store(), true);
            return self.ask(link, words, Files::default()).await;
        };
        self.back_up_log(link, words, name, &backup.to).await
    }

    async fn restore(&mut self, restore: &Restore, mut words: Words) -> Result {
        // Without a host, the long trial would be in vain.
        let link = self.connect().await?;
        if let Some(name) = restore.log.as_ref().filter(|_| restore.file.is_none()) {
            self.look(name, &restore.when, Look::Nothing, None).await?;
            // "10m ago" has to mean the same moment on the host.
            words.remove("at");
            words.remove("before");
            words.add("at", Some(restore.when.moment().to_string().into()));
        }
        if let Some(place) = &restore.when.source.from {
            self.lend(&link, store::open(place)?.store(), false);
        }
        let file = restore.file.as_ref();
        let file = file
            .map(|file| self.backup_in(file, restore.keep_times))
            .transpose()?;
        // The host may run a release without that flag.
        words.remove("keep-times");
        let files = Files {
            sent: file.as_deref(),
            ..Files::default()
        };
        self.ask(link, &words, files).await
    }

    fn lend(&self, link: &Link, store: Arc<dyn object_store::ObjectStore>, is_writable: bool) {
        self.exposed.needs_console.store(true, Ordering::Relaxed);
        link.peer.lent.get_or_init(|| Lent { store, is_writable });
    }
}
