//! Each type that can be bound can be read, also from the forms that other programs store.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;

use chrono::{DateTime, FixedOffset, NaiveDateTime, Utc};
use quorate::ClusterMachine;
use quorate_sqlite::{Json, Output, Statement, Value, params};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use time::{OffsetDateTime, PrimitiveDateTime, UtcOffset};

use crate::copies::Copies;
use crate::random::Rng;

#[derive(Deserialize)]
struct Named<T> {
    a: T,
}

fn select(copies: &Copies, sql: &str, params: Vec<Value>) -> Output {
    let query = Statement::new(sql, params);
    copies.running.answer_query(query).unwrap()
}

/// Checks that the one value of `output` is read as `expected`, in each shape that a row can have.
#[track_caller]
fn assert_reads<T: DeserializeOwned + PartialEq + Debug>(output: &Output, expected: &T) {
    let stored = &output.values;
    let read = [
        output.rows::<T>().unwrap().remove(0),
        output.rows::<(T,)>().unwrap().remove(0).0,
        output.rows::<Named<T>>().unwrap().remove(0).a,
        output.rows::<Option<T>>().unwrap().remove(0).unwrap(),
    ];
    for value in read {
        assert_eq!(&value, expected, "{stored:?}");
    }
}

#[track_caller]
fn round_trip<T>(copies: &Copies, value: &T)
where
    T: Clone + Into<Value> + DeserializeOwned + PartialEq + Debug,
{
    let output = select(copies, "SELECT ? AS a", vec![value.clone().into()]);
    assert_reads(&output, value);
}

fn within(rng: &mut Rng, range: Range<i64>) -> i64 {
    range.start + rng.next().cast_signed().rem_euclid(range.end - range.start)
}

fn text(rng: &mut Rng) -> String {
    const PIECES: [&str; 10] = ["1", "true", "null", "\"", "\\", "{}", "\0", " ", "ä", "🦀"];
    let pieces = (0..rng.below(4)).map(|_| PIECES[rng.below(PIECES.len())]);
    pieces.collect()
}

fn real(rng: &mut Rng) -> f64 {
    let real = f64::from_bits(rng.next());
    if real.is_finite() { real } else { 0.1 }
}

fn document(rng: &mut Rng, depth: usize) -> serde_json::Value {
    match rng.below(if depth == 0 { 6 } else { 8 }) {
        0 => json!(null),
        1 => json!(rng.below(2) == 0),
        2 => json!(rng.next()),
        3 => json!(rng.next().cast_signed()),
        4 => json!(real(rng)),
        5 => json!(text(rng)),
        6 => (0..rng.below(4))
            .map(|_| document(rng, depth - 1))
            .collect(),
        _ => (0..rng.below(4))
            .map(|_| (text(rng), document(rng, depth - 1)))
            .collect(),
    }
}

/// Returns nanoseconds with 0, 3, 6 or 9 digits that count.
fn nanos(rng: &mut Rng) -> u32 {
    let unit = 1000_usize.pow(rng.below(4) as u32);
    (rng.below(1_000_000_000) / unit * unit) as u32
}

