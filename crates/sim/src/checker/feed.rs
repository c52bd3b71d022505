//! Checks that the feed of changes shows exactly the applied commands.

use quorate_core::parts::list_limit;
use quorate_core::{Position, Timestamp};
use quorate_replica::AppliedCommands;

use super::{Checkers, Verdict, Violation, fingerprint};

impl Checkers {
    /// Records that a log has dropped its entries up to `compacted`.
    pub(crate) fn on_compacted(&mut self, compacted: Position) {
        self.applied.dropped = self.applied.dropped.max(compacted);
    }

    /// Checks the answer of a member to a reader at `from`.
    pub(crate) fn on_feed(
        &mut self,
        host: usize,
        from: Position,
        found: Option<&AppliedCommands>,
    ) -> Verdict {
        let member = host + 1;
        let Some(found) = found else {
            // A member forgets which commands had no effect, if there are too many.
            if from <= self.applied.dropped || list_limit(false, true) {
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
        self.check_feed_times(host, from, found)
    }

    /// Checks that all members give an entry the same log time, also the one before `from`. A reader
    /// takes another time for a lost entry.
    fn check_feed_times(
        &mut self,
        host: usize,
        from: Position,
        found: &AppliedCommands,
    ) -> Verdict {
        let (mut times, mut time) = (found.times().peekable(), Timestamp::ZERO);
        for at in (from.prev().0..found.next().0).map(Position) {
            while let Some((_, next)) = times.next_if(|(first, _)| *first <= at) {
                time = next;
            }
            if time != Timestamp::ZERO && *self.applied.times.entry(at).or_insert(time) != time {
                let what = format!("member {} gives {at} another time: {time:?}", host + 1);
                return Err(Violation::new("the feed gives an entry one log time", what));
            }
        }
        Ok(())
    }
}
