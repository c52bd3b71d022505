//! Trace of a run: always a hash, and readable lines on request.

use std::collections::BTreeSet;
use std::fmt;

use quorate_core::Position;

use crate::checker::stir;
use crate::{Moment, Remembered, Run};

/// Trace of one run.
#[derive(Debug)]
pub(crate) struct Trace {
    hash: u64,
    lines: Option<Vec<Line>>,
    marks: BTreeSet<&'static str>,
}

/// One line of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Virtual time.
    pub at: Moment,
    /// Index of the member. `None` for an event of the whole cluster.
    pub host: Option<usize>,
    /// Sender of an arriving message, and the time of sending.
    pub from: Option<(usize, Moment)>,
    /// Description of the event.
    pub text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self
            .host
            .map_or_else(|| "  ".to_owned(), |host| format!("n{}", host + 1));
        let from = self
            .from
            .map_or_else(String::new, |(from, _)| format!("\u{2190}n{}", from + 1));
        write!(f, "{} {host} {from:<3} {}", self.at, self.text)
    }
}

impl Trace {
    pub(crate) fn new(readable: bool) -> Self {
        Self {
            hash: 0,
            lines: readable.then(Vec::new),
            marks: BTreeSet::new(),
        }
    }

    pub(crate) const fn is_readable(&self) -> bool {
        self.lines.is_some()
    }

    /// Adds an event that must be equal in all runs of a seed.
    pub(crate) fn hash(&mut self, words: [u64; 3]) {
        self.hash = words.into_iter().fold(self.hash, stir);
    }

    pub(crate) fn line(&mut self, at: Moment, host: Option<usize>, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(Line {
                at,
                host,
                from: None,
                text: text(),
            });
        }
    }

    pub(crate) fn arrival(
        &mut self,
        at: Moment,
        host: usize,
        from: (usize, Moment),
        text: impl FnOnce() -> String,
    ) {
        if let Some(lines) = &mut self.lines {
            lines.push(Line {
                at,
                host: Some(host),
                from: Some(from),
                text: text(),
            });
        }
    }

    /// Records that a rare state was reached.
    pub(crate) fn mark(&mut self, mark: &'static str) {
        self.marks.insert(mark);
    }

    pub(crate) fn finish(self) -> (u64, Vec<Line>, BTreeSet<&'static str>) {
        (self.hash, self.lines.unwrap_or_default(), self.marks)
    }
}

/// Describes a record in the notation of all protocols: `3@2` is position 3 of term 2, and `3#5.1` is slot 3 in the ballot
/// of round 5 and member 1.
pub(crate) fn written(said: &[Remembered], chained: bool) -> String {
    let sign = if chained { '@' } else { '#' };
    let said = said.iter().map(|one| match one {
        Remembered::Promise { epoch, vote } => match vote {
            Some(vote) => format!("epoch {epoch}, vote for n{vote}"),
            None => format!("epoch {epoch}"),
        },
        Remembered::Accepted { first, runs, .. } => values(*first, runs, sign),
        Remembered::Learned { first, runs } => format!("learned {}", values(*first, runs, sign)),
        Remembered::Chosen { upto } => format!("chosen up to {upto}"),
        Remembered::Base { upto, keeps: true } => format!("forgotten up to {upto}"),
        Remembered::Base { upto, keeps: false } => format!("a snapshot up to {upto} for all"),
    });
    said.collect::<Vec<_>>().join("; ")
}

fn values(first: Position, runs: &[Run], sign: char) -> String {
    let mut at = first;
    let runs = runs.iter().map(|run| {
        let (start, kind) = (at, run.batch.kind());
        at = at.plus(run.batch.len());
        let epoch = run.accepted;
        let many = match run.batch.len() {
            1 => String::new(),
            _ => format!(" to {}{sign}{epoch}", at.prev()),
        };
        format!("{start}{sign}{epoch}{many} {kind:?}")
    });
    runs.collect::<Vec<_>>().join(", ")
}
