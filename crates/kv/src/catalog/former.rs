//! Reader of a catalog in version 4 of the stored commands, which has no records of hosts and logs.
//!
//! Old directories hold such a catalog. Keepers follow this view of it until the takeover stores it.

use std::sync::Arc;

use quorate_core::Position;
use quorate_placement::{Catalog as Placement, Change as LogChange, ChangeState, Log};

use super::{Catalog, Change, ClusterCatalog, Shard, ShardId, State, sorted};

impl ClusterCatalog {
    /// Returns a catalog of version 4, with a view of its logs.
    pub fn inherit(catalog: Arc<Catalog>) -> Self {
        let mut placement = Placement::default();
        (placement.is_inherited, placement.is_managed) = (true, false);
        (placement.last_log, placement.last_change) =
            (catalog.last_shard.into(), catalog.last_change);
        let mut unfinished = catalog.open_changes().count() as u64;
        for (id, shard) in catalog.shards.iter().filter(|it| *it.0 != ShardId::FIRST) {
            let mut log = shard.as_log(*id);
            // It has taken no write before it had a leader.
            log.history = shard.leader.map(|_| Log::UNRECORDED);
            unfinished += u64::from(shard.leader.is_none());
            if log.is_in_memory() {
                // It may have begun again since, and then counts from zero.
                log.settled = Position::ZERO;
            }
            placement.logs.insert((*id).into(), Arc::new(log));
        }
        for (number, change) in &catalog.changes {
            placement
                .changes
                .insert(*number, Arc::new(change.of_logs()));
            let logs = [Some(change.shard), change.target].into_iter().flatten();
            for id in logs.filter(|_| change.is_open()) {
                if let Some(log) = placement.logs.get_mut(&id.into()).map(Arc::make_mut) {
                    log.change = Some(*number);
                    if change.target.is_none() {
                        log.wanted_hosts.clone_from(&change.goal.hosts);
                    }
                }
            }
        }
        // It rises whenever a shard is made or founded, and a change is opened or ended.
        let made = u64::from(catalog.last_shard.0) + u64::from(catalog.last_change);
        placement.serial = 1 + 2 * made - unfinished;
        Self::with(catalog, placement)
    }
}

impl Shard {
    /// Returns its log before the founding.
    pub(super) fn as_log(&self, id: ShardId) -> Log {
        let mut log = Log::default();
        (log.name, log.kind) = (
            format!("{}{id}", ClusterCatalog::LOG_PREFIX),
            ClusterCatalog::KIND.to_owned(),
        );
        (log.policy, log.copies) = (self.policy, self.hosts.len() as u8);
        (log.hosts, log.founders) = (self.hosts.clone(), self.hosts.clone());
        (log.leaving, log.placed, log.settled) = (self.leaving.clone(), self.placed, self.settled);
        log
    }
}

impl Change {
    fn of_logs(&self) -> LogChange {
        let mut change = LogChange::default();
        change.log = self.target.unwrap_or(self.shard).into();
        change.source = self.target.map(|_| self.shard.into());
        change.hosts = sorted(&self.goal.hosts);
        change.leader = self
            .goal
            .hosts
            .first()
            .copied()
            .filter(|_| self.target.is_none());
        change.why = "an operator has ordered it".into();
        change.state = match self.state.clone() {
            State::Waiting => ChangeState::Waiting,
            State::Running {
                host,
                percent,
                reports,
            } => ChangeState::Running {
                host,
                percent,
                reports,
            },
            State::Done => ChangeState::Done,
            State::Undone(why) => ChangeState::Undone(why),
        };
        change
    }
}
