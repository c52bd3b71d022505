//! Measurements without faults, in rounds in which all contenders take their turn.

use anyhow::{Context, Result};
use quorate_core::ReadLevel;
use quorate_load::pauses::PauseWatch;
use quorate_load::raw::Limits;
use quorate_load::{Keys, Workload};

use super::contender::Contender;
use super::plan::{COST_CLIENTS, KEYS, Plan, SHARE};
use super::results::{Load, Steady};
use super::servers::Servers;
use crate::cluster::Cluster;
use crate::load::generator::Generator;
use crate::report::console::Progress;
use crate::scenario::measure;

/// One cluster and its loads.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Visit {
    contender: usize,
    members: u16,
    /// Level of reads, if the members run with another one than that of their policy.
    read_level: Option<ReadLevel>,
    /// Bytes of a value, and the kind of load.
    loads: Vec<(usize, Load)>,
}

/// Measures everything in all rounds.
pub(crate) async fn run(
    plan: &Plan,
    servers: &Servers,
    progress: &mut Progress,
) -> Result<(Vec<Limits>, Vec<Steady>)> {
    let (mut limits, mut steady) = (Vec::new(), Vec::new());
    for round in 0..plan.rounds {
        let when = format!("round {} of {}", round + 1, plan.rounds);
        progress.update(&format!("{when}: limits of the host"));
        let (place, payload) = (servers.dir.clone(), plan.payloads[0]);
        let measured = tokio::task::spawn_blocking(move || Limits::measure(&place, payload)).await;
        let measured = measured.expect("measuring does not panic");
        limits.push(measured.context("cannot measure the disk and the loopback")?);
        for visit in visits(plan, &servers.contenders, round) {
            let (name, members) = (servers.contenders[visit.contender].name(), visit.members);
            let who = format!("{when}: {name}, {members} members");
            progress.update(&who);
            let mut cluster = start(plan, servers, &visit).await?;
            for &(payload, load) in &visit.loads {
                progress.update(&format!("{who}, {payload} B, {}", load.words()));
                let before = cluster.usage().await?;
                let watch = PauseWatch::start();
                let measured = measure(&mut cluster, generator(plan, payload, load)).await;
                let pauses = watch.stop();
                let measured = measured.with_context(|| name.clone())?;
                steady.push(Steady {
                    contender: visit.contender,
                    round,
                    members,
                    payload,
                    load,
                    cost: cluster
                        .usage()
                        .await?
                        .cost_since(&before, measured.whole.done),
                    measured,
                    pauses,
                });
            }
            cluster.delete()?;
        }
    }
    Ok((limits, steady))
}

/// Starts the cluster of a visit. If that begins with reads, writes the keys first.
async fn start(plan: &Plan, servers: &Servers, visit: &Visit) -> Result<Cluster> {
    let mut contender = servers.contenders[visit.contender].clone();
    if let (Contender::Quorate(policy), Some(level)) = (&mut contender, visit.read_level) {
        policy.read_level = level;
    }
    let mut cluster = servers.start(&contender, visit.members).await?;
    if let Some(&(payload, load)) = visit.loads.first().filter(|(_, load)| load.reads()) {
        let writes = generator(plan, payload, Load::Shared(load.clients()));
        measure(&mut cluster, writes).await?;
    }
    Ok(cluster)
}

