//! The commands that read an archive or the directories of stopped hosts.

use std::sync::Mutex;

use quorate::archive::{Archive, ArchiveError, Moment, Offline};
use quorate::{Position, Timestamp};
use serde_json::json;
use tokio::time::Instant;

use super::Client;
use super::conversation::Files;
use crate::arguments::{Commands, Rescue, Source, When};
use crate::failure::Failure;
use crate::link::{Frame, lock, lost};
use crate::machines::{Look, Machine, Past, check_language};
use crate::output::{PROGRESS_EVERY, Terminal, reports, table};
use crate::{Console, Result, moments, store};

/// Number of the commands that are listed unless the operator chooses.
pub(super) const LAST_COMMANDS: usize = 20;
const END_OF_SPAN: &str = "(a restore, a drop or a gap: commands above may be undone)";

impl Source {
    pub(crate) fn apply_to(&self, mut archive: Archive) -> Archive {
        if self.accept_other_results {
            archive = archive.accept_other_results();
        }
        self.cluster.into_iter().fold(archive, Archive::of_cluster)
    }
}

/// Lets long calls on an archive tell of their progress.
fn with_progress(archive: Archive) -> Archive {
    let told_at = Mutex::new(Instant::now());
    archive.on_progress(move |progress| {
        let mut told_at = lock(&told_at);
        if told_at.elapsed() >= PROGRESS_EVERY {
            *told_at = Instant::now();
            Terminal::of_process().note(&progress.to_string());
        }
    })
}

/// Returns the machine of the log that had this name at a moment.
async fn machine_of<'a>(
    console: &'a Console,
    archive: &Archive,
    name: &str,
    moment: Moment,
) -> Result<&'a dyn Machine> {
    let time = match moment {
        Moment::Time(time) => time,
        Moment::Point(point) => point.time,
        _ => Timestamp(u64::MAX),
    };
    let mut logs = archive.logs().await?;
    logs.retain(|log| log.name == name);
    let found = logs
        .iter()
        .find(|log| log.ended.is_none_or(|ended| time <= ended));
    let found = found
        .or(logs.last())
        .ok_or_else(|| ArchiveError::NotFound(name.to_owned()))?;
    console.machines.get(&found.kind)
}

