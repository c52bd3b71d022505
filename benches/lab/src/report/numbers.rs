//! Figures as people read them.

use std::time::Duration;

use quorate_load::table::digits;

/// Returns a count in few letters: 850, 12k, 1.5M.
pub(crate) fn count(figure: f64) -> String {
    let (scaled, unit) = match figure {
        figure if figure >= 1e6 => (figure / 1e6, "M"),
        figure if figure >= 1e3 => (figure / 1e3, "k"),
        figure => (figure, ""),
    };
    format!("{}{unit}", digits(scaled))
}

/// Returns a time in few letters. It is given in microseconds.
pub(crate) fn time(us: f64) -> String {
    match us {
        us if us >= 1e6 => format!("{} s", digits(us / 1e6)),
        us if us >= 1e3 => format!("{} ms", digits(us / 1e3)),
        us => format!("{} µs", digits(us)),
    }
}

/// Returns a time in few letters.
pub(crate) fn duration(duration: Duration) -> String {
    time(duration.as_micros() as f64)
}

/// Returns a time of a run, to a tenth of a second.
pub(crate) fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

/// Returns a time in milliseconds.
pub(crate) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_written_in_few_letters() {
        let counts = [850.0, 12_000.0, 1_540_000.0, 0.0, 2.5].map(count);
        assert_eq!(counts, ["850", "12k", "1.54M", "0", "2.5"]);
        let times = [90.0, 1500.0, 20_000.0, 3e6].map(time);
        assert_eq!(times, ["90 µs", "1.5 ms", "20 ms", "3 s"]);
    }
}
