//! Copies that restart between any two commands, under limits so low that many commands reach them.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::Bytes;
use quorate::{
    ApplyContext, DiskMachine, LogContext, Position, SnapshotSource, StateMachine, Timestamp,
};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::Limits;
use crate::checksums::DatabaseChecksums;
use crate::guard::Budget;
use crate::machine::DATABASE;
use crate::rules::Rules;
use crate::state::State;
use crate::statement::{Command, Work};
use crate::{Output, SqlError, Sqlite, Statement};

const LOW_LIMITS: Limits = Limits {
    steps: 30_000,
    growth: 100_000,
};

/// Settings that SQLite keeps in the header of a file, and that an import so brings along.
const SETTINGS: [&str; 8] = [
    "",
    "PRAGMA auto_vacuum = FULL",
    "PRAGMA auto_vacuum = INCREMENTAL",
    "PRAGMA page_size = 1024; PRAGMA auto_vacuum = FULL",
    "PRAGMA page_size = 65536",
    "PRAGMA encoding = 'UTF-16le'; PRAGMA auto_vacuum = FULL",
    "PRAGMA encoding = 'UTF-16be'; PRAGMA application_id = 7",
    "PRAGMA default_cache_size = 5; PRAGMA journal_mode = WAL",
];

const SCHEMA: &str = "
    CREATE TABLE t (id INTEGER PRIMARY KEY, a);
    CREATE TABLE numbers (n UNIQUE);
    CREATE VIEW counted AS WITH c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n FROM c;
    INSERT INTO t (a) VALUES (zeroblob(200000))";

/// Each `#` becomes a digit.
const STATEMENTS: [&str; 10] = [
    "INSERT INTO t (a) VALUES (zeroblob(#####))",
    "INSERT INTO t (a) VALUES (zeroblob(1#####))",
    "INSERT INTO t (a) VALUES (zeroblob(10#####))",
    "DELETE FROM t WHERE id % 2 = # % 2",
    "DELETE FROM t",
    "SELECT sum(n) FROM (SELECT n FROM counted LIMIT 1###)",
    "SELECT sum(n) FROM (SELECT n FROM counted LIMIT #####)",
    "REPLACE INTO numbers SELECT n * # FROM counted LIMIT ###",
    "UPDATE numbers SET n = n + # WHERE n % 3 = 0",
    "ANALYZE",
];

struct Copy {
    machine: Sqlite,
    folder: TempDir,
}

impl Copy {
    fn new(mut machine: Sqlite, folder: TempDir) -> Self {
        machine.writer.limits = LOW_LIMITS;
        Self { machine, folder }
    }

    fn imported(settings: &str, rules: Rules) -> Self {
        let folder = TempDir::new().unwrap();
        let file = folder.path().join(DATABASE);
        rusqlite::Connection::open(&file)
            .unwrap()
            .execute_batch(&format!("PRAGMA synchronous = OFF; {settings}; {SCHEMA}"))
            .unwrap();
        let state = State {
            rules,
            ..State::default()
        };
        let checksums = DatabaseChecksums::of_file(&file).unwrap();
        let machine = Sqlite::in_folder(folder.path(), state, checksums).unwrap();
        let mut this = Self::new(machine, folder);
        this.apply(&transaction("SELECT 1")).unwrap();
        this
    }

    fn snapshot(&self) -> Vec<Bytes> {
        let mut snapshot = self.machine.snapshot();
        std::iter::from_fn(|| snapshot.next_chunk(1 << 20)).collect()
    }

    fn loaded(chunks: Vec<Bytes>) -> Self {
        let folder = TempDir::new().unwrap();
        let log = LogContext::new("test");
        let machine = Sqlite::load(&log, folder.path(), &mut chunks.into_iter());
        Self::new(machine.unwrap(), folder)
    }

    fn reopened(self) -> Self {
        self.machine.close().unwrap();
        let machine = Sqlite::open(&LogContext::new("test"), self.folder.path());
        Self::new(machine.unwrap(), self.folder)
    }

    fn apply(&mut self, command: &Command) -> Result<Vec<Output>, SqlError> {
        let at = ApplyContext {
            position: Position(1),
            time: Timestamp(1),
        };
        let reply = self.machine.apply(at, &command.encode());
        assert_eq!(self.machine.halted(), None);
        reply
    }

    /// Returns the steps that the last transaction has left, unless it has ended its connection.
    fn steps_left(&self) -> Option<u64> {
        match self.machine.writer.connection.guard.notes().budget {
            Some(Budget::Write { steps, .. }) => Some(steps),
            _ => None,
        }
    }

    fn migration(&self, script: &str) -> Command {
        let applied = self.machine.writer.connection.own("PRAGMA user_version");
        Command::Migration {
            number: applied.unwrap() + 1,
            script: script.to_owned(),
        }
    }
}

