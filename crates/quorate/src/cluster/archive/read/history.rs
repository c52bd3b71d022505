//! The way from a name and a moment to the objects that give its state.

use std::time::Duration;

use object_store::path::Path;
use quorate_core::{Position, Rng, Timestamp};
use quorate_replica::Restored;

use super::Offline;
use super::ahead::Request;
use super::replay::{Failure, Replay};
use crate::archive::batch::Batch;
use crate::archive::format::chain::Chain;
use crate::archive::format::inventory::{Description, Listed};
use crate::archive::format::name::{Content, Object, Series};
use crate::archive::format::pack::Packed;
use crate::archive::format::piece::Piece;
use crate::archive::moment::{AHEAD_MAX, wall_time};
use crate::archive::{Archive, ArchiveError, LogReport, Moment, Point, Result, Span};
use crate::cluster::machine::AnyMachine;
use crate::cluster::restore::SKIPPED;

pub(super) const CUT_SHORT: &str =
    "it was dropped or replaced while its last writes may not have been archived";

const OF_FORMER_LOG: &str = "the log has never been uploaded. The archive has only earlier logs \
                             with its name, which may have been another tenant's";

/// One log with its objects.
pub(crate) struct History {
    pub(super) folder: Path,
    pub(super) listed: Listed,
    /// Objects that are not known to be damaged.
    pub(super) chain: Chain,
    /// Bases that have lost a part.
    pub(super) incomplete: Vec<Object>,
    /// Pieces in packs that no own object covers.
    pub(super) packed: Vec<Packed>,
    /// Last entry that was ever archived.
    pub(super) last: Point,
    /// `true` if the archive had caught up before a drop.
    has_end: bool,
}

impl History {
    pub(super) async fn list(
        archive: &Archive,
        folder: Path,
        listed: &Listed,
        packed: &[Packed],
    ) -> Result<Self> {
        let mut objects = archive.store.objects(&folder, Timestamp::ZERO).await?;
        let packed = Packed::behind(packed, &objects);
        objects.extend(packed.iter().map(|packed| packed.object));
        let mut chain = Chain::of(&objects);
        let found = chain.last().unwrap_or_default();
        let incomplete = chain.remove_incomplete(&objects);
        let end = marked_end(&objects);
        let known = listed.archived.max(end.unwrap_or_default());
        // A log that has lost entries in a promotion is shorter at a later time.
        let lacks_end = found.position < known.position && found.time <= known.time;
        Ok(Self {
            folder,
            listed: listed.clone(),
            chain,
            incomplete,
            packed,
            last: if lacks_end { known } else { found },
            // A saved state never claims to be the last.
            has_end: end.is_some_and(|end| end.position >= found.position)
                || objects.iter().all(Object::is_saved),
        })
    }

    fn find_packed(&self, piece: Object) -> Option<&Packed> {
        self.packed.iter().find(|packed| packed.object == piece)
    }

    /// Takes note of an object that cannot be read. Returns `false` if that is no damage, because
    /// it was in a pack that own objects have replaced. The history has those then.
    pub(super) async fn on_unreadable(
        &mut self,
        archive: &Archive,
        object: Object,
    ) -> Result<bool> {
        if self.find_packed(object).is_some() {
            let later =
                Self::list(archive, self.folder.clone(), &self.listed, &self.packed).await?;
            if later.find_packed(object).is_none() {
                *self = later;
                return Ok(false);
            }
        }
        self.chain.0.retain(|other| *other != object);
        Ok(true)
    }

    /// Returns the request for one of its pieces.
    pub(super) fn request(&self, archive: &Archive, piece: Object) -> Request<Piece> {
        let store = archive.store.clone();
        let folder = self.folder.clone();
        let packed = self.find_packed(piece).cloned();
        let get = async move {
            match packed {
                Some(packed) => packed.get(&store).await,
                None => Piece::get(&store, &folder, piece).await,
            }
        };
        (piece.bytes, Box::pin(get))
    }

    pub(super) const fn may_lack_end(&self) -> bool {
        self.listed.ended.is_some() && !self.has_end
    }

    /// Returns the reason for which `time` may mean another state than the log had at that time of
    /// day. One start with a wrong clock can set log time ahead for months.
    fn doubt_about(&self, time: Timestamp) -> Option<String> {
        let Listed {
            archived,
            idle_until,
            ..
        } = self.listed;
        let now = wall_time();
        let mut ahead = self.last.time.0.saturating_sub(now.0);
        if idle_until != Timestamp::ZERO {
            ahead = ahead.max(archived.time.0.saturating_sub(idle_until.0));
        }
        let ahead = Duration::from_millis(ahead);
        // A time that is still to come can only be a log time.
        (ahead >= AHEAD_MAX && time <= now).then(|| {
            format!(
                "its log time is {} minutes ahead of the clocks, so a time of day would give too \
                 early a state: choose an index, or `Moment::before` a command",
                ahead.as_secs() / 60
            )
        })
    }

