//! Durations as operators type and read them.

use std::time::Duration;

use jiff::SignedDuration;

const FORMS: &str = "write numbers with units, such as 500ms, 90s, `1h 30m`, 30d, 2w or 1y";
const DAY_SECONDS: i32 = 86_400;

/// Reads a sum of numbers with units, such as `1h 30m`.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    sum_of(text.trim()).ok_or_else(|| FORMS.to_owned())
}

/// Reads a time that may be months, so that `6m` could mean those, or minutes.
pub(crate) fn parse_long(text: &str) -> Result<Duration, String> {
    match text.trim().strip_suffix('m').map(str::trim) {
        Some(number) if number.parse::<f64>().is_ok() => {
            Err(format!("write {number}months, or {number}min"))
        }
        _ => parse(text),
    }
}

fn sum_of(mut text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let is_in_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut sum = Duration::ZERO;
    loop {
        let (number, rest) = text.split_at(text.find(|letter| !is_in_number(letter))?);
        let (unit, rest) = rest.split_at(rest.find(is_in_number).unwrap_or(rest.len()));
        sum = sum.checked_add(term(number, unit.trim())?)?;
        if rest.is_empty() {
            return Some(sum);
        }
        text = rest;
    }
}

fn term(number: &str, unit: &str) -> Option<Duration> {
    // jiff gives the units of the calendar a length only at a date. A setting needs a fixed one.
    let (unit, factor) = match unit {
        "d" | "day" | "days" => ("s", DAY_SECONDS),
        "w" | "wk" | "wks" | "week" | "weeks" => ("s", 7 * DAY_SECONDS),
        // 30.44 days.
        "M" | "month" | "months" => ("s", 2_630_016),
        // 365.25 days.
        "y" | "yr" | "yrs" | "year" | "years" => ("s", 31_557_600),
        _ if unit.chars().all(char::is_alphabetic) => (unit, 1),
        _ => return None,
    };
    let duration: SignedDuration = format!("{number}{unit}").parse().ok()?;
    duration.checked_mul(factor)?.try_into().ok()
}

/// Writes a number of seconds, such as `2m` or `3d 4h 5s`.
pub(crate) fn show(seconds: u32) -> String {
    let days = seconds / DAY_SECONDS.unsigned_abs();
    let rest = SignedDuration::from_secs((seconds % DAY_SECONDS.unsigned_abs()).into());
    if days == 0 {
        format!("{rest:#}")
    } else {
        format!("{days}d {rest:#}")
    }
}

#[test]
fn each_unit_has_a_fixed_length() {
    const DAY: u64 = 86_400_000;
    for (texts, millis) in [
        (&["0", "0s"][..], 0),
        (
            &[
                "500ms",
                "500 millis",
                "0.5s",
                "500000us",
                "500000µs",
                "500000000nanos",
            ],
            500,
        ),
        (
            &["90s", "90 seconds", "1m30s", "30sec 1min", "1.5m"],
            90_000,
        ),
        (&["6m", "6 mins"], 360_000),
        (&["1h 30m", "1.5h", "1hr 30minutes"], 5_400_000),
        (&["30d", "30 days", "720h"], 30 * DAY),
        (&["3650d"], 3650 * DAY),
        (&["2w", "2weeks", "1.5w 3.5d"], 14 * DAY),
        (&["1month", "1M"], 2_630_016_000),
        (&["1y", "1 year", "365d 6h"], 31_557_600_000),
    ] {
        for text in texts {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
    }
    for text in [
        "",
        "5",
        "s",
        "-5s",
        "1h 30",
        "5 parsecs",
        "1h ago",
        "999999999999999y",
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn months_cannot_be_mistaken_for_minutes() {
    assert_eq!(parse_long("6m"), Err("write 6months, or 6min".to_owned()));
    for text in ["6min", "6months", "1h 30m"] {
        assert_eq!(parse_long(text).ok(), Some(parse(text).expect(text)));
    }
}

#[test]
fn only_the_needed_units_are_shown() {
    assert_eq!(
        [0, 120, 3725, 90_000].map(show),
        ["0s", "2m", "1h 2m 5s", "1d 1h"]
    );
}
