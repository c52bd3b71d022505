//! Random commands on a running copy, and on one that is restored before each.

use quorate::{ApplyContext, ClusterMachine, Position, StateMachine, Timestamp};
use quorate_sqlite::{Output, Sqlite, Statement};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use crate::copies::{Copies, VACUUM, load};

const SCHEMA: &str = "
    CREATE TABLE t (id INTEGER PRIMARY KEY, a UNIQUE, day DEFAULT CURRENT_TIMESTAMP);
    CREATE INDEX by_day ON t (date(day));
    CREATE TABLE child (id REFERENCES t ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE notes (a, b);
    CREATE VIRTUAL TABLE words USING fts5(text, prefix = 2);
    CREATE VIRTUAL TABLE terms USING fts5vocab(words, row);
    CREATE VIRTUAL TABLE outside USING fts5(a, content = t, content_rowid = id);
    CREATE VIRTUAL TABLE boxes USING rtree(id, low, high);
    CREATE VIEW found AS SELECT rowid AS id, text FROM words('w1*');
    CREATE TRIGGER noted AFTER INSERT ON child BEGIN INSERT INTO words VALUES ('child'); END";

/// One statement in each line. Each `#` becomes a small number.
const STATEMENTS: &str = "\
    INSERT INTO t (a) VALUES (#), (random())
    REPLACE INTO t VALUES (#, pow(#, 0.3), date('now', '-# days'))
    INSERT OR ROLLBACK INTO t (id) VALUES (#)
    UPDATE t SET day = 'now' WHERE id = #
    DELETE FROM t WHERE id = #
    INSERT INTO child VALUES (#)
    INSERT INTO notes VALUES (changes(), last_insert_rowid())
    INSERT INTO notes SELECT id, sin(a) FROM t WHERE date(day) > date('now', '-9 days') AND a > 3
    DELETE FROM notes WHERE rowid % 3 = # % 3
    SELECT changes(), last_insert_rowid(), unixepoch('subsec')
    INSERT INTO words VALUES ('w# w# ' || hex(randomblob(#)))
    INSERT OR FAIL INTO words (rowid, text) VALUES (##, 'w#'), (#, 'w#')
    UPDATE words SET text = text || ' w#' WHERE words MATCH 'w#'
    DELETE FROM words WHERE rowid = #
    INSERT INTO words (words) VALUES ('optimize')
    INSERT INTO words (words, rank) VALUES ('pgsz', 32 + #), ('automerge', # % 4)
    INSERT INTO words (words, rank) VALUES ('secure-delete', # % 2)
    INSERT INTO notes SELECT words, 0 FROM words('*reads')
    SELECT words, highlight(words, 0, '[', ']') FROM words('w#')
    SELECT * FROM found JOIN boxes USING (id)
    SELECT missing FROM found, boxes
    SELECT * FROM terms LIMIT 3
    INSERT INTO outside (outside) VALUES ('rebuild')
    INSERT INTO outside (outside, rowid, a) VALUES ('delete', #, '#')
    SELECT * FROM outside('#')
    INSERT INTO boxes VALUES (#, #, 9 + #)
    INSERT INTO boxes SELECT NULL, id * 0.#, id + # FROM t LIMIT 40
    DELETE FROM boxes WHERE low > # AND high < #
    CREATE TRIGGER counted AFTER DELETE ON t BEGIN INSERT INTO notes VALUES (changes(), 1); END
    DROP TRIGGER IF EXISTS counted
    CREATE VIRTUAL TABLE IF NOT EXISTS more USING fts5(a, tokenize = trigram)
    DROP TABLE IF EXISTS more
    CREATE TEMP TABLE notes AS SELECT # AS a, # AS b
    PRAGMA defer_foreign_keys = ON
    ANALYZE
    COMMIT";

pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.next() as usize % end
    }

    fn statement(&mut self) -> String {
        let mut sql = STATEMENTS
            .lines()
            .nth(self.below(STATEMENTS.lines().count()))
            .unwrap()
            .to_owned();
        while sql.contains('#') {
            sql = sql.replacen('#', &self.below(20).to_string(), 1);
        }
        sql
    }
}

fn query(machine: &Sqlite, sql: &str) -> Output {
    machine
        .answer_query(Statement::new(sql, Vec::new()))
        .unwrap()
}

fn contents(machine: &Sqlite) -> Vec<Output> {
    let tables = query(
        machine,
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0",
    );
    let mut tables: Vec<String> = tables.rows().unwrap();
    tables.extend(
        [
            "sqlite_schema",
            "pragma_page_count",
            "(SELECT rowid FROM notes)",
        ]
        .map(String::from),
    );
    tables
        .iter()
        .map(|table| query(machine, &format!("SELECT * FROM {table}")))
        .collect()
}

/// `QUORATE_SEEDS` sets the number of seeds.
#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_running_and_a_restored_copy_agree_on_random_commands() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut rng = Rng(seed);
        let version = [3, 2, 4][seed as usize % 3];
        let mut copies = Copies::switched_to(version, SCHEMA);
        let mut hashes = vec![xxh3_64(SCHEMA.trim().as_bytes())];
        let mut failures = 0;
        for position in 2..200 {
            let sql: Vec<_> = (0..=rng.below(3)).map(|_| rng.statement()).collect();
            let statements: Vec<_> = sql
                .iter()
                .map(|sql| Statement::new(sql, Vec::new()))
                .collect();
            let next = copies.rows::<i64>("PRAGMA user_version")[0] + 1;
            let script = sql.join(";");
            let one_change = vec![(Some(1_u64), None::<()>)];
            let command = match rng.below(30) {
                0 => Ok(VACUUM.to_vec()),
                1..3 if version >= 3 => postcard::to_vec(&([2_u8, 2, 3], &hashes, &script)),
                1..5 => postcard::to_vec(&(1_u8, next, &script)),
                5..8 => postcard::to_vec(&([2_u8, 1, 0], statements, one_change)),
                _ => postcard::to_vec(&(0_u8, statements)),
            }
            .unwrap();
            let command = Sqlite::accept_command(command.into()).unwrap();
            let at = ApplyContext {
                position: Position(position),
                time: Timestamp(position * 50_000_001),
            };
            let running = &mut copies.running;
            let folder = TempDir::new().unwrap();
            let mut restored = load(running.snapshot(), folder.path());
            let before = contents(running);
            let reply = running.apply(at, &command);
            let place = format!("seed {seed}, command {position}: {sql:?}");
            assert_eq!(running.halted(), None, "{place}");
            assert_eq!(restored.apply(at, &command), reply, "{place}");
            assert_eq!(restored.digest(), running.digest(), "{place}");
            let after = contents(running);
            assert!(contents(&restored) == after, "{place}");
            assert!(reply.is_ok() || before == after, "{place}");
            if query(running, "PRAGMA user_version").rows::<i64>().unwrap() == [next] {
                hashes.push(xxh3_64(script.trim().as_bytes()));
            }
            failures += usize::from(reply.is_err());
        }
        assert!((20..140).contains(&failures), "{failures} have failed");
    }
}
