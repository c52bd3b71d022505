//! The tables of the manual, which `cargo xtask figures` collects from the benchmarks.

use std::path::Path;

use crate::comparison::{Row, Setting};
use crate::rounds::{Ratio, Verdict, median};
use crate::table::{Table, digits};

/// Hands a table to `cargo xtask figures`, if that has started this program.
///
/// # Panics
/// If the file cannot be written.
pub fn publish(name: &str, table: &Table) {
    // The servers inherit it, and would refuse an unknown name that begins with `QUORATE_`.
    if let Some(dir) = std::env::var_os("FIGURES_DIR") {
        let file = Path::new(&dir).join(format!("{name}.md"));
        std::fs::write(file, table.markdown()).expect("the directory of the figures takes a file");
    }
}

/// Returns a figure with three significant digits, and commas between its thousands.
pub fn rounded(figure: f64) -> String {
    if !(1000.0..f64::INFINITY).contains(&figure) {
        return digits(figure);
    }
    let step = 10_f64.powf(figure.log10().floor() - 2.0);
    grouped((((figure / step).round() * step) as i64).unsigned_abs())
}

/// Returns a number with commas between its thousands.
pub fn grouped(number: u64) -> String {
    if number < 1000 {
        return number.to_string();
    }
    format!("{},{:03}", grouped(number / 1000), number % 1000)
}

/// Returns a row for each contender of one setting, with its ratio to the first.
pub fn against_first(setting: &Setting) -> Table {
    let first = &setting.rows[0];
    let against = format!("against {}", first.name);
    let mut table = Table::new([&setting.name, setting.unit.name(), &against]);
    table.row([first.name.clone(), figure(first), String::new()]);
    for row in &setting.rows[1..] {
        table.row([row.name.clone(), figure(row), ratio(setting, row, first)]);
    }
    table
}

/// Returns a row for each setting, with a column for each contender, and the ratio of the first of
/// `own` to each peer. Of the variants of a contender, such as `raft, one`, the first counts.
pub fn side_by_side(settings: &[&Setting], own: &[&str], peers: &[&str]) -> Table {
    let shares_unit = settings.windows(2).all(|two| two[0].unit == two[1].unit);
    let shares_name = settings.windows(2).all(|two| two[0].name == two[1].name);
    let corner = match settings.first() {
        Some(first) if shares_unit => first.unit.name(),
        Some(first) if shares_name => &first.name,
        _ => "",
    };
    let names = || own.iter().chain(peers).copied();
    let mut header: Vec<_> = [corner]
        .into_iter()
        .chain(names())
        .map(str::to_owned)
        .collect();
    let quotient = |peer: &&str| format!("{} / {}", own[0], without_version(peer));
    header.extend(peers.iter().map(quotient));
    let mut table = Table::new(header);
    for setting in settings {
        let mut cells = vec![match (shares_unit, shares_name) {
            (true, _) => setting.name.clone(),
            (false, true) => setting.unit.name().to_owned(),
            (false, false) => format!("{}: {}", setting.name, setting.unit.name()),
        }];
        let row = |name| variant(setting, name);
        cells.extend(names().map(|name| row(name).map_or_default(figure)));
        let against = |peer| Some(ratio(setting, row(own[0])?, row(peer)?));
        cells.extend(peers.iter().map(|peer| against(peer).unwrap_or_default()));
        table.row(cells);
    }
    table
}

fn without_version(name: &str) -> &str {
    let mut parts = name.split(|letter: char| letter.is_ascii_digit());
    parts.next().unwrap_or_default().trim_end()
}

fn variant<'a>(setting: &'a Setting, name: &str) -> Option<&'a Row> {
    let mut rows = setting.rows.iter();
    rows.find(|row| row.name.split(',').next() == Some(name))
}

fn figure(row: &Row) -> String {
    rounded(median(&row.rounds))
}

fn ratio(setting: &Setting, row: &Row, other: &Row) -> String {
    let ratio = Ratio::of(&row.rounds, &other.rounds);
    if setting.distorted_by().is_some() {
        "no verdict: the machine paused".to_owned()
    } else if ratio.verdict() == Verdict::Unclear {
        format!("{ratio}, unclear")
    } else {
        ratio.to_string()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::comparison::Unit;

    #[test]
    fn figures_keep_three_digits() {
        let figures = [0.254, 27.04, 316.4, 1618.0, 999_960.0, 43_814_000.0].map(rounded);
        let expected = ["0.25", "27", "316", "1,620", "1,000,000", "43,800,000"];
        assert_eq!(figures, expected);
    }

    #[test]
    fn a_missing_peer_leaves_its_cells_empty_and_a_pause_leaves_no_ratio() {
        let setting = |unit, names: &[&str]| Setting {
            name: "64 clients".to_owned(),
            unit,
            rows: Row::each(names, [vec![3000.0; 3], vec![1000.0; 3], vec![500.0; 3]]),
        };
        let rate = setting(
            Unit::Rate("rate"),
            &["raft, one", "etcd 3", "raft, threads"],
        );
        let reads = setting(Unit::Rate("reads"), &["raft-rs", "raft"]);
        let mut p99 = setting(Unit::Slowest("p99"), &["raft", "etcd 3"]);
        let late = Duration::from_millis(11);
        p99.rows[1].pauses.on_sleep(late, Duration::ZERO);
        let table = side_by_side(&[&rate, &reads, &p99], &["raft"], &["etcd 3"]);
        let expected = "\
| 64 clients | raft | etcd 3 | raft / etcd |
|---|---:|---:|---|
| rate | 3,000 | 1,000 | 3.00 (3.00 to 3.00) |
| reads | 1,000 |  |  |
| p99 | 3,000 | 1,000 | no verdict: the machine paused |";
        assert_eq!(table.markdown(), expected);
    }
}
