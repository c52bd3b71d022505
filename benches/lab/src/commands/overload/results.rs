//! The results of an overload, as they are kept beside the page.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::Policy;
use quorate_load::recovery::{SLOT, Slot, fine, recovered, slots};
use quorate_load::{End, Ending, Latency, Opened, RatePhase};
use serde::Serialize;

use super::watch::Probe;
use crate::check::Check;
use crate::report::numbers::millis;
use crate::scenario::Samples;
use crate::workspace::Origin;

/// Limit of the latency (p99) of admitted requests.
///
/// A request waits for admission for at most 250 ms. A member admits no more than it completes in
/// 250 ms, at the best rate of the last second. The rest is for a host that has slowed down since.
const BOUND: Duration = Duration::from_millis(700);
/// Time limit for recovery: the admitted requests have to be completed first.
const RECOVERY: Duration = Duration::from_secs(1);
/// Largest delay by the load itself. Beyond it, the results say nothing about the members.
const LATE_MS: f64 = 50.0;
/// Shortest election timeout, with the servers' defaults.
const ELECTION: Duration = Duration::from_millis(300);

/// The run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct About {
    #[serde(flatten)]
    pub(crate) origin: Origin,
    /// The policy of the members.
    pub(crate) policy: Policy,
    pub(crate) members: u16,
    /// Bytes of a value.
    pub(crate) payload: u32,
    /// Small values that each request writes beside its own.
    pub(crate) beside: u16,
    /// `true` if the load had a processor of its own.
    pub(crate) apart: bool,
    /// Requests a second that they can do.
    pub(crate) sustainable: u32,
}

/// The results.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Results {
    pub(crate) about: About,
    /// Phases before, during and after the overload.
    pub(crate) phases: [Phase; 3],
    /// Time after the overload until service had recovered, or `None` if it did not.
    pub(crate) recovered_ms: Option<f64>,
    /// Length of each slot, in milliseconds.
    pub(crate) slot_ms: u64,
    /// One after the other; latency is that of what was admitted.
    pub(crate) slots: Vec<Slot>,
    pub(crate) checks: Vec<Check>,
}

/// A phase of the run. A request counts for the phase in which it was due.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Phase {
    pub(crate) name: &'static str,
    pub(crate) from_ms: f64,
    pub(crate) to_ms: f64,
    /// Requests a second.
    pub(crate) asked: f64,
    /// Acknowledged requests a second.
    pub(crate) admitted: f64,
    /// Rejected requests a second.
    pub(crate) refused: f64,
    /// Number of requests of unknown outcome.
    pub(crate) unknown: u64,
    /// Time until rejected clients were told to repeat, in milliseconds: median and longest.
    pub(crate) retry_after_ms: Option<(f64, f64)>,
    /// Latency of acknowledged requests, from the time when they were due: p50, p99, p99.9 and the longest, in microseconds.
    pub(crate) latency_us: Option<[u64; 4]>,
    /// Latency from the time when a client sent them: p50 and p99, in microseconds.
    pub(crate) sent_us: Option<[u64; 2]>,
    /// Delay of requests by the load itself, in milliseconds (p99).
    pub(crate) late_ms: f64,
    /// Longest time for an answer to a status request, in milliseconds.
    pub(crate) status_ms: f64,
    /// Number of status requests without an answer within half a second.
    pub(crate) mute: u64,
    /// Longest silence of a member towards the leader, in milliseconds.
    pub(crate) silence_ms: f64,
}

impl Results {
    /// Sums up a run of this `length`, with the status requests during it.
    pub(crate) fn new(
        about: About,
        overload: RatePhase,
        length: Duration,
        samples: &Samples,
        probes: &[Probe],
    ) -> Self {
        let times = [Duration::ZERO, overload.from, overload.to, length];
        let (names, opened) = (["before", "overload", "after"], &samples.opened);
        let phases =
            [0, 1, 2].map(|at| phase(names[at], (times[at], times[at + 1]), opened, probes));
        let slots = slots(opened, length, End::served);
        let recovered = recovered(&fine(&slots, overload.from), overload.to, length);
        let nothing_lost = "every member has all acknowledged writes, and no rejected one";
        let checks = vec![
            no_election(probes),
            Check::new(nothing_lost, samples.audit.violations(true)),
            refuses(&phases),
            asked(&phases[1]),
            bounded(&phases[1]),
            recovers(recovered),
            hears(&phases[1]),
        ];
        Self {
            about,
            phases,
            recovered_ms: recovered.map(millis),
            slot_ms: SLOT.as_millis() as u64,
            slots,
            checks,
        }
    }
}

