//! The commands between two moments.

use bytes::Bytes;
use quorate_core::Timestamp;
use quorate_node::runtime::tasks::boxed;
use quorate_replica::AppliedCommands;

use super::ahead::{self, ReadAhead};
use super::history::History;
use crate::FeedEntry;
use crate::archive::format::name::Object;
use crate::archive::format::piece::Piece;
use crate::archive::{Archive, ArchiveError, Moment, Point, Result};

/// Size of the largest list.
const BYTES_MAX: usize = 256 << 20;
/// Bytes that a search from the end reads ahead. It mostly needs only one piece.
const BACK_BYTES_MAX: u64 = 1 << 20;

struct Search {
    from: Moment,
    to: Moment,
    found: Vec<FeedEntry<Bytes>>,
    bytes: usize,
}

impl Archive {
    /// Returns the commands that the logs with this name have applied between two moments, both
    /// included. [`Encoding::decode`](quorate_core::Encoding::decode) reads those of a typed machine.
    ///
    /// The list lacks the commands that have expired, and those that are not uploaded yet.
    /// [`Cluster::until_archived`](crate::Cluster::until_archived) waits for the latter.
    ///
    /// # Errors
    /// [`ArchiveError::Unavailable`] if there is a gap in between, and [`ArchiveError::Refused`] if
    /// the list would exceed 256 MiB. Otherwise as [`Self::spans`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn commands(
        &self,
        name: &str,
        from: Moment,
        to: Moment,
    ) -> Result<Vec<FeedEntry<Bytes>>> {
        boxed(async {
            let mut histories = self.histories(name).await?;
            let mut search = Search {
                from,
                to,
                found: Vec::new(),
                bytes: 0,
            };
            for number in 0..histories.0.len() {
                let (count, bytes) = (search.found.len(), search.bytes);
                loop {
                    match search.read(self, &mut histories.0[number]).await {
                        Ok(true) => break,
                        Ok(false) => search.found.truncate(count),
                        Err(ArchiveError::Damaged(why)) => return Err(histories.unavailable(why)),
                        Err(error) => return Err(error),
                    }
                    search.bytes = bytes;
                }
            }
            Ok(search.found)
        })
        .await
    }

    /// Returns the last `count` of the [commands](Self::commands) between two moments. It reads
    /// from the end, and passes over the gaps that [`Self::spans`] shows.
    ///
    /// # Errors
    /// As [`Self::commands`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn last_commands(
        &self,
        name: &str,
        from: Moment,
        to: Moment,
        count: usize,
    ) -> Result<Vec<FeedEntry<Bytes>>> {
        boxed(async {
            let mut histories = self.histories(name).await?;
            let mut search = Search {
                from,
                to,
                found: Vec::new(),
                bytes: 0,
            };
            for number in (0..histories.0.len()).rev() {
                let (known, bytes) = (search.found.len(), search.bytes);
                loop {
                    match search
                        .read_back(self, &mut histories.0[number], count)
                        .await
                    {
                        Ok(true) => break,
                        Ok(false) => search.found.truncate(known),
                        Err(ArchiveError::Damaged(why)) => return Err(histories.unavailable(why)),
                        Err(error) => return Err(error),
                    }
                    search.bytes = bytes;
                }
            }
            search.found.truncate(count);
            search.found.reverse();
            Ok(search.found)
        })
        .await
    }
}

impl Search {
    fn wants(&self, object: &Object) -> bool {
        object.is_piece() && !self.from.follows(object.last) && self.to.includes(object.start())
    }

    /// Adds commands, the latest first, until it has `count`. Returns the same as [`Self::read`].
    async fn read_back(
        &mut self,
        archive: &Archive,
        history: &mut History,
        count: usize,
    ) -> Result<bool> {
        let mut last = history.chain.0.first().map_or_default(Object::start);
        let mut wanted = Vec::new();
        for object in &history.chain.0 {
            if self.wants(object) {
                wanted.push((*object, last));
            }
            last = last.max(object.last);
        }
        wanted.reverse();
        let requests: Vec<_> = wanted
            .iter()
            .map(|(piece, _)| history.request(archive, *piece))
            .collect();
        let mut fetched = ReadAhead::new(BACK_BYTES_MAX, requests.into_iter());
        for (object, before) in wanted {
            let known = self.found.len();
            if known >= count {
                break;
            }
            let piece = fetched.next().await;
            if matches!(piece, Err(ArchiveError::Damaged(_)))
                && !history.on_unreadable(archive, object).await?
            {
                return Ok(false);
            }
            self.add(piece?.starting_at(before.position.next()), before.time)?;
            self.found[known..].reverse();
        }
        Ok(true)
    }

    /// Returns `false` if the history has changed, and has to be read again.
    async fn read(&mut self, archive: &Archive, history: &mut History) -> Result<bool> {
        let mut last = history.chain.0.first().map_or_default(Object::start);
        let objects = history.chain.0.clone();
        let wanted = objects.iter().copied().filter(|object| self.wants(object));
        let requests: Vec<_> = wanted
            .map(|piece| history.request(archive, piece))
            .collect();
        let mut fetched = ReadAhead::new(ahead::BYTES_MAX.get_u64(), requests.into_iter());
        for object in objects {
            self.check_gap(last, object.start())?;
            if self.wants(&object) {
                let piece = fetched.next().await;
                if matches!(piece, Err(ArchiveError::Damaged(_)))
                    && !history.on_unreadable(archive, object).await?
                {
                    return Ok(false);
                }
                self.add(piece?.starting_at(last.position.next()), last.time)?;
            }
            last = last.max(object.last);
        }
        self.check_gap(last, history.last).map(|()| true)
    }

    /// Fails if wanted entries are missing behind `after`, up to `upto`.
    fn check_gap(&self, after: Point, upto: Point) -> Result<()> {
        if after.position < upto.position && self.to.follows(after) && !self.from.includes(upto) {
            let why = format!("the archive lacks the commands between {after} and {upto}");
            return Err(ArchiveError::Damaged(why));
        }
        Ok(())
    }

    fn add(&mut self, piece: Piece, mut time: Timestamp) -> Result<()> {
        let commands = AppliedCommands::from_parts(piece.entries, piece.head.skipped);
        let mut times = commands.times().peekable();
        for (position, command) in commands.commands() {
            while let Some((_, later)) = times.next_if(|(first, _)| *first <= position) {
                time = time.max(later);
            }
            let point = Point::new(position, time);
            if !self.from.follows(point) && self.to.includes(point) {
                self.bytes += command.len() + size_of::<FeedEntry<Bytes>>();
                self.found.push(FeedEntry {
                    position,
                    command,
                    time: Some(time),
                });
            }
        }
        if self.bytes > BYTES_MAX {
            let why = "these commands have more than 256 MiB: choose moments that are closer";
            return Err(ArchiveError::Refused(why.to_owned()));
        }
        Ok(())
    }
}
