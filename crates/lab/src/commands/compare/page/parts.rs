//! Tables that the programs of the benchmarks have printed.

use maud::{Markup, html};

use super::bars::{self, Bar};
use super::look::{Look, Mark};
use crate::commands::compare::parts::{Part, Printed};
use crate::report::numbers::count;

/// Returns everything, and draws the table of many keys as well.
pub(super) fn draw(parts: &[Printed]) -> Markup {
    html! {
        h2 { "Parts and amounts of data" }
        p { "Each table comes from a program in " code { "benches" } " or " code { "crates/lab" } ", whose source describes the method." }
        @for Printed { part, text } in parts {
            h3 { (part.title()) }
            @if *part == Part::Keys { (panels(text)) }
            pre { (text) }
        }
    }
}

/// Draws each column of a table in Markdown. Its rows begin with a server and a number of keys.
fn panels(text: &str) -> Markup {
    let rows = text.lines().map(|line| line.trim_matches('|').split('|'));
    let rows = rows.map(|row| row.map(str::trim).collect::<Vec<_>>());
    let (header, rows): (Vec<_>, Vec<_>) = rows
        .filter(|row| row.len() > 2)
        .partition(|row| row[1].parse::<f64>().is_err());
    let look = |row: &Vec<&str>| Look {
        name: format!("{}, {}", row[0], count(row[1].parse().unwrap_or_default())),
        colour: if row[0].starts_with("quorate") {
            "c0"
        } else {
            "c4"
        },
        dash: "",
        mark: Mark::Circle,
    };
    let looks: Vec<_> = rows.iter().map(look).collect();
    let bars = |column: usize| {
        let bar = |(row, look): (&Vec<&str>, _)| {
            let figure = row.get(column)?.parse().ok()?;
            Some(Bar {
                look,
                figure,
                interval: None,
            })
        };
        rows.iter().zip(&looks).filter_map(bar).collect::<Vec<_>>()
    };
    let names = header.first().into_iter().flatten().enumerate().skip(2);
    html! {
        div class="panels" {
            @for (column, name) in names { (bars::draw(name, "", &bars(column), count)) }
        }
    }
}