    /// Returns a number that tells the state at `point` from any other, also in other archives.
    fn id_of(&self, point: Point) -> u64 {
        let of_log = u64::from(crc32c::crc32c(self.folder.as_ref().as_bytes()));
        [point.position.0, point.time.0]
            .into_iter()
            .fold(of_log, |id, part| Rng::new(id).next() ^ part)
    }

    /// Returns the objects that lead to a moment, from the last base before it. `None` if a state
    /// from them might lack an entry.
    pub(super) fn path_to(&self, mut moment: Moment) -> Option<Vec<Object>> {
        let is_at_end = match moment {
            Moment::Latest => !self.may_lack_end(),
            Moment::Index(_) | Moment::Point(_) => false,
            Moment::Time(time) => self.last.time <= time && time <= self.listed.idle_until,
        };
        if is_at_end {
            moment = Moment::Index(self.last.position);
        }
        let stretches = self.chain.stretches();
        let stretch = stretches.iter().rfind(|stretch| {
            moment.includes(stretch.span.first) && !moment.follows(stretch.span.last)
        })?;
        let objects = stretch.objects;
        let base = objects
            .iter()
            .rposition(|object| !object.is_piece() && moment.includes(object.last));
        let (first, later) = objects[base.unwrap_or(0)..].split_first()?;
        let mut path = vec![*first];
        for object in later {
            let is_needed = match moment {
                Moment::Time(_) => moment.includes(object.start()),
                _ => moment.follows(object.start()),
            };
            if object.is_piece() && is_needed && object.last.position > path.last()?.last.position {
                path.push(*object);
            }
        }
        Some(path)
    }

    /// Returns `true` if the log had this index, or may have had it.
    fn may_have(&self, index: Position) -> bool {
        let first = self.chain.0.first().map_or(self.last, Object::start);
        // Entries may have expired or not be uploaded, but only a restore gets that far from them.
        let is_complete = self.listed.ended.is_some() && self.has_end;
        let later = if is_complete { 0 } else { SKIPPED / 2 };
        (first.position.0.saturating_sub(SKIPPED / 2)..=self.last.position.0.saturating_add(later))
            .contains(&index.0)
    }
}

/// Returns the last entry of a log that has ended, if a mark tells it.
fn marked_end(objects: &[Object]) -> Option<Point> {
    let last_epoch = objects.iter().map(|object| object.series.id.epoch).max();
    // A primary that has missed a promotion does not know the end. In release 0.1.4, the caller of
    // the drop has written the mark, in no series.
    let knows_end =
        |series: Series| Some(series.id.epoch) == last_epoch || series == Series::default();
    let marks = objects
        .iter()
        .filter(|object| object.content == Content::End);
    let trusted = marks.filter(|mark| knows_end(mark.series));
    trusted.map(|mark| mark.last).max()
}

/// All logs with one name, oldest first. There is at least one.
pub(crate) struct Histories(pub(super) Vec<History>);

/// State of a log at a moment.
pub(in crate::cluster) struct Built {
    /// Number that no other archived state has.
    pub(in crate::cluster) id: u64,
    pub(in crate::cluster) state: Restored<AnyMachine>,
    pub(in crate::cluster) description: Description,
    pub(in crate::cluster) report: LogReport,
}

impl Histories {
    pub(crate) fn spans(&self) -> Vec<Span> {
        self.0
            .iter()
            .flat_map(|history| history.chain.spans())
            .collect()
    }

    /// Returns the last entry of the latest log.
    pub(crate) fn last(&self) -> Point {
        self.0[self.0.len() - 1].last
    }

    /// Returns the latest time up to which the archive is known to have all entries of the latest log.
    pub(crate) fn covered_until(&self) -> Timestamp {
        // Further entries may have the time of the last one.
        let before_last = Timestamp(self.last().time.0.saturating_sub(1));
        before_last.max(self.0[self.0.len() - 1].listed.idle_until)
    }

    pub(crate) fn highest_index(&self) -> Position {
        self.0
            .iter()
            .map(|history| history.last.position)
            .max()
            .unwrap_or_default()
    }

