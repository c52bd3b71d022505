//! A fault run: an open loop of writes and reads, and faults that are injected meanwhile.

use std::time::Duration;

use anyhow::{Context, Result};
use quorate_core::Policy;
use quorate_load::recovery::{SLOT, fine, outage, recovered, slots};
use quorate_load::{End, Ending, Keys, Opened, Workload};

use super::faults::Script;
use super::plan::{OPEN_CLIENTS, Plan};
use super::results::{Event, Trial};
use super::servers::Servers;
use crate::check::lost_requests::Audit;
use crate::cluster::Cluster;
use crate::fault::Fault;
use crate::load::generator::Generator;
use crate::report::console::Progress;
use crate::report::numbers::millis;
use crate::scenario::{self, Checks, Load, Run, Samples, Scenario};

/// Percentage of reads.
const READS: u8 = 20;
/// Time after a fault until an operator promotes another member, where members do not elect a leader.
pub(crate) const OPERATOR: Duration = Duration::from_millis(500);

/// Runs the script on every policy, as often as planned.
pub(crate) async fn run(
    plan: &Plan,
    servers: &Servers,
    progress: &mut Progress,
) -> Result<Vec<Trial>> {
    let Some(script) = &plan.script else {
        return Ok(Vec::new());
    };
    let mut trials = Vec::new();
    for number in 0..plan.trials {
        for (place, contender) in servers.contenders.iter().enumerate() {
            let (Some(policy), name) = (contender.policy(), contender.name()) else {
                continue;
            };
            progress.update(&format!(
                "fault run {} of {}: {name}",
                number + 1,
                plan.trials
            ));
            let mut cluster = servers.start(contender, plan.members[0]).await?;
            let samples = one(plan, script, &mut cluster).await.context(name)?;
            cluster.delete()?;
            trials.push(Trial {
                contender: place,
                number,
                ..judge(script, &samples, policy)
            });
        }
    }
    Ok(trials)
}

async fn one(plan: &Plan, script: &Script, cluster: &mut Cluster) -> Result<Samples> {
    let workload = Workload {
        seed: plan.seed,
        keys: Keys::Fresh,
        payload: plan.payloads[0],
        reads: READS,
    };
    let mut load = Generator::new(workload, OPEN_CLIENTS, script.length);
    load.rate = Some(script.rate);
    scenario::run(Scenario {
        cluster,
        load: Load::Generator(load),
        faults: async |run: &mut Run<'_>| {
            run.promote_after = OPERATOR;
            run.follow(&script.faults, |leader, _, kind| match kind {
                // The first follower.
                Fault::Wipe => 1 + u16::from(leader == 1),
                _ => leader,
            })
            .await
        },
        checks: Checks::Promises,
    })
    .await
}

/// Sums up a run, and holds it against the promises of its policy.
fn judge(script: &Script, samples: &Samples, policy: Policy) -> Trial {
    let (opened, audit) = (&samples.opened, &samples.audit);
    // One that failed was no faster than the time that it took to fail.
    let slots = slots(opened, script.length, |_| true);
    let fine = fine(&slots, script.calm);
    let nexts = samples.events.iter().skip(1).map(|next| next.from);
    let events = samples.events.iter().zip(nexts.chain([script.length]));
    let events = events.map(|(event, next)| Event {
        fault: event.fault,
        leader: event.leader.unwrap_or_default(),
        from_ms: millis(event.from),
        to_ms: millis(event.to),
        restart_ms: event.restart.map(millis),
        outage_ms: millis(outage(opened, event.from, next)),
        recovered_ms: recovered(&fine, event.from, next).map(millis),
        stale_ms: millis(worst_stale(opened, audit, event.from, next)),
    });
    let count =
        |wanted: fn(&End) -> bool| opened.ends.iter().filter(|end| wanted(end)).count() as u64;
    let stale = stale(opened, audit).count() as u64;
    let mut broken = audit.violations(policy.keeps_acknowledged());
    if stale > 0 && policy.read_level.is_linearizable() {
        broken.push(format!("{stale} stale reads"));
    }
    Trial {
        contender: 0,
        number: 0,
        rate: script.rate,
        tally: samples.measured.whole,
        latency: samples.measured.latency.clone(),
        slot_ms: SLOT.as_millis() as u64,
        events: events.collect(),
        slots,
        lost: audit.lost.len() as u64,
        extra: audit.extra.len() as u64,
        written: count(|end| end.ending == Ending::Written),
        read: count(|end| matches!(end.ending, Ending::Read(_))),
        stale,
        stale_ms: millis(worst_stale(opened, audit, Duration::ZERO, Duration::MAX)),
        broken,
    }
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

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

    /// Judges a request every 10 ms for four seconds, answered after one; those of 1000 to 1500
    /// when it is 1600. `more` requests are added, and these writes are `lost`.
    fn run(policy: &str, more: &[End], lost: &[u64]) -> Trial {
        let script = Script {
            faults: Vec::new(),
            rate: 100,
            length: ms(4000),
            calm: ms(1000),
        };
        let ends = (0..400).map(|number| {
            let at = number * 10;
            let ended = if (1000..1500).contains(&at) {
                1600
            } else {
                at + 1
            };
            end(number, at, ended, Ending::Written)
        });
        let mut samples = Samples::default();
        samples.opened.ends.extend(ends.chain(more.iter().copied()));
        samples.measured = samples.opened.measured(Duration::ZERO, script.length);
        samples.audit.lost.extend(lost);
        samples.events.push(scenario::Event {
            fault: Fault::Kill,
            from: ms(1000),
            to: ms(2000),
            ..scenario::Event::default()
        });
        judge(&script, &samples, policy.parse().unwrap())
    }

    #[test]
    fn an_outage_is_the_longest_silence_and_recovery_when_all_is_as_before() {
        let trial = run("raft", &[], &[]);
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
        let unknown = |at| end(400 + at, at, at + 10, Ending::Unknown);
        let trial = run(
            "raft",
            &[1650, 2100, 2500, 2900, 3300, 3750].map(unknown),
            &[],
        );
        assert_eq!(trial.events[0].recovered_ms, None);
        assert_eq!(trial.tally.unknown, 6);
    }

    #[test]
    fn staleness_counts_only_for_what_is_there_in_the_end() {
        let read = |key, by| end(key, 1200, 1300, Ending::Read(Some(ms(by))));
        let reads = [read(3, 70), read(5, 900)];
        let trial = run("raft", &reads, &[5]);
        assert_eq!((trial.stale, trial.lost), (1, 1));
        assert!(
            (trial.stale_ms - 70.0).abs() < 1e-9 && (trial.events[0].stale_ms - 70.0).abs() < 1e-9
        );
        assert_eq!(trial.broken.len(), 2, "{:?}", trial.broken);
        let weak = run("primary-backup/push/one/local", &reads, &[5]);
        assert!(weak.broken.is_empty());
    }
}