fn phase(
    name: &'static str,
    (from, to): (Duration, Duration),
    opened: &Opened,
    probes: &[Probe],
) -> Phase {
    let ends = opened.ends.iter();
    let ends = ends.filter(|end| (from..to).contains(&end.intended));
    let [mut latency, mut sent, mut told, mut late] = [(); 4].map(|()| Latency::default());
    let [mut admitted, mut refused, mut unknown] = [0; 3];
    for end in ends {
        match end.ending {
            Ending::Written | Ending::Read(_) => {
                admitted += 1;
                latency.record(end.latency());
                sent.record(end.ended.saturating_sub(end.taken));
            }
            Ending::Refused => refused += 1,
            Ending::Unknown => unknown += 1,
        }
        late.record(end.admitted.saturating_sub(end.intended));
        end.retry_after.into_iter().for_each(|at| told.record(at));
    }
    let each = |count: u64| count as f64 / to.saturating_sub(from).as_secs_f64();
    let millis_at = |share| told.at(share).map(|us| us as f64 / 1e3);
    let probes = probes.iter();
    let probes = probes.filter(|probe| (from..to).contains(&probe.at));
    let said = probes.clone().filter_map(|probe| probe.said.as_ref());
    let longest =
        |times: &mut dyn Iterator<Item = Duration>| millis(times.max().unwrap_or_default());
    Phase {
        name,
        from_ms: millis(from),
        to_ms: millis(to),
        asked: each(admitted + refused + unknown),
        admitted: each(admitted),
        refused: each(refused),
        unknown,
        retry_after_ms: millis_at(0.5).zip(millis_at(1.0)),
        latency_us: latency.at(0.5).map(|_| {
            let shares = [0.5, 0.99, 0.999, 1.0];
            shares.map(|share| latency.at(share).unwrap_or_default())
        }),
        sent_us: sent.at(0.5).zip(sent.at(0.99)).map(<[u64; 2]>::from),
        late_ms: late.at(0.99).unwrap_or_default() as f64 / 1e3,
        status_ms: longest(&mut probes.clone().map(|probe| probe.took)),
        mute: probes.filter(|probe| probe.said.is_none()).count() as u64,
        silence_ms: longest(&mut said.filter_map(|said| said.silence)),
    }
}

fn no_election(probes: &[Probe]) -> Check {
    let said = probes.iter().filter_map(|probe| probe.said.as_ref());
    let epochs: BTreeSet<_> = said.map(|said| said.epoch.as_str()).collect();
    let seen = epochs.iter().copied().collect::<Vec<_>>().join(", ");
    Check::unless(
        "the leader stayed the same",
        [(epochs.len() != 1, format!("epochs: {seen}"))],
    )
}

fn refuses([before, during, after]: &[Phase; 3]) -> Check {
    let refused = |calm: &Phase| {
        let text = format!("{}: {:.0} rejected a second", calm.name, calm.refused);
        // Some requests that were due just after the overload are still rejected because of it.
        (calm.refused > calm.asked / 100.0, text)
    };
    let untold = during.refused > 0.0 && during.retry_after_ms.is_none();
    Check::unless(
        "requests are rejected only during the overload, with a time after which to repeat them",
        [
            refused(before),
            refused(after),
            (untold, "rejections named no time".to_owned()),
        ],
    )
}

/// Checks that the load kept up. Otherwise the results say nothing about the members.
fn asked(during: &Phase) -> Check {
    let late = during.late_ms;
    Check::unless(
        "the load was sent on time",
        [(
            late > LATE_MS,
            format!("it was {late:.0} ms late: use a faster host, or a larger --beside"),
        )],
    )
}

fn bounded(during: &Phase) -> Check {
    let bound = BOUND.as_millis();
    let p99 = during.latency_us.map(|latency| u128::from(latency[1]));
    Check::unless(
        format!("99 % of accepted writes end within {bound} ms of their planned start"),
        [
            (p99.is_none(), "no write was accepted".to_owned()),
            (
                p99 > Some(BOUND.as_micros()),
                format!("{} µs", p99.unwrap_or_default()),
            ),
        ],
    )
}

fn recovers(recovered: Option<Duration>) -> Check {
    Check::unless(
        format!("latency and rate are normal again within {RECOVERY:?} after the overload"),
        [
            (recovered.is_none(), "never".to_owned()),
            (recovered > Some(RECOVERY), format!("{recovered:?}")),
        ],
    )
}

