//! The beginning of a series: the last object that fits the leader's log.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::snapshot_format::EntryStamp;
use quorate_core::{Durability, Epoch, Position, Timestamp};
use tokio::time::{Instant, sleep};

use super::lead::Look;
use super::registrar::TWO_HISTORIES;
use super::uploader::{Cursor, Uploader};
use crate::archive::format::chain::Chain;
use crate::archive::format::conflict;
use crate::archive::format::inventory::folder_of;
use crate::archive::format::name::{Object, Series};
use crate::archive::format::pack::Packed;
use crate::archive::moment::before;
use crate::archive::{ArchiveError, Point, Result};

/// Time in which a former leader usually uploads its last entries.
const HANDOVER: Duration = Duration::from_secs(2);
/// Number of the intervals within which a log with many objects usually has a base.
const RECENT_INTERVALS: u32 = 1100;

const AHEAD: &str = "the store has later writes than the log, so the log is no longer uploaded. \
                     Those writes can still be restored";

/// Comparison of an archived entry with the leader's entry at that index.
#[derive(PartialEq, Eq)]
enum Match {
    Same,
    Differs,
    /// The leader no longer has it.
    Unknown,
}

/// Result of one listing.
struct Found {
    cursor: Cursor,
    /// `true` if pieces can follow without a base.
    is_seamless: bool,
    /// `true` if the cursor is behind all that the archive has.
    is_at_end: bool,
}

impl Uploader {
    /// Lists the archive, and uploads a base unless pieces can follow what is there. `None` if that
    /// is needed, and the lead has ended.
    pub(super) async fn take_over(&mut self) -> Result<Option<Cursor>> {
        self.check_marks().await?;
        // A busy log has many objects, and a base among its last pieces.
        let recent = self.archiver.archive.interval * RECENT_INTERVALS;
        let mut found = self.find_end(Some(recent)).await?;
        if !(found.is_seamless && found.is_at_end) {
            if found.cursor.series.link.is_some() {
                sleep(HANDOVER).await;
            }
            found = self.find_end(None).await?;
        }
        let mut cursor = found.cursor;
        if cursor.series.link.is_none() {
            let _turn = self.archiver.requests.acquire().await;
            self.description
                .put(&self.archiver.archive.store, &self.folder)
                .await?;
            found.is_seamless = self.lead.page(Position(1)).await?.is_some();
        }
        if !found.is_seamless && self.lead.has_ended() {
            return Ok(None);
        } else if !found.is_seamless {
            self.begin_with_base(&mut cursor).await?;
        }
        Ok(Some(cursor))
    }

    /// Fails if an earlier leader has found a conflict in the cluster or in this log.
    async fn check_marks(&self) -> Result<()> {
        let _turn = self.archiver.requests.acquire().await;
        let store = &self.archiver.archive.store;
        let cluster = folder_of(self.cluster);
        let of_cluster = conflict::is_marked(store, &cluster);
        match tokio::try_join!(of_cluster, conflict::is_marked(store, &self.folder))? {
            (true, _) => Err(self.lead.on_conflict(TWO_HISTORIES)),
            (_, true) => Err(self.lead.on_conflict(AHEAD)),
            _ => Ok(()),
        }
    }

    /// Ends the uploads of this log for good, because the store has writes that the log lacks.
    async fn on_conflict<T>(&self) -> Result<T> {
        // These fail if the writes are those of a successor.
        self.lead.now(self.policy).await?;
        self.lead.check_lasts().await?;
        // After a failure, the next look finds the conflict again.
        let _ = conflict::mark(&self.archiver.archive.store, &self.folder).await;
        Err(self.lead.on_conflict(AHEAD))
    }

    async fn begin_with_base(&mut self, cursor: &mut Cursor) -> Result<()> {
        // A restored state has the log time of its origin, at which its name meant another log.
        if cursor.series.link.is_none() {
            self.lead.node.touch().await?;
        }
        let _turn = self.archiver.bases.acquire().await;
        let (look, snapshot) = self.lead.copy().await?;
        self.lead.release(look.last.position);
        let uploaded = self.upload_base(cursor.series, &look, snapshot, true).await;
        if uploaded.is_err() {
            // That deletes its parts.
            self.sweep_at = Instant::now();
        }
        cursor.base = Some(uploaded?);
        let after = cursor.end().position;
        let before = look.last.position;
        if cursor.series.link.is_some() && after.next() < before {
            tracing::warn!(log = self.description.name, %after, %before, "the archive has a gap");
            self.lead.on_gap(after, before);
        }
        cursor.last = cursor.base;
        cursor.bytes = 0;
        self.lead.on_archived(look.last, look.at);
        Ok(())
    }

