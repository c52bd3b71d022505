//! Log times as text in UTC, such as `2027-01-02T14:03:00.250Z`.

use std::time::Duration;

use jiff::civil::{DateTime, datetime};
use quorate_core::Timestamp;

/// A civil time reaches to the end of the year 9999, and `jiff::Timestamp` does not.
const UNIX_EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// Writes a time to the millisecond. One behind the year 9999 is shown as the end of that year.
pub(crate) fn format(time: Timestamp) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(time.0));
    format!("{:.3}Z", time.unwrap_or(DateTime::MAX))
}

/// Reads a time from 1970 on, which must end with `Z` or `+00:00`.
#[cfg(feature = "archive")]
pub(crate) fn parse(text: &str) -> Option<Timestamp> {
    let civil = text
        .strip_suffix('Z')
        .or_else(|| text.strip_suffix("+00:00"))?;
    let time = DateTime::strptime("%Y-%m-%dT%H:%M:%S%.f", civil).ok()?;
    let millis = time.duration_since(UNIX_EPOCH).as_millis();
    millis.try_into().ok().map(Timestamp)
}

#[test]
fn each_log_time_has_a_text() {
    assert_eq!(format(Timestamp(0)), "1970-01-01T00:00:00.000Z");
    assert_eq!(format(Timestamp(u64::MAX)), "9999-12-31T23:59:59.999Z");
}

#[cfg(feature = "archive")]
#[test]
fn the_fraction_is_optional_and_the_zone_is_not() {
    for (text, millis) in [
        ("1970-01-01T00:00:07Z", Some(7000)),
        ("1970-01-01T00:00:07.2509+00:00", Some(7250)),
        ("9999-12-31T23:59:59.999Z", Some(253_402_300_799_999)),
        ("1970-01-01T00:00:07", None),
        ("1969-12-31T23:59:59Z", None),
    ] {
        assert_eq!(parse(text), millis.map(Timestamp), "{text}");
    }
}