#[tokio::test]
async fn each_type_reads_what_it_has_bound() {
    let copies = &Copies::switched("");
    let rng = &mut Rng(0);
    for _ in 0..200 {
        let bits = rng.next();
        round_trip(copies, &bits.is_multiple_of(2));
        round_trip(copies, &(bits as i8));
        round_trip(copies, &(bits as u16));
        round_trip(copies, &(bits as u32));
        round_trip(copies, &bits.cast_signed());
        round_trip(copies, &(bits / 2));
        round_trip(copies, &real(rng));
        round_trip(copies, &(real(rng) as f32));
        round_trip(copies, &text(rng));
        round_trip(copies, &text(rng).chars().next().unwrap_or('a'));
        round_trip(copies, &text(rng).into_bytes());
        round_trip(copies, &bits.to_le_bytes());
        round_trip(copies, &[bits as u8]);
        round_trip(copies, &uuid::Uuid::from_u64_pair(bits, rng.next()));
        round_trip(copies, &document(rng, 3));
        round_trip(copies, &Json::new(document(rng, 3)));

        // From the year -9000 to 9000. For `chrono`, twenty times as far.
        let seconds = within(rng, -346_000_000_000..222_000_000_000);
        let offset = within(rng, -1439..1440) as i32 * 60;
        for seconds in [seconds, seconds * 20] {
            let utc = DateTime::from_timestamp(seconds, nanos(rng)).unwrap();
            let zone = FixedOffset::east_opt(offset).unwrap();
            round_trip(copies, &utc);
            round_trip(copies, &utc.with_timezone(&zone));
            round_trip(copies, &utc.naive_utc());
            round_trip(copies, &utc.date_naive());
            round_trip(copies, &utc.time());
        }
        let utc = OffsetDateTime::from_unix_timestamp(seconds).unwrap();
        let utc = utc.replace_nanosecond(nanos(rng)).unwrap();
        let zone = UtcOffset::from_whole_seconds(offset).unwrap();
        round_trip(copies, &utc.to_offset(zone));
        round_trip(copies, &PrimitiveDateTime::new(utc.date(), utc.time()));
        round_trip(copies, &utc.date());
        round_trip(copies, &utc.time());

        let stamp = jiff::Timestamp::from_nanosecond(utc.unix_timestamp_nanos()).unwrap();
        let civil = jiff::tz::Offset::UTC.to_datetime(stamp);
        round_trip(copies, &stamp);
        round_trip(copies, &civil);
        round_trip(copies, &civil.date());
        round_trip(copies, &civil.time());
        assert_eq!(
            params![stamp, civil.date(), civil.time()],
            params![utc, utc.date(), utc.time()]
        );
    }
}

#[tokio::test]
async fn times_are_read_as_sqlite_and_sqlx_write_them() {
    let copies = &Copies::switched("");
    let rng = &mut Rng(0);
    for _ in 0..100 {
        // From the year 1 to 9000.
        let millis = within(rng, -62_135_000_000_000..222_000_000_000_000);
        for (sql, unit, is_utc) in [
            ("datetime(t)", 1000, true),
            ("datetime(t, 'subsec')", 1, true),
            ("date(t)", 86_400_000, true),
            ("unixepoch(t)", 1000, true),
            ("unixepoch(t, 'subsec')", 1, true),
            ("julianday(t)", 1, true),
            ("strftime('%F %R', t)", 60_000, true),
            ("strftime('%FT%R:%fZ', t)", 1, true),
            ("strftime('%FT%T+00:00', t)", 1000, true),
            ("strftime('%F %R:%f0000000 UTC', t)", 1, true),
            ("strftime('%FT%R:%f+05:45', t, '+345 minutes')", 1, false),
            ("strftime('%F %R:%f -00:30', t, '-30 minutes')", 1, false),
        ] {
            let bound = DateTime::from_timestamp_millis(millis).unwrap();
            let sql = format!("SELECT {sql} AS a FROM (SELECT ? AS t)");
            let output = select(copies, &sql, params![bound]);
            let millis = millis - millis.rem_euclid(unit);
            let chrono = DateTime::from_timestamp_millis(millis).unwrap();
            let nanos = i128::from(millis) * 1_000_000;
            let time = OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap();
            assert_reads(&output, &chrono);
            assert_reads(&output, &time);
            let stamp = jiff::Timestamp::from_millisecond(millis).unwrap();
            assert_reads(&output, &stamp);
            if is_utc {
                assert_reads(&output, &jiff::tz::Offset::UTC.to_datetime(stamp));
                assert_reads(&output, &chrono.naive_utc());
                assert_reads(&output, &PrimitiveDateTime::new(time.date(), time.time()));
            } else {
                output.rows::<NaiveDateTime>().unwrap_err();
                output.rows::<PrimitiveDateTime>().unwrap_err();
                output.rows::<jiff::civil::DateTime>().unwrap_err();
            }
        }
    }
}