/// Returns all clusters of a round. Each round begins with another contender, so that none is always first or last.
fn visits(plan: &Plan, contenders: &[Contender], round: u32) -> Vec<Visit> {
    let (members, payload) = (plan.members[0], plan.payloads[0]);
    let scaled: Vec<_> = plan.scaled().collect();
    let mut visits = Vec::new();
    for turn in 0..contenders.len() {
        let place = (turn + round as usize) % contenders.len();
        let closed = plan
            .clients
            .iter()
            .map(|&clients| (payload, Load::Closed(clients)));
        let open = plan.rates.iter().map(|&rate| (payload, Load::Open(rate)));
        let others = plan.payloads[1..].iter();
        let costs = others.map(|&payload| (payload, Load::Closed(COST_CLIENTS)));
        let mut loads: Vec<_> = closed.chain(open).chain(costs).collect();
        let usual = (payload, Load::Closed(COST_CLIENTS));
        let compared = plan.members.len() > 1 || plan.payloads.len() > 1;
        if compared && !loads.contains(&usual) {
            loads.push(usual);
        }
        let visit = |members, read_level, loads| Visit {
            contender: place,
            members,
            read_level,
            loads,
        };
        let policy = contenders[place].policy();
        let beside = plan
            .beside()
            .filter(|load| match (load, &contenders[place]) {
                (_, Contender::Quorate(_)) if place > 0 => false,
                (Load::Reads(_), Contender::Quorate(policy)) => policy.read_level.is_linearizable(),
                (Load::Reads(_), Contender::Redis(_)) => false,
                _ => true,
            });
        // A plain `GET` has the level of the policy, so local reads need members of their own.
        let (local, beside): (Vec<_>, Vec<_>) = beside
            .map(|load| (payload, load))
            .partition(|(_, load)| policy.is_some() && matches!(load, Load::LocalReads(_)));
        loads.extend(beside);
        visits.push(visit(members, None, loads));
        if !local.is_empty() {
            visits.push(visit(members, Some(ReadLevel::Local), local));
        }
        if policy.is_some_and(|policy| scaled.contains(&policy)) {
            let others = plan.members[1..].iter();
            visits.extend(others.map(|&members| visit(members, None, vec![usual])));
        }
    }
    visits
}

fn generator(plan: &Plan, payload: usize, load: Load) -> Generator {
    let workload = Workload {
        seed: plan.seed,
        keys: Keys::Spread(KEYS),
        payload,
        reads: if load.reads() { 100 } else { 0 },
    };
    Generator {
        share: match load {
            Load::Shared(_) => SHARE,
            _ => plan.share,
        },
        at_leader: true,
        rate: load.rate(),
        warm: plan.warm,
        local_reads: matches!(load, Load::LocalReads(_)),
        ..Generator::new(workload, load.clients(), plan.measure)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use quorate_core::Policy;

    use super::super::plan::tests::plan;
    use super::*;

    #[test]
    fn each_round_begins_with_another_and_has_all() {
        let line = "--policy raft --policy paxos --clients 1 --rate 9 --payload 8,16 --members 3,5";
        let plan = plan(line).unwrap();
        let contenders: Vec<_> = plan
            .policies
            .iter()
            .map(|&policy| Contender::Quorate(policy))
            .collect();
        let order = |round| {
            let visits = visits(&plan, &contenders, round);
            visits
                .iter()
                .map(|visit| (visit.contender, visit.members))
                .collect::<Vec<_>>()
        };
        assert_eq!(order(0), [(0, 3), (0, 5), (1, 3), (1, 5)]);
        assert_eq!(order(1), [(1, 3), (1, 5), (0, 3), (0, 5)]);
        assert_eq!(order(2), order(0));
        let loads = &visits(&plan, &contenders, 0)[0].loads;
        let expected = [
            (8, Load::Closed(1)),
            (8, Load::Open(9)),
            (16, Load::Closed(COST_CLIENTS)),
            (8, Load::Closed(COST_CLIENTS)),
        ];
        assert_eq!(loads, &expected);
    }

    #[test]
    fn reads_are_measured_only_at_the_levels_that_a_contender_has() {
        let line = "--clients 64 --rate 0 --payload 8 --members 3";
        let plan = plan(line).unwrap();
        let quorate = Contender::Quorate(Policy::default());
        let contenders = [quorate.clone(), quorate, Contender::Redis(String::new())];
        let visits = visits(&plan, &contenders, 0).into_iter().map(|visit| {
            let loads: Vec<_> = visit.loads.iter().map(|(_, load)| *load).collect();
            (visit.contender, visit.read_level, loads)
        });
        let (closed, shared, local) = (Load::Closed(64), Load::Shared(64), Load::LocalReads(64));
        let expected = [
            (0, None, vec![closed, shared, Load::Reads(64)]),
            (0, Some(ReadLevel::Local), vec![local]),
            (1, None, vec![closed]),
            (2, None, vec![closed, shared, local]),
        ];
        assert_eq!(visits.collect::<Vec<_>>(), expected);
    }
}