    /// Returns the number of the log that had the name at this moment.
    fn at(&self, moment: Moment) -> Result<usize> {
        let latest = self.0.len() - 1;
        match moment {
            Moment::Latest => Ok(latest),
            Moment::Time(time) | Moment::Point(Point { time, .. }) => {
                let has_begun =
                    |history: &History| history.chain.began().is_some_and(|began| began <= time);
                let found = self.0.iter().rposition(has_begun);
                let fits = |number: &usize| {
                    !matches!(moment, Moment::Point(_)) || time <= self.0[*number].last.time
                };
                found
                    .filter(fits)
                    .ok_or_else(|| self.unavailable(lacks(moment)))
            }
            Moment::Index(index) => {
                let mut all = (0..=latest).filter(|number| self.0[*number].may_have(index));
                let found = all.next().unwrap_or(latest);
                let why = format!(
                    "several logs had this name, so index {index} needs its time: use `Moment::before`"
                );
                all.next().map_or(Ok(found), |_| Err(self.unavailable(why)))
            }
        }
    }

    /// Returns `true` if another log has got the name since this moment.
    pub(super) fn is_of_former_log(&self, moment: Moment) -> Result<bool> {
        Ok(self.at(moment)? < self.0.len() - 1)
    }

    /// Returns the [id](Built::id) of the latest state.
    pub(crate) fn id_of_last(&self) -> u64 {
        self.0[self.0.len() - 1].id_of(self.last())
    }

    /// Notes that the latest log has ended, which the inventory may not tell yet.
    pub(crate) fn end(&mut self) {
        if let Some(latest) = self.0.last_mut() {
            latest.listed.ended.get_or_insert(latest.last.time);
        }
    }

    pub(super) fn unavailable(&self, why: String) -> ArchiveError {
        ArchiveError::Unavailable {
            log: self.0[0].listed.description.name.clone(),
            why,
            spans: self.spans(),
        }
    }

    /// Builds the state at a moment. If an object is damaged, it tries to do without.
    pub(in crate::cluster) async fn build(
        &mut self,
        moment: Moment,
        offline: &Offline,
        batch: &Batch<'_>,
    ) -> Result<Built> {
        let number = self.at(moment)?;
        if let Moment::Time(time) = moment
            && let Some(why) = self.0[number].doubt_about(time)
        {
            return Err(self.unavailable(why));
        }
        let moment = match moment {
            Moment::Point(point) => Moment::Index(point.position),
            other => other,
        };
        let mut damage = Vec::new();
        while let Some(path) = self.0[number].path_to(moment) {
            let history = &self.0[number];
            match (Replay {
                history,
                offline,
                batch,
            })
            .run(&path, moment)
            .await
            {
                Ok((point, state)) => {
                    let description = history.listed.description.clone();
                    let mut report = LogReport::new(&description.name, point);
                    report.notes = damage;
                    return Ok(Built {
                        id: history.id_of(point),
                        state,
                        description,
                        report,
                    });
                }
                Err(Failure::Damaged(object, why)) => {
                    if self.0[number].on_unreadable(batch.archive, *object).await? {
                        damage.push(why);
                    }
                }
                Err(Failure::Other(error)) => return Err(error),
            }
        }
        let last = self.0[number].last;
        Err(self.unavailable(match moment {
            _ if !damage.is_empty() => damage.join(", and "),
            _ if last == Point::default() && number > 0 => OF_FORMER_LOG.to_owned(),
            _ if last == Point::default() => "the log has never been uploaded".to_owned(),
            Moment::Latest if self.0[number].may_lack_end() => {
                format!("{CUT_SHORT}: choose a moment")
            }
            Moment::Latest => format!("the log was archived up to {last}, but objects are missing"),
            _ => lacks(moment),
        }))
    }
}

fn lacks(moment: Moment) -> String {
    match moment {
        Moment::Index(index) => format!("the archive does not have index {index}"),
        _ => format!("the archive does not have the state at {moment}"),
    }
}

/// Release 0.1.5 has begun each log with a name at the first index.
#[test]
fn an_index_that_two_logs_with_one_name_have_had_needs_its_time() {
    let history = |last| History {
        folder: Path::default(),
        listed: Listed::default(),
        chain: Chain(Vec::new()),
        incomplete: Vec::new(),
        packed: Vec::new(),
        last: Point {
            position: Position(last),
            time: Timestamp::ZERO,
        },
        has_end: true,
    };
    let found = Histories(vec![history(3), history(9)]).at(Moment::Index(Position(2)));
    assert!(found.is_err_and(|error| error.to_string().contains("several logs")));
}

#[test]
fn a_mark_of_the_end_counts_unless_a_former_leader_has_written_it() {
    let series = |round| {
        let mut series = Series::default();
        series.id.epoch.round = round;
        series
    };
    let last = Point::new(Position(10), Timestamp(5));
    let piece = series(2).object(last, Content::Piece(last));
    for (round, end) in [(2, Some(last)), (1, None), (0, Some(last))] {
        let mark = series(round).object(last, Content::End);
        assert_eq!(marked_end(&[piece, mark]), end, "round {round}");
    }
}
