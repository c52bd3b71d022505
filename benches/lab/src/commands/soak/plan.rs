//! The times of all changes in a soak.

use std::time::Duration;

/// A step of a soak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SoakStep {
    /// Leadership is transferred.
    Transfer,
    /// A member is killed and its disk erased; a new one takes its place.
    Wipe,
    /// Two members are added, then two others are removed.
    GrowAndShrink,
}

/// The steps of every period. Each is due after this share of it.
const IN_PERIOD: [(f64, SoakStep); 5] = [
    (0.10, SoakStep::Transfer),
    (0.25, SoakStep::Wipe),
    (0.43, SoakStep::Transfer),
    (0.58, SoakStep::GrowAndShrink),
    (0.77, SoakStep::Transfer),
];

/// Returns all steps of a run of this length, each with the time when it is due.
pub(crate) fn plan(length: Duration, period: Duration) -> Vec<(Duration, SoakStep)> {
    let periods = length.as_nanos().div_ceil(period.as_nanos().max(1)) as u32;
    let steps = (0..periods).flat_map(|number| {
        let due = move |part| period * number + period.mul_f64(part);
        IN_PERIOD.map(|(part, step)| (due(part), step))
    });
    steps.filter(|(due, _)| *due < length).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_ten_minutes_has_ten_of_each_and_thirty_transfers() {
        let plan = plan(Duration::from_secs(600), Duration::from_secs(60));
        let count = |wanted| plan.iter().filter(|(_, step)| *step == wanted).count();
        assert_eq!(count(SoakStep::Transfer), 30);
        assert_eq!(count(SoakStep::Wipe), 10);
        assert_eq!(count(SoakStep::GrowAndShrink), 10);
        assert!(plan.is_sorted_by_key(|(due, _)| *due));
    }
}
