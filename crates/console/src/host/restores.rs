//! Restores, and the number of the writes that one discards.

use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{self, Archive, Moment};
use quorate::{Cluster, LogHealth, LogSpec, Position};
use tokio::time::timeout;

use super::session::Session;
use crate::arguments::{Restore, Source};
use crate::failure::{DAMAGED, Failure};
use crate::link::{Frame, lost};
use crate::machines::Present;
use crate::output::{counted, reports};
use crate::{Result, socket, store};

/// Longest wait for the last index of a log. A warning can do without it.
const INDEX_TIMEOUT: Duration = Duration::from_secs(3);
/// Indexes that lie further apart belong to different logs: a restore leaves out twice as many.
const SAME_LOG_WITHIN: u64 = 1 << 35;

impl Session {
    pub(super) async fn restore(&mut self, restore: &Restore) -> Result {
        match &restore.log {
            Some(name) if restore.file.is_some() => self.restore_file(name, restore).await,
            Some(name) => self.restore_moment(name, restore).await,
            None => self.restore_all(restore).await,
        }
    }

    /// Returns the archive that a command names. The console lends any but the host's own.
    async fn archive(&self, source: &Source, means_own_cluster: bool) -> Result<Archive> {
        let archive = match source.from {
            Some(_) => store::borrow(&self.link.peer),
            None if means_own_cluster => self.cluster().archive().await?,
            None => Archive::new(self.cluster().archive().await?.store()),
        };
        Ok(self.with_progress(source.apply_to(archive)))
    }

    async fn restore_moment(&mut self, name: &str, order: &Restore) -> Result {
        let source = &order.when.source;
        let archive = self.archive(source, true).await?;
        let moment = order.when.moment();
        let mut restore = archive::Restore::log(name).at(moment);
        if order.goals.policy.is_some() || order.goals.copies.is_some() {
            let logs = archive.logs().await?;
            let archived = logs.into_iter().rfind(|log| log.name == name);
            restore = restore.spec(
                order
                    .goals
                    .apply_to(archived.map(|log| log.spec).unwrap_or_default()),
            );
        }
        if let Some(new_name) = &order.new_name {
            restore = restore.named(new_name);
        } else if let Some(log) = self.find(name).await {
            let last = async || Some(archive.spans(name).await.ok()?.last()?.last);
            let end = match moment {
                Moment::Latest => last().await.map_or(moment, Moment::Point),
                _ => moment,
            };
            self.confirm_discard(&log, Some(end)).await?;
            restore = restore.replacing();
        }
        let what = format!("restore log {name:?} to {moment}");
        let restored = self
            .begin(what, self.cluster().restore_from(&archive, restore))
            .await?;
        self.done(&format!("restored {restored}")).await
    }

    async fn restore_all(&mut self, order: &Restore) -> Result {
        let archive = self.archive(&order.when.source, false).await?;
        let host = Arc::clone(&self.host);
        if order.replace {
            let archived = archive.logs().await?;
            let health = host.cluster.health().await;
            let names: std::collections::HashSet<_> =
                archived.iter().map(|log| &log.name).collect();
            let logs = health
                .logs
                .iter()
                .filter(|log| names.contains(&log.name))
                .count();
            self.confirm(format!(
                "That replaces up to {}, and discards all their writes that the archived states lack.",
                counted(logs, "log")
            ))
            .await?;
        }
        let restored = async {
            Ok::<_, Failure>(if order.replace {
                host.cluster.restore_all_replacing(&archive).await
            } else {
                host.cluster.restore_all(&archive).await
            })
        };
        let restored = self.begin("restore all logs".to_owned(), restored).await?;
        let (text, outcome) = reports(restored, "restored", self.is_json);
        self.print(&text).await?;
        outcome
    }

