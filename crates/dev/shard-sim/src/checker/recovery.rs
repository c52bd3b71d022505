//! State that a cluster has to reach after the faults.

use quorate_core::NodeId;
use quorate_kv::catalog::{ClusterCatalog, Shard, ShardId};
use quorate_placement::{CopyId, Log};

use crate::log::FIRST;
use crate::world::World;

impl World {
    /// Returns a goal that is not met, by the catalog or by the health at its leader.
    fn unmet_goal(&self, known: &ClusterCatalog) -> Option<String> {
        let (catalog, first) = (&known.catalog, &self.logs[&FIRST]);
        let Some(driver) = &self.hosts[&first.leader].driver else {
            return Some("the leader of the catalog has no keeper".into());
        };
        let health = driver.keeper.health();
        let needs = self.plan.goals.needs(known, &health);
        let has_policy = |shard: &Shard| {
            let wanted = self.checker.policies.get(&shard.data_set);
            wanted.is_none_or(|it| *it == shard.policy)
        };
        let is_empty = |host: &NodeId| {
            // The keys of plain clients stay on all hosts.
            let has_keys = known.shard(ShardId::FIRST).is_ok() && catalog.data_sets[&0].is_cluster;
            catalog.logs_of(*host).is_empty() && !first.head.members.votes(*host) && !has_keys
        };
        let is_placed =
            |log: &Log| log.hosts.len() == usize::from(log.copies) && log.wanted_hosts.is_empty();
        let is_met = !known.placement.is_inherited
            && first.head.members.members().len() == self.hosts.len()
            && known.policies.is_empty()
            && catalog.serving().all(|it| has_policy(it.1))
            && catalog.drained.iter().all(is_empty)
            && known.placement.all_logs().all(|it| is_placed(it.1));
        (!is_met || !health.is_settled() || !needs.is_empty())
            .then(|| format!("a goal is not met: {health}, {needs:?}, {known:?}"))
    }

    /// Returns a difference between the logs and the catalog, an open change, or a goal that is not met.
    pub(crate) fn disorder(&self) -> Option<String> {
        let known = self.catalog();
        let (catalog, exists) = (
            &known.catalog,
            self.logs[&FIRST].head.store.catalog().is_some(),
        );
        if let Some(change) = catalog.open_changes().next() {
            return Some(format!("{change:?} is open"));
        }
        let copy = |id: ShardId| CopyId::new(id.into(), known.log(id).map_or(0, |it| it.birth));
        for (id, shard) in catalog.shards.iter().map(|(id, it)| (copy(*id), it)) {
            let Some(leader) = self.leader(id) else {
                return Some(format!("shard {id} has no leader"));
            };
            let (head, is_first) = (&self.logs[&id].head, id == FIRST);
            let (store, own, members) = (&head.store, head.store.ownership(), &head.members);
            let keys = store
                .view()
                .entries()
                .filter(|it| own.owned.covers(it.0))
                .count();
            let has_hosts =
                members.voters() == shard.hosts && members.members().len() == shard.hosts.len();
            let problem = if own.owned != shard.slots || !own.frozen.is_empty() {
                "does not serve its slots"
            } else if own.purge_from.is_some() || store.dbsize() != keys as u64 {
                "has keys of other slots"
            } else if !is_first && (!has_hosts || !shard.leaving.is_empty()) {
                "is not on its hosts"
            } else if shard.leader != Some(leader) && exists {
                "has another leader"
            } else {
                continue;
            };
            return Some(format!(
                "shard {id} {problem}: {own:?}, voters {:?}, {shard:?}",
                members.voters()
            ));
        }
        for (id, host) in &self.hosts {
            let wanted: Vec<_> = catalog.logs_of(*id).into_iter().map(copy).collect();
            let routes = host.driver.iter().flat_map(|it| it.routes.values());
            if self.stored(*id) != wanted || !routes.eq(&wanted) {
                return Some(format!("host {id} has the logs {:?}", self.stored(*id)));
            }
        }
        self.unmet_goal(&known).filter(|_| exists)
    }
}