fn transaction(sql: &str) -> Command {
    Command::Transaction(vec![Statement::new(sql, Vec::new())])
}

/// Returns the number of commands that have exceeded a limit.
fn compare_copies(settings: &str, rules: Rules, mut seed: u64) -> usize {
    let mut below = |end: usize| {
        seed = xxh3_64(&seed.to_le_bytes());
        seed as usize % end
    };
    let mut running = Copy::imported(settings, rules);
    let mut reopened = Copy::imported(settings, rules);
    let mut exceeded = 0;
    for _ in 0..12 {
        let mut sql = STATEMENTS[below(STATEMENTS.len())].to_owned();
        while sql.contains('#') {
            sql = sql.replacen('#', &below(10).to_string(), 1);
        }
        let command = match below(10) {
            0 => Command::Since(Rules::Second, Work::Vacuum),
            1..5 => running.migration(&sql),
            _ => transaction(&sql),
        };
        let mut restored = Copy::loaded(running.snapshot());
        reopened = reopened.reopened();
        let counted_bytes = running.machine.writer.counted_bytes();
        let reply = running.apply(&command);
        for copy in [&mut restored, &mut reopened] {
            let place = format!("{rules:?}, {settings:?}: {sql}");
            // If these two agree, the copies also agree on a command that is exactly at a limit.
            assert_eq!(
                copy.machine.writer.counted_bytes(),
                counted_bytes,
                "{place}"
            );
            assert_eq!(copy.apply(&command), reply, "{place}");
            assert_eq!(copy.steps_left(), running.steps_left(), "{place}");
            assert_eq!(copy.machine.digest(), running.machine.digest(), "{place}");
        }
        exceeded += usize::from(matches!(reply, Err(SqlError::Limit(_))));
    }
    exceeded
}

/// `QUORATE_SEEDS` sets the number of seeds.
#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn restarts_change_no_result_near_the_limits_with_any_setting() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(1, |seeds| seeds.parse().unwrap());
    let mut exceeded = 0;
    for seed in 0..seeds {
        for (number, settings) in (0..).zip(SETTINGS) {
            for rules in [Rules::Second, Rules::Third, Rules::Fourth] {
                exceeded += compare_copies(settings, rules, seed * 100 + number);
            }
        }
    }
    assert!(exceeded > 10, "only {exceeded} have reached a limit");
}

/// Needs more steps than the shrunk file allows, and fewer than the file allowed before.
const LONG_MIGRATION: &str = "SELECT sum(n) FROM (SELECT n FROM counted LIMIT 5000)";

fn shrunk(rules: Rules) -> Copy {
    let mut copy = Copy::imported("PRAGMA auto_vacuum = FULL", rules);
    copy.apply(&transaction("DELETE FROM t")).unwrap();
    copy
}

#[test]
fn a_migration_behind_a_shrinking_commit_has_one_result() {
    let mut switched = shrunk(Rules::Second);
    switched.machine.writer.switch(Rules::Third).unwrap();
    for (running, succeeds) in [
        (shrunk(Rules::First), true),
        (shrunk(Rules::Second), true),
        (shrunk(Rules::Third), false),
        (switched, false),
    ] {
        let migration = running.migration(LONG_MIGRATION);
        let restored = Copy::loaded(running.snapshot());
        let reopened = Copy::loaded(running.snapshot()).reopened();
        for mut copy in [running, restored, reopened] {
            assert_eq!(copy.apply(&migration).is_ok(), succeeds);
        }
    }
}

#[test]
fn an_acknowledged_migration_succeeds_behind_a_snapshot_without_the_size() {
    let running = shrunk(Rules::Second);
    let mut chunks = running.snapshot();
    // Version 0.1.4 ends the head before the size, which is 53 pages.
    let head = &mut chunks[0];
    assert_eq!(head.split_off(head.len() - 3)[..], [0x80, 0xa0, 0x0d]);
    let mut restored = Copy::loaded(chunks);
    restored.apply(&running.migration(LONG_MIGRATION)).unwrap();
    // From the first commit on, the limits are exact again.
    let reply = restored.apply(&restored.migration(LONG_MIGRATION));
    assert!(matches!(reply, Err(SqlError::Limit(_))), "{reply:?}");
}

#[test]
fn a_refusal_after_a_clean_stop_without_the_size_is_repeated() {
    let mut stopped = shrunk(Rules::Second);
    stopped.machine.writer.state.bytes_before_commit = None;
    let reopened = stopped.reopened();
    let restored = Copy::loaded(reopened.snapshot());
    for mut copy in [reopened, restored] {
        let reply = copy.apply(&copy.migration(LONG_MIGRATION));
        assert!(matches!(reply, Err(SqlError::Limit(_))), "{reply:?}");
    }
}
