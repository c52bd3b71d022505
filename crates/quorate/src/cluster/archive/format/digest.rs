//! Checksums that tell whether a restore has built the state that the log had.

use quorate_core::parts::DigestFit;
use quorate_core::{StateDigest, StateMachine};
use quorate_replica::Restored;
use serde::{Deserialize, Serialize};

use crate::cluster::machine::AnyMachine;

/// Bit in the version of a digest whose value has the three parts below. A part is zero if it is
/// not known.
const HAS_PARTS: u16 = 1 << 14;
/// Part that tells which commands the hash of the replies covers.
const COMMANDS: u64 = 0xffff_ff00_0000_0000;
const REPLIES: u64 = 0x0000_00ff_fff0_0000;
const STATE: u64 = 0x0000_0000_000f_ffff;

/// Checksum of a state. If the machine compares its replies, it covers those, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster::archive) struct Digest {
    pub(in crate::cluster::archive) version: u16,
    pub(in crate::cluster::archive) value: u64,
}

/// Outcome of the comparison with a stored digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster::archive) enum Verdict {
    Equal,
    Differs,
    /// Another version of the program has calculated it, or equal states have different ones.
    Incomparable,
}

/// Returns the bits of `hash` that belong to a part. They are never all zero.
fn part(hash: u64, mask: u64) -> u64 {
    (hash & mask).max(mask.isolate_lowest_one())
}

impl Digest {
    /// Returns `None` if the copies of this machine are not compared. With `replies`, it leaves out
    /// the state unless it `may_read_state`, because that can take long.
    pub(in crate::cluster::archive) fn of(
        machine: &AnyMachine,
        replies: Option<StateDigest>,
        may_read_state: bool,
    ) -> Option<Self> {
        let version = machine.digest_version()?;
        Some(if machine.compares_replies() {
            Self::of_parts(version, replies, may_read_state.then(|| machine.digest()))
        } else {
            let value = machine.digest();
            Self { version, value }
        })
    }

    fn of_parts(version: u16, replies: Option<StateDigest>, state: Option<u64>) -> Self {
        let of_replies = |one: StateDigest| part(one.version, COMMANDS) | part(one.digest, REPLIES);
        Self {
            version: version | HAS_PARTS,
            value: replies.map_or(0, of_replies) | state.map_or(0, |hash| part(hash, STATE)),
        }
    }

    /// Compares this stored digest with a state and its replies.
    pub(in crate::cluster::archive) fn compare(self, state: &Restored<AnyMachine>) -> Verdict {
        let machine = state.machine();
        match Self::of(machine, state.reply_digest(), self.value & STATE != 0) {
            Some(own) if machine.compares_replies() => match self.compare_parts(own) {
                Verdict::Differs => match machine.digest_fit() {
                    DigestFit::Exact if !state.is_changed_by_reading() => Verdict::Differs,
                    DigestFit::Exact | DigestFit::Loose => {
                        let value = self.value & !STATE;
                        Self { value, ..self }.compare_parts(own)
                    }
                    DigestFit::None => Verdict::Incomparable,
                },
                verdict => verdict,
            },
            Some(own) if own == self => Verdict::Equal,
            Some(own) if own.version == self.version => Verdict::Differs,
            _ => Verdict::Incomparable,
        }
    }

    fn compare_parts(self, own: Self) -> Verdict {
        let both_have = |mask| self.value & mask != 0 && own.value & mask != 0;
        let differs = |mask| (self.value ^ own.value) & mask != 0;
        // A later version of the machine may have another state, but must give the same replies.
        let has_replies =
            self.version & HAS_PARTS != 0 && both_have(COMMANDS) && !differs(COMMANDS);
        let has_state = self.version == own.version && both_have(STATE);
        if has_replies && differs(REPLIES) || has_state && differs(STATE) {
            Verdict::Differs
        } else if has_replies || has_state {
            Verdict::Equal
        } else {
            Verdict::Incomparable
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Position;

    use super::*;

    fn digest(version: u16, commands: u64, replies: u64, state: Option<u64>) -> Digest {
        let replies = StateDigest {
            at: Position(1),
            version: commands << 40,
            digest: replies << 20,
        };
        Digest::of_parts(version, Some(replies), state)
    }

    /// Archives have these values.
    #[test]
    fn the_parts_have_these_bits() {
        let Digest { version, value } = digest(0x8001, 2, 3, Some(0));
        assert_eq!((version, value), (0xc001, 0x0200_0030_0001));
    }

    #[test]
    fn only_parts_that_have_to_be_equal_are_compared() {
        let stored = digest(1, 2, 3, Some(4));
        for (own, verdict) in [
            (digest(1, 2, 3, Some(4)), Verdict::Equal),
            (digest(1, 2, 3, Some(9)), Verdict::Differs),
            (digest(1, 2, 9, None), Verdict::Differs),
            (digest(2, 2, 3, Some(9)), Verdict::Equal),
            (digest(2, 2, 9, Some(4)), Verdict::Differs),
            (digest(1, 9, 9, Some(4)), Verdict::Equal),
            (digest(2, 9, 9, Some(9)), Verdict::Incomparable),
        ] {
            assert_eq!(stored.compare_parts(own), verdict, "{own:?}");
        }
        let of_older_release = Digest {
            version: 1,
            ..stored
        };
        let verdict = of_older_release.compare_parts(digest(1, 2, 9, Some(9)));
        assert_eq!(verdict, Verdict::Incomparable);
    }
}
