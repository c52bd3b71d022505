//! Checks the comparison of states against the truth: which are wrong, and which are copies.

use quorate_core::Position;

use super::{Shown, Verdict, Violation};

pub(super) struct Opinions {
    members: Vec<Opinion>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Opinion {
    /// Last report since the start.
    shown: Option<Shown>,
    /// Last position that it has applied with this disk. A snapshot beyond it is another member's.
    computed: Position,
    /// Last snapshot that it has fetched. On its disk, that replaces its own one of the same position.
    fetched: Option<Position>,
    was_copied: bool,
    was_wrong: bool,
}

impl Opinions {
    pub(super) fn new(members: usize) -> Self {
        let members = vec![Opinion::default(); members];
        Self { members }
    }

    pub(super) fn add_host(&mut self) {
        self.members.push(Opinion::default());
    }

    pub(super) fn on_restart(&mut self, host: usize) {
        self.members[host].shown = None;
    }

    pub(super) fn on_loss(&mut self, host: usize) {
        self.members[host].computed = Position::ZERO;
    }

    pub(super) fn on_fetched(&mut self, host: usize, upto: Position) {
        self.members[host].fetched = Some(upto);
    }

    pub(super) fn on_state(&mut self, host: usize, shown: &Shown) -> Verdict {
        let opinion = &mut self.members[host];
        opinion.was_copied |= shown.snapshot > opinion.computed;
        let loads = opinion.shown.is_none_or(|before| before.differs);
        opinion.was_copied |= loads && opinion.fetched == Some(shown.snapshot);
        opinion.was_wrong |= shown.digest.is_none();
        opinion.computed = opinion.computed.max(shown.applied);
        if shown.differs && !opinion.was_wrong {
            let what = format!("member {} gives up its state", host + 1);
            return Err(Violation::new("a right state is never overruled", what));
        }
        let Some(before) = opinion.shown.replace(*shown) else {
            return Ok(());
        };
        // After a restart, it may fetch a state that it had once computed itself.
        opinion.was_copied |= shown.snapshot > before.applied.max(before.snapshot);
        // New entries may have filled the log, and a received snapshot replaces it.
        let (was, is) = (before.status, shown.status);
        let is_needless = was.last == is.last && is.compacted <= was.committed;
        if before.keeps_log && shown.keeps_log && is_needless && is.compacted > was.compacted {
            let what = format!("member {} compacts up to {}", host + 1, is.compacted);
            return Err(Violation::new("the log of a disputed state is kept", what));
        }
        Ok(())
    }

    /// Returns `true` if this member has computed its state itself, and has the right one.
    pub(super) fn is_witness(&self, host: usize) -> bool {
        let Opinion {
            shown, was_copied, ..
        } = self.members[host];
        !was_copied && shown.is_some_and(|shown| shown.digest.is_some())
    }
}
