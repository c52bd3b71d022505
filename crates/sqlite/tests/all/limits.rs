//! Statements at SQLite's own limits, and beyond them. None may end the process or halt a copy.

use quorate::{ClusterMachine, StateMachine};
use quorate_sqlite::{SqlError, Statement, Value, params};

use crate::copies::{Copies, command};

#[test]
fn the_longest_pattern_fits_the_stack_wherever_it_is_matched() {
    let text = "a".repeat(25_000);
    let pattern = "%a".repeat(25_000);
    let mut copies = Copies::switched("");
    for sql in [
        "SELECT ?1 LIKE ?2",
        "SELECT ?1 /* */ like '' || ?2",
        "SELECT ?1 LIKE '' COLLATE nocase || ?2",
        "SELECT ?1 LIKE '{\"a\": \"\"}' ->> 'a' || ?2",
        "SELECT \"LIKE\"(?2, ?1)",
        "SELECT ?1 GLOB replace(?2, '%', '*')",
    ] {
        let query = Statement::new(sql, params![&text, &pattern]);
        let written = copies.execute_with(sql, params![&text, &pattern]);
        for output in [written, copies.running.answer_query(query)] {
            assert_eq!(output.unwrap().values, [params![1]], "{sql}");
        }
    }
    for schema in [
        "CREATE TABLE t (a, b, CHECK (a LIKE b))",
        "CREATE TABLE t (a, b, c AS (a LIKE b))",
        "CREATE TABLE t (a, b); CREATE INDEX i ON t (a) WHERE a LIKE b",
        "CREATE TABLE t (a, b); CREATE TRIGGER g INSERT ON t BEGIN SELECT new.a LIKE new.b; END",
    ] {
        let insert = "INSERT INTO t (a, b) VALUES (?, ?)";
        let output = Copies::switched(schema).execute_with(insert, params![&text, &pattern]);
        assert_eq!(output.unwrap().changes, 1);
    }
    let spelled_out = copies.execute_with(&format!("SELECT ? LIKE '{pattern}'"), params![&text]);
    assert_eq!(spelled_out.unwrap().values, [params![1]]);
}

#[test]
fn a_value_that_sqlite_never_allocates_exceeds_a_limit() {
    // It would have 3.2 GB. SQLite adds up the lengths before it allocates any.
    let value = format!("concat({})", ["zeroblob(16000000)"; 200].join(","));
    for mut copies in [
        Copies::with("CREATE TABLE t (a)"),
        Copies::switched("CREATE TABLE t (a)"),
    ] {
        let insert = format!("INSERT INTO t VALUES ({value})");
        let reply = copies.apply(&command(&["INSERT INTO t VALUES (1)", &insert]));
        assert!(matches!(reply, Err(SqlError::Limit(_))), "{reply:?}");
        let answer = copies.query(&format!("SELECT {value}"));
        assert!(matches!(answer, Err(SqlError::Limit(_))), "{answer:?}");
        assert_eq!(copies.rows::<i64>("SELECT count(*) FROM t"), [0]);
    }
}

#[test]
fn a_table_that_sqlite_cannot_read_back_is_an_error_of_its_statement() {
    let mut copies = Copies::imported("CREATE TABLE t (a)").unwrap();
    // SQLite stores this as `CREATE TABLE if (a)`.
    let create = "CREATE TABLE IF NOT EXISTS if (a)";
    for error in [
        copies.execute(create).unwrap_err(),
        copies.migrate(1, create).unwrap_err(),
    ] {
        assert!(error.to_string().contains("malformed database"), "{error}");
    }
    copies.execute("INSERT INTO t VALUES (1)").unwrap();
}

fn nested(open: &str, core: &str, close: &str, depth: usize) -> String {
    [&open.repeat(depth), core, &close.repeat(depth)].concat()
}

/// Returns arrays within arrays in SQLite's binary JSON, which no parser has limited.
fn nested_jsonb(depth: u32) -> Vec<u8> {
    let header = |inner: u32| [&[0xeb][..], &(inner * 5).to_be_bytes()].concat();
    (0..depth).rev().flat_map(header).collect()
}

/// Returns statements whose parameters nest `depth` levels deep.
fn with_deep_values(depth: usize) -> Vec<(String, Vec<Value>)> {
    let array = Value::from(nested("[", "", "]", depth));
    let object = Value::from(nested("{\"a\":", "1", "}", depth));
    let binary = Value::from(nested_jsonb(depth as u32));
    let mut all = Vec::new();
    for call in [
        "length(json(?1))",
        "length(jsonb(?1))",
        "length(json_pretty(?1, ''))",
        "json_valid(?1, 15)",
        "json_error_position(?1)",
        "length(json_patch(?1, ?1))",
        "length(json_array(?1, ?1 -> '$'))",
        "count(*) FROM json_tree(?1)",
    ] {
        for json in [&array, &object, &binary] {
            all.push((format!("SELECT {call}"), params![json]));
        }
    }
    for step in [".a", "[0]"] {
        let path = format!("${}", step.repeat(depth));
        for json in [&array, &object, &binary, &"{}".into()] {
            let sql = "SELECT length(json_set(?1, ?2, 1)), json_type(?1, ?2)";
            all.push((sql.to_owned(), params![json, &path]));
        }
    }
    for search in [
        nested("(", "a", ")", depth),
        nested("a NOT ", "b", "", depth),
        nested("a OR b AND ", "c", "", depth.min(2000)),
        nested("a + ", "b", "", depth.min(2000)),
        nested("text : (", "a", ")", depth),
    ] {
        all.push(("SELECT count(*) FROM words(?)".to_owned(), params![search]));
    }
    all
}

