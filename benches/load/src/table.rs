//! Tables of figures: for the terminal, in Markdown, and as CSV.

use std::fmt;

/// The function that makes a cell from a value of type `R`.
type MakeCell<'a, R> = Box<dyn Fn(&R) -> String + 'a>;

/// Columns whose cells are made from values of type `R`. Each has a name.
pub struct Columns<'a, R>(Vec<(&'static str, MakeCell<'a, R>)>);

impl<'a, R> Columns<'a, R> {
    /// Returns no columns.
    #[allow(
        clippy::new_without_default,
        reason = "it only begins a chain of `add`"
    )]
    pub fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds a column.
    pub fn add<T: ToString>(mut self, name: &'static str, cell: impl Fn(&R) -> T + 'a) -> Self {
        let cell = move |row: &R| cell(row).to_string();
        self.0.push((name, Box::new(cell)));
        self
    }

    /// Returns the table with these rows.
    pub fn table(&self, rows: impl IntoIterator<Item = R>) -> Table {
        let mut table = Table::new(self.0.iter().map(|(name, _)| *name));
        for row in rows {
            table.row(self.0.iter().map(|(_, cell)| cell(&row)));
        }
        table
    }
}

/// Rows of cells below a header.
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Returns a table with this header.
    pub fn new<T: ToString>(header: impl IntoIterator<Item = T>) -> Self {
        let mut table = Self { rows: Vec::new() };
        table.row(header);
        table
    }

    /// Adds a row.
    pub fn row<T: ToString>(&mut self, cells: impl IntoIterator<Item = T>) {
        let cells = cells.into_iter().map(|cell| cell.to_string());
        self.rows.push(cells.collect());
    }

    /// Returns all rows, the header first.
    pub fn rows(&self) -> &[Vec<String>] {
        &self.rows
    }

    /// Returns the table in CSV, as RFC 4180 describes it.
    pub fn csv(&self) -> String {
        let quoted = |cell: &String| {
            if cell.contains([',', '"', '\n']) {
                format!("\"{}\"", cell.replace('"', "\"\""))
            } else {
                cell.clone()
            }
        };
        let lines = self.rows.iter();
        let lines = lines.map(|row| row.iter().map(quoted).collect::<Vec<_>>().join(","));
        lines.map(|line| line + "\n").collect()
    }

    /// Returns the table in Markdown.
    pub fn markdown(&self) -> String {
        let line = |row: &Vec<String>| format!("| {} |", row.join(" | "));
        let rule = |column| ["---|", "---:|"][usize::from(self.is_numeric(column))];
        let rule: String = (0..self.rows[0].len()).map(rule).collect();
        let mut lines: Vec<_> = self.rows.iter().map(line).collect();
        lines.insert(1, format!("|{rule}"));
        lines.join("\n")
    }

    /// Returns `true` if a column has only numbers, which are aligned to the right.
    fn is_numeric(&self, column: usize) -> bool {
        let mut cells = self.rows[1..].iter().filter_map(|row| row.get(column));
        cells.all(|cell| cell.is_empty() || cell.replace(',', "").parse::<f64>().is_ok())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<_> = (0..columns).map(width).collect();
        let inside = widths.iter().map(|width| width + 2).sum();
        writeln!(f, "┌{}┐", "─".repeat(inside))?;
        for (number, row) in self.rows.iter().enumerate() {
            f.write_str("│")?;
            for (column, width) in widths.iter().enumerate() {
                let cell = row.get(column).map_or("", String::as_str);
                if self.is_numeric(column) {
                    write!(f, " {cell:>width$} ")?;
                } else {
                    write!(f, " {cell:width$} ")?;
                }
            }
            writeln!(f, "│")?;
            if number == 0 {
                writeln!(f, "╞{}╡", "═".repeat(inside))?;
            }
        }
        write!(f, "└{}┘", "─".repeat(inside))
    }
}

/// Returns a figure with three digits or all those before its point, without zeros at the end.
pub fn digits(figure: f64) -> String {
    let places = match figure.abs() {
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    let text = format!("{figure:.places$}");
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(["a", "µs"]);
        table.row(["first", "1"]);
        table.row([22]);
        let expected = "\
┌───────────┐
│ a      µs │
╞═══════════╡
│ first   1 │
│ 22        │
└───────────┘";
        assert_eq!(table.to_string(), expected);
        let expected = "| a | µs |\n|---|---:|\n| first | 1 |\n| 22 |";
        assert_eq!(table.markdown(), expected);
    }
}
