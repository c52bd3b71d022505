//! The faults of a demo: their times, and the members that they are injected into.

use std::time::Duration;

use crate::fault::{Fault, PlannedFault};

/// Longest duration of a fault.
const LONGEST: Duration = Duration::from_secs(5);

/// Spreads the faults evenly over a load of this length; each lasts a third of its share, at most five seconds.
pub(crate) fn plan(kinds: &[Fault], kills: u32, length: Duration) -> Vec<PlannedFault> {
    let kinds: Vec<Fault> = kinds
        .iter()
        .flat_map(|&kind| match kind {
            Fault::Kill => vec![kind; kills as usize],
            Fault::None => Vec::new(),
            _ => vec![kind],
        })
        .collect();
    let share = length.checked_div(kinds.len() as u32).unwrap_or(length);
    let lasts = (share / 3).min(LONGEST);
    let planned = kinds.into_iter().enumerate().map(|(number, kind)| {
        let from = share * number as u32 + share / 4;
        PlannedFault { kind, from, lasts }
    });
    planned.collect()
}

/// Returns the member that gets the next fault: the leader, or its successor if the leader had another kind of fault last.
pub(crate) fn target(leader: u16, last: Option<(Fault, u16)>, kind: Fault, nodes: u16) -> u16 {
    match last {
        Some((last_kind, member)) if last_kind != kind && member == leader => member % nodes + 1,
        _ => leader,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faults_fit_into_the_load_one_after_the_other() {
        let length = Duration::from_secs(20);
        for (kinds, kills) in [
            (&[Fault::Kill, Fault::Pause][..], 1),
            (&[Fault::Kill], 20),
            (&[Fault::Partition], 1),
            (&[Fault::Kill, Fault::Partition, Fault::Pause], 3),
        ] {
            let plan = plan(kinds, kills, length);
            let mut last = Duration::ZERO;
            for planned in &plan {
                assert!(
                    planned.from > last && planned.lasts > Duration::ZERO,
                    "{plan:?}"
                );
                last = planned.from + planned.lasts;
            }
            assert!(last < length, "{plan:?}");
        }
        assert!(plan(&[Fault::None], 1, length).is_empty());
    }

    #[test]
    fn a_second_kind_of_fault_is_injected_into_another_member() {
        assert_eq!(target(2, None, Fault::Kill, 3), 2);
        assert_eq!(target(2, Some((Fault::Kill, 1)), Fault::Pause, 3), 2);
        assert_eq!(target(1, Some((Fault::Kill, 1)), Fault::Pause, 3), 2);
        assert_eq!(target(3, Some((Fault::Kill, 3)), Fault::Pause, 3), 1);
        assert_eq!(target(1, Some((Fault::Kill, 1)), Fault::Kill, 3), 1);
    }
}