    /// Lists all objects, or those that are at most so much older than the last entry.
    async fn find_end(&self, age_max: Option<Duration>) -> Result<Found> {
        let now = if self.lead.has_ended() {
            Timestamp::ZERO
        } else {
            self.lead.now(self.policy).await?
        };
        let look = self.lead.look().await?;
        let since = age_max.map_or(Timestamp::ZERO, |age| before(look.last.time, age));
        let packed = self.archiver.packed(self.cluster, self.key).await?;
        let turn = self.archiver.requests.acquire().await;
        let mut own = self
            .archiver
            .archive
            .store
            .objects(&self.folder, since)
            .await?;
        drop(turn);
        let mut packed = Packed::behind(&packed, &own);
        let listed: Vec<_> = own
            .iter()
            .copied()
            .chain(packed.iter().map(|packed| packed.object))
            .collect();
        if listed
            .iter()
            .any(|object| object.series.id.epoch > self.lead.epoch)
        {
            if !self.loses_no_write() {
                let why = "it has entries of a later leader. If all disks were set back, use \
                           another directory or prefix";
                return Err(ArchiveError::Refused(why.to_owned()));
            }
            return self.on_conflict().await;
        }
        let (mut kept, mut is_seamless) = self.fitting(&listed, &look).await?;
        packed.retain(|packed| kept.contains(&packed.object));
        if !packed.is_empty() {
            // A link must end at an own object. The former leader may still cover its packs with a
            // longer piece, which the link would cut off.
            let _turn = self.archiver.requests.acquire().await;
            own.extend(self.archiver.unpack(&self.folder, &packed).await?);
            (kept, is_seamless) = self.fitting(&own, &look).await?;
        }
        let series = Series::new(
            self.lead.epoch,
            now.max(look.last.time),
            &listed,
            kept.last(),
        );
        let cursor = cursor_behind(&kept, series);
        Ok(Found {
            is_at_end: Chain::of(&listed).last() == Some(cursor.end()),
            cursor,
            is_seamless,
        })
    }

    /// Returns the objects that fit the log, and `true` if pieces can follow them without a base.
    async fn fitting(&self, listed: &[Object], look: &Look) -> Result<(Vec<Object>, bool)> {
        let mut chain = Chain::of(listed);
        // Also if the objects before it are missing.
        if let Some(last) = chain.0.iter().max_by_key(|object| object.last) {
            self.check(last, look).await?;
        }
        chain.remove_incomplete(listed);
        let mut kept: Vec<Object> = chain
            .stretches()
            .iter()
            .flat_map(|stretch| stretch.objects)
            .copied()
            .collect();
        let mut is_seamless = false;
        while let Some(last) = kept.last() {
            let matched = self.check(last, look).await?;
            is_seamless = matched == Match::Same;
            // What was not compared has to end before the next base, or pieces could follow it.
            if is_seamless || (matched == Match::Unknown && last.last.position < look.last.position)
            {
                break;
            }
            kept.pop();
        }
        Ok((kept, is_seamless))
    }

    fn loses_no_write(&self) -> bool {
        self.policy.keeps_acknowledged() && self.policy.durability == Durability::Fsync
    }

    /// Compares an object with the log, and fails if the log lacks an entry that it cannot have
    /// lost.
    ///
    /// Its disks are then older images, or a clone uses this store. A series of this leader would
    /// hide the only copy of those writes.
    async fn check(&self, object: &Object, look: &Look) -> Result<Match> {
        let matched = self.compare(object, look).await?;
        if matched == Match::Differs && self.loses_no_write() {
            return self.on_conflict().await;
        }
        Ok(matched)
    }

    async fn compare(&self, object: &Object, look: &Look) -> Result<Match> {
        let Point { position, time } = object.last;
        if position > look.last.position {
            return Ok(Match::Differs);
        }
        let own = if position == look.last.position {
            EntryStamp {
                epoch: look.epoch,
                time: look.last.time,
            }
        } else {
            let page = self.lead.page(position.next()).await?;
            page.map_or_default(|page| page.entries.before)
        };
        if object.is_saved()
            || own.epoch == Epoch::default()
            || (own.time == Timestamp::ZERO && time != own.time)
            // An object has the greatest time so far, and an entry of a former leader may have
            // less.
            || (self.loses_no_write() && own.time < time && position < look.last.position)
        {
            return Ok(Match::Unknown);
        }
        // Two primaries can write in the same millisecond, so the entry must be the uploader's own.
        // Quorums allow no rivals, and Multi-Paxos gives one entry different epochs.
        let is_same = own.time == time
            && (self.policy.protocol.is_consensus()
                || self.loses_no_write()
                || own.epoch == object.series.id.epoch);
        Ok(if is_same { Match::Same } else { Match::Differs })
    }
}

fn cursor_behind(kept: &[Object], series: Series) -> Cursor {
    let pieces = kept.iter().rev().take_while(|object| object.is_piece());
    Cursor {
        series,
        last: kept.last().copied(),
        base: kept.iter().rfind(|object| !object.is_piece()).copied(),
        packed: VecDeque::new(),
        checked: None,
        bytes: pieces.map(|object| object.bytes).sum(),
    }
}
