//! Status, `INFO` and `WAIT` on a host with shards.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::time::Instant;

use super::info::{self, Keyspace};
use super::status::Status;
use crate::catalog::ShardId;
use crate::server::commands::answer::Answer;
use crate::server::connection::Connection;
use crate::server::shard::Member;
use crate::server::shared::lock;

/// Time and reason of the last failure of each log that does not run.
pub(crate) type Failures = Arc<Mutex<BTreeMap<ShardId, (Instant, String)>>>;

impl<M: Member> Connection<M> {
    /// Answers `QUORATE STATUS` for the log in use.
    pub(crate) async fn status(&mut self) -> Answer {
        let mut status = self.route.member.status().await;
        status.shard = self.route.id;
        super::map(status.fields())
    }

    /// Returns the answer to a command for a shard whose log is not open here.
    pub(crate) fn not_running(&self, id: ShardId) -> Answer {
        let failures = lock(&self.shared.failures);
        let why = failures.get(&id).map_or("see QUORATE SHARDS", |it| &it.1);
        // An error ends at its first line break.
        let why = why.replace(['\r', '\n'], " ");
        Answer::err(format_args!("shard {id} does not run on this host: {why}"))
    }

    /// Answers `INFO`.
    pub(crate) async fn info(&mut self, sections: &[Bytes]) -> Answer {
        let status = self.route.member.status().await;
        let mut keyspace = Keyspace::new();
        if info::is_wanted(sections, "keyspace") {
            keyspace = self.keyspace(&status).await;
        }
        info::info(
            sections,
            &status,
            &keyspace,
            &self.shared,
            self.is_cluster(),
        )
    }

    /// Counts the keys in the shards that this host serves.
    async fn keyspace(&mut self, first: &Status) -> Keyspace {
        let Some(map) = self.map.clone() else {
            return first.store.map(|store| (0, store)).into_iter().collect();
        };
        let mut keyspace = Keyspace::new();
        for (id, shard) in map.catalog.serving() {
            if let Some(route) = map.routes.get(&id).filter(|_| map.holds(shard))
                && let Some(store) = route.member.store().await
            {
                let sum = keyspace.entry(shard.data_set).or_default();
                sum.keys += store.keys;
                sum.expiring += store.expiring;
            }
        }
        keyspace
    }

    /// Answers `WAIT` with the number that holds for every shard of the selected data set.
    pub(crate) async fn acknowledged(&mut self) -> Answer {
        let first = self.route.member.status().await;
        let voters = first.node.configuration.voters().len();
        let shards = self.map.iter().flat_map(|map| map.shards(self.database));
        let counts = shards.map(|(id, shard)| match id {
            ShardId::FIRST => info::acknowledged(first.policy, voters),
            _ => info::acknowledged(shard.policy, shard.hosts.len()),
        });
        let count = counts.min();
        Answer::count(count.unwrap_or_else(|| info::acknowledged(first.policy, voters)))
    }
}
