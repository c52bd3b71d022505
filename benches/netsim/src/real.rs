//! Figures of real servers, and their comparison with those of the model.

use quorate_load::rounds::{Ratio, median};
use quorate_load::table::Table;
use quorate_netsim::{Condition, OUTAGE_MAX, Row, short_name};

use crate::ranking::{millis, outage, rate, speed};

/// A copy of the file that `cargo xtask compare --networks` writes.
const MEASUREMENTS: &str = include_str!("real-servers.csv");

/// Columns of that file.
#[derive(Clone, Copy)]
enum Column {
    Rate = 3,
    P99 = 5,
    Outage = 6,
}

/// Returns a figure of real servers for each round. Returns none if they were not measured.
fn rounds(condition: &Condition, row: &Row, column: Column) -> Vec<f64> {
    let key = format!("{},{},", condition.name, short_name(row.policy));
    let lines = MEASUREMENTS.lines().filter(|line| line.starts_with(&key));
    let cells = lines.filter_map(|line| line.split(',').nth(column as usize));
    cells.filter_map(|cell| cell.parse().ok()).collect()
}

/// Returns the rate of real servers with the policy of `row`, as a multiple of that of `baseline`.
pub(crate) fn real_speed(condition: &Condition, row: &Row, baseline: &Row) -> Option<Ratio> {
    let [rates, usual] = [row, baseline].map(|row| rounds(condition, row, Column::Rate));
    (!rates.is_empty()).then(|| Ratio::of(&rates, &usual))
}

/// Returns an empty table for [`add_rows`].
pub(crate) fn table() -> Table {
    let header =
        "condition|policy|simulated ratio|real ratio|deviation|requests/s|p99, ms|outage, ms";
    Table::new(header.split('|'))
}

/// Adds those of `rows` that were also measured on real servers. The first is the baseline.
pub(crate) fn add_rows(table: &mut Table, condition: &Condition, rows: &[Row]) {
    for (place, row) in rows.iter().enumerate() {
        let Some(real) = real_speed(condition, row, &rows[0]) else {
            continue;
        };
        let simulated = speed(row, &rows[0]).value();
        let deviation = ((simulated / real.value() - 1.0) * 100.0).round() as i64;
        let ratios = match place {
            0 => ["baseline", "baseline", ""].map(str::to_owned),
            _ => [
                format!("{simulated:.2}"),
                real.to_string(),
                format!("{deviation:+} %"),
            ],
        };
        let middle = |column| median(&rounds(condition, row, column));
        let short = |figure: f64| format!("{figure:.*}", usize::from(figure < 20.0));
        let real_outage = match middle(Column::Outage) {
            millis if millis.is_nan() => "not measured".to_owned(),
            millis if millis >= OUTAGE_MAX.as_secs_f64() * 1e3 => format!("over {millis:.0}"),
            millis => format!("{millis:.0}"),
        };
        // A ratio compares runs in pairs, so it need not be the quotient of two medians.
        let rates = match place {
            0 => format!("{} / {}", short(rate(row)), short(middle(Column::Rate))),
            _ => String::new(),
        };
        let pairs = [
            rates,
            format!(
                "{} / {}",
                millis(row, |run| run.p99),
                short(middle(Column::P99))
            ),
            format!("{} / {real_outage}", outage(row)),
        ];
        let names = [
            format!("`{}`", condition.name),
            format!("`{}`", short_name(row.policy)),
        ];
        table.row([&names[..], &ratios, &pairs].concat());
    }
}
