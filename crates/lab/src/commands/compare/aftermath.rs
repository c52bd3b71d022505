//! The result of a fault run, from the outcomes of its requests.

use std::time::Duration;

use quorate_load::recovery::{SLOT, fine, outage, recovered, slots};
use quorate_load::{End, Ending, Opened};

use super::faults::Script;
use super::results::{Event, Trial};
use super::trial::{InjectedFault, Promise};
use crate::check::lost_requests::Audit;
use crate::report::numbers::millis;

/// Sums up a run.
pub(crate) fn judge(
    script: &Script,
    opened: &Opened,
    injected: &[InjectedFault],
    audit: &Audit,
    promised: Promise,
) -> Trial {
    let measured = opened.measured(Duration::ZERO, script.length);
    // One that failed was no faster than the time that it took to fail.
    let slots = slots(opened, script.length, |_| true);
    let fine = fine(&slots, script.calm);
    let events = (0..injected.len()).map(|place| {
        let next = injected
            .get(place + 1)
            .map_or(script.length, |next| next.from);
        let stale = worst_stale(opened, audit, injected[place].from, next);
        event(&injected[place], next, opened, &fine, stale)
    });
    let events: Vec<_> = events.collect();
    let count =
        |wanted: fn(&End) -> bool| opened.ends.iter().filter(|end| wanted(end)).count() as u64;
    let stale = stale(opened, audit).count() as u64;
    let whole = worst_stale(opened, audit, Duration::ZERO, Duration::MAX);
    Trial {
        contender: 0,
        number: 0,
        rate: script.rate,
        tally: measured.whole,
        latency: measured.latency,
        slot_ms: SLOT.as_millis() as u64,
        slots,
        events,
        lost: audit.lost.len() as u64,
        extra: audit.extra.len() as u64,
        written: count(|end| end.ending == Ending::Written),
        read: count(|end| matches!(end.ending, Ending::Read(_))),
        stale,
        stale_ms: millis(whole),
        broken: broken(audit, promised, stale),
    }
}

fn broken(audit: &Audit, promised: Promise, stale: u64) -> Vec<String> {
    let (lost, extra) = (audit.lost.len(), audit.extra.len());
    let wrong = [
        (
            promised.keeps && lost > 0,
            format!("{lost} acknowledged writes lost"),
        ),
        (extra > 0, format!("{extra} rejected writes applied")),
        (promised.fresh && stale > 0, format!("{stale} stale reads")),
    ];
    let broken = wrong.into_iter().filter(|(broken, _)| *broken);
    audit
        .broken
        .iter()
        .cloned()
        .chain(broken.map(|(_, text)| text))
        .collect()
}

/// Returns the reads that missed a write that was acknowledged before. A write that is lost makes no read stale.
fn stale<'a>(opened: &'a Opened, audit: &'a Audit) -> impl Iterator<Item = (&'a End, Duration)> {
    opened.ends.iter().filter_map(|end| match end.ending {
        Ending::Read(Some(by)) if !audit.lost.contains(&end.looked_for) => Some((end, by)),
        _ => None,
    })
}

fn worst_stale(opened: &Opened, audit: &Audit, from: Duration, to: Duration) -> Duration {
    let within = stale(opened, audit).filter(|(end, _)| (from..to).contains(&end.ended));
    within.map(|(_, by)| by).max().unwrap_or_default()
}

fn event(
    injected: &InjectedFault,
    next: Duration,
    opened: &Opened,
    fine: &[bool],
    stale: Duration,
) -> Event {
    Event {
        fault: injected.planned.fault,
        leader: injected.leader,
        from_ms: millis(injected.from),
        to_ms: millis(injected.to),
        restart_ms: injected.restart.map(millis),
        outage_ms: millis(outage(opened, injected.from, next)),
        recovered_ms: recovered(fine, injected.from, next).map(millis),
        stale_ms: millis(stale),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::collections::BTreeSet;

    use super::super::faults::PlannedFault;
    use super::*;
    use crate::fault::Fault;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn end(number: u64, intended: u64, ended: u64, ending: Ending) -> End {
        End {
            number,
            write: !matches!(ending, Ending::Read(_)),
            intended: ms(intended),
            admitted: ms(intended),
            taken: ms(intended),
            ended: ms(ended),
            ending,
            looked_for: number,
            retry_after: None,
        }
    }

    /// A request every 10 ms for four seconds, answered after one; those of 1000 to 1500 when it is 1600.
    fn run() -> (Script, Opened, InjectedFault) {
        let planned = PlannedFault {
            fault: Fault::Kill,
            from: ms(1000),
            to: ms(2000),
        };
        let script = Script {
            faults: vec![planned],
            rate: 100,
            length: ms(4000),
            calm: ms(1000),
        };
        let ends = (0..400).map(|number| {
            let at = number * 10;
            let stalled = (1000..1500).contains(&at);
            end(
                number,
                at,
                if stalled { 1600 } else { at + 1 },
                Ending::Written,
            )
        });
        let injected = InjectedFault {
            planned,
            leader: 2,
            from: ms(1000),
            to: ms(2000),
            restart: None,
        };
        (
            script,
            Opened {
                ends: ends.collect(),
            },
            injected,
        )
    }

    const STRICT: Promise = Promise {
        keeps: true,
        fresh: true,
    };

    #[test]
    fn an_outage_is_the_longest_silence_and_recovery_when_all_is_as_before() {
        let (script, opened, injected) = run();
        let trial = judge(&script, &opened, &[injected], &Audit::default(), STRICT);
        let event = trial.events[0];
        // 1501 is answered again; those that wait are done at 1600, but who asked at 1500 did not wait any more.
        assert!((event.outage_ms - 501.0).abs() < 1e-6, "{event:?}");
        assert_eq!(event.recovered_ms, Some(500.0));
        assert_eq!((trial.written, trial.lost, trial.broken.len()), (400, 0, 0));
        assert_eq!(trial.slots[10].p50_us.unwrap() / 10_000, 55);
        assert_eq!(
            (
                trial.slots[9].served,
                trial.slots[12].served,
                trial.slots[16].served
            ),
            (10, 0, 60)
        );
    }

    #[test]
    fn what_never_gets_better_has_not_recovered() {
        let (script, mut opened, injected) = run();
        for at in [1650, 2100, 2500, 2900, 3300, 3750] {
            opened
                .ends
                .push(end(400 + at, at, at + 10, Ending::Unknown));
        }
        let trial = judge(&script, &opened, &[injected], &Audit::default(), STRICT);
        assert_eq!(trial.events[0].recovered_ms, None);
        assert_eq!(trial.tally.unknown, 6);
    }

    #[test]
    fn staleness_counts_only_for_what_is_there_in_the_end() {
        let (script, mut opened, injected) = run();
        opened
            .ends
            .push(end(3, 1200, 1300, Ending::Read(Some(ms(70)))));
        opened
            .ends
            .push(end(5, 1200, 1300, Ending::Read(Some(ms(900)))));
        let lost = Audit {
            lost: BTreeSet::from([5]),
            ..Audit::default()
        };
        let trial = judge(&script, &opened, &[injected], &lost, STRICT);
        assert_eq!((trial.stale, trial.lost), (1, 1));
        assert!(
            (trial.stale_ms - 70.0).abs() < 1e-9 && (trial.events[0].stale_ms - 70.0).abs() < 1e-9
        );
        assert_eq!(trial.broken.len(), 2, "{:?}", trial.broken);
        let weak = Promise {
            keeps: false,
            fresh: false,
        };
        assert!(
            judge(&script, &opened, &[injected], &lost, weak)
                .broken
                .is_empty()
        );
    }
}
