//! Opening a journal: checks its owner, reads the log and removes an incomplete end.

use std::collections::VecDeque;

use quorate_core::{Incarnation, Life, Mark};

use crate::batch::Batch;
use crate::compaction::Reserve;
use crate::error::At;
use crate::format::{Owner, PAGE, segment_generation, segment_name};
use crate::former_disks::FORMER;
use crate::founders::FOUNDERS;
use crate::head::{HEAD, Head, HeadFile};
use crate::history_file::HISTORY;
use crate::journal::Store;
use crate::peer_disks::PEERS;
use crate::records::Records;
use crate::repair::TEMPS;
use crate::run_record::{self, RUN};
use crate::scan::{Cursor, Image};
use crate::segments::{Closed, Open, Segments, bytes_after};
use crate::snapshot::is_snapshot;
use crate::survey::{DiscardedTail, Segment, Survey};
use crate::watermark::{WATERMARK, WatermarkFile};
use crate::{Disk, Durability, Identity, Journal, JournalConfig, JournalError};

/// Result of opening a journal.
pub struct Recovery<D: Disk> {
    /// Disk id of this directory.
    pub incarnation: Incarnation,
    /// Start number of this run. It is higher than all before it, and durable.
    pub life: Life,
    /// `true` if the directory was just created, so that no vote or promise was ever made from it.
    pub is_new: bool,
    /// First record, or the next one if there is none.
    pub first: Mark,
    /// Last record, or the one before `first` if there is none.
    pub last: Mark,
    /// Incomplete ends that were removed. They had never been acknowledged.
    pub cut: Vec<DiscardedTail>,
    records: Records<D>,
}

impl<D: Disk> Recovery<D> {
    /// Returns the records from `first` to `last`. They are read from disk one segment at a time.
    ///
    /// Call it before anything is reclaimed.
    pub fn records(&self) -> Records<D> {
        self.records.clone()
    }
}

impl<D: Disk> Journal<D> {
    /// Opens the journal in `disk`. Creates one if there is none and `identity` holds a fresh disk id.
    ///
    /// On success, all records are on the medium, an incomplete end is removed, and the new [`Life`] is durable.
    ///
    /// # Errors
    /// [`JournalError`]. Nothing was changed then, except that temporary files were removed.
    pub fn open(
        disk: D,
        identity: Identity,
        config: JournalConfig,
    ) -> Result<(Self, Recovery<D>), JournalError> {
        config.validate()?;
        let names = disk.list().at("list", "the directory")?;
        for temp in TEMPS {
            if names.iter().any(|name| name == temp) {
                disk.remove(temp).at("remove", temp)?;
            }
        }
        // A process that was killed may have renamed files without syncing the directory. A power failure would then
        // remove files to which this process writes.
        disk.sync_dir().at("sync directory of", "the journal")?;
        if !names.iter().any(|name| name == HEAD) {
            refuse_orphans(&names)?;
            return begin(disk, identity, config, None, &names);
        }
        let head = HeadFile::open_durable(&disk)?;
        let owner = head.head.owner;
        if owner.cluster != identity.cluster || owner.member != identity.member {
            return Err(JournalError::WrongIdentity {
                cluster: identity.cluster,
                member: identity.member,
                found_cluster: owner.cluster,
                found_member: owner.member,
            });
        }
        if head.head.first_generation == 0 {
            let mut identity = identity;
            if run_record::is_marked(&disk, &owner)? {
                // The disk id that the repair has drawn belongs to its records.
                identity.fresh = Some(owner.incarnation);
            }
            return begin(disk, identity, config, Some(head), &names);
        }
        if config.durability == Durability::Memory {
            let why = "durability is memory, but the directory holds a log, which would be lost";
            return Err(JournalError::Config(why.to_owned()));
        }
        resume(disk, identity, config, head, &names)
    }
}