fn hears(during: &Phase) -> Check {
    let (silence, mute) = (during.silence_ms, during.mute);
    Check::unless(
        format!(
            "during the overload, the leader hears from all members at least every {} ms, and they answer QUORATE STATUS",
            ELECTION.as_millis()
        ),
        [
            (
                silence >= millis(ELECTION),
                format!("a member was silent for {silence:.0} ms"),
            ),
            (
                mute > 0,
                format!("{mute} status requests without an answer"),
            ),
        ],
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::time::Instant;

    use quorate_load::Open;

    use super::super::report;
    use super::super::watch::Said;
    use super::*;
    use crate::check::all_hold;
    use crate::check::lost_requests::Audit;
    use crate::report::chart;
    use crate::report::console::Console;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// A hundred requests a second, three hundred in the second second: two of three are refused then, and the third takes
    /// as long as told.
    fn run(took: Duration) -> (Open, Opened) {
        let plan = Open {
            clients: 1,
            through: None,
            rate: 100,
            rate_phase: Some(RatePhase {
                from: ms(1000),
                to: ms(2000),
                rate: 300,
            }),
            begin: Instant::now(),
            length: ms(3000),
            drain: ms(0),
            insist: ms(0),
        };
        let end = |number: u64| {
            let intended = plan.intended(number);
            let surges = (ms(1000)..ms(2000)).contains(&intended);
            let refused = surges && !number.is_multiple_of(3);
            End {
                number,
                write: true,
                intended,
                admitted: intended,
                taken: intended,
                ended: intended + if surges && !refused { took } else { ms(2) },
                ending: if refused {
                    Ending::Refused
                } else {
                    Ending::Written
                },
                looked_for: number,
                retry_after: refused.then_some(ms(70)),
            }
        };
        let ends = (0..plan.requests()).map(end).collect();
        (plan, Opened { ends })
    }

    fn probe(at: Duration, epoch: &str, silence: Duration) -> Probe {
        Probe {
            at,
            took: ms(3),
            said: Some(Said {
                epoch: epoch.to_owned(),
                silence: Some(silence),
            }),
        }
    }

    fn results((plan, opened): &(Open, Opened), probes: &[Probe], audit: &Audit) -> Results {
        let about = About {
            origin: Origin::default(),
            policy: Policy::default(),
            members: 3,
            payload: 256,
            beside: 9,
            apart: true,
            sustainable: 100,
        };
        let samples = Samples {
            opened: opened.clone(),
            audit: audit.clone(),
            ..Samples::default()
        };
        Results::new(
            about,
            plan.rate_phase.unwrap(),
            plan.length,
            &samples,
            probes,
        )
    }

    #[test]
    fn an_overload_that_is_refused_in_part_and_soon_over_holds() {
        let probes = [probe(ms(500), "1", ms(50)), probe(ms(1500), "1", ms(90))];
        let results = results(&run(ms(200)), &probes, &Audit::default());
        assert!(all_hold(&results.checks), "{:?}", results.checks);
        let during = &results.phases[1];
        let rates = [during.asked, during.admitted, during.refused];
        assert_eq!(
            rates.map(|rate| format!("{rate:.0}")),
            ["300", "100", "200"]
        );
        assert_eq!(during.latency_us.unwrap()[1] / 1000, 200);
        let (middle, most) = during.retry_after_ms.unwrap();
        assert!((69.0..71.0).contains(&middle) && (69.0..71.0).contains(&most));
        let picture = chart::draw(&report::timeline(&results), true).into_string();
        let picture = roxmltree::Document::parse(&picture).unwrap();
        assert!(
            picture
                .root_element()
                .has_tag_name(("http://www.w3.org/2000/svg", "svg"))
        );
        let page = report::page(&results, Console::plain()).html();
        assert!(page.contains("300 requests a second"));
    }

    #[test]
    fn each_thing_that_goes_wrong_is_told() {
        let calm = [probe(ms(1500), "1", ms(90))];
        let fine = run(ms(200));
        let told = |results: Results| {
            let broken = results.checks.iter().filter(|check| !check.holds);
            broken
                .map(|check| check.claim.clone())
                .collect::<Vec<_>>()
                .join("; ")
        };
        let elected = [probe(ms(500), "1", ms(50)), probe(ms(1500), "2", ms(50))];
        let lost = Audit {
            lost: BTreeSet::from([5]),
            ..Audit::default()
        };
        let mut late = fine.clone();
        for end in &mut late.1.ends {
            end.admitted += ms(60);
        }
        let silent = [probe(ms(1500), "1", ms(300))];
        let none = Audit::default();
        for (results, claim) in [
            (results(&fine, &elected, &none), "the leader stayed"),
            (results(&fine, &calm, &lost), "every member has all"),
            (results(&run(ms(800)), &calm, &none), "99 % of accepted"),
            (results(&late, &calm, &none), "the load was sent on time"),
            (
                results(&fine, &silent, &none),
                "during the overload, the leader hears",
            ),
        ] {
            let told = told(results);
            assert!(told.starts_with(claim), "{told}");
        }
    }
}
