//! Client of one database.

use std::marker::PhantomData;

use quorate::{Applied, Client, ErrorKind, ReadLevel, ReadOptions};
use serde::de::DeserializeOwned;

use crate::rules::Rules;
use crate::state::{STATE_QUERY, State, VERSION_QUERY};
use crate::statement::{Command, Work};
use crate::{Error, Output, RowsWatch, SqlError, Sqlite, Statement, Value};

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
    /// As [`Self::execute`]. A statement with a requirement gets the error kind `Version` until
    /// the log has switched its rules.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the write may still be applied, whole and at most once.
    pub async fn transaction(
        &self,
        statements: impl Into<Vec<Statement>>,
    ) -> Result<Applied<Vec<Output>>, Error> {
        self.send(Command::transaction(statements.into())?).await
    }

    pub(crate) async fn send(&self, command: Command) -> Result<Applied<Vec<Output>>, Error> {
        let version = match command.rules() {
            Rules::First => 0,
            later => later as u16,
        };
        successful(self.log.propose_since(version, command.encode()).await?)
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
        self.log.query(&checked(sql, params)?).await?.reply?.rows()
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
        successful(self.log.read(options, &checked(sql, params)?).await?)
    }

    /// Returns a watch on the rows of a query. The query runs again after each change of the
    /// database, so keep it short.
    pub fn watch<T: DeserializeOwned>(&self, sql: &str, params: Vec<Value>) -> RowsWatch<T> {
        RowsWatch {
            answers: checked(sql, params).map(|query| self.log.watch(&query)),
            row: PhantomData,
        }
    }

    /// Shrinks the database on all copies, as `VACUUM` does. Rows without an `INTEGER PRIMARY KEY`
    /// may get other row ids.
    ///
    /// Other calls wait meanwhile, and each host needs room for two more copies of the database.
    /// On Unix, the call fails with the kind `DiskFull` if no host has that room. If only some lack
    /// it, their copies halt until they get it.
    ///
    /// # Errors
    /// As [`Self::execute`]. The kind is `Version` until the log has switched its rules.
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn vacuum(&self) -> Result<(), Error> {
        self.vacuum_by(Rules::Second).await
    }

    pub(crate) async fn vacuum_by(&self, rules: Rules) -> Result<(), Error> {
        self.send(Command::Since(rules, Work::Vacuum))
            .await
            .map(drop)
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
    /// [`SqlError::Refused`] if the list differs from what was applied. A list that only lacks the
    /// latest migrations succeeds, because an older program has such a list. The last
    /// migration is also refused if the list would let each write of some kind fail.
    ///
    /// # Cancel safety
    /// A cancelled call may still apply the migration that it has sent. It is safe to repeat.
    pub async fn migrate(&self, migrations: &[&str]) -> Result<(), Error> {
        self.migrate_corrected(migrations, &[]).await
    }

    /// [Migrates](Self::migrate) with a list in which some migrations have been corrected, for
    /// example because they have failed on the data of some databases.
    ///
    /// `former` has the number of each such migration, from 1, and its former text. A database that
    /// has applied that text skips the corrected one. So both texts have to give the same schema,
    /// or a later migration has to even out the difference.
    ///
    /// ```no_run
    /// # async fn run(shop: quorate_sqlite::Database) -> Result<(), quorate_sqlite::Error> {
    /// let table = "CREATE TABLE users (email TEXT)";
    /// let index = "CREATE UNIQUE INDEX one_each ON users (email)";
    /// let clean = "DELETE FROM users
    ///     WHERE rowid NOT IN (SELECT min(rowid) FROM users GROUP BY email)";
    /// shop.migrate_corrected(&[table, &format!("{clean}; {index}")], &[(2, index)]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Self::migrate`]. [`SqlError::Invalid`] if the list has no migration with such a number.
    ///
    /// # Cancel safety
    /// As [`Self::migrate`].
    pub async fn migrate_corrected(
        &self,
        migrations: &[&str],
        former: &[(usize, &str)],
    ) -> Result<(), Error> {
        let numbers = 1..=migrations.len();
        if let Some((number, _)) = former.iter().find(|(number, _)| !numbers.contains(number)) {
            let why = format!("the list has no migration {number} to correct: count from 1");
            return Err(SqlError::Invalid(why).into());
        }
        let mut state = self.state().await?;
        if state.is_none() {
            self.await_switch().await?;
            state = self.state().await?;
        }
        while state.is_none() {
            let applied = self.applied().await?;
            // The log may have switched, and that count may be of another program's list.
            state = self.state().await?;
            let (None, Some(script)) = (&state, migrations.get(applied)) else {
                break;
            };
            let (number, script) = ((applied as u64 + 1).cast_signed(), (*script).to_owned());
            self.send(Command::Migration { number, script }).await?;
        }
        let Some(mut state) = state else {
            return Ok(());
        };
        loop {
            let hashes = state.hashes_of(migrations, former);
            let outcome = self.apply_missing(&state, migrations, &hashes).await;
            if !matches!(outcome, Err(Error::Sql(SqlError::Refused(_)))) {
                return outcome;
            }
            // An older program may just have applied a former text.
            state = self.state().await?.unwrap_or_default();
            if state.hashes_of(migrations, former) == hashes {
                return outcome;
            }
        }
    }

    /// Waits until a new log has the rules that are in force in its cluster, if these are later ones.
    async fn await_switch(&self) -> Result<(), Error> {
        let nothing = Work::Migration {
            earlier: Vec::new(),
            script: None,
        };
        match self.send(Command::Since(Rules::Second, nothing)).await {
            Err(Error::Log(error)) if error.kind() == ErrorKind::Version => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    /// Lets the database compare the `hashes` of the `migrations`, and run those that it lacks.
    async fn apply_missing(
        &self,
        state: &State,
        migrations: &[&str],
        hashes: &[u64],
    ) -> Result<(), Error> {
        if state.migrations.starts_with(hashes) && !state.has_foreign_version {
            return Ok(());
        }
        let step = |index: usize| {
            let earlier = hashes[..index].to_vec();
            match migrations.get(index).map(|script| (*script).to_owned()) {
                Some(script) if index + 1 == migrations.len() && state.rules >= Rules::Third => {
                    Command::Since(Rules::Third, Work::LastMigration { earlier, script })
                }
                script => Command::Since(Rules::Second, Work::Migration { earlier, script }),
            }
        };
        let applied = self.applied().await?;
        if applied >= migrations.len() {
            self.send(step(migrations.len())).await?;
        }
        for index in applied..migrations.len() {
            self.send(step(index)).await?;
        }
        Ok(())
    }

    /// Returns the number of applied migrations.
    async fn applied(&self) -> Result<usize, Error> {
        let version = self.read(ReadLevel::Linearizable, VERSION_QUERY, Vec::new());
        Ok(version.await?.reply.rows()?.pop().unwrap_or_default())
    }

    /// Returns `None` under the first rules.
    async fn state(&self) -> Result<Option<State>, Error> {
        let output = match self
            .read(ReadLevel::Linearizable, STATE_QUERY, Vec::new())
            .await
        {
            Err(Error::Sql(SqlError::Refused(_))) => return Ok(None),
            outcome => outcome?.reply,
        };
        let bytes: Vec<u8> = output.rows()?.pop().unwrap_or_default();
        // If it has a later format, the hosts compare the list instead.
        Ok(Some(State::decode(&bytes).unwrap_or_default()))
    }
}

fn checked(sql: &str, params: Vec<Value>) -> Result<Statement, SqlError> {
    let statement = Statement::new(sql, params);
    statement.check_params().map(|()| statement)
}

fn successful<T>(applied: Applied<Result<T, SqlError>>) -> Result<Applied<T>, Error> {
    Ok(Applied {
        position: applied.position,
        reply: applied.reply?,
    })
}
