//! Scripts of several statements, as people write them and as `.dump` does.

use crate::rules::Rules;
use crate::statement::{Command, Work};
use crate::tokens::{starts_like, statements, tokens};
use crate::{Database, Error, Output, Statement};

/// Starts of the output of `.dump`, and of Python's `iterdump`.
const DUMP_HEADS: [&str; 2] = ["PRAGMA foreign_keys=OFF;", "BEGIN TRANSACTION; CREATE"];

impl Database {
    /// Runs all statements of a script, or none, and returns their results. `BEGIN` and `COMMIT`
    /// may stand around them.
    ///
    /// The output of `.dump` runs as a [migration](Self::migrate) does, but does not count as one,
    /// and has no results.
    ///
    /// # Errors
    /// As [`Self::execute`]. For a dump, the kind is `Version` until the log has switched its rules.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the write may still be applied, whole and at most once.
    pub async fn execute_script(&self, script: &str) -> Result<Vec<Output>, Error> {
        if DUMP_HEADS.iter().any(|head| starts_like(script, head)) {
            let dump = Command::Since(Rules::Fourth, Work::Dump(script.to_owned()));
            return Ok(self.send(dump).await?.reply);
        }
        let all: Vec<_> = statements(script).map(|(_, sql)| sql).collect();
        let inner = match &all[..] {
            [first, inner @ .., last]
                if is_bracket(first, &["begin"]) && is_bracket(last, &["commit", "end"]) =>
            {
                inner
            }
            all => all,
        };
        let inner = inner.iter().map(|sql| Statement::new(*sql, Vec::new()));
        Ok(self.transaction(inner.collect::<Vec<_>>()).await?.reply)
    }
}

/// Returns `true` if a statement only begins or ends a transaction, with one of these `keywords`.
pub(crate) fn is_bracket(sql: &str, keywords: &[&str]) -> bool {
    const KINDS: [&str; 5] = ["deferred", "immediate", "exclusive", "transaction", ";"];
    let mut words = tokens(sql);
    // After a forgotten semicolon, the next statement must not be skipped, too.
    words.next().is_some_and(|first| first.names(keywords)) && words.all(|word| word.names(&KINDS))
}