    async fn restore_file(&mut self, name: &str, order: &Restore) -> Result {
        let host = Arc::clone(&self.host);
        let folder = socket::passing(&host.folder)?;
        let path = folder.path().join("backup");
        self.link.peer.send(&Frame::SendFile).await?;
        let Frame::Data(first) = self.link.next().await? else {
            return Err(lost());
        };
        self.link.receive_file(first, &path).await?;
        let file = path.clone();
        let backup = tokio::task::spawn_blocking(move || Cluster::describe_backup(&file)).await;
        let backup = backup.map_err(Failure::refused)?;
        let backup = backup
            .map_err(|why| Failure::new(DAMAGED, format_args!("that is no backup: {why}")))?;
        let machine = host.machines.for_new_log(Some(&backup.kind))?;
        let present = self.find(name).await;
        let mut spec = LogSpec::default();
        if let Some(log) = &present {
            if let Some(other) = backup.log.as_ref().filter(|other| *other != name) {
                self.note(format!(
                    "The backup is of log {other:?}, and not of {name:?}."
                ))
                .await?;
            }
            let is_own = backup.log.as_deref() == Some(name);
            self.confirm_discard(log, is_own.then_some(Moment::Index(backup.position)))
                .await?;
            spec = spec_of(&host.cluster, log);
        }
        let log = Present {
            cluster: &host.cluster,
            name,
        };
        let restored = machine.restore(log, order.goals.apply_to(spec), &path, present.is_some());
        self.begin(format!("restore log {name:?} from a backup"), restored)
            .await?;
        self.done(&format!("restored {name:?} at index {}", backup.position))
            .await
    }

    /// Asks before a log is set back to the moment `end`, or else to an unrelated state.
    async fn confirm_discard(&mut self, log: &LogHealth, end: Option<Moment>) -> Result {
        let count = match end {
            Some(end) => self.count_writes(log, end).await,
            None => None,
        };
        let writes = match (count, end) {
            (Some(count), _) => format!("{count} so far"),
            (None, None) => "all its writes".to_owned(),
            (None, Some(_)) if log.serves => {
                "its later writes, which the archive cannot count".to_owned()
            }
            (None, Some(_)) => {
                "its later writes, which cannot be counted while it is down".to_owned()
            }
        };
        let warning = format!("That replaces log {:?}, and discards {writes}.", log.name);
        self.confirm_for(log, warning).await
    }

    /// Says how many writes a log has taken behind a moment.
    async fn count_writes(&self, log: &LogHealth, end: Moment) -> Option<String> {
        if let Some(count) = self.count_archived(&log.name, end).await {
            return Some(counted(count, "later write"));
        }
        let index = match end {
            Moment::Index(index) => index,
            Moment::Point(point) => point.position,
            _ => return None,
        };
        // Not each entry is a write.
        let entries = self.last_index(log).await?.0.checked_sub(index.0)?;
        (entries < SAME_LOG_WITHIN)
            .then(|| format!("up to {}", counted(entries as usize, "later write")))
    }

    async fn count_archived(&self, name: &str, end: Moment) -> Option<usize> {
        let archive = self.cluster().archive().await.ok()?;
        let last = self.upload(name).await.ok()??;
        let from = match end {
            Moment::Point(point) => Moment::Time(point.time),
            other => other,
        };
        let commands = archive.commands(name, from, Moment::Latest).await.ok()?;
        // The list begins with the former logs of that name, whose writes are gone already.
        let mut above = last.0.saturating_add(1);
        let of_present = commands.iter().rev().take_while(|command| {
            let distance =
                std::mem::replace(&mut above, command.position.0).checked_sub(command.position.0);
            distance.is_some_and(|distance| (1..SAME_LOG_WITHIN).contains(&distance))
        });
        let later = of_present.filter(|command| match end {
            Moment::Index(index) => command.position > index,
            Moment::Point(point) => {
                command.position > point.position || command.time > Some(point.time)
            }
            Moment::Time(time) => command.time > Some(time),
            _ => false,
        });
        Some(later.count())
    }

    pub(super) async fn last_index(&self, log: &LogHealth) -> Option<Position> {
        let asked = log.serves.then(|| self.cluster().last_index(&log.name))?;
        timeout(INDEX_TIMEOUT, asked).await.ok()?.ok()
    }
}

/// Returns the policy and the copies of a log, for the one that replaces it.
fn spec_of(cluster: &Cluster, health: &LogHealth) -> LogSpec {
    let mut spec = LogSpec::new(health.policy);
    let catalog = cluster.catalog();
    let Some(log) = catalog.logs.get(&health.id) else {
        return spec;
    };
    if log.is_pinned {
        spec = spec.hosts(log.hosts.iter().copied());
    } else if !log.has_default_copies {
        spec = spec.copies(log.copies.into());
    }
    spec = log.leader_zone.iter().fold(spec, LogSpec::leader_zone);
    log.read_copies
        .iter()
        .cloned()
        .fold(spec, LogSpec::read_copies)
}
