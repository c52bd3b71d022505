//! Requirements, parameters, errors and watches, as a program uses them.

use std::cell::Cell;

use quorate::ReadLevel;
use quorate_sqlite::{ConstraintKind, Error, SqlError, Statement, params};

use crate::cluster::start;
use crate::copies::Copies;

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_whose_requirement_fails_changes_nothing() {
    let (cluster, bank) = start(3).await;
    bank.execute("INSERT INTO t (n) VALUES (100), (0)", params![])
        .await
        .unwrap();
    let all = "SELECT n FROM t ORDER BY rowid";
    let mut watch = bank.watch::<i64>(all, params![]);
    assert_eq!(watch.next().await.unwrap().reply, [100, 0]);
    let add = |cents: i64, id: u64| {
        Statement::new("UPDATE t SET n = n + ? WHERE rowid = ?", params![cents, id])
            .require_changes(1)
    };
    let lost = bank.transaction([add(-30, 1), add(30, 9)]).await;
    assert!(matches!(
        lost,
        Err(Error::Sql(SqlError::Changes {
            index: 1,
            actual: 0,
            ..
        }))
    ));

    let read = bank
        .read(ReadLevel::Linearizable, all, params![])
        .await
        .unwrap()
        .reply;
    let transfer = [
        Statement::new(all, params![]).require_rows(&read),
        add(-30, 1),
        add(30, 2),
    ];
    assert!(
        postcard::to_vec(&transfer).is_err(),
        "it would lose its requirements"
    );
    bank.transaction(transfer.clone()).await.unwrap();
    assert!(matches!(
        bank.transaction(transfer).await,
        Err(Error::Sql(SqlError::Conflict { index: 0, .. }))
    ));
    bank.vacuum().await.unwrap();
    assert_eq!(watch.next().await.unwrap().reply, [70, 30]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closure_is_repeated_if_its_statements_or_its_error_rest_on_changed_rows() {
    let (cluster, database) = start(1).await;
    let database = &database;
    for sql in [
        "CREATE TABLE u (a TEXT UNIQUE, n)",
        "INSERT INTO u VALUES ('xb', 0), ('xa', 9)",
    ] {
        database.execute(sql, params![]).await.unwrap();
    }
    let attempts = &Cell::new(0);
    let applied = database.transact(|reads| async move {
        attempts.set(attempts.get() + 1);
        // A plain query would use the index, and a write would not.
        let read = || reads.query::<i64>("SELECT n FROM u WHERE a GLOB ?", params!["x*"]);
        let first = read().await?;
        if attempts.get() < 3 {
            database
                .execute("UPDATE u SET n = n + 1", params![])
                .await?;
        }
        if attempts.get() == 1 && read().await? != first {
            return Err(Error::Row("the reads contradict each other".into()));
        }
        Ok(vec![Statement::new("SELECT ?", params![first[0]])])
    });
    assert_eq!(applied.await.unwrap().reply[0].values, [params![2]]);
    assert_eq!(attempts.get(), 3);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_bind_by_name_or_in_an_order_that_is_not_ambiguous() {
    let (cluster, database) = start(1).await;
    for (sql, params) in [
        ("SELECT $1, $2 + 0 * $1", params![&1_u64, &Some(2_usize)]),
        ("SELECT ?2, ?1 -- $2 $1", params![2, 1]),
        ("SELECT $2, $1", params!["$1" => 2, "$2" => 1]),
        ("SELECT :a, @b * :a AS ':c'", params!["b" => 2, ":a" => 1]),
    ] {
        assert_eq!(
            database.execute(sql, params.clone()).await.unwrap().values,
            [params![1, 2]]
        );
        assert_eq!(
            database.query::<(u8, u8)>(sql, params).await.unwrap(),
            [(1, 2)]
        );
    }
    for (sql, params, reason) in [
        ("SELECT $2, $1", params![1, 2], "ambiguous"),
        ("SELECT :a, :b", params!["a" => 1], "`:b` has no value"),
        ("SELECT :a", params!["a" => 1, "b" => 1], "no parameter `b`"),
        ("SELECT :a", params!["a" => 1, ":a" => 1], "several"),
        ("SELECT :a, ?", params!["a" => 1], "either"),
        ("SELECT ?", params![u64::MAX], "too large"),
    ] {
        for error in [
            database.execute(sql, params.clone()).await.unwrap_err(),
            database.query::<u8>(sql, params.clone()).await.unwrap_err(),
            database.watch::<u8>(sql, params).next().await.unwrap_err(),
        ] {
            assert!(error.to_string().contains(reason), "{sql}: {error}");
        }
    }
    cluster.shutdown().await;
}

#[test]
fn errors_name_their_constraint_and_their_column() {
    use ConstraintKind::{Check, ForeignKey, NotNull, Type, Unique};
    let mut copies = Copies::switched(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, a INT NOT NULL CHECK (a > 0), b INT REFERENCES t,
         UNIQUE (a, b)) STRICT; INSERT INTO t VALUES (1, 1, 1)",
    );
    for (values, kind, columns) in [
        ("1, 2, 1", Unique, "t.id"),
        ("2, 1, 1", Unique, "t.a t.b"),
        ("2, NULL, 1", NotNull, "t.a"),
        ("2, 'x', 1", Type, "t.a"),
        ("2, 0, 1", Check, ""),
        ("2, 2, 9", ForeignKey, ""),
    ] {
        let sql = format!("INSERT INTO t VALUES ({values})");
        for error in [
            copies.execute(&sql).unwrap_err(),
            copies.migrate(2, &sql).unwrap_err(),
        ] {
            assert_eq!(error.constraint(), Some(kind));
            assert_eq!(error.columns().join(" "), columns);
        }
    }
    let error = copies
        .query("SELECT * FROM t")
        .unwrap()
        .rows::<(u8, String, u8)>()
        .unwrap_err();
    assert!(error.to_string().contains("column \"a\""), "{error}");
}

#[test]
fn types_of_other_crates_become_values_that_sqlite_understands() {
    use quorate_sqlite::Json;
    let text = "2001-09-09 01:46:40.120+00:00";
    let chrono = chrono::DateTime::from_timestamp_millis(1_000_000_000_120).unwrap();
    let time = time::OffsetDateTime::from_unix_timestamp_nanos(1_000_000_000_120_000_000).unwrap();
    assert_eq!(
        params![chrono, &time, time.date(), uuid::Uuid::nil()],
        params![text, text, &text[..10], [0_u8; 16]]
    );
    let output = Copies::switched("").execute_with(
        "SELECT json_insert(?, '$[#]', unixepoch(?))",
        params![Json::new([1]), time],
    );
    assert_eq!(
        output.unwrap().rows::<Json<Vec<i64>>>().unwrap(),
        [Json::new(vec![1, 1_000_000_000])]
    );
}
