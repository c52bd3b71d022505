//! The default number of copies, which follows the number of active hosts.

use std::sync::Arc;

use quorate_core::WriteAck;

use super::{Catalog, HostState, Log, LogId};
use crate::view::Cause;

/// Number of logs that a note on copies names.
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
        let single = self.all_logs().filter(|(_, log)| {
            log.copies == 1 && !log.has_default_copies && log.wanted_hosts.len() < 2
        });
        let (logs, named) = name_some(single)?;
        Some(Cause::SingleCopies {
            logs,
            named,
            lacks_host: self.default_copies() == 2,
        })
    }

    /// Returns the note on the logs that need both of their two copies for a write. `own` is the log
    /// of this catalog.
    ///
    /// A log whose number of copies was chosen gets none: nothing could end that note, and programs
    /// rely on a health that is just `ok`.
    pub(crate) fn note_on_two_copies(&self, own: &Log) -> Option<Cause> {
        let by_default = self.all_logs().filter(|(_, log)| log.has_default_copies);
        let all = [(LogId::CATALOG, own)].into_iter().chain(by_default);
        let pairs = all.filter(|(_, log)| {
            log.copies == 2 && log.hosts.len() == 2 && log.policy.write_ack == WriteAck::Quorum
        });
        let (logs, named) = name_some(pairs)?;
        let lacks_host = self.default_copies() < Self::DEFAULT_COPIES;
        let mut hosts = self.members().filter(|_| lacks_host);
        let drained = hosts.find(|(_, host)| host.state == HostState::Draining);
        Some(Cause::TwoCopies {
            logs,
            named,
            drained: drained.map(|(id, _)| id),
            lacks_host,
        })
    }
}

/// Returns the subject and the verb of a sentence on what these logs have, and the logs that it names.
fn name_some<'a>(mut logs: impl Iterator<Item = (LogId, &'a Log)>) -> Option<(String, Vec<LogId>)> {
    let first = logs.by_ref().take(NAMED_MAX);
    let (named, titles): (Vec<_>, Vec<_>) = first
        .map(|(id, log)| (id, format!("{:?}", log.name)))
        .unzip();
    let subject = match (&titles[..], logs.count()) {
        ([], _) => return None,
        ([name], _) => format!("log {name} has"),
        (_, 0) => format!("logs {} have", titles.join(", ")),
        (_, others) => format!("logs {} and {others} more have", titles.join(", ")),
    };
    Some((subject, named))
}
