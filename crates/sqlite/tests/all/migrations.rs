//! Migrations as tools write them, their lists, and imported files.

use quorate::{LogSpec, TestCluster};
use quorate_sqlite::{Database, Error, SqlError, import, import_migrated, params};

use crate::cluster::start;
use crate::copies::Copies;

const FAMILY: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY);
    CREATE TABLE child (id REFERENCES T ON DELETE CASCADE);
    INSERT INTO t VALUES (1); INSERT INTO child VALUES (1)";

#[test]
fn transactions_pragmas_and_temporary_tables_end_with_their_migration() {
    let mut copies = Copies::switched(FAMILY);
    let script = "\u{feff}PRAGMA foreign_keys=ON; BEGIN IMMEDIATE TRANSACTION; -- it's; a comment
        CREATE TEMP TABLE [kept;] AS SELECT *, 'a;''b' FROM t; DROP TABLE t;;
        CREATE TABLE t (id INTEGER PRIMARY KEY, a); INSERT INTO t SELECT * FROM `kept;`;
        CREATE TEMP TRIGGER stop BEFORE DELETE ON t BEGIN
            SELECT CASE WHEN 1 THEN RAISE(ABORT, 'no') END; END;
        PRAGMA main.foreign_key_check; COMMIT; /* ; */";
    let error = copies
        .migrate(2, &format!("{script}\nDELETE  FROM t"))
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "no (in migration 2, statement 10, line 7: DELETE FROM t)"
    );
    copies.execute("INSERT INTO child VALUES (9)").unwrap_err();
    copies.migrate(2, script).unwrap();
    assert_eq!(
        copies.rows::<String>("SELECT a FROM t JOIN child USING (id)"),
        ["a;'b"]
    );
    copies.execute("SELECT * FROM [kept;]").unwrap_err();
    copies.execute("DELETE FROM t").unwrap();
    assert_eq!(copies.rows::<i64>("SELECT count(*) FROM child"), [0]);
}

#[test]
fn a_migration_cannot_break_a_foreign_key_or_the_schema() {
    let mut copies = Copies::switched(FAMILY);
    let declare = |sql| {
        format!(
            "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'CREATE VIRTUAL TABLE {sql}');"
        )
    };
    for script in [
        "DELETE FROM t",
        "DROP TABLE t",
        "UPDATE child SET id = 2; ALTER TABLE child RENAME TO other",
        "ALTER TABLE t ADD parent DEFAULT 5 REFERENCES t",
        "PRAGMA legacy_alter_table = ON; ALTER TABLE t RENAME TO u",
        "BEGIN\nCREATE TABLE u (a)",
        "PRAGMA foreign_keys=OFF CREATE TABLE u (a);",
        "PRAGMA writable_schema(0) CREATE TABLE u (a);",
        &declare("IF NOT EXISTS t USING fts5vocab(f, row)").replace("'f'", "'t'"),
        &declare("sqlite_stat1 USING fts5vocab(f, row)").replace("'f'", "'sqlite_stat1'"),
        "CREATE VIRTUAL TABLE g USING fts5(a, content=''); CREATE TABLE f_content (a);
         CREATE TRIGGER x INSERT ON f_content BEGIN SELECT 1; END; ALTER TABLE g RENAME TO f",
        "BEGIN; ROLLBACK",
        "PRAGMA user_version = 9",
        "PRAGMA writable_schema = ON; DELETE FROM sqlite_schema",
        "CREATE TEMP TABLE u AS SELECT id, id, id, id, id, id FROM t",
        &declare("f USING fts5(a)"),
        &declare("f USING fts5("),
        &declare("t USING fts5(a)"),
        &declare("f USING dbstat"),
    ] {
        let error = copies.migrate(2, script).expect_err(script).to_string();
        assert!(error.contains("migration 2"), "{error}");
    }
}

#[test]
fn the_output_of_dump_is_a_migration() {
    let mut copies = Copies::switched(include_str!("dump.sql"));
    copies
        .execute("INSERT INTO f VALUES ('hello again')")
        .unwrap();
    assert_eq!(copies.rows::<i64>("SELECT rowid FROM f('hello')"), [1, 2]);
    assert_eq!(
        copies
            .execute("INSERT INTO t (a) VALUES (3)")
            .unwrap()
            .last_insert_rowid,
        8
    );
    assert_eq!(copies.rows::<String>("PRAGMA integrity_check"), ["ok"]);
}

#[test]
fn a_temporary_view_does_not_get_into_the_digest() {
    Copies::switched(
        "CREATE TABLE t (a); CREATE TEMP VIEW t AS SELECT 1 _rowid_, file FROM pragma_database_list;
         INSERT INTO main.t VALUES (1)",
    );
}

