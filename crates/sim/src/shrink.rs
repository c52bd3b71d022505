//! Minimises the faults of a failing plan by delta debugging (Zeller and Hildebrandt 2002).

use crate::{ExtendedPlan, Plan, Protocol, Report, Workload};

/// Returns the indices of a minimal set of faults with which the same invariant still fails.
///
/// Without any one of them, the run passes or fails differently. Every step is one run, and `runs_max` limits their number.
pub fn shrink<P: Protocol, W: Workload>(
    protocol: &P,
    workload: &W,
    plan: &Plan,
    report: &Report,
    runs_max: u32,
) -> Vec<usize> {
    ExtendedPlan::from(plan.clone()).shrink(protocol, workload, report, runs_max)
}

impl ExtendedPlan {
    /// Returns the indices of a minimal set of faults, like [`shrink`].
    pub fn shrink<P: Protocol, W: Workload>(
        &self,
        protocol: &P,
        workload: &W,
        report: &Report,
        runs_max: u32,
    ) -> Vec<usize> {
        let run = |plan: &Self| plan.run(protocol, workload, false);
        self.shrink_with(&run, report, runs_max)
    }

    /// Does the same for a plan that `run` runs.
    pub(crate) fn shrink_with(
        &self,
        run: &dyn Fn(&Self) -> Report,
        report: &Report,
        runs_max: u32,
    ) -> Vec<usize> {
        let invariant = |report: &Report| report.violation.as_ref().map(|one| one.invariant);
        let wanted = invariant(report);
        let mut runs = 0;
        let mut fails = |kept: &[usize]| {
            runs += 1;
            let again = run(&self.keeping(kept));
            (runs <= runs_max).then(|| invariant(&again) == wanted)
        };
        minimise((0..self.count()).collect(), &mut fails)
    }
}

/// Removes ever smaller parts while `fails` returns `true`. `None` ends the search.
fn minimise(mut kept: Vec<usize>, fails: &mut dyn FnMut(&[usize]) -> Option<bool>) -> Vec<usize> {
    let mut part = kept.len().div_ceil(2).max(1);
    loop {
        let mut start = 0;
        let mut shorter = false;
        while start < kept.len() {
            let end = (start + part).min(kept.len());
            let rest: Vec<usize> = kept[..start].iter().chain(&kept[end..]).copied().collect();
            match fails(&rest) {
                Some(true) => (kept, shorter) = (rest, true),
                Some(false) => start = end,
                None => return kept,
            }
        }
        match (part, shorter) {
            (1, false) => return kept,
            (1, true) => {}
            _ => part = part.div_ceil(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_needed_is_kept_and_nothing_else() {
        for needed in [vec![], vec![7], vec![0, 19], vec![3, 4, 11, 17]] {
            let all: Vec<usize> = (0..20).collect();
            let mut fails = |kept: &[usize]| Some(needed.iter().all(|one| kept.contains(one)));
            assert_eq!(minimise(all, &mut fails), needed);
        }
    }

    #[test]
    fn it_ends_when_it_may_not_ask_any_more() {
        let mut asked = 0;
        let mut fails = |kept: &[usize]| {
            asked += 1;
            (asked <= 3).then_some(!kept.is_empty())
        };
        assert_eq!(minimise((0..64).collect(), &mut fails).len(), 16);
    }
}
