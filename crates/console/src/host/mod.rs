//! The host's side: it runs orders, and looks at the present.

mod deletions;
mod founding;
mod looks;
mod losses;
mod objects;
mod orders;
mod restores;
mod session;
mod status;
mod tenants;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::Cluster;
use tokio::time::{sleep, timeout};

use self::looks::Awaited;
use self::session::{Session, Underway};
use crate::Result;
use crate::arguments::{self, Command};
use crate::failure::{self, Failure};
use crate::link::{Frame, Link, VERSION, lost};
use crate::machines::Machines;
use crate::socket::Listener;
use crate::store::Lent;

/// Longest wait for the upload of the latest writes, before a command reads the archive.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed `accept`, as when too many files are open.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// State that all sessions of a host share.
struct Host {
    cluster: Cluster,
    machines: Machines,
    /// Folder of the socket.
    folder: PathBuf,
    /// Orders that have begun and not ended, by the numbers of their sessions.
    underway: Mutex<BTreeMap<u64, Underway>>,
}

/// Answers consoles until the host ends.
pub(crate) async fn serve(machines: &Machines, cluster: &Cluster, listener: Listener) {
    let host = Arc::new(Host {
        cluster: cluster.clone(),
        machines: machines.clone(),
        folder: listener.folder.clone(),
        underway: Mutex::default(),
    });
    let accept = async {
        for number in 0..u64::MAX {
            match listener.accept().await {
                // In a task of its own, so that an order goes on whatever happens to the console.
                Ok(link) => drop(tokio::spawn(answer(Arc::clone(&host), number, link))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a console");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    };
    tokio::select! {
        () = accept => {}
        _ = cluster.stopped() => {}
    }
}

async fn answer(host: Arc<Host>, number: u64, link: Link) {
    let mut session = Session::new(host, number, link);
    let outcome = Box::pin(session.carry_out()).await;
    session.finish(outcome).await;
}

impl Session {
    async fn carry_out(&mut self) -> Result {
        let other_release = |why: &dyn std::fmt::Display| {
            let advice = "restart the host with this release, or use the program that it runs";
            Failure::new(
                failure::VERSION,
                format_args!("the host runs another release: {advice}. {why}"),
            )
        };
        if self.link.next().await? != Frame::Hello(VERSION) {
            return Err(other_release(&"It does not know the console's frames"));
        }
        let words = match self.link.next().await? {
            Frame::Run(words) => words,
            Frame::LendArchive(log) => return self.lend_archive(log.as_deref()).await,
            _ => return Err(lost()),
        };
        let mut line = arguments::parse_words(&words).map_err(|error| other_release(&error))?;
        self.is_json = line.global.json;
        self.is_confirmed = line.global.yes;
        if Box::pin(self.carry_out_for_objects(&mut line.command)).await? {
            return Ok(());
        }
        match line.command {
            Command::Status { log } => self.status(log.as_deref()).await,
            Command::Logs(choice) => self.logs(&choice).await,
            Command::Hosts => self.hosts().await,
            Command::OkToStop => self.ok_to_stop().await,
            Command::Wait { timeout } => {
                self.wait(timeout, Awaited::All).await?;
                self.done("all logs serve, and have their copies").await
            }
            Command::Order(order) => self.order(order).await,
            Command::Show { log, view } => self.show(&log, view.local).await,
            Command::Query { log, query, view } => {
                self.query(&log, &query, view.local, false).await
            }
            Command::Execute { log, command } => self.execute(&log, &command, false).await,
            Command::Sql {
                log,
                statement,
                write: true,
                ..
            } => self.execute(&log, &statement, true).await,
            Command::Sql {
                log,
                statement,
                view,
                ..
            } => self.query(&log, &statement, view.local, true).await,
            Command::Objects(command) => Box::pin(self.object_command(&command)).await,
            Command::Backup(backup) => self.backup(&backup).await,
            Command::Restore(restore) => self.restore(&restore).await,
            Command::Run(_)
            | Command::Commands(_)
            | Command::Spans { .. }
            | Command::Rescue(_)
            | Command::Verify(_)
            | Command::Secret { .. }
            | Command::Completions { .. } => {
                Err(other_release(&"It leaves that command to the console"))
            }
        }
    }

    /// Lets the console read the archive, until it closes the connection.
    async fn lend_archive(&mut self, log: Option<&str>) -> Result {
        let archive = self.cluster().archive().await?;
        if let Some(log) = log
            && let Err(why) = self.upload(log).await
        {
            self.note(format!("the archive may lack the latest writes: {why}"))
                .await?;
        }
        let store = archive.store();
        self.link.peer.lent.get_or_init(|| Lent {
            store,
            is_writable: false,
        });
        self.link
            .peer
            .send(&Frame::Archive(archive.cluster()))
            .await?;
        self.link.peer.closed.cancelled().await;
        Ok(())
    }

    /// Waits until the archive has all writes to a log. Returns their last index, unless the log
    /// does not exist.
    async fn upload(&self, name: &str) -> Result<Option<quorate::Position>, String> {
        match self.cluster().health().await.log(name) {
            None => Ok(None),
            Some(log) if !log.serves => Err(format!("log {name:?} is down")),
            Some(_) => match timeout(UPLOAD_TIMEOUT, self.cluster().until_archived(name)).await {
                Ok(uploaded) => uploaded.map(Some).map_err(|error| error.to_string()),
                Err(_) => Err(format!("their upload takes over {UPLOAD_TIMEOUT:?}")),
            },
        }
    }
}
