//! Random SQL for all code that reads SQL itself, with SQLite's own parser as the judge.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{Batch, Connection};
use xxhash_rust::xxh3::xxh3_64;

use super::{arguments_of, statements, tokens};
use crate::migration::Step;
use crate::rules::Rules;
use crate::stack::Stack;
use crate::state::hash_plain_text;
use crate::{Statement, Value, schema};

/// Texts that may stand between two tokens.
const GAPS: [&str; 9] = [
    " ",
    " ",
    "\t\r\n",
    " \u{feff}",
    "\x0c",
    "/* ; ' :c */",
    "/***/",
    "-- ; \" ?\n",
    "--\n",
];
const VALUES: [&str; 15] = [
    "1",
    "1.e+2",
    "'a;''b'",
    "'--'",
    "'/* :c'",
    "'ä\n'",
    "x'3b'",
    "\"a;\"\"\"",
    "1 AS [;']",
    "1 AS `;``?`",
    "1 AS a$b",
    ":a",
    "@a",
    "$ä_1",
    "CASE WHEN 1 THEN 2 END",
];
/// Each `#` becomes a value, and each space a gap.
const STATEMENTS: [&str; 5] = [
    "SELECT # , # , # ;",
    "SELECT # ; ;",
    "INSERT INTO t SELECT # ;",
    "CREATE TRIGGER g INSERT ON t BEGIN SELECT # ; SELECT # ; END ;",
    "CREATE TEMP TRIGGER [end] DELETE ON t BEGIN SELECT # ; end ;",
];
/// Pieces that break SQL, or that our code looks for.
const NOISE: [&str; 24] = [
    "'", "\"", "`", "[", "]", "(", ")", ";", "/*", "*/", "--", "?", "?9", ":", "$", "\0", "🦀",
    "\u{a0}", "END", " LIKE ", "changes(", "PRAGMA ", " USING ", " AS(",
];

struct Rng(u64);

impl Rng {
    fn below(&mut self, end: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0 as usize % end
    }

    fn pick<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[self.below(all.len())]
    }

    fn script(&mut self) -> String {
        let mut script = String::new();
        for _ in 0..=self.below(3) {
            for word in self.pick(&STATEMENTS).split(' ') {
                script += if word == "#" {
                    self.pick(&VALUES)
                } else {
                    word
                };
                script += self.pick(&GAPS);
            }
        }
        script
    }

    fn damage(&mut self, script: &str) -> String {
        let mut letters: Vec<_> = script.chars().collect();
        for _ in 0..=self.below(3) {
            let start = self.below(letters.len());
            let end = letters.len().min(start + self.below(20));
            letters.splice(start..end, self.pick(&NOISE).chars());
        }
        letters.into_iter().collect()
    }
}

/// `QUORATE_SEEDS` sets the number of seeds.
fn seeds() -> impl Iterator<Item = Rng> {
    let count = std::env::var("QUORATE_SEEDS").map_or(1000, |seeds| seeds.parse().unwrap());
    (0..count).map(Rng)
}

/// Returns the names of the parameters of each statement that SQLite finds.
fn parse(plain: &Connection, script: &str) -> rusqlite::Result<Vec<Vec<String>>> {
    let names = |statement: rusqlite::Statement<'_>| {
        let name = |number| statement.parameter_name(number).unwrap_or("?").to_owned();
        Ok((1..=statement.parameter_count()).map(name).collect())
    };
    Batch::new(plain, script).map(names).collect()
}

#[test]
fn statements_and_parameters_are_those_that_sqlite_finds() {
    let plain = Connection::open_in_memory().unwrap();
    plain.execute_batch("CREATE TABLE t (a)").unwrap();
    let mut compared = 0;
    for mut rng in seeds() {
        let whole = rng.script();
        for script in [rng.damage(&whole), whole] {
            // A write refuses a NUL before it splits anything.
            let expected = parse(&plain, &script).ok();
            let Some(expected) = expected.filter(|_| !script.contains('\0')) else {
                continue;
            };
            let split: Vec<_> = statements(&script).map(|(_, sql)| sql).collect();
            assert_eq!(split.len(), expected.len(), "{script:?}");
            for (sql, names) in split.into_iter().zip(expected) {
                assert_eq!(parse(&plain, sql).unwrap(), [&names[..]], "{script:?}");
                let named = names.iter().rev().map(|name| Value::named(name, name));
                let statement = Statement::new(sql, named.collect());
                // It may refuse odd names, but never gives a parameter the value of another.
                if statement.check_params().is_ok() {
                    let in_order: Vec<_> = names.iter().map(Value::from).collect();
                    assert_eq!(statement.params, in_order, "{sql:?}");
                    compared += usize::from(names.len() > 1);
                }
            }
        }
    }
    assert!(compared > 10, "{compared}");
}

#[test]
fn broken_sql_is_read_without_a_panic() {
    let dump = include_str!("../../tests/all/dump.sql");
    for mut rng in seeds() {
        let whole = match rng.below(4) {
            0 => rng.pick(&dump.lines().collect::<Vec<_>>()).to_owned(),
            _ => rng.script(),
        };
        let script = rng.damage(&whole);
        let mut end = 0;
        for token in tokens(&script) {
            assert!(token.start >= end && script[token.start..].starts_with(token.text));
            end = token.start + token.text.len();
        }
        for (offset, sql) in statements(&script) {
            assert!(script[offset..].starts_with(sql));
            Step::of(sql, 1, Rules::LATEST);
        }
        assert!(arguments_of(&script, &["as"]).all(|list| script.contains(list)));
        assert_eq!(
            hash_plain_text(&format!("\u{feff}{script}")),
            hash_plain_text(&script)
        );
        Stack::of(&script);
        schema::module_of(&script);
        schema::calls_changes(&script);
        for values in [vec![Value::named("a", 1)], vec![Value::Null; 2]] {
            Statement::new(&script, values).needs_plan_of_write();
        }
    }
}
