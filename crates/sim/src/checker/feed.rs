//! Checks that the feed of changes shows exactly the applied commands.

use quorate_core::{AppliedCommands, Position};

use super::{Checkers, Verdict, Violation, fingerprint};

impl Checkers {
    /// Records that a log has dropped its entries up to `compacted`.
    pub(crate) fn on_compacted(&mut self, compacted: Position) {
        self.applied.dropped = self.applied.dropped.max(compacted);
    }

    /// Checks the answer of a member to a reader at `from`.
    pub(crate) fn on_feed(
        &self,
        host: usize,
        from: Position,
        found: Option<&AppliedCommands>,
    ) -> Verdict {
        let member = host + 1;
        let Some(found) = found else {
            if from <= self.applied.dropped {
                return Ok(());
            }
            let what = format!("member {member} has lost {from}, which no log has dropped");
            return Err(Violation::new(
                "the feed reaches as far back as the log",
                what,
            ));
        };
        let shown = found.commands();
        let shown: Vec<_> = shown.map(|(at, it)| (at, fingerprint(0, &it))).collect();
        let applied = self.applied.between(from, found.next());
        if shown != applied {
            let what = format!("member {member} shows {shown:?}, applied were {applied:?}");
            return Err(Violation::new(
                "the feed has no gap and no repetition",
                what,
            ));
        }
        Ok(())
    }
}
