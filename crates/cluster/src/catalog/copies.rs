//! The default number of copies, which follows the number of active hosts.

use std::sync::Arc;

use super::{Catalog, Log};
use crate::view::Cause;

/// Number of logs that the note on single copies names.
const NAMED_MAX: usize = 5;

impl Catalog {
    /// Number of copies of a log for which nobody has chosen one, if there are hosts for them.
    pub const DEFAULT_COPIES: u8 = 3;

    /// Returns the number of copies with which a log begins by default.
    #[doc(hidden)]
    pub fn default_copies(&self) -> u8 {
        self.active().count().clamp(1, Self::DEFAULT_COPIES.into()) as u8
    }

    /// Sets [`Log::copies`] of the logs that have the default.
    #[doc(hidden)]
    pub fn follow_default_copies(&mut self) {
        let possible = self.default_copies();
        let outdated = self.all_logs().filter_map(|(id, log)| {
            // Two voters stop if either fails, so a second host would double the risk of a stop.
            let stays_single = possible == 2 && self.is_single(log);
            let wanted = if stays_single { 1 } else { possible };
            (log.has_default_copies && log.copies != wanted).then_some((id, wanted))
        });
        for (id, wanted) in outdated.collect::<Vec<_>>() {
            Arc::make_mut(self.logs.get_mut(&id).expect("it was listed")).copies = wanted;
        }
    }

    /// Returns `true` if a log has one copy, or is being made with one.
    fn is_single(&self, log: &Log) -> bool {
        if log.hosts.is_empty() || log.is_restoring {
            return log.copies == 1;
        }
        self.next_hosts(log).len() == 1
    }

    /// Returns the note on the logs that keep one copy, although there are hosts for more.
    pub(crate) fn note_on_single_copies(&self) -> Option<Cause> {
        if self.default_copies() == 1 {
            return None;
        }
        let logs = self.all_logs().map(|(_, log)| log);
        let mut single = logs
            .filter(|log| log.copies == 1 && !log.has_default_copies && log.wanted_hosts.len() < 2);
        let first = single.by_ref().take(NAMED_MAX);
        let names: Vec<_> = first.map(|log| format!("{:?}", log.name)).collect();
        let subject = match (&names[..], single.count()) {
            ([], _) => return None,
            ([name], _) => format!("log {name} has"),
            (_, 0) => format!("logs {} have", names.join(", ")),
            (_, others) => format!("logs {} and {others} more have", names.join(", ")),
        };
        Some(Cause::SingleCopies {
            logs: subject,
            lacks_host: self.default_copies() == 2,
        })
    }
}
