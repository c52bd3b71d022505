//! Comparison of each host's view with what happens to a write, at the end of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, SessionCall};
use quorate_kv::catalog::ShardId;
use quorate_placement::Availability;

use crate::log::Request;
use crate::rare::Rare;
use crate::world::{Sim, World, ms};

const LOOK_EVERY: Duration = ms(500);
/// Time in which the view has to notice a change: a copy misses its leader after 5 s, and clients
/// are told 2 s later.
const NOTICE_MAX: Duration = ms(9000);

/// Checks the views of a cluster that has recovered, and ends the run.
///
/// Everything serves then. So some runs get one more fault, which stays.
pub(crate) async fn check_views(sim: Sim) {
    let has_fault = inject_lasting_fault(&mut sim.world());
    let end = sim.world().now + NOTICE_MAX * u32::from(has_fault);
    let mut wrong_since = BTreeMap::new();
    loop {
        {
            let mut world = sim.world();
            let now = world.now;
            let former = std::mem::take(&mut wrong_since);
            for (probe, what) in mismatches(&mut world) {
                let since = former.get(&probe).copied().unwrap_or(now);
                wrong_since.insert(probe, since);
                if now >= since + NOTICE_MAX {
                    let invariant = "a shard serves exactly if a write succeeds (K5)";
                    world.fail(invariant, format_args!("{probe:?}: {what}"));
                }
            }
            if now >= end && wrong_since.is_empty() {
                world.checker.is_finished = true;
                return;
            }
        }
        sim.sleep(LOOK_EVERY).await;
    }
}

/// Sometimes divides the hosts into up to three sides, and returns `true` then.
fn inject_lasting_fault(world: &mut World) -> bool {
    if world.plan.is_calm || !world.rng.one_in(4) {
        return false;
    }
    for host in world.host_ids() {
        let side = world.pick(&[0, 0, 0, 1, 2]).unwrap_or_default();
        world.host(host).side = side;
        world.trace(format_args!("host {host} stays on side {side}"));
    }
    true
}

fn mismatches(world: &mut World) -> Vec<(Probe, String)> {
    let mut probes = Vec::new();
    for (&host, state) in &world.hosts {
        let known = state.driver.iter().flat_map(|driver| &driver.published);
        let shards = known.flat_map(|known| known.catalog.serving());
        probes.extend(shards.map(|(shard, _)| Probe { host, shard }));
    }
    let mismatch = |probe: Probe| Some((probe, probe.mismatch(world)?));
    probes.into_iter().filter_map(mismatch).collect()
}

/// Client that asks one host to write to one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Probe {
    host: NodeId,
    shard: ShardId,
}

impl Probe {
    /// Returns the verdicts of the view, if a write disproves one of them.
    fn mismatch(self, world: &mut World) -> Option<String> {
        let driver = world.hosts[&self.host].driver.as_ref()?;
        let health = driver.keeper.view();
        let serves = health.log_with_id(self.shard.into())?.serves;
        let availability = driver.service.availability(self.shard.into()).clone();
        let is_down = matches!(availability, Availability::Down(_));
        let succeeds = if is_down {
            // No host that this one can know of must take the write.
            let mut hosts = world.host_ids().into_iter();
            hosts.any(|other| !world.is_cut(self.host, other) && self.write(world, other))
        } else {
            let target = world.follow_view(self.host, self.shard);
            target.is_some_and(|host| self.write(world, host))
        };
        world.mark(Rare::Down, is_down && !succeeds);
        (serves != succeeds || is_down == succeeds)
            .then(|| format!("serves {serves}, succeeds {succeeds}, {availability:?}, {health}"))
    }

    /// Returns `true` if a host acknowledges a write. It opens a session, which changes no key.
    fn write(self, world: &mut World, host: NodeId) -> bool {
        let id = Bytes::copy_from_slice(&world.rng.next().to_le_bytes());
        let request = Request::Session(SessionCall::open(LOOK_EVERY), id);
        let log = world.route(host, self.shard);
        log.is_some_and(|log| world.submit(log, host, &request).is_some())
    }
}
