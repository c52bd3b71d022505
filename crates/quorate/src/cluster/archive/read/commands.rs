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
}

impl Search {
    /// Returns `false` if the history has changed, and has to be read again.
    async fn read(&mut self, archive: &Archive, history: &mut History) -> Result<bool> {
        let mut last = history.chain.0.first().map_or_default(Object::start);
        let (from, to) = (self.from, self.to);
        let is_wanted = move |object: &Object| {
            object.is_piece() && !from.follows(object.last) && to.includes(object.start())
        };
        let objects = history.chain.0.clone();
        let wanted = objects.iter().copied().filter(is_wanted);
        let requests: Vec<_> = wanted
            .map(|piece| history.request(archive, piece))
            .collect();
        let mut fetched = ReadAhead::new(ahead::BYTES_MAX.get_u64(), requests.into_iter());
        for object in objects {
            self.check_gap(last, object.start())?;
            if is_wanted(&object) {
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
