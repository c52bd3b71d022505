//! Names of bases and pieces. A listing alone tells what can be restored.
//!
//! A name is `TIME_INDEX_CONTENT_SERIES`, and then `_SERIES_INDEX` if its series has a link.

use std::fmt;

use object_store::path::Path;
use quorate_core::{Epoch, NodeId, Position, Timestamp};

use crate::archive::Point;

/// The uploads of one leader since it has listed the archive. They all show the same log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SeriesId {
    /// Epoch of that leader. Zero for a state that a call has saved.
    pub(crate) epoch: Epoch,
    /// Log time at its beginning, or more. A later series of the same epoch has a greater one.
    pub(crate) since: u64,
}

/// End of what a series takes over from those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) series: SeriesId,
    pub(crate) upto: Position,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Series {
    pub(crate) id: SeriesId,
    pub(crate) link: Option<Link>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Entries from this one on.
    Piece(Point),
    /// Part of a base, apart from the last.
    Part { attempt: u32, number: u32 },
    /// Last part of a base. It is written when all others are.
    Base(Base),
    /// Nothing. It tells that the log was dropped behind this entry. Release 0.1.4 writes it before
    /// the drop, which may then fail. So it counts only if no entry follows.
    End,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Base {
    /// Random number, because two snapshots of one state may have different bytes.
    pub(crate) attempt: u32,
    /// Number of the parts before the last.
    pub(crate) parts: u32,
    /// Hash of the version and the build of the machine.
    pub(crate) rules: u32,
    /// `true` if the entries before it were never archived.
    pub(crate) follows_gap: bool,
}

/// An object, as a listing shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) last: Point,
    pub(crate) content: Content,
    pub(crate) series: Series,
    pub(crate) bytes: u64,
}

impl Series {
    /// Returns a series that continues behind `last`, and follows all `listed` ones of its epoch.
    pub(crate) fn new(
        epoch: Epoch,
        now: Timestamp,
        listed: &[Object],
        last: Option<&Object>,
    ) -> Self {
        let later = listed
            .iter()
            .map(|object| object.series.id.since.saturating_add(1));
        let since = later.fold(now.0, u64::max);
        Self {
            id: SeriesId { epoch, since },
            link: last.map(|last| Link {
                series: last.series.id,
                upto: last.last.position,
            }),
        }
    }

    pub(crate) const fn object(self, last: Point, content: Content) -> Object {
        Object {
            last,
            content,
            series: self,
            bytes: 0,
        }
    }
}

impl Object {
    pub(crate) fn path(&self, folder: &Path) -> Path {
        folder.clone().join(self.to_string())
    }

    /// Returns a path that sorts before those of all objects from this log time on.
    pub(super) fn first_path(folder: &Path, time: Timestamp) -> Path {
        folder.clone().join(format!("{:015}", time.0))
    }

    /// Returns the state that it holds, or to which its entries are applied.
    pub(crate) const fn start(&self) -> Point {
        match self.content {
            Content::Piece(first) => {
                Point::new(Position(first.position.0.saturating_sub(1)), first.time)
            }
            _ => self.last,
        }
    }

    pub(crate) const fn base(&self) -> Option<Base> {
        match self.content {
            Content::Base(base) => Some(base),
            _ => None,
        }
    }

    pub(crate) const fn is_piece(&self) -> bool {
        matches!(self.content, Content::Piece(_))
    }

    /// Returns `true` if a call has saved it. It may lack the sessions, or have entries that were
    /// never committed, so no piece may follow it.
    pub(crate) fn is_saved(&self) -> bool {
        self.series.id.epoch == Epoch::default()
    }

    /// Returns all objects of a base, in order.
    pub(crate) fn parts(self) -> impl Iterator<Item = Self> + Send {
        let (attempt, count) = self
            .base()
            .map_or((0, 0), |base| (base.attempt, base.parts));
        let part = move |number| {
            self.series
                .object(self.last, Content::Part { attempt, number })
        };
        (0..count).map(part).chain([self])
    }

    /// Reads what `Display` writes.
    pub(super) fn parse(name: &str, bytes: u64) -> Option<Self> {
        let fields: Vec<_> = name.split('_').collect();
        let ([time, index, content, series], link) = fields.split_first_chunk()?;
        let link = match link {
            [series, upto] => Some(Link {
                series: SeriesId::parse(series)?,
                upto: Position(upto.parse().ok()?),
            }),
            _ => None,
        };
        let object = Self {
            last: Point::new(Position(index.parse().ok()?), Timestamp(time.parse().ok()?)),
            content: Content::parse(content)?,
            series: Series {
                id: SeriesId::parse(series)?,
                link,
            },
            bytes,
        };
        (object.to_string() == name).then_some(object)
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:015}_{}_", self.last.time.0, self.last.position.0)?;
        match self.content {
            Content::Piece(first) => write!(f, "piece-{}-{}", first.position.0, first.time.0)?,
            Content::Part { attempt, number } => write!(f, "part-{attempt}-{number}")?,
            Content::End => f.write_str("end")?,
            Content::Base(base) => {
                let gap = u8::from(base.follows_gap);
                write!(
                    f,
                    "base-{}-{}-{}-{gap}",
                    base.attempt, base.parts, base.rules
                )?;
            }
        }
        write!(f, "_{}", self.series.id)?;
        self.series
            .link
            .map_or(Ok(()), |link| write!(f, "_{}_{}", link.series, link.upto.0))
    }
}

impl Content {
    fn parse(text: &str) -> Option<Self> {
        if text == "end" {
            return Some(Self::End);
        }
        let (word, rest) = text.split_once('-')?;
        Some(match (word, &numbers(rest)?[..]) {
            ("piece", &[index, time]) => Self::Piece(Point::new(Position(index), Timestamp(time))),
            ("part", &[attempt, number]) => Self::Part {
                attempt: attempt as u32,
                number: number as u32,
            },
            ("base", &[attempt, parts, rules, gap]) => Self::Base(Base {
                attempt: attempt as u32,
                parts: parts as u32,
                rules: rules as u32,
                follows_gap: gap == 1,
            }),
            _ => return None,
        })
    }
}

impl SeriesId {
    fn parse(text: &str) -> Option<Self> {
        let [round, node, since] = numbers(text)?.try_into().ok()?;
        let node = NodeId(node);
        Some(Self {
            epoch: Epoch { round, node },
            since,
        })
    }
}

impl fmt::Display for SeriesId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}-{}-{}",
            self.epoch.round, self.epoch.node.0, self.since
        )
    }
}

/// Reads numbers with hyphens between them.
pub(super) fn numbers(text: &str) -> Option<Vec<u64>> {
    text.split('-').map(|number| number.parse().ok()).collect()
}
