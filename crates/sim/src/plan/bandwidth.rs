//! Draws links that are too narrow for the load.

use std::time::Duration;

use quorate_core::Rng;

use super::dice::pick;
use super::{ExtendedPlan, ExtraFault, ExtraFaultKind};
use crate::Moment;

/// Applies this to one run in four, beside its other faults.
pub(super) fn draw(rng: &mut Rng, extended: &mut ExtendedPlan) {
    if !rng.one_in(4) {
        return;
    }
    let whole = Duration::from_nanos(extended.plan.heals.0);
    let at = Moment::START.after(rng.duration(Duration::ZERO, whole / 2));
    let lasts = rng.duration(whole / 4, whole);
    let bytes_per_second = *pick(rng, &[5_000, 20_000, 100_000]);
    let kind = ExtraFaultKind::NarrowLinks { bytes_per_second };
    extended.extra.push(ExtraFault::new(at, lasts, kind));
}
