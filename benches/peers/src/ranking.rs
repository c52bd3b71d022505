//! Rows of a comparison with other libraries.

use quorate_benches::comparison::Row;
use quorate_load::rounds::median;

/// Returns the best variant of each name, the fastest first. The best peer comes before all,
/// because it is the baseline.
pub(crate) fn behind_best_peer(mut all: Vec<Row>, is_peer: fn(&str) -> bool) -> Vec<Row> {
    all.sort_by(|a, b| median(&b.rounds).total_cmp(&median(&a.rounds)));
    let mut rows: Vec<Row> = Vec::new();
    for row in all {
        if rows.iter().all(|better| better.name != row.name) {
            rows.push(row);
        }
    }
    if let Some(peer) = rows.iter().position(|row| is_peer(&row.name)) {
        rows[..=peer].rotate_right(1);
    }
    rows
}
