//! Choice of the shard that executes the commands of a connection.

use std::sync::Arc;

use super::ShardState;
use super::evaluator::Evaluator;
use crate::server::config::ServerConfig;

/// Database that a client may choose with `SELECT`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Database(usize);

impl Database {
    const COUNT: usize = 1;

    /// Returns the database with this number, if there is one.
    pub(crate) fn numbered(number: i64) -> Option<Self> {
        let index = usize::try_from(number).ok()?;
        (index < Self::COUNT).then_some(Self(index))
    }
}

/// Everything that a connection needs to execute commands on one shard.
#[derive(Clone, Debug)]
pub(crate) struct Route<M> {
    pub(crate) member: M,
    pub(crate) state: Arc<ShardState>,
    pub(crate) evaluator: Arc<Evaluator>,
}

/// Shards of a server: one for each database. So all keys of a command are in one log.
#[derive(Debug)]
pub(crate) struct Router<M>([Route<M>; Database::COUNT]);

impl<M> Router<M> {
    pub(crate) fn new(member: M, config: &ServerConfig) -> Self {
        let state = Arc::new(ShardState::default());
        let evaluator = Arc::new(Evaluator::new(state.clone(), config.clone()));
        Self([Route {
            member,
            state,
            evaluator,
        }])
    }

    pub(crate) const fn route(&self, database: Database) -> &Route<M> {
        &self.0[database.0]
    }
}
