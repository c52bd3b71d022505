//! The way from a name and a moment to the objects that give its state.

use object_store::path::Path;
use quorate_core::{Position, Restored, Timestamp};

use super::Offline;
use super::replay::{Failure, Replay};
use crate::archive::batch::Batch;
use crate::archive::format::chain::Chain;
use crate::archive::format::inventory::{Description, Listed};
use crate::archive::format::name::Object;
use crate::archive::{Archive, ArchiveError, LogReport, Moment, Point, Result, Span};
use crate::cluster::machine::AnyMachine;
use crate::cluster::restore::SKIPPED;

/// One log with its objects.
pub(crate) struct History {
    pub(super) folder: Path,
    pub(super) listed: Listed,
    /// Objects that are not known to be damaged.
    pub(super) chain: Chain,
    /// Last entry that was ever archived.
    pub(super) last: Point,
}

impl History {
    pub(super) async fn list(archive: &Archive, folder: Path, listed: &Listed) -> Result<Self> {
        let chain = Chain::of(&archive.store.objects(&folder, Timestamp::ZERO).await?);
        let found = chain.last().unwrap_or_default();
        // A log that has lost entries in a promotion is shorter at a later time.
        let lacks_end =
            found.position < listed.archived.position && found.time <= listed.archived.time;
        Ok(Self {
            folder,
            listed: listed.clone(),
            chain,
            last: if lacks_end { listed.archived } else { found },
        })
    }

    /// Returns the objects that lead to a moment, from the last base before it. `None` if a state
    /// from them might lack an entry.
    pub(super) fn path_to(&self, mut moment: Moment) -> Option<Vec<Object>> {
        let is_at_end = match moment {
            Moment::Latest => true,
            Moment::Index(_) => false,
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

    /// Returns `true` if the log had begun at this moment.
    fn has_begun(&self, moment: Moment) -> bool {
        let first = self.chain.0.first().map(Object::start);
        match (moment, first) {
            (Moment::Latest, _) => true,
            // An index that has expired must not mean that of a dropped log with the same name.
            // Only a restored log begins so far above it.
            (Moment::Index(index), first) => {
                index.0.saturating_add(SKIPPED / 2) >= first.unwrap_or(self.last).position.0
            }
            (Moment::Time(time), first) => first.is_some_and(|first| first.time <= time),
        }
    }
}

/// All logs with one name, oldest first. There is at least one.
pub(crate) struct Histories(pub(super) Vec<History>);

/// State of a log at a moment.
pub(in crate::cluster) struct Built {
    pub(in crate::cluster) state: Restored<AnyMachine>,
    pub(in crate::cluster) description: Description,
    pub(in crate::cluster) report: LogReport,
}

impl Histories {
    pub(super) fn spans(&self) -> Vec<Span> {
        self.0
            .iter()
            .flat_map(|history| history.chain.spans())
            .collect()
    }

    /// Returns the last entry of the latest log.
    pub(crate) fn last(&self) -> Point {
        self.0[self.0.len() - 1].last
    }

    pub(crate) fn highest_index(&self) -> Position {
        self.0
            .iter()
            .map(|history| history.last.position)
            .max()
            .unwrap_or_default()
    }

    /// Returns the number of the log that had the name at this moment.
    pub(super) fn at(&self, moment: Moment) -> usize {
        self.0
            .iter()
            .rposition(|history| history.has_begun(moment))
            .unwrap_or(0)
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
        let number = self.at(moment);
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
                        state,
                        description,
                        report,
                    });
                }
                Err(Failure::Damaged(object, why)) => {
                    self.0[number].chain.0.retain(|other| *other != *object);
                    damage.push(why);
                }
                Err(Failure::Other(error)) => return Err(error),
            }
        }
        let last = self.0[number].last;
        Err(self.unavailable(match moment {
            _ if !damage.is_empty() => damage.join(", and "),
            _ if last == Point::default() => "the log has never been uploaded".to_owned(),
            Moment::Latest => format!("the log was archived up to {last}, but objects are missing"),
            Moment::Index(index) => format!("the archive does not have index {index}"),
            Moment::Time(_) => format!("the archive does not have the state at {moment}"),
        }))
    }
}