/// Rejects a directory with files but no head. It is not new, and its votes and promises were lost with the head.
pub(crate) fn refuse_orphans(names: &[String]) -> Result<(), JournalError> {
    let orphan = names.iter().find(|name| {
        *name == WATERMARK
            || *name == PEERS.name
            || *name == FOUNDERS.name
            || *name == FORMER.name
            || *name == RUN.name
            || *name == HISTORY
            || segment_generation(name).is_some()
            || is_snapshot(name)
    });
    match orphan {
        None => Ok(()),
        Some(name) => {
            let why = format!("the head is missing, but there is {name}");
            Err(JournalError::corrupt(HEAD, 0, None, why))
        }
    }
}

/// Creates a log: in a new directory, after an interrupted first start, or in memory.
fn begin<D: Disk>(
    disk: D,
    identity: Identity,
    config: JournalConfig,
    old: Option<HeadFile<D>>,
    names: &[String],
) -> Result<(Journal<D>, Recovery<D>), JournalError> {
    let owner = Owner {
        cluster: identity.cluster,
        member: identity.member,
        incarnation: identity.fresh.ok_or(JournalError::Missing)?,
    };
    let mut head = Head::new(owner, Life(identity.unix_micros.max(1)));
    let mut file = match old {
        None => HeadFile::create(&disk, head)?,
        Some(mut file) => {
            remove_unused(&disk, &file.head, names)?;
            head.life = head.life.max(file.head.life.next());
            file.store(head)?;
            file
        }
    };
    let mut store = None;
    if config.durability != Durability::Memory {
        let watermark = WatermarkFile::create(&disk, &owner)?;
        let tail = Segments::create_first(&disk, owner, &config)?;
        head.first_generation = 1;
        file.store(head)?;
        store = Some(Store {
            segments: Segments::new(tail, owner, config.segment_bytes),
            watermark,
        });
    }
    let cursor = Cursor {
        next: head.first_mark,
        link: head.first_link,
    };
    let records = Records::new(disk.clone(), owner, Vec::new());
    let recovery = report(&file.head, true, cursor, Vec::new(), records);
    Ok((assemble(disk, config, file, store, cursor)?, recovery))
}

/// Removes the empty first segment of an interrupted first start.
///
/// The head knows no segment. If there is another one, or a record, it is an old copy of the head.
fn remove_unused<D: Disk>(disk: &D, head: &Head, names: &[String]) -> Result<(), JournalError> {
    for name in names {
        let Some(generation) = segment_generation(name) else {
            continue;
        };
        let file = disk.open(name).at("open", name)?;
        let image = Image::read::<D>(&file, &head.owner, generation, Vec::new())?;
        if generation != 1 || image.written_end(PAGE) > PAGE {
            let why =
                format!("the head names no segment, but there is {name}: this is an old head");
            return Err(JournalError::corrupt(HEAD, 0, None, why));
        }
        disk.remove(name).at("remove", name)?;
    }
    // The head is about to get another disk id, which makes the removed segment invalid.
    disk.sync_dir().at("sync directory of", HEAD)
}

/// Continues an existing log.
fn resume<D: Disk>(
    disk: D,
    identity: Identity,
    config: JournalConfig,
    mut head: HeadFile<D>,
    names: &[String],
) -> Result<(Journal<D>, Recovery<D>), JournalError> {
    let owner = head.head.owner;
    if !names.iter().any(|name| name == WATERMARK) {
        let why = "the watermark is missing, so the last acknowledged record is unknown";
        return Err(JournalError::corrupt(WATERMARK, 0, None, why));
    }
    let mut watermark = WatermarkFile::open(&disk, &owner)?;
    let survey = Survey::take(&disk, &head.head, watermark.durable, names)?;
    let cuts = survey.cuts();
    for cut in &cuts {
        let DiscardedTail {
            file,
            offset,
            bytes,
            records,
        } = cut;
        tracing::warn!(
            file,
            offset,
            bytes,
            records,
            "removing an incomplete end of the journal: its records were never acknowledged"
        );
    }
    let segments = repair(&disk, &owner, &survey, config.segment_bytes)?;
    remove_dead(&disk, head.head.first_generation, names)?;
    let life = Life(identity.unix_micros).max(head.head.life.next());
    head.store(Head { life, ..head.head })?;
    let cursor = survey.segments[survey.tail].after;
    watermark.store(cursor.next.prev())?;
    let store = Some(Store {
        segments,
        watermark,
    });
    let records = Records::new(disk.clone(), owner, survey.segments);
    let recovery = report(&head.head, false, cursor, cuts, records);
    Ok((assemble(disk, config, head, store, cursor)?, recovery))
}

