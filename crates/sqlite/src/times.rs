//! Reads the times that SQLite, sqlx, rusqlite and this crate store.
//!
//! The types of `chrono`, `jiff` and `time` deserialize from other forms, so each gets its own.

use crate::Value;

const SECONDS_PER_DAY: i64 = 86_400;

/// Stored time, split into its parts. The type that gets them checks their ranges.
#[derive(Clone, Copy, Default)]
struct Parts {
    /// Year, month and day.
    date: Option<(i32, u8, u8)>,
    /// Hour, minute, second and nanosecond.
    clock: Option<[u32; 4]>,
    /// Minutes east of UTC. SQLite takes a time without an offset for UTC.
    offset: i32,
}

impl Parts {
    fn of(value: &Value) -> Option<Self> {
        /// Start of 1970, as a Julian day.
        const UNIX_EPOCH: f64 = 2_440_587.5;
        /// The years 0 to 9999. SQLite's modifier `'auto'` takes these for Julian days, too.
        const JULIAN_DAYS: std::ops::Range<f64> = 1_721_059.5..5_373_484.5;
        let number = match *value {
            Value::Text(ref text) => return Self::of_text(text),
            // A column that is declared as `DATETIME` stores the Julian day of a noon like this.
            Value::Integer(integer) => integer as f64,
            Value::Real(real) => real,
            _ => return None,
        };
        let millis = if JULIAN_DAYS.contains(&number) {
            (number - UNIX_EPOCH) * 86_400_000.0
        } else {
            number * 1000.0
        };
        Self::of_unix_millis(millis.round() as i64)
    }

    /// Takes the years 0 to 9999, as SQLite does. So milliseconds do not pass for seconds.
    fn of_unix_millis(millis: i64) -> Option<Self> {
        if !(-62_167_219_200_000..253_402_300_800_000).contains(&millis) {
            return None;
        }
        let seconds = millis.div_euclid(1000);
        let of_day = seconds.rem_euclid(SECONDS_PER_DAY) as u32;
        let nanos = millis.rem_euclid(1000) as u32 * 1_000_000;
        Some(Self {
            date: Some(date_of(seconds.div_euclid(SECONDS_PER_DAY))),
            clock: Some([of_day / 3600, of_day / 60 % 60, of_day % 60, nanos]),
            offset: 0,
        })
    }

    /// Reads `YYYY-MM-DD`, `HH:MM[:SS[.fraction]][Z|±HH:MM]`, or both with a space or `T` between.
    fn of_text(text: &str) -> Option<Self> {
        let (date, time) = match text.split_once([' ', 'T']) {
            Some((date, time)) => (Some(date), Some(time)),
            None if text.contains(':') => (None, Some(text)),
            None => (Some(text), None),
        };
        let mut this = Self::default();
        if let Some(date) = date {
            // The year may have a sign.
            let (rest, day) = date.rsplit_once('-')?;
            let (year, month) = rest.rsplit_once('-')?;
            let year = year.parse().ok().filter(|_| year.len() >= 4)?;
            this.date = Some((year, two_digits(month)?, two_digits(day)?));
        }
        if let Some(time) = time {
            let (clock, zone) =
                time.split_at(time.find(['Z', '+', '-', ' ']).unwrap_or(time.len()));
            this.clock = Some(clock_of(clock)?);
            this.offset = offset_of(zone.trim_start())?;
        }
        Some(this)
    }
}

fn two_digits(text: &str) -> Option<u8> {
    match *text.as_bytes() {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some((tens - b'0') * 10 + (ones - b'0')),
        _ => None,
    }
}

