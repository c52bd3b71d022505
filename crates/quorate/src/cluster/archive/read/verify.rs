//! The check of an archive.

use std::time::Duration;

use object_store::path::Path;
use quorate_core::MalformedSnapshot;
use quorate_node::runtime::tasks::{boxed, spawn_blocking};
use tokio::time::{Instant, sleep};

use super::history::{CUT_SHORT, Histories, History};
use super::replay::{Failure, Replay};
use super::{Offline, Source};
use crate::archive::batch::{Batch, Job};
use crate::archive::error::list;
use crate::archive::format::chain::Gap;
use crate::archive::format::inventory::{Description, Listed};
use crate::archive::format::name::Object;
use crate::archive::format::pack::Packed;
use crate::archive::moment::{before, wall_time};
use crate::archive::waiting::LIST_EVERY;
use crate::archive::{Archive, ArchiveError, LogReport, Moment, Point, Result};

impl Archive {
    /// Restores all logs in the store, or those of the [chosen cluster](Self::of_cluster), and keeps
    /// nothing. It loads each base, applies each piece, and compares the digests that a machine has.
    ///
    /// The cluster may run meanwhile. Moments that it never uploaded are only a note. If a log has no
    /// upload yet, the call waits for one for up to twice the interval and 10 s.
    ///
    /// # Errors
    /// [`Incomplete`](crate::archive::ArchiveError::Incomplete) with each log that has a missing or
    /// damaged object, or that this program cannot restore. An empty store is an error, too.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn verify(&self, offline: &Offline) -> Result<Vec<LogReport>> {
        let sources = boxed(self.sources()).await?;
        if sources.is_empty() {
            return Err(Source::none());
        }
        let batch = Batch::new(self);
        let uploaded_by = Instant::now() + self.patience();
        let mut packs = Vec::new();
        for source in &sources {
            packs.push(boxed(source.packs(self, None)).await?);
        }
        let mut jobs: Vec<Job<'_>> = Vec::new();
        for (source, packs) in sources.iter().zip(&packs) {
            for (key, listed) in &source.inventory.logs {
                let folder = key.folder(source.cluster);
                let (packed, batch) = (packs.of(*key), &batch);
                // The caller may not know how long the cluster keeps its moments.
                let keep = source.inventory.keep.unwrap_or(self.window);
                let verified = async move {
                    self.await_first_upload(&folder, listed, uploaded_by)
                        .await?;
                    verify(folder, listed, packed, keep, offline, batch).await
                };
                jobs.push((&listed.description.name, boxed(verified)));
            }
        }
        batch.run(jobs, 1).await
    }

    /// Gives a log that has only just been created the time for its first upload.
    async fn await_first_upload(
        &self,
        folder: &Path,
        listed: &Listed,
        until: Instant,
    ) -> Result<()> {
        let is_new = listed.archived == Point::default()
            && listed.ended.is_none()
            && !listed.description.is_in_memory();
        while is_new
            && Instant::now() < until
            && History::list(self, folder.clone(), listed, &[])
                .await?
                .chain
                .0
                .is_empty()
        {
            sleep(LIST_EVERY).await;
        }
        Ok(())
    }
}

async fn verify(
    folder: Path,
    listed: &Listed,
    packed: &[Packed],
    keep: Duration,
    offline: &Offline,
    batch: &Batch<'_>,
) -> Result<LogReport> {
    let name = &listed.description.name;
    if listed.description.is_in_memory() {
        return Ok(LogReport::in_memory(name));
    }
    let mut history = History::list(batch.archive, folder.clone(), listed, packed).await?;
    let mut report = report_of(&history);
    // Each fault, with the entry before which it lies.
    let mut faults = find_gaps(&history, &mut report.notes);
    let objects: Vec<Object> = history
        .chain
        .stretches()
        .iter()
        .flat_map(|stretch| stretch.objects)
        .copied()
        .collect();
    let paths: Vec<_> = objects.chunk_by(|_, next| next.is_piece()).collect();
    for path in paths {
        let replay = Replay {
            history: &history,
            offline,
            batch,
        };
        match replay.run(path, Moment::Latest).await {
            Ok(state) => spawn_blocking(move || drop(state)).await?,
            Err(Failure::Damaged(object, why)) => {
                if !history.on_unreadable(batch.archive, *object).await? {
                    let again = verify(folder, listed, &history.packed, keep, offline, batch);
                    return Box::pin(again).await;
                }
                faults.push((object.start(), why));
            }
            // The health lets a program drop its former version while the archive keeps such bases.
            Err(Failure::Other(ArchiveError::State(why)))
                if why.contains(MalformedSnapshot::FORMER_VERSION.0)
                    && (listed.ended.is_some() || path.last() != objects.last()) =>
            {
                let first = path[0].last;
                let note = format!("only a release with a former version can restore {first}");
                report.notes.push(note);
            }
            Err(Failure::Other(error)) => return Err(error),
        }
    }
    if !faults.is_empty() {
        // The cluster may have deleted expired objects meanwhile.
        let later = History::list(batch.archive, folder, listed, packed).await?;
        let oldest = oldest_needed(&later, keep);
        faults.retain(|(at, _)| at.position >= oldest.position);
        // The deletion of a whole log begins with its description.
        let description = Description::path(&later.folder);
        if listed.ended.is_some() && !batch.archive.store.has(&description).await? {
            return Ok(report.with("it has expired, or was deleted"));
        }
    }
    if faults.is_empty() {
        return Ok(report);
    }
    let faults: Vec<_> = faults.into_iter().map(|(_, why)| why).collect();
    Err(Histories(vec![history]).unavailable(list(&faults, ", and ")))
}

/// Returns the earliest entry that a restore may still ask for.
fn oldest_needed(history: &History, keep: Duration) -> Point {
    let first = history.chain.0.iter().chain(&history.incomplete);
    let first = first.map(Object::start).min().unwrap_or_default();
    // Some expired objects may also have outlived their deletion.
    let needed = history.chain.base_at(before(wall_time(), keep));
    first.max(needed.map_or_default(|base| base.last))
}

/// Returns the report of a log, with the notes on its end.
fn report_of(history: &History) -> LogReport {
    let listed = &history.listed;
    let mut report = LogReport::new(&listed.description.name, history.last);
    if history.may_lack_end() {
        report = report.with(CUT_SHORT);
    } else if listed.ended.is_some() {
        report = report.with("it was dropped or replaced");
    }
    if listed.ended.is_none() && listed.archived == Point::default() {
        report = report.with("no list of logs confirms its end yet");
    }
    report
}

/// Returns the places at which objects are missing. Gaps that the uploader has left go to `notes`.
fn find_gaps(history: &History, notes: &mut Vec<String>) -> Vec<(Point, String)> {
    let mut faults = Vec::new();
    for gap in history.chain.gaps() {
        let Gap { after, before, .. } = gap;
        match after {
            Some(after) if !gap.is_loss => {
                notes.push(format!("it has a gap between {after} and {before}"));
            }
            _ => faults.push((
                after.unwrap_or(before),
                format!("objects are missing before {before}"),
            )),
        }
    }
    for base in &history.incomplete {
        let why = format!("a part of the base at {} is missing", base.last);
        faults.push((base.last, why));
    }
    let last = history.chain.last();
    if last.unwrap_or_default() < history.last {
        faults.push((
            history.last,
            format!("objects are missing up to {}", history.last),
        ));
    } else if last.is_none() && history.listed.ended.is_none() {
        faults.push((history.last, "the log has never been uploaded".to_owned()));
    }
    faults
}