/// Returns SQL that nests or repeats something `count` times.
fn with_long_sql(count: usize) -> Vec<String> {
    let list = |item: &str| vec![item; count].join(",");
    let columns: Vec<_> = (0..count).map(|number| format!("c{number}")).collect();
    let columns = columns.join(",");
    vec![
        format!("SELECT {}", nested("(", "1", ")", count)),
        format!("SELECT {}", nested("abs(", "1", ")", count)),
        format!("SELECT {}", nested("NOT ", "1", "", count)),
        format!("SELECT {}", nested("", "1", " COLLATE nocase", count)),
        format!("SELECT {}", nested("(SELECT ", "1", ")", count)),
        format!("SELECT {}", nested("CASE WHEN 1 THEN ", "1", " END", count)),
        format!(
            "SELECT a FROM t WHERE {}",
            nested("a=1 OR ", "0", "", count)
        ),
        nested("SELECT * FROM (", "SELECT 1", ")", count),
        nested("SELECT 1 UNION ", "SELECT 1", "", count),
        format!("SELECT {}", list("1")),
        format!("SELECT length(char({}))", list("65")),
        format!("SELECT count(*) FROM {}", list("t")),
        format!("SELECT count(*) FROM (VALUES {})", list("(1)")),
        format!("SELECT a FROM t ORDER BY {}", list("a")),
        format!("SELECT ?{count}"),
        format!("CREATE TABLE wide{count} ({columns})"),
        format!("CREATE VIRTUAL TABLE text{count} USING fts5({columns})"),
        format!("CREATE VIRTUAL TABLE box{count} USING rtree({columns})"),
    ]
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn each_limit_of_sqlite_gives_a_result_or_the_same_error() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (a); CREATE VIRTUAL TABLE words USING fts5(text);
         INSERT INTO words VALUES ('a b c')",
    );
    let mut statements = Vec::new();
    // Just within the limits of FTS5 and of `UNION`, just within most others, and beyond all.
    for (depth, count) in [(255, 499), (998, 998), (20_000, 3000)] {
        statements.extend(with_deep_values(depth));
        statements.extend(with_long_sql(count).into_iter().map(|sql| (sql, params![])));
    }
    for call in [
        "zeroblob(16777217)",
        "hex(zeroblob(9000000))",
        "printf('%.*c', 2147483647, 'a')",
        "printf('%2147483647d', 1)",
        "replace(hex(zeroblob(9000)), '0', hex(zeroblob(9000)))",
        "'a' LIKE hex(zeroblob(25001))",
    ] {
        statements.push((format!("SELECT length({call})"), params![]));
    }
    let mut failures = 0;
    for (sql, params) in &statements {
        let written = copies.execute_with(sql, params.clone());
        failures += usize::from(written.is_err());
        let answer = copies
            .running
            .answer_query(Statement::new(sql, params.clone()));
        assert!(!matches!(answer, Err(SqlError::Host(_))), "{sql:.80}");
        assert_eq!(copies.running.halted(), None, "{sql:.80}");
    }
    assert!((40..150).contains(&failures), "{failures} have failed");
}

#[test]
fn a_cascade_beyond_the_depth_of_triggers_fails() {
    let mut copies = Copies::switched(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, parent UNIQUE REFERENCES t ON DELETE CASCADE);
         WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1500)
         INSERT INTO t SELECT i, nullif(i - 1, 0) FROM n",
    );
    let error = copies.execute("DELETE FROM t WHERE id = 1").unwrap_err();
    assert!(error.to_string().contains("nested too deep"), "{error}");
    copies.execute("DELETE FROM t WHERE id = 600").unwrap();
}

#[test]
fn random_bytes_beyond_the_limit_are_not_allocated() {
    let mut copies = Copies::switched("CREATE TABLE t (a)");
    let too_large = copies.execute("SELECT length(randomblob(1 << 40))");
    assert!(
        matches!(too_large, Err(SqlError::Limit(_))),
        "{too_large:?}"
    );
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_vacuum_without_room_is_refused_before_it_enters_the_log() {
    let copies = Copies::switched("CREATE TABLE t (a)");
    assert_eq!(copies.running.check_command(crate::copies::VACUUM), Ok(()));
    // Within a runtime, a query leaves its connection open for the next look at the size.
    copies.query("SELECT 1").unwrap();
    // The name of the database then leads to a file system without free blocks.
    let file = copies.folder.path().join("database.sqlite");
    std::fs::remove_file(&file).unwrap();
    std::os::unix::fs::symlink("/proc/version", &file).unwrap();
    let checked = copies.running.check_command(crate::copies::VACUUM);
    assert_eq!(checked, Err(quorate::RequestError::NoRoom));
}
