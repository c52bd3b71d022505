//! The number of the writes that a restore discards.

use std::time::Duration;

use quorate::archive::Moment;
use quorate::{LogHealth, Position};
use tokio::time::timeout;

use super::session::Session;
use crate::output::counted;

/// Longest wait for the last index of a log. A warning can do without it.
const INDEX_TIMEOUT: Duration = Duration::from_secs(3);
/// Indexes that lie further apart belong to different logs: a restore leaves out twice as many.
const SAME_LOG_WITHIN: u64 = 1 << 35;

/// Writes behind a moment, in the logs with one name.
struct Later {
    present: usize,
    /// The present log has those that came before the moment from which it was restored. The
    /// archive does not tell which moment that was.
    former: usize,
}

impl Later {
    /// Tells the `indexes` of the log that has reached `last` from those of the logs before it.
    fn of(indexes: &[Position], last: Position) -> Self {
        let mut above = last.0.saturating_add(SAME_LOG_WITHIN / 2);
        let present = indexes.iter().rev().take_while(|index| {
            let distance = std::mem::replace(&mut above, index.0).checked_sub(index.0);
            distance.is_some_and(|distance| (1..SAME_LOG_WITHIN).contains(&distance))
        });
        let present = present.count();
        Self {
            present,
            former: indexes.len() - present,
        }
    }

    fn words(&self) -> String {
        let writes = counted(self.present, "later write");
        match self.former {
            0 => writes,
            former => format!(
                "{writes} since it was last restored or rebuilt, and up to {former} from before that"
            ),
        }
    }
}

impl Session {
    /// Says which writes a log loses if it is set back to `end`. Returns its last index, too, if
    /// the archive has all of them.
    pub(super) async fn foresee_loss(
        &self,
        log: &LogHealth,
        end: Moment,
    ) -> (String, Option<Position>) {
        const MEANWHILE: &str = "It also discards those that the log takes until the restore ends";
        let last = self.upload(&log.name).await.ok().flatten();
        let words = match (self.archived_behind(&log.name, end).await, last) {
            (Some(later), Some(last)) => {
                format!("{}. {MEANWHILE}", Later::of(&later, last).words())
            }
            (Some(later), None) => format!(
                "its later writes. The archive has {} of them, and may lack others",
                later.len()
            ),
            (None, _) => match self.entries_behind(log, end).await {
                Some(entries) => format!("up to {}. {MEANWHILE}", counted(entries, "later write")),
                None => "its later writes, which cannot be counted".to_owned(),
            },
        };
        (words, last)
    }

    /// Says which writes a log that had reached `last` has lost in its restore to `end`.
    pub(super) async fn count_loss(
        &self,
        name: &str,
        end: Moment,
        last: Position,
    ) -> Option<String> {
        let mut later = self.archived_behind(name, end).await?;
        // The new log has begun far behind the former.
        later.retain(|index| index.0 < last.0.saturating_add(SAME_LOG_WITHIN));
        Some(Later::of(&later, last).words())
    }

    /// Returns the indexes of the archived writes behind a moment, in the order of their logs.
    async fn archived_behind(&self, name: &str, end: Moment) -> Option<Vec<Position>> {
        let archive = self.cluster().archive().await.ok()?;
        let from = match end {
            Moment::Point(point) => Moment::Time(point.time),
            other => other,
        };
        let commands = archive.commands(name, from, Moment::Latest).await.ok()?;
        let later = commands.iter().filter(|command| match end {
            Moment::Index(index) => command.position > index,
            Moment::Point(point) => {
                command.position > point.position || command.time > Some(point.time)
            }
            Moment::Time(time) => command.time > Some(time),
            _ => false,
        });
        Some(later.map(|command| command.position).collect())
    }

    /// Returns the number of the entries behind a moment. Not each is a write.
    pub(super) async fn entries_behind(&self, log: &LogHealth, end: Moment) -> Option<usize> {
        let index = match end {
            Moment::Index(index) => index,
            Moment::Point(point) => point.position,
            _ => return None,
        };
        let entries = self.last_index(log).await?.0.checked_sub(index.0)?;
        (entries < SAME_LOG_WITHIN).then_some(entries as usize)
    }

    pub(super) async fn last_index(&self, log: &LogHealth) -> Option<Position> {
        let asked = log.serves.then(|| self.cluster().last_index(&log.name))?;
        timeout(INDEX_TIMEOUT, asked).await.ok()?.ok()
    }
}
