//! The way back of a member whose journal was damaged.
//!
//! A damaged record hides entries, a vote or a deletion. Later records show most of that again: term and vote are written after every
//! few records, and each append names the entry before it. Logs that share an entry are equal up to it, so any member that has this
//! one can send those before it.

use quorate_core::parts::lost_entries;
use quorate_core::{Configuration, Mark, SurvivingLog};

use crate::raft::{HardState, Out, Raft};
use crate::restore::Journal;
use crate::{RaftConfig, Record, Run, Term};

/// Number of records with entries after which term and vote are written again.
///
/// If a record is damaged, a later one then shows that no vote was lost with it.
const VOTE_EVERY: u64 = 64;

/// Reads the undamaged records. Returns `None` if the last vote may be among the others.
pub(crate) fn read(
    config: &RaftConfig,
    records: &mut dyn Iterator<Item = (Mark, Record)>,
) -> Option<SurvivingLog> {
    let founding = Configuration::founding(&config.voters, &config.learners);
    let mut journal = Journal::new(founding);
    let mut shows_vote = false;
    for (mark, record) in records {
        shows_vote &= !journal.replay.skip_to(mark);
        shows_vote |= !matches!(record, Record::Append { .. });
        journal.take(mark, record).ok()?;
    }
    let hard = journal.hard;
    let log = journal.replay.into_surviving(hard.term.epoch(), hard.vote);
    log.filter(|_| shows_vote)
}

impl Raft {
    /// Writes the vote again, if the last record `mark` holds entries and many others were written since.
    pub(crate) fn repeat_vote(&mut self, mark: Mark, holds_vote: bool, out: &mut Out) {
        if holds_vote {
            self.shown = mark;
        }
        if mark.get() - self.shown.get() < VOTE_EVERY {
            return;
        }
        self.write_vote_again(out);
    }

    /// Writes term and vote as they are.
    pub(crate) fn write_vote_again(&mut self, out: &mut Out) {
        let HardState { term, vote, .. } = self.hard;
        let record = Record::Vote {
            term,
            voted_for: vote,
        };
        self.persist(record, out);
    }

    /// Takes back term, vote and entries from before the damage. Returns `false` if the entries do not follow those of this log.
    pub(crate) fn take_back_log(&mut self, lost: SurvivingLog, out: &mut Out) -> bool {
        assert!(self.is_excluded(), "only what was set aside comes back");
        if self.snapshots.unwritten {
            self.write_installed(out);
        }
        let term = Term::of(lost.epoch);
        let votes = term == self.hard.term && self.hard.vote.is_none() && lost.vote.is_some();
        if term > self.hard.term || votes {
            self.promise(term, lost.vote, out);
        }
        let Some(groups) = lost_entries(&self.log, lost, self.config.append_bytes_max) else {
            return false;
        };
        for group in groups {
            let runs = group.into_iter().map(|(epoch, batch)| Run {
                term: Term::of(epoch),
                batch,
            });
            self.extend(self.last(), runs.collect(), out);
        }
        true
    }
}