#[tokio::test]
async fn the_julian_day_of_a_noon_is_read_although_it_is_stored_as_an_integer() {
    let mut copies = Copies::switched("CREATE TABLE t (a DATETIME)");
    let insert = "INSERT INTO t VALUES (julianday('2001-09-09 12:00')), (1000036800), (0)";
    copies.execute(insert).unwrap();
    assert_eq!(
        copies.rows::<String>("SELECT DISTINCT typeof(a) FROM t"),
        ["integer"]
    );
    let times = [1_000_036_800, 1_000_036_800, 0].map(|at| DateTime::from_timestamp(at, 0));
    assert_eq!(
        copies.rows::<Option<DateTime<Utc>>>("SELECT a FROM t"),
        times
    );
}

#[test]
fn what_is_no_time_is_an_error() {
    let copies = &Copies::switched("");
    for value in params![
        "",
        "now",
        "ä:ä",
        "01:46:40",
        "01-09-09",
        "2001-02-30",
        "2001-09-09 24:00",
        "2001-09-09 01:46:40.",
        "2001-09-09 01:46:40+00:99",
        "2001-09-09 01:46:40 CET",
        1_000_000_000_000_i64,
        i64::MIN,
        f64::INFINITY,
        [0_u8; 9],
    ] {
        let output = select(copies, "SELECT ?", vec![value]);
        output.rows::<DateTime<Utc>>().unwrap_err();
        output.rows::<NaiveDateTime>().unwrap_err();
        output.rows::<OffsetDateTime>().unwrap_err();
        output.rows::<time::Date>().unwrap_err();
        output.rows::<jiff::Timestamp>().unwrap_err();
        output.rows::<jiff::civil::Date>().unwrap_err();
    }
}

#[test]
fn a_form_that_the_program_has_chosen_stays() {
    #[derive(Deserialize)]
    struct Row {
        #[serde(with = "chrono::serde::ts_milliseconds")]
        chrono: DateTime<Utc>,
        #[serde(with = "time::serde::timestamp::milliseconds")]
        time: OffsetDateTime,
    }
    let output = Copies::switched("").query("SELECT 7000 AS chrono, 7000 AS time");
    let row = output.unwrap().rows::<Row>().unwrap().remove(0);
    assert_eq!((row.chrono.timestamp(), row.time.unix_timestamp()), (7, 7));
}

#[test]
fn only_a_column_that_is_read_as_json_is_parsed() {
    type Any = serde_json::Value;
    let mut copies = Copies::switched("CREATE TABLE t (a JSON)");
    let output = copies.query("SELECT '10115' AS a, 'Berlin' AS b").unwrap();
    assert_eq!(
        output.rows::<(Any, Any)>().unwrap(),
        [(json!(10115), json!("Berlin"))]
    );
    let row = json!({"a": "10115", "b": "Berlin"});
    assert_eq!(
        json!(output.rows::<BTreeMap<String, Any>>().unwrap()[0]),
        row
    );
    assert_eq!(output.rows::<Any>().unwrap(), [row]);
    assert_eq!(output.rows::<Vec<Any>>().unwrap(), [["10115", "Berlin"]]);

    let too_deep = ["[".repeat(200), "]".repeat(200)].concat();
    let output = select(&copies, "SELECT ?", params![too_deep]);
    output.rows::<Any>().unwrap_err();

    for number in [json!(7), json!(0.5)] {
        let insert = "INSERT INTO t VALUES (?) RETURNING a";
        let output = copies.execute_with(insert, params![&number]).unwrap();
        assert_reads(&output, &number);
        assert_reads(&output, &Json::new(number));
    }
}
