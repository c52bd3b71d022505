//! The way in which a front end brings its own words for next steps.

use std::fmt::Debug;
use std::sync::Arc;

use quorate_core::NodeId;
use serde::Serialize;

use super::{Cause, Finding, Health, Level, Step, Subject};
use crate::HostState;

/// The words of a front end, such as a console, which name its own calls, flags or commands.
pub trait Wording: Debug + Send + Sync {
    /// Returns the words for a step. `None` keeps its [plain words](Step::plain_words).
    fn step(&self, step: &Step) -> Option<String>;

    /// Returns the words for the [work by hand](Step::ByHand) that a finding needs. `None`, the
    /// default, keeps the usual ones.
    fn by_hand(&self, _finding: &Finding) -> Option<String> {
        None
    }

    /// Gives the findings of `health` their [commands](Finding::commands). The default gives none.
    fn add_commands(&self, _health: &mut Health) {}
}

/// The wording of a finding, if it has one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reader(pub(crate) Option<Arc<dyn Wording>>);

/// Findings are equal if their facts are.
impl PartialEq for Reader {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Reader {}

/// Line for a shell that carries out a next step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CommandLine {
    /// The command, with the quotes that a POSIX shell needs.
    pub line: String,
    /// Host on whose machine it has to run. `None` if any will do.
    pub host: Option<NodeId>,
    /// Condition that has to hold first, such as "once host 1 is stopped".
    pub when: Option<String>,
}

impl Health {
    /// Words the next steps for a console, and adds the notes that only its operator needs.
    #[doc(hidden)]
    pub fn word_for_console(&mut self, wording: &Arc<dyn Wording>) {
        let notes = self.open_duties();
        self.findings.extend(notes);
        for finding in &mut self.findings {
            finding.reader = Reader(Some(Arc::clone(wording)));
        }
        for log in [&mut self.catalog].into_iter().chain(&mut self.logs) {
            for finding in &mut log.findings {
                finding.reader = Reader(Some(Arc::clone(wording)));
            }
            log.unmet.clear();
            log.fill_sentences();
        }
        self.fill_sentences();
        wording.add_commands(self);
    }

    /// Returns a note for each duty whose last command is missing. A program without a console
    /// makes those calls at a time of its own choice, so it gets no such notes.
    fn open_duties(&self) -> Vec<Finding> {
        // A catalog without a quorum takes no order, and may not know where the copies are.
        if !self.catalog.serves {
            return Vec::new();
        }
        let note = |about, cause| Finding::new(about, cause, Level::Note);
        let switches = self.kinds.iter().filter_map(|kind| {
            let cause = Cause::SwitchDue {
                kind: kind.name.clone(),
                version: kind.switch_due?,
            };
            Some(note(Subject::Cluster, cause))
        });
        let hosts = self.hosts.iter();
        let empty = hosts.filter(|host| host.copies == 0 && !self.catalog.hosts.contains(&host.id));
        let drained = empty.filter(|host| host.state == HostState::Draining);
        let removals =
            drained.map(|host| note(Subject::Host(host.id), Cause::HostEmptied(host.id)));
        switches.chain(removals).collect()
    }
}
