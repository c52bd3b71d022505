//! The faults of a fault run: their times are drawn from a seed once, and are the same for every policy.

use std::time::Duration;

use crate::fault::{Fault, PlannedFault};

/// The faults that `compare` offers.
pub(crate) const FAULTS: [(Fault, &str); 7] = [
    (Fault::Kill, "Kill the leader (SIGKILL), and restart it"),
    (
        Fault::OneWay,
        "Drop all messages from the leader, but none to it",
    ),
    (
        Fault::SlowDisk,
        "Delay every sync of the leader's disk by 50 ms",
    ),
    (
        Fault::SlowLinks,
        "Delay every message between members by 100 ms",
    ),
    (Fault::Wipe, "Kill a follower, and delete its data"),
    (Fault::Pause, "Pause the leader (SIGSTOP), and continue it"),
    (Fault::None, "Inject no fault"),
];

/// A fault run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Script {
    /// The faults, in order.
    pub(crate) faults: Vec<PlannedFault>,
    /// Requests a second.
    pub(crate) rate: u32,
    /// Length of the load.
    pub(crate) length: Duration,
    /// Time before the first fault, in which the usual service is measured.
    pub(crate) calm: Duration,
}

impl Script {
    /// Draws a run from `seed`: the beginning of each fault within its share of the time.
    pub(crate) fn draw(faults: &[Fault], rate: u32, seed: u64, quick: bool) -> Self {
        let seconds =
            |full: f64, short: f64| Duration::from_secs_f64(if quick { short } else { full });
        let (lasts, rest, calm) = (seconds(4.0, 2.0), seconds(5.0, 1.8), seconds(3.0, 1.5));
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut at = calm;
        let mut planned = Vec::new();
        for &kind in faults {
            // The fault begins up to a fifth of the pause later.
            let from = at + rest.mul_f64(0.2 * rng.f64());
            planned.push(PlannedFault { kind, from, lasts });
            at = at + lasts + rest;
        }
        Self {
            faults: planned,
            rate,
            length: at,
            calm,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_says_when_faults_strike_and_they_never_overlap() {
        let faults = FAULTS.map(|(fault, _)| fault);
        for quick in [false, true] {
            let script = Script::draw(&faults, 500, 7, quick);
            assert_eq!(script, Script::draw(&faults, 500, 7, quick));
            assert_ne!(script, Script::draw(&faults, 500, 8, quick));
            let mut last = script.calm;
            for planned in &script.faults {
                assert!(
                    planned.from >= last && !planned.lasts.is_zero(),
                    "{script:?}"
                );
                last = planned.from + planned.lasts + Duration::from_secs(1);
            }
            assert!(
                last < script.length + Duration::from_millis(1),
                "{script:?}"
            );
        }
    }
}
