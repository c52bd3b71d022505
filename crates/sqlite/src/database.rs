//! Client of one database.

use quorate::{Applied, Client, ReadLevel, ReadOptions};
use serde::de::DeserializeOwned;

use crate::statement::Command;
use crate::{Error, Output, SqlError, Sqlite, Statement, Value};

/// Client of one replicated database. Clones are cheap.
///
/// Each write is one transaction, and is applied exactly once, also if hosts fail meanwhile.
#[derive(Clone, Debug)]
pub struct Database {
    log: Client<Sqlite>,
}

impl Database {
    /// Returns the database in a log, which a `Cluster` or a `ClusterClient` has found.
    pub const fn new(log: Client<Sqlite>) -> Self {
        Self { log }
    }

    /// Runs one statement that may write.
    ///
    /// # Errors
    /// [`Error::Sql`] or [`Error::Log`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the write may still be applied, whole and at most once.
    pub async fn execute(&self, sql: &str, params: Vec<Value>) -> Result<Output, Error> {
        let mut applied = self.transaction([Statement::new(sql, params)]).await?;
        Ok(applied.reply.pop().unwrap_or_default())
    }

    /// Runs statements in order, all or none. Returns the result of each, and the log index of the
    /// transaction, which [`ReadLevel::after`] takes.
    ///
    /// # Errors
    /// As [`Self::execute`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the write may still be applied, whole and at most once.
    pub async fn transaction(
        &self,
        statements: impl Into<Vec<Statement>>,
    ) -> Result<Applied<Vec<Output>>, Error> {
        let command = Command::Transaction(statements.into());
        successful(self.log.propose(command.encode()).await?)
    }

    /// Runs a statement that only reads, at the read level of the log's policy, and returns its
    /// [rows](Output::rows).
    ///
    /// # Errors
    /// [`Error`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn query<T: DeserializeOwned>(
        &self,
        sql: &str,
        params: Vec<Value>,
    ) -> Result<Vec<T>, Error> {
        self.log
            .query(&Statement::new(sql, params))
            .await?
            .reply?
            .rows()
    }

    /// Runs such a statement at a [`ReadLevel`] of its own. Also returns the log index that it has read.
    ///
    /// # Errors
    /// As [`Self::execute`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn read(
        &self,
        options: impl Into<ReadOptions>,
        sql: &str,
        params: Vec<Value>,
    ) -> Result<Applied<Output>, Error> {
        successful(self.log.read(options, &Statement::new(sql, params)).await?)
    }

    /// Applies those of the `migrations` that the database lacks. Any number of programs may do so at
    /// once, and each migration runs once.
    ///
    /// The first has the number 1, and `PRAGMA user_version` holds that of the last one applied. So
    /// only add to the end of the list. A migration is one transaction, and may have several
    /// statements. Foreign keys are checked at its end, and their actions do not run, so that it can
    /// rebuild a table.
    ///
    /// # Errors
    /// As [`Self::execute`]. The migrations before the one that has failed stay applied.
    ///
    /// # Cancel safety
    /// A cancelled call may still apply the migration that it has sent. It is safe to repeat.
    pub async fn migrate(&self, migrations: &[&str]) -> Result<(), Error> {
        let version = self.read(ReadLevel::Linearizable, "PRAGMA user_version", Vec::new());
        let applied = version
            .await?
            .reply
            .rows::<usize>()?
            .pop()
            .unwrap_or_default();
        for (number, script) in (1..).zip(migrations).skip(applied) {
            let script = (*script).to_owned();
            let command = Command::Migration { number, script };
            self.log.propose(command.encode()).await?.reply?;
        }
        Ok(())
    }
}

fn successful<T>(applied: Applied<Result<T, SqlError>>) -> Result<Applied<T>, Error> {
    Ok(Applied {
        position: applied.position,
        reply: applied.reply?,
    })
}
