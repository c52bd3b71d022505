//! The report of a soak, and the checks of its changes and snapshots.

use std::time::Duration;

use super::usage::level;
use super::watch::Seen;
use crate::check::{self, Check};
use crate::fault::Fault;
use crate::report::console::Console;
use crate::report::numbers::seconds;
use crate::report::samples::{events, gap, print_totals};
use crate::scenario::{Event, Samples};

/// Longest election timeout, with the servers' defaults.
const ELECTION: Duration = Duration::from_millis(600);

/// Prints the report of a `run` in which `due` snapshots were due. Returns `true` if every check
/// holds.
pub(super) fn print(
    run: &str,
    mut samples: Samples,
    seen: &Seen,
    due: u64,
    console: Console,
) -> bool {
    let quiet = quiet(&samples);
    for event in &mut samples.events {
        // Here only writes count: during a change, and for an election's time afterwards.
        let longest = samples
            .timeline
            .longest_without_write(event.from, event.to + ELECTION);
        event.outage = longest.unwrap_or_default();
    }
    let mut changes = events(&samples.events, "longest write outage");
    changes.row(["no change", "", "", &gap(quiet)]);
    let (usage, levels) = level(&seen.samples);
    println!("\n{changes}\n\n{usage}\n");
    print_totals(run, &samples.timeline);
    let mut checks = samples.checks;
    checks.extend([unbroken(&samples.events, quiet), snapshots(seen, due)]);
    checks.extend(levels);
    println!("\n{}", check::describe(&checks, console));
    check::all_hold(&checks)
}

/// Returns the longest time without a write while nothing was changed: the host is to blame for it.
fn quiet(
    Samples {
        events, timeline, ..
    }: &Samples,
) -> Duration {
    let calm_from = events.iter().map(|event| event.to + ELECTION * 2);
    let calm_to = events.iter().map(|event| event.from);
    let calm = [Duration::ZERO].into_iter().chain(calm_from);
    let calm = calm.zip(calm_to.chain([timeline.length]));
    let gaps = calm.filter_map(|(from, to)| timeline.longest_without_write(from, to));
    gaps.max().unwrap_or_default()
}

/// Checks that writes stop for no longer than an election, unless a member was killed.
fn unbroken(events: &[Event], quiet: Duration) -> Check {
    let planned = events.iter().filter(|event| event.fault == Fault::None);
    let broken = planned.filter(|event| event.outage > ELECTION + quiet);
    let details = broken.map(|event| {
        let (what, at, gap) = (&event.what, seconds(event.from), event.outage);
        format!("{what} at {at}: {gap:.0?} without a write")
    });
    let claim = format!(
        "changes of members and leaders stop writes for at most one election ({} ms, and {quiet:.0?} as without a change)",
        ELECTION.as_millis()
    );
    Check::new(claim, details.collect())
}

fn snapshots(seen: &Seen, due: u64) -> Check {
    let (taken, failed) = (seen.snapshots, seen.failed);
    let claim = format!("{taken} of {due} planned snapshots were taken, {failed} failed");
    let mut details = seen.failures.clone();
    if taken * 2 < due {
        details.push("fewer than half were taken".to_owned());
    }
    Check::new(claim, details)
}
