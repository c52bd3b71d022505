//! Transactions that read, decide and write, without anything that stays open on a host.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::{Applied, ReadLevel};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::guard::lock;
use crate::statement::PLAN_AS_WRITE;
use crate::{Database, Error, Output, SqlError, Statement, Value};

const ATTEMPTS_MAX: u32 = 50;
/// Longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Queries of one attempt of [`Database::transact`], which requires that their rows stay the same.
#[derive(Clone, Debug)]
pub struct Reads {
    database: Database,
    checks: Arc<Mutex<Vec<Statement>>>,
}

impl Reads {
    /// Runs a linearizable query, and returns its [rows](Output::rows).
    ///
    /// The query runs again within the write, under the rules and limits of a write. So its rows
    /// must not depend on `random()` or on the exact time.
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
        // Another plan could give the same rows in another order, in each attempt.
        let marked = format!("{PLAN_AS_WRITE}{sql}");
        let output = self
            .database
            .read(ReadLevel::Linearizable, &marked, params.clone())
            .await?
            .reply;
        lock(&self.checks).push(Statement::new(sql, params).require_rows(&output));
        output.rows()
    }
}

impl Database {
    /// Calls `decide`, which reads and returns statements. Runs those as one transaction if all
    /// that it has read is still the same. Otherwise, it pauses and calls `decide` again.
    ///
    /// ```no_run
    /// # use quorate_sqlite::{Database, Error, Statement, params};
    /// # async fn run(shop: Database) -> Result<(), Error> {
    /// shop.transact(|reads| async move {
    ///     let free: Vec<i64> = reads.query("SELECT id FROM seats WHERE free LIMIT 1", params![]).await?;
    ///     let take = |id| Statement::new("UPDATE seats SET free = 0 WHERE id = ?", params![id]);
    ///     Ok::<_, Error>(free.into_iter().map(take).collect())
    /// })
    /// .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Two reads of one attempt may see different states. Neither the statements nor the error of
    /// such an attempt count, but `decide` should not panic over it, and have no other effects.
    ///
    /// # Errors
    /// That of `decide`, or as [`Self::transaction`]. After 50 attempts, [`SqlError::Conflict`]
    /// with the index of the read whose rows have changed.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the write may still be applied, whole and at most once.
    pub async fn transact<F, E>(
        &self,
        mut decide: impl FnMut(Reads) -> F,
    ) -> Result<Applied<Vec<Output>>, E>
    where
        F: Future<Output = Result<Vec<Statement>, E>>,
        E: From<Error>,
    {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let began = Instant::now();
            let reads = Reads {
                database: self.clone(),
                checks: Arc::default(),
            };
            let decision = decide(reads.clone()).await;
            let mut statements = std::mem::take(&mut *lock(&reads.checks));
            let checks = statements.len();
            let refusal = match decision {
                Ok(writes) => {
                    statements.extend(writes);
                    None
                }
                Err(refusal) if checks <= 1 => return Err(refusal),
                // It may rest on rows that never existed at the same time.
                Err(refusal) => Some(refusal),
            };
            let mut error = match self.transaction(statements).await {
                Ok(mut applied) => {
                    applied.reply.drain(..checks);
                    return refusal.map_or(Ok(applied), Err);
                }
                Err(error) => error,
            };
            if let Error::Sql(SqlError::Conflict { index } | SqlError::Changes { index, .. }) =
                &mut error
            {
                if *index >= checks {
                    *index -= checks;
                } else if attempts < ATTEMPTS_MAX {
                    sleep(pause(began.elapsed(), attempts)).await;
                    continue;
                }
            }
            return Err(error.into());
        }
    }
}

/// Returns a random pause that grows with the attempts, so that rivals get out of step.
fn pause(last_attempt: Duration, attempts: u32) -> Duration {
    let longest = last_attempt
        .saturating_mul(attempts * attempts)
        .min(PAUSE_MAX);
    longest / 256 * u32::from(quorate::random() as u8)
}