impl Client<'_> {
    /// Opens the archive that a command names: its own, the host's, or that of the settings.
    pub(super) async fn open(&mut self, source: &Source, log: Option<&str>) -> Result<Archive> {
        let archive = match &source.from {
            Some(place) => store::open(place)?,
            None => self.borrow(log).await?,
        };
        Ok(with_progress(source.apply_to(archive)))
    }

    async fn borrow(&mut self, log: Option<&str>) -> Result<Archive> {
        let mut link = match (self.connect().await, &self.archive) {
            (Ok(link), _) => link,
            (Err(_), Some(place)) => return store::open(place),
            (Err(Failure { code, why }), None) => {
                return Err(Failure::new(
                    code,
                    format_args!("{why}. Or name the archive with --from"),
                ));
            }
        };
        link.peer
            .send(&Frame::LendArchive(log.map(str::to_owned)))
            .await?;
        let cluster = match self.converse(&mut link, Files::default()).await? {
            Frame::Archive(cluster) => cluster,
            Frame::Exit(code, why) => return Err(Failure { code, why }),
            _ => return Err(lost()),
        };
        let archive = store::borrow(&link.peer);
        self.lenders.push(link);
        Ok(cluster.into_iter().fold(archive, Archive::of_cluster))
    }

    pub(super) fn offline(&self) -> Result<Offline> {
        let folder = self.temporary_folder()?;
        Ok(Offline::new(folder, |config| self.console.apply_to(config)))
    }

    /// Builds the state of a log at a moment. With `is_sql`, the log has to speak that language.
    pub(super) async fn look(
        &mut self,
        name: &str,
        when: &When,
        look: Look<'_>,
        is_sql: Option<bool>,
    ) -> Result {
        let archive = self.open(&when.source, Some(name)).await?;
        let moment = when.moment();
        let machine = machine_of(self.console, &archive, name, moment).await?;
        is_sql.map_or(Ok(()), |is_sql| check_language(machine, is_sql))?;
        let past = Past {
            archive: &archive,
            offline: &self.offline()?,
            name,
            moment,
        };
        let report = machine
            .look(past, look, self.terminal, self.global.json)
            .await?;
        // The note has to follow the output, which is buffered.
        self.terminal.print("")?;
        self.terminal.note(&format!(
            "The state is that of {report}, {} ago.",
            moments::age(report.point.time)
        ));
        Ok(())
    }

    pub(super) async fn commands(&mut self, choice: &Commands) -> Result {
        let name = &choice.log;
        let archive = self.open(&choice.source, Some(name)).await?;
        let until = choice.until.unwrap_or_default();
        let machine = machine_of(self.console, &archive, name, until).await?;
        let since = choice.since.unwrap_or(Moment::Index(Position::ZERO));
        let count = choice
            .last
            .or(choice.since.is_none().then_some(LAST_COMMANDS));
        let commands = match count {
            Some(count) => archive.last_commands(name, since, until, count).await?,
            None => archive.commands(name, since, until).await?,
        };
        let rows = commands.iter().map(|entry| {
            let time = moments::show(entry.time.unwrap_or_default());
            [
                entry.position.to_string(),
                time,
                machine.describe(&entry.command),
            ]
        });
        if self.global.json {
            let objects = rows.map(|[index, time, command]| {
                format!(r#"{{"index":{index},"time":"{time}","command":{command}}}"#)
            });
            self.terminal
                .print(&format!("[{}]\n", objects.collect::<Vec<_>>().join(",")))?;
        } else {
            let mut rows: Vec<_> = rows.collect();
            // From the end, so that the earlier places stay right.
            for span in archive.spans(name).await?.iter().rev().skip(1) {
                let place = commands.partition_point(|entry| entry.time <= Some(span.last.time));
                if place > 0 && (place < commands.len() || choice.until.is_none()) {
                    rows.insert(place, ["-", "-", END_OF_SPAN].map(str::to_owned));
                }
            }
            self.terminal
                .print(&table(&["INDEX", "TIME", "COMMAND"], rows))?;
        }
        if choice.last.is_none() && Some(commands.len()) == count {
            self.terminal.note(&format!(
                "These are the last {LAST_COMMANDS} commands. --since or --last shows more."
            ));
        }
        Ok(())
    }

    pub(super) async fn spans(&mut self, name: &str, source: &Source) -> Result {
        let spans = self.open(source, Some(name)).await?.spans(name).await?;
        if self.global.json {
            let ends = spans.iter().map(|span| {
                let [first, last] = [span.first, span.last].map(
                    |point| json!({ "index": point.position, "time": moments::show(point.time) }),
                );
                json!({ "first": first, "last": last })
            });
            return self
                .terminal
                .print(&format!("{}\n", json!(ends.collect::<Vec<_>>())));
        }
        let rows = spans.iter().map(|span| {
            [
                moments::show(span.first.time),
                moments::show(span.last.time),
                span.first.position.to_string(),
                span.last.position.to_string(),
            ]
        });
        self.terminal
            .print(&table(&["FROM", "TO", "FIRST INDEX", "LAST INDEX"], rows))
    }

    /// Lists the logs of all clusters in the store, unless one is chosen.
    pub(super) async fn archived_logs(&mut self, source: &Source) -> Result {
        let store = self.open(source, None).await?.store();
        let logs = source.apply_to(Archive::new(store)).logs().await?;
        if self.global.json {
            let logs = logs.iter().map(|log| {
                // As text, because many readers of JSON would round the number.
                let cluster = log.cluster.to_string();
                let ended = log.ended.map(moments::show);
                json!({ "name": log.name, "kind": log.kind, "cluster": cluster, "ended": ended })
            });
            return self
                .terminal
                .print(&format!("{}\n", json!(logs.collect::<Vec<_>>())));
        }
        let rows = logs.into_iter().map(|log| {
            let ended = log.ended.map_or("-".to_owned(), moments::show);
            [log.name, log.kind, log.cluster.to_string(), ended]
        });
        self.terminal.print(&table(
            &["LOG", "KIND", "CLUSTER", "DROPPED OR REPLACED"],
            rows,
        ))
    }

    pub(super) async fn verify(&mut self, source: &Source) -> Result {
        let archive = self.open(source, None).await?;
        let verified = archive.verify(&self.offline()?).await;
        let (text, outcome) = reports(verified, "verified", self.global.json);
        self.terminal.print(&text)?;
        outcome
    }

    pub(super) async fn rescue(&mut self, rescue: &Rescue) -> Result {
        let own = [self.global.dir()];
        let dirs = if rescue.dirs.is_empty() {
            &own[..]
        } else {
            &rescue.dirs
        };
        let mut offline = self.offline()?;
        for (log, index) in &rescue.skip {
            offline = offline.skip_command(log, Position(*index));
        }
        for (log, index) in &rescue.accept_damage {
            offline = offline.accept_damage(log, Position(*index));
        }
        let archive = with_progress(store::create(&rescue.to)?);
        let saved = archive.save_stopped(dirs, &offline).await;
        let (text, outcome) = reports(saved, "saved", self.global.json);
        self.terminal.print(&text)?;
        outcome
    }
}