#[test]
fn dumps_and_imports_need_plain_shadow_tables() {
    let mut copies = Copies::switched("");
    for change in [
        "DROP TABLE f_idx",
        "ALTER TABLE f_idx ADD more",
        "DROP TABLE f_config; CREATE VIEW f_config AS SELECT 'version' k, 4 v",
        "CREATE TRIGGER g AFTER INSERT ON F_IDX BEGIN SELECT 1; END",
        "CREATE TEMP TRIGGER g AFTER INSERT ON f_idx BEGIN SELECT 1; END",
    ] {
        let script = include_str!("dump.sql")
            .replace("ANALYZE sqlite_schema", &format!("{change}; ANALYZE t"));
        let error = copies.migrate(2, &script).expect_err(change).to_string();
        assert!(error.contains("needs the table"), "{error}");
        if !change.contains("TEMP") {
            let dir = tempfile::tempdir().unwrap();
            let [file, backup] = ["file", "backup"].map(|name| dir.path().join(name));
            let plain = rusqlite::Connection::open(&file).unwrap();
            plain
                .execute_batch(&format!("CREATE VIRTUAL TABLE f USING fts5(a); {change}"))
                .unwrap();
            let error = import(&file, "sqlite", &backup).unwrap_err().to_string();
            // SQLite itself refuses a trigger that comes behind the virtual table.
            assert!(
                error.contains("needs the table") || error.contains("shadow table"),
                "{error}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_lists_do_not_mix_on_a_new_log() {
    let (cluster, _) = start(1).await;
    for name in ["one", "two", "three", "four"] {
        let database = Database::new(
            cluster
                .host(1)
                .create(name, LogSpec::default())
                .await
                .unwrap(),
        );
        let (short, long) = tokio::join!(
            database.migrate(&["CREATE TABLE a1 (a)"]),
            database.migrate(&["CREATE TABLE b1 (a)", "CREATE TABLE b2 (a)"]),
        );
        let tables: Vec<String> = database
            .query("SELECT name FROM sqlite_schema", params![])
            .await
            .unwrap();
        assert_ne!(short.is_ok(), long.is_ok());
        assert_eq!(tables.join(" "), if short.is_ok() { "a1" } else { "b1 b2" });
    }
    cluster.shutdown().await;
}

fn is_refused(outcome: Result<(), Error>, reason: &str) -> bool {
    outcome.is_err_and(
        |error| matches!(error, Error::Sql(SqlError::Refused(why)) if why.contains(reason)),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_to_begin_with_what_was_applied_or_imported() {
    let [first, second, third] = [
        "CREATE TABLE t (n, text)",
        "CREATE TABLE\nu (a)",
        "CREATE TABLE v (a)",
    ];
    let (cluster, database) = start(1).await;
    database.migrate(&[first, second]).await.unwrap();
    for list in [&[first, third, second][..], &[first, third]] {
        assert!(is_refused(
            database.migrate(list).await,
            "migration 2 differs"
        ));
    }
    database.migrate(&[first]).await.unwrap();
    database
        .migrate(&[first, "CREATE TABLE\r\nu (a)\r\n", third])
        .await
        .unwrap();

    let dir = tempfile::tempdir().unwrap();
    let [file, backup] = ["file", "backup"].map(|name| dir.path().join(name));
    rusqlite::Connection::open(&file)
        .unwrap()
        .execute_batch(&format!("{first}; PRAGMA user_version = 3"))
        .unwrap();
    let restore = async |name| {
        Database::new(
            cluster
                .host(1)
                .restore(name, LogSpec::default(), &backup)
                .await
                .unwrap(),
        )
    };
    import(&file, "sqlite", &backup).unwrap();
    let counted = restore("counted").await;
    assert!(is_refused(
        counted.migrate(&[first, second]).await,
        "import_migrated"
    ));
    counted.migrate(&[first, "", ""]).await.unwrap();
    counted.migrate(&[first]).await.unwrap();
    assert!(is_refused(
        counted.migrate(&[first, second]).await,
        "differs"
    ));

    import_migrated(&file, "sqlite", &backup, &[first]).unwrap();
    let named = restore("named").await;
    assert!(is_refused(named.migrate(&[second]).await, "differs"));
    named.migrate(&[first, second]).await.unwrap();
    named.execute("DELETE FROM u", params![]).await.unwrap();
    cluster.shutdown().await;
}

#[test]
fn import_lists_all_that_would_fail_later() {
    let dir = tempfile::tempdir().unwrap();
    let [file, backup] = ["file", "backup"].map(|name| dir.path().join(name));
    let plain = rusqlite::Connection::open(&file).unwrap();
    let format_after = |sql| {
        plain.execute_batch(sql).unwrap();
        import(&file, "sqlite", &backup)?;
        quorate::Cluster::read_backup(&backup, "sqlite", |chunks| {
            Ok(chunks.collect::<Vec<_>>()[0][0])
        })
    };
    assert_eq!(
        format_after("CREATE TABLE t (a, b AS (a + 1)); CREATE VIEW v AS SELECT 1").unwrap(),
        2
    );
    assert_eq!(format_after("CREATE INDEX i ON t (date(a))").unwrap(), 2);
    format_after(
        "CREATE VIRTUAL TABLE f USING fts5(a); CREATE VIRTUAL TABLE w USING fts5vocab(f, row);
         CREATE VIRTUAL TABLE r USING rtree(a, b, c)",
    )
    .unwrap();
    let error = format_after(
        "CREATE TABLE ids (a DEFAULT (uuid())); CREATE VIRTUAL TABLE old USING fts4(a);
         CREATE TABLE zoned (a DEFAULT (datetime('now', 'localtime')));
         CREATE TRIGGER counts AFTER DELETE ON t BEGIN SELECT total_changes(); END",
    )
    .unwrap_err()
    .to_string();
    for name in ["ids", "old", "zoned", "counts"] {
        assert!(error.contains(&format!("{name:?}")), "{error}");
    }
}

#[test]
fn import_refuses_what_fails_only_when_it_is_used() {
    for (script, reason) in [
        (
            "CREATE TABLE t (a CHECK (a != \"none\"))",
            "`RENAME` would fail",
        ),
        (
            "CREATE TABLE t (a); CREATE INDEX i ON t (a) WHERE a = \"new\"",
            "`RENAME` would fail",
        ),
        (
            "CREATE TABLE dbstat (a, b);
             INSERT INTO dbstat VALUES (zeroblob(16777200), zeroblob(20))",
            "\"dbstat\" has a row of more than 16 MiB",
        ),
        (
            "CREATE TABLE t (a); CREATE VIEW v AS SELECT count(*) FROM PRAGMA_table_list;
             CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT * FROM v; END",
            "the pragma \"table_list\"",
        ),
    ] {
        let error = Copies::imported(script).err().expect(script).to_string();
        assert!(error.contains(reason), "{error}");
    }
    Copies::imported("").unwrap();
    let mut copies = Copies::imported(
        "CREATE TABLE t (a CHECK (a != 'none')); CREATE TABLE pragma_notes (a);
         CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT \"text\" FROM pragma_notes; END",
    )
    .unwrap();
    copies.execute("INSERT INTO t VALUES (1)").unwrap();
    copies.execute("ALTER TABLE t RENAME TO u").unwrap();
}

async fn create(cluster: &TestCluster, name: &str) -> Database {
    let log = cluster.host(1).create(name, LogSpec::default()).await;
    let database = Database::new(log.unwrap());
    // This waits for the switch, so that the database keeps hashes from its first migration on.
    database.vacuum().await.unwrap();
    database
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_that_has_failed_for_some_tenants_can_be_corrected() {
    let table = "CREATE TABLE users (email)";
    let index = "CREATE UNIQUE INDEX one_each ON users (email)";
    let corrected = format!("DELETE FROM users WHERE rowid > 1; {index}");
    let later = "ALTER TABLE users ADD name";
    let (cluster, _) = start(1).await;
    let tidy = create(&cluster, "tidy").await;
    let messy = create(&cluster, "messy").await;
    let new = create(&cluster, "new").await;
    tidy.migrate(&[table, index]).await.unwrap();
    messy.migrate(&[table]).await.unwrap();
    let twice = "INSERT INTO users VALUES ('a'), ('a')";
    messy.execute(twice, params![]).await.unwrap();
    messy.migrate(&[table, index]).await.unwrap_err();

    let list = [table, &corrected, later];
    assert!(is_refused(tidy.migrate(&list).await, "migrate_corrected"));
    for wrong in [(1, index), (2, later)] {
        let outcome = tidy.migrate_corrected(&list, &[wrong]).await;
        assert!(is_refused(outcome, "migration 2 differs"));
    }
    let outcome = tidy.migrate_corrected(&list, &[(0, index)]).await;
    assert!(matches!(outcome, Err(Error::Sql(SqlError::Invalid(_)))));
    for tenant in [&tidy, &messy, &new, &tidy] {
        tenant
            .migrate_corrected(&list, &[(2, index)])
            .await
            .unwrap();
        let schema = tenant.query::<String>("SELECT sql FROM sqlite_schema", params![]);
        assert_eq!(
            schema.await.unwrap(),
            ["CREATE TABLE users (email, name)", index]
        );
    }

    // Whether the former program or the corrected one comes first, the corrected one succeeds.
    let raced = create(&cluster, "raced").await;
    raced.migrate(&[table]).await.unwrap();
    let (former_list, former) = ([table, index], [(2, index)]);
    let (_, outcome) = tokio::join!(
        raced.migrate(&former_list),
        raced.migrate_corrected(&list, &former)
    );
    outcome.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_editor_may_change_the_byte_order_mark_and_spaces_at_line_ends() {
    let texts = [
        "\u{feff}CREATE TABLE t ( \t\r\n a DEFAULT 'b \n') -- c  \n;",
        "CREATE TABLE t (\n a DEFAULT 'b \n') -- c\n;",
        "CREATE TABLE t (  \n a DEFAULT 'b \n') -- c\n;",
    ];
    let (cluster, _) = start(1).await;
    for (number, first) in texts.iter().enumerate() {
        let database = create(&cluster, &format!("edited-{number}")).await;
        database.migrate(&[first]).await.unwrap();
        for text in texts {
            database.migrate(&[text, "SELECT 1"]).await.unwrap();
        }
        let other_default = first.replace("b \n", "b\n");
        let outcome = database.migrate(&[&other_default]).await;
        assert!(is_refused(outcome, "differs"));
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_cannot_make_writes_to_a_database_in_use_fail() {
    let zoned = "CREATE TABLE zoned (a DEFAULT (datetime('now', 'localtime')))";
    let (cluster, _) = start(1).await;
    let database = create(&cluster, "used").await;
    let first = "CREATE TABLE t (a)";
    database.migrate(&[first]).await.unwrap();
    let trigger = |body| format!("CREATE TRIGGER g AFTER INSERT ON t BEGIN {body}; END");
    for (script, reason) in [
        (zoned, "time zone"),
        (&trigger("SELECT * FROM pragma_table_list"), "table_list"),
        (&trigger("SELECT total_changes()"), "total_changes"),
        (&trigger("DELETE FROM missing"), "no such table"),
        ("BEGIN; CREATE TABLE u (a)", "cut off"),
        ("CREATE TABLE u (a REFERENCES missing)", "no such table"),
        ("CREATE TABLE u (a REFERENCES t (a))", "key mismatch"),
        (
            "CREATE TRIGGER g UPDATE OF rowid ON t BEGIN DELETE FROM missing; END",
            "no such table",
        ),
        (
            "CREATE VIEW v AS SELECT time('now', 'localtime') AS a;
             CREATE TRIGGER g INSERT ON t BEGIN UPDATE t SET a = (SELECT a FROM v); END",
            "time zone",
        ),
        (
            "CREATE VIRTUAL TABLE f USING fts5(a);
             CREATE TRIGGER g INSERT ON t BEGIN
                 INSERT INTO t SELECT a FROM f('a') ORDER BY rank LIMIT 1;
             END",
            "`rank`",
        ),
    ] {
        let error = database.migrate(&[first, script]).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    let usable = "CREATE VIRTUAL TABLE f USING fts5(a); CREATE TEMP VIEW t AS SELECT 1;
        CREATE TABLE time (zone PRIMARY KEY DEFAULT 'utc') WITHOUT ROWID;
        CREATE VIEW best AS SELECT rank FROM f('a'); CREATE VIEW sizes AS SELECT * FROM dbstat;
        CREATE TRIGGER main.g AFTER INSERT ON main.t BEGIN INSERT INTO f VALUES (new.a); END";
    database
        .migrate(&[first, zoned, "DROP TABLE zoned", usable])
        .await
        .unwrap();
    let insert = "INSERT INTO t VALUES (1)";
    database.execute(insert, params![]).await.unwrap();

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_migration_of_any_list_can_leave_a_default_that_fails() {
    let zoned = "CREATE TABLE zoned (a DEFAULT (datetime('now', 'localtime')))";
    let other = "CREATE TABLE u (a)";
    let (cluster, _) = start(1).await;
    let log = cluster.host(1).create("new", LogSpec::default()).await;
    let new = Database::new(log.unwrap());
    assert!(is_refused(new.migrate(&[zoned]).await, "time zone"));
    for _ in 0..2 {
        assert!(is_refused(new.migrate(&[zoned, other]).await, "time zone"));
    }
    let mut list = vec![zoned, other, "DROP TABLE zoned"];
    new.migrate(&list).await.unwrap();
    list.extend([zoned, "DROP TABLE u"]);
    assert!(is_refused(new.migrate(&list).await, "time zone"));
    cluster.shutdown().await;
}
