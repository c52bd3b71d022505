//! Commands that an operator has skipped, and that their logs refuse from then on.
//!
//! The catalog keeps them, so that a host that was down, has lost its disk or joins later refuses
//! them, too. They pass to a log that replaces theirs, and end with a drop.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::apply::Checked;
use super::{Catalog, LogId};

/// Number of bans that one log keeps. Beyond it, the oldest end.
const BANS_MAX: usize = 256;

/// A command that one program refuses. Another program may have been mended.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// Fingerprint of the program.
    pub program: u64,
    /// Fingerprint of the command.
    pub command: [u8; 8],
}

impl Catalog {
    /// Returns the bans of each log that has any. The pointer changes only with them.
    #[doc(hidden)]
    pub const fn bans(&self) -> &Arc<BTreeMap<LogId, Vec<Ban>>> {
        &self.bans
    }

    pub(super) fn ban(&mut self, id: LogId, added: &[Ban]) -> Checked {
        self.log(id)?;
        if !added.is_empty() {
            let bans = Arc::make_mut(&mut self.bans).entry(id).or_default();
            bans.retain(|ban| !added.contains(ban));
            bans.extend(added);
            bans.drain(..bans.len().saturating_sub(BANS_MAX));
        }
        Ok(())
    }

    /// Ends the bans of a log, and returns them.
    pub(super) fn lift_bans(&mut self, id: LogId) -> Vec<Ban> {
        if !self.bans.contains_key(&id) {
            return Vec::new();
        }
        let bans = Arc::make_mut(&mut self.bans);
        bans.remove(&id).unwrap_or_default()
    }

    /// Gives the bans of a log to its replacement, whose own are newer.
    pub(super) fn pass_bans_on(&mut self, former: LogId, replacement: LogId) -> Checked {
        let (older, newer) = (self.lift_bans(former), self.lift_bans(replacement));
        self.ban(replacement, &older)?;
        self.ban(replacement, &newer)
    }
}
