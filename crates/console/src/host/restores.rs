//! Restores from an archive and from a backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::archive::{self, Archive, ArchiveError, Moment};
use quorate::{CatalogLog, Cluster, LogHealth, LogSpec, Position};

use super::deletions::check_is_meant;
use super::session::Session;
use crate::arguments::{Goals, Restore, Source};
use crate::failure::{DAMAGED, Failure};
use crate::link::{Frame, lost};
use crate::machines::Present;
use crate::output::{quoted, reports};
use crate::{Result, socket, store};

impl Session {
    pub(super) async fn restore(&mut self, restore: &Restore) -> Result {
        match &restore.log {
            Some(name) if restore.file.is_some() => self.restore_file(name, restore).await,
            Some(name) => self.restore_moment(name, restore).await,
            None => self.restore_all(&restore.when.source).await,
        }
    }

    /// Returns the archive that a command names. The console lends any but the host's own.
    pub(super) async fn archive(
        &self,
        source: &Source,
        means_own_cluster: bool,
    ) -> Result<Archive> {
        let archive = match source.from {
            Some(_) => store::borrow(&self.link.peer),
            None if means_own_cluster => self.cluster().archive().await?,
            None => Archive::new(self.cluster().archive().await?.store()),
        };
        Ok(self.with_progress(source.apply_to(archive)))
    }

    async fn restore_moment(&mut self, name: &str, order: &Restore) -> Result {
        let archive = self.archive(&order.when.source, true).await?;
        let moment = order.when.moment();
        let mut restore = archive::Restore::log(name).at(moment);
        let mut last = None;
        let present = match &order.new_name {
            Some(new_name) => {
                restore = restore.named(new_name);
                None
            }
            None => self.find(name).await,
        };
        check_is_meant(name, order.log_id, present.as_ref())?;
        if moment != Moment::Latest && archive.is_of_former_log(name, moment).await? {
            let warning = format!(
                "That moment belongs to a former log {name:?}, which was dropped or replaced. If \
                 the name was given to another tenant, this is the data of the earlier one."
            );
            // A present log brings a question of its own.
            match present {
                Some(_) => self.note(warning).await?,
                None => self.confirm(warning).await?,
            }
        }
        if let Some(log) = present {
            let latest = async || Some(archive.spans(name).await.ok()?.last()?.last);
            let end = match moment {
                Moment::Latest => latest().await.map_or(moment, Moment::Point),
                _ => moment,
            };
            last = self.confirm_discard(&log, Some(end), &order.goals).await?;
            // The goals in the archive may be some seconds old.
            restore =
                restore
                    .replacing_only(log.id)
                    .spec(spec_of(self.cluster(), &log, &order.goals));
        } else if order.goals.policy.is_some() || order.goals.copies.is_some() {
            let archived = archive
                .logs()
                .await?
                .into_iter()
                .rfind(|log| log.name == name);
            let spec = archived.map_or_default(|log| log.spec);
            restore = restore.spec(order.goals.apply_to(spec));
        }
        let what = format!("restore log {name:?} to {moment}");
        let restored = self
            .begin(what, self.cluster().restore_from(&archive, restore))
            .await?;
        let end = Moment::Point(restored.point);
        self.restored(name, &restored.to_string(), end, last).await
    }

    async fn restore_all(&mut self, source: &Source) -> Result {
        let archive = self.archive(source, false).await?;
        let restored = async { Ok::<_, Failure>(self.cluster().restore_all(&archive).await) };
        let restored = self.begin("restore all logs".to_owned(), restored).await?;
        let is_incomplete = matches!(restored, Err(ArchiveError::Incomplete { .. }));
        let (text, outcome) = reports(restored, "restored", self.is_json);
        self.print(&text).await?;
        if is_incomplete {
            let flags = self.flags_for_one_log(source, &archive).await;
            self.note(format!(
                "A log that has taken writes is left alone. `backup LOG` saves those, and `restore \
                 {flags}LOG` then discards them."
            ))
            .await?;
        }
        outcome
    }

    /// Returns the flags with which the restore of one log reads the same cluster as that of all.
    async fn flags_for_one_log(&self, source: &Source, archive: &Archive) -> String {
        let own = self
            .cluster()
            .archive()
            .await
            .ok()
            .and_then(|own| own.cluster());
        let logs = archive.logs().await.unwrap_or_default();
        let mut clusters: BTreeSet<_> = logs.iter().map(|log| log.cluster).collect();
        clusters.retain(|cluster| Some(*cluster) != own);
        let from = source
            .from
            .iter()
            .map(|place| format!("--from {} ", quoted(place.as_ref())));
        let cluster = clusters
            .first()
            .map(|cluster| format!("--cluster {cluster} "));
        from.chain(cluster).collect()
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
        check_is_meant(name, order.log_id, present.as_ref())?;
        let end = Moment::Index(backup.position);
        let mut spec = order.goals.apply_to(LogSpec::default());
        let mut last = None;
        if let Some(log) = &present {
            if let Some(other) = backup.log.as_ref().filter(|other| *other != name) {
                self.note(format!(
                    "The backup is of log {other:?}, and not of {name:?}."
                ))
                .await?;
            }
            let is_own = backup.log.as_deref() == Some(name);
            last = self
                .confirm_discard(log, is_own.then_some(end), &order.goals)
                .await?;
            spec = spec_of(&host.cluster, log, &order.goals);
        }
        let log = Present {
            cluster: &host.cluster,
            name,
        };
        let restored = machine.restore(log, spec, &path, present.is_some());
        self.begin(format!("restore log {name:?} from a backup"), restored)
            .await?;
        let state = format!("{name:?} at index {}", backup.position);
        self.restored(name, &state, end, last).await
    }

    /// Asks before a log is set back to the moment `end`, or else to an unrelated state. Returns
    /// its last index if the loss can be counted.
    async fn confirm_discard(
        &mut self,
        log: &LogHealth,
        end: Option<Moment>,
        goals: &Goals,
    ) -> Result<Option<Position>> {
        let (writes, last) = match end {
            Some(end) => self.foresee_loss(log, end).await,
            None => ("all its writes".to_owned(), None),
        };
        let mut warnings = goals.warnings(log);
        warnings.push(format!(
            "That replaces log {:?}, and discards {writes}.",
            log.name
        ));
        self.confirm_for(log, warnings.join("\n")).await?;
        Ok(last)
    }

    async fn restored(
        &self,
        name: &str,
        state: &str,
        end: Moment,
        last: Option<Position>,
    ) -> Result {
        let loss = match last {
            Some(last) => self.count_loss(name, end, last).await,
            None => None,
        };
        let loss = loss.map(|loss| format!(", and discarded {loss}"));
        self.done(&format!("restored {state}{}", loss.unwrap_or_default()))
            .await
    }
}

/// Returns the goals of a log with the operator's changes, for the one that replaces it.
fn spec_of(cluster: &Cluster, health: &LogHealth, changes: &Goals) -> LogSpec {
    let catalog = cluster.catalog();
    let Some(log) = catalog.logs.get(&health.id) else {
        return changes.apply_to(LogSpec::new(health.policy));
    };
    // `apply_to` would drop the other goals together with the policy.
    let mut log = CatalogLog::clone(log);
    log.wanted_policy = changes.policy.or(log.wanted_policy);
    changes.apply_to(catalog.spec_of(&log))
}