fn clock_of(text: &str) -> Option<[u32; 4]> {
    let (hour, rest) = text.split_once(':')?;
    let (minute, rest) = rest.split_once(':').unwrap_or((rest, "00"));
    let (second, fraction) = rest.split_once('.').unwrap_or((rest, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some([
        two_digits(hour)?.into(),
        two_digits(minute)?.into(),
        two_digits(second)?.into(),
        format!("{fraction:0<9.9}").parse().ok()?,
    ])
}

fn offset_of(zone: &str) -> Option<i32> {
    let (sign, rest) = match zone.split_at_checked(1) {
        _ if matches!(zone, "" | "Z" | "UTC") => return Some(0),
        Some(("+", rest)) => (1, rest),
        Some(("-", rest)) => (-1, rest),
        _ => return None,
    };
    let (hours, minutes) = rest.split_once(':')?;
    let minutes = two_digits(minutes).filter(|minutes| *minutes < 60)?;
    Some(sign * (i32::from(two_digits(hours)?) * 60 + i32::from(minutes)))
}

/// Returns the date that is `days` after the start of 1970, by Howard Hinnant's `civil_from_days`.
fn date_of(days: i64) -> (i32, u8, u8) {
    // An era has 400 years, and its years begin in March, so that a leap day comes last.
    const DAYS_PER_ERA: i64 = 146_097;
    let days = days + 719_468;
    let of_era = days.rem_euclid(DAYS_PER_ERA);
    let year = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let year = days.div_euclid(DAYS_PER_ERA) * 400 + year + i64::from(month >= 10);
    let month = (month + 2) % 12 + 1;
    (
        year as i32,
        month.unsigned_abs() as u8,
        day.unsigned_abs() as u8,
    )
}

/// Returns the text from which a visitor of `chrono` makes the stored time. `None` if `V` is no
/// such visitor, or if the value does not fit its type.
#[cfg(feature = "chrono")]
pub(crate) fn for_chrono<'de, V: serde::de::Visitor<'de>>(value: &Value) -> Option<String> {
    use crate::conversions::makes;
    // `DateTime<Utc>` and `DateTime<Local>` convert this one.
    let has_offset = makes::<V, chrono::DateTime<chrono::FixedOffset>>();
    if !has_offset && !makes::<V, chrono::NaiveDateTime>() {
        return None;
    }
    let parts = Parts::of(value)?;
    let (year, month, day) = parts.date?;
    let [hour, minute, second, nanos] = parts.clock.unwrap_or_default();
    let date = chrono::NaiveDate::from_ymd_opt(year, month.into(), day.into())?;
    let naive = format!("{date}T{hour:02}:{minute:02}:{second:02}.{nanos:09}");
    if has_offset {
        let offset = chrono::FixedOffset::east_opt(parts.offset * 60)?;
        return Some(format!("{naive}{offset}"));
    }
    // To drop another offset would give another moment.
    (parts.offset == 0).then_some(naive)
}

/// Returns `true` if `V` is a visitor of `jiff` for one of the types that can be bound.
#[cfg(feature = "jiff")]
pub(crate) fn is_for_jiff<'de, V: serde::de::Visitor<'de>>() -> bool {
    use crate::conversions::makes;
    makes::<V, jiff::Timestamp>()
        || makes::<V, jiff::civil::DateTime>()
        || makes::<V, jiff::civil::Date>()
        || makes::<V, jiff::civil::Time>()
}

/// Returns the text from which such a visitor makes the stored time. `None` if the value does not
/// fit its type.
#[cfg(feature = "jiff")]
pub(crate) fn for_jiff<'de, V: serde::de::Visitor<'de>>(value: &Value) -> Option<String> {
    use crate::conversions::makes;
    let parts = Parts::of(value)?;
    let date = || {
        let (year, month, day) = parts.date?;
        jiff::civil::Date::new(
            year.try_into().ok()?,
            month.cast_signed(),
            day.cast_signed(),
        )
        .ok()
    };
    let [hour, minute, second, nanos] = parts.clock.unwrap_or_default();
    let clock = format!("{hour:02}:{minute:02}:{second:02}.{nanos:09}");
    if makes::<V, jiff::Timestamp>() {
        let sign = if parts.offset < 0 { '-' } else { '+' };
        let offset = parts.offset.unsigned_abs();
        Some(format!(
            "{}T{clock}{sign}{:02}:{:02}",
            date()?,
            offset / 60,
            offset % 60
        ))
    } else if parts.offset != 0 {
        None
    } else if makes::<V, jiff::civil::DateTime>() {
        Some(format!("{}T{clock}", date()?))
    } else if makes::<V, jiff::civil::Date>() {
        Some(parts.clock.is_none().then(date)??.to_string())
    } else {
        parts.date.is_none().then_some(clock)
    }
}

/// Returns `true` if `V` is a visitor of `time` for one of the types that can be bound.
#[cfg(feature = "time")]
pub(crate) fn is_for_time<'de, V: serde::de::Visitor<'de>>() -> bool {
    use crate::conversions::makes;
    makes::<V, time::OffsetDateTime>()
        || makes::<V, time::PrimitiveDateTime>()
        || makes::<V, time::Date>()
        || makes::<V, time::Time>()
}

/// Returns the numbers from which a visitor of `time` makes the stored time, whatever features that
/// crate has. `None` as for `for_chrono`.
#[cfg(feature = "time")]
pub(crate) fn for_time<'de, V: serde::de::Visitor<'de>>(value: &Value) -> Option<Vec<i64>> {
    use crate::conversions::makes;
    let parts = is_for_time::<V>().then(|| Parts::of(value))??;
    let date = || {
        let (year, month, day) = parts.date?;
        let date = time::Date::from_calendar_date(year, month.try_into().ok()?, day).ok()?;
        Some([year.into(), date.ordinal().into()])
    };
    let clock = parts.clock.unwrap_or_default().map(i64::from);
    if makes::<V, time::OffsetDateTime>() {
        let offset = [parts.offset / 60, parts.offset % 60, 0].map(i64::from);
        Some([&date()?[..], &clock, &offset].concat())
    } else if parts.offset != 0 {
        None
    } else if makes::<V, time::PrimitiveDateTime>() {
        Some([&date()?[..], &clock].concat())
    } else if makes::<V, time::Date>() {
        parts.clock.is_none().then(date)?.map(Vec::from)
    } else {
        parts.date.is_none().then(|| clock.into())
    }
}