/// Overwrites the incomplete end durably, and opens the segments for writing.
fn repair<D: Disk>(
    disk: &D,
    owner: &Owner,
    survey: &Survey,
    bytes: u64,
) -> Result<Segments<D>, JournalError> {
    let (before, behind) = survey.segments.split_at(survey.tail);
    let mut opened = VecDeque::new();
    for segment in behind {
        let name = segment_name(segment.generation);
        let open = Open {
            file: disk.open(&name).at("open", &name)?,
            generation: segment.generation,
            capacity: segment.capacity,
            offset: segment.end,
        };
        if let Some(end) = segment.cut_end() {
            open.clear(segment.end, end)?;
        }
        opened.push_back(open);
    }
    let tail = opened.pop_front().expect("a log has at least one segment");
    let mut segments = Segments::new(tail, *owner, bytes);
    segments.closed = before.iter().map(closed).collect();
    // A spare segment with another size than it would get now is made again. The last one is removed first, which avoids
    // gaps.
    let mut expected = segments.tail.capacity;
    let fits = |open: &&Open<D::File>| {
        expected = bytes_after(expected, bytes);
        open.capacity == expected
    };
    let fitting = opened.iter().take_while(fits).count();
    for open in opened.drain(fitting..).rev() {
        let name = segment_name(open.generation);
        disk.remove(&name).at("remove", &name)?;
    }
    segments.ready = opened;
    Ok(segments)
}

fn closed(segment: &Segment) -> Closed {
    Closed {
        generation: segment.generation,
        capacity: segment.capacity,
        after: segment.after,
    }
}

/// Removes segments that were reclaimed, but came back after a crash.
fn remove_dead<D: Disk>(disk: &D, first: u64, names: &[String]) -> Result<(), JournalError> {
    let dead = |name: &&String| segment_generation(name).is_some_and(|number| number < first);
    for name in names.iter().filter(dead) {
        disk.remove(name).at("remove", name)?;
    }
    Ok(())
}

fn report<D: Disk>(
    head: &Head,
    is_new: bool,
    cursor: Cursor,
    cut: Vec<DiscardedTail>,
    records: Records<D>,
) -> Recovery<D> {
    Recovery {
        incarnation: head.owner.incarnation,
        life: head.life,
        is_new,
        first: head.first_mark,
        last: cursor.next.prev(),
        cut,
        records,
    }
}

/// Creates the journal and determines the state of its spare segment.
fn assemble<D: Disk>(
    disk: D,
    config: JournalConfig,
    head: HeadFile<D>,
    mut store: Option<Store<D>>,
    cursor: Cursor,
) -> Result<Journal<D>, JournalError> {
    if let Some(store) = &mut store
        && config.durability == Durability::Fsync
    {
        store.segments.bypass_cache()?;
    }
    let mut journal = Journal {
        disk,
        config,
        head,
        store,
        batch: Batch::default(),
        cursor,
        synced: cursor.next.prev(),
        acknowledged: cursor.next.prev(),
        blocked: false,
        reserve: Reserve::Unwanted,
        segment_start: Mark::ZERO,
        failed: None,
    };
    journal.make_room()?;
    Ok(journal)
}
