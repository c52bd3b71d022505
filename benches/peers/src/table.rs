//! Tables of rates.

use comfy_table::{Table, presets};
use quorate_load::rounds::median;

/// Creates a Markdown table with these columns.
pub(crate) fn of(columns: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN);
    table.set_header(columns);
    table
}

/// Formats the median of the rounds in thousands.
pub(crate) fn cell(rounds: &[f64]) -> String {
    format!("{:.0}", median(rounds) / 1e3)
}

/// Returns the rounds of the variant with the highest median.
pub(crate) fn best<'a>(variants: impl IntoIterator<Item = &'a [f64]>) -> Option<&'a [f64]> {
    let variants = variants.into_iter();
    variants.max_by(|a, b| median(a).total_cmp(&median(b)))
}
