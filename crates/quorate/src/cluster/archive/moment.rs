//! Places in the history of a log.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_core::{Position, Timestamp};
use quorate_node::runtime::clock::unix_time;
use serde::{Deserialize, Serialize};

use super::ArchiveError;
use crate::FeedEntry;
use crate::cluster::rfc3339;

/// Distance from the clocks from which on a log time counts as wrong.
pub(super) const AHEAD_MAX: Duration = Duration::from_secs(120);

/// State to which a log is restored.
///
/// As text, it is `latest`, a log index, or a time in UTC such as `2027-01-02T14:03:00.250Z`. A
/// [`Moment::Point`] is the index, `@` and the time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Moment {
    /// The last state in the archive.
    #[default]
    Latest,
    /// The state after the entry with this log index.
    Index(Position),
    /// The state after all commands up to this log time.
    Time(Timestamp),
    /// The state at this index, of the log that had the name at this time. Under release 0.1.5,
    /// a log that was dropped and created again has used the same indexes twice.
    Point(Point),
}

impl Moment {
    /// Returns the state just before a command of [`Archive::commands`](super::Archive::commands) or
    /// of a feed.
    pub fn before<C>(command: &FeedEntry<C>) -> Self {
        let position = Position(command.position.0.saturating_sub(1));
        command.time.map_or(Self::Index(position), |time| {
            Self::Point(Point { position, time })
        })
    }

    /// Returns `true` if its state includes the entry at `point`.
    pub(super) fn includes(self, point: Point) -> bool {
        match self {
            Self::Latest => true,
            Self::Index(position) | Self::Point(Point { position, .. }) => {
                point.position <= position
            }
            Self::Time(time) => point.time <= time,
        }
    }

    /// Returns `true` if it lies behind the entry at `point`.
    pub(super) fn follows(self, point: Point) -> bool {
        match self {
            Self::Latest => true,
            Self::Index(position) | Self::Point(Point { position, .. }) => {
                point.position < position
            }
            Self::Time(time) => point.time < time,
        }
    }
}

impl From<SystemTime> for Moment {
    fn from(time: SystemTime) -> Self {
        let millis = time
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis();
        Self::Time(Timestamp(millis.try_into().unwrap_or(u64::MAX)))
    }
}

impl FromStr for Moment {
    type Err = ArchiveError;

    fn from_str(text: &str) -> Result<Self, ArchiveError> {
        let text = text.trim();
        if text == "latest" {
            return Ok(Self::Latest);
        } else if let Ok(index) = text.parse() {
            return Ok(Self::Index(Position(index)));
        } else if let Some((index, time)) = text.rsplit_once('@')
            && let (Ok(index), Ok(Self::Time(time))) = (index.parse(), time.parse())
        {
            return Ok(Self::Point(Point::new(Position(index), time)));
        }
        rfc3339::parse(text).map(Self::Time).ok_or_else(|| {
            ArchiveError::Refused(format!(
                "{text:?} is no moment: write `latest`, a log index, or a time in UTC such as \
                 2027-01-02T14:03:00Z"
            ))
        })
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Latest => f.write_str("latest"),
            Self::Index(position) => position.fmt(f),
            Self::Point(point) => write!(f, "{}@{}", point.position, Self::Time(point.time)),
            Self::Time(time) => f.write_str(&rfc3339::format(time)),
        }
    }
}

/// An entry of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Point {
    /// Its log index.
    pub position: Position,
    /// Its log time.
    pub time: Timestamp,
}

impl Point {
    pub(super) const fn new(position: Position, time: Timestamp) -> Self {
        Self { position, time }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (index {})", Moment::Time(self.time), self.position)
    }
}

/// Part of a log in which each moment can be restored, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// Its earliest state.
    pub first: Point,
    /// Its latest state.
    pub last: Point,
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            return self.first.fmt(f);
        }
        write!(f, "any moment from {} to {}", self.first, self.last)
    }
}

/// Returns the wall clock of this machine.
pub(super) fn wall_time() -> Timestamp {
    Timestamp(unix_time().as_millis() as u64)
}

/// Returns the log time that lies `age` before `now`.
pub(super) const fn before(now: Timestamp, age: Duration) -> Timestamp {
    Timestamp(now.0.saturating_sub(age.as_millis() as u64))
}

#[test]
fn moments_are_read_as_they_are_written_and_local_times_are_refused() {
    for text in [
        "latest",
        "17",
        "17@2027-01-02T14:03:00.250Z",
        "2027-01-02T14:03:00.250Z",
    ] {
        assert_eq!(text.parse::<Moment>().expect("a moment").to_string(), text);
    }
    for text in ["", "-1", "2027-01-02 14:03:00", "2027-01-02T14:03:00+01:00"] {
        assert!(text.parse::<Moment>().is_err(), "{text}");
    }
}
