//! Moments as operators type them.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time, datetime};
use jiff::fmt::strtime;
use quorate::archive::Moment;
use quorate::{Position, Timestamp};

use crate::durations;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
const FORMS: &str = "write a log index, `latest`, `10m ago`, a time in UTC such as 14:03 or \
                     2027-01-02T14:03:00Z, or one with an offset such as 15:03+01:00";

/// Reads a moment. A time of day alone is the last one that has come.
pub(crate) fn parse(text: &str) -> Result<Moment, String> {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = EPOCH.checked_add(since_epoch.unwrap_or_default()).ok();
    now.and_then(|now| parse_at(text.trim(), now))
        .ok_or_else(|| FORMS.to_owned())
}

/// Reads a moment at the time `now`, in UTC.
fn parse_at(text: &str, now: DateTime) -> Option<Moment> {
    let age = text.strip_suffix("ago").or_else(|| text.strip_prefix('-'));
    if let Some(age) = age {
        return of(now.checked_sub(durations::parse(age).ok()?).ok()?);
    } else if let Ok(moment) = text.parse() {
        return Some(moment);
    } else if let Some((index, time)) = text.split_once('@') {
        return format!("{index}@{}", parse_at(time, now)?).parse().ok();
    }
    let (local, offset) = split_offset(text)?;
    let local = match local.split_once(['T', ' ']) {
        Some((date, time)) => Date::strptime("%Y-%m-%d", date)
            .ok()?
            .to_datetime(time_of(time)?),
        None => last_time_of_day(time_of(local)?, now.checked_add(offset).ok()?)?,
    };
    of(local.checked_sub(offset).ok()?)
}

fn of(utc: DateTime) -> Option<Moment> {
    let millis = utc.duration_since(EPOCH).as_millis().try_into().ok()?;
    Some(Moment::Time(Timestamp(millis)))
}

fn time_of(text: &str) -> Option<Time> {
    let mut forms = ["%H:%M:%S%.f", "%H:%M"].into_iter();
    forms.find_map(|form| Time::strptime(form, text.trim()).ok())
}

fn last_time_of_day(time: Time, now: DateTime) -> Option<DateTime> {
    let today = now.date().to_datetime(time);
    if today > now {
        today.yesterday().ok()
    } else {
        Some(today)
    }
}

/// Returns a time without its offset from UTC, and that offset.
fn split_offset(text: &str) -> Option<(&str, SignedDuration)> {
    let behind_date = text.find(':')?;
    let Some(sign) = text[behind_date..].find(['+', '-']) else {
        let local = text.strip_suffix(['Z', 'z']).unwrap_or(text);
        return Some((local, SignedDuration::ZERO));
    };
    let (local, offset) = text.split_at(behind_date + sign);
    let mut forms = ["%z", "%:::z"].into_iter();
    let offset = forms.find_map(|form| strtime::parse(form, offset).ok()?.offset())?;
    Some((local, SignedDuration::from_secs(offset.seconds().into())))
}

/// Reads the moment just before an entry or a time.
pub(crate) fn parse_before(text: &str) -> Result<Moment, String> {
    let former = |position: Position| Position(position.0.saturating_sub(1));
    match parse(text)? {
        Moment::Index(position) => Ok(Moment::Index(former(position))),
        Moment::Time(time) => Ok(Moment::Time(Timestamp(time.0.saturating_sub(1)))),
        Moment::Point(mut point) => {
            point.position = former(point.position);
            Ok(Moment::Point(point))
        }
        _ => Err("name the index or the time of a command".to_owned()),
    }
}

/// Returns a log time as text.
pub(crate) fn show(time: Timestamp) -> String {
    Moment::Time(time).to_string()
}

/// Returns how long ago a log time was, to the second.
pub(crate) fn age(time: Timestamp) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let millis = now.unwrap_or_default().as_millis() as u64;
    let seconds = millis.saturating_sub(time.0) / 1000;
    durations::show(seconds.try_into().unwrap_or(u32::MAX))
}

#[test]
fn times_may_be_relative_or_have_an_offset() {
    let now = datetime(2027, 1, 2, 14, 0, 0, 0);
    for (text, moment) in [
        ("4711", "4711"),
        ("latest", "latest"),
        ("10m ago", "2027-01-02T13:50:00.000Z"),
        ("-1h30m", "2027-01-02T12:30:00.000Z"),
        ("13:59", "2027-01-02T13:59:00.000Z"),
        ("14:03:05.5Z", "2027-01-01T14:03:05.500Z"),
        ("14:30+01:00", "2027-01-02T13:30:00.000Z"),
        ("23:30-1100", "2027-01-02T10:30:00.000Z"),
        ("2027-01-01 08:00", "2027-01-01T08:00:00.000Z"),
        ("2027-01-01T08:00:00-05:00", "2027-01-01T13:00:00.000Z"),
        ("2027-01-02 14:02:41", "2027-01-02T14:02:41.000Z"),
        ("2027-01-02 14:02:41Z", "2027-01-02T14:02:41.000Z"),
        ("2027-01-02T14:02:41", "2027-01-02T14:02:41.000Z"),
        ("2027-1-2 9:05 +01", "2027-01-02T08:05:00.000Z"),
        ("2 days ago", "2026-12-31T14:00:00.000Z"),
        ("17@13:00", "17@2027-01-02T13:00:00.000Z"),
    ] {
        let parsed = parse_at(text, now).map(|moment| moment.to_string());
        assert_eq!(parsed.as_deref(), Some(moment), "{text}");
    }
    for text in [
        "",
        "-5",
        "10m",
        "25:00",
        "2027-01-01",
        "99999years ago",
        "13:00+99:00",
    ] {
        assert_eq!(parse_at(text, now), None, "{text}");
    }
    assert_eq!(parse_before("17"), Ok(Moment::Index(Position(16))));
}
