//! Pages with figures: each is one file that needs no other.

pub(crate) mod scale;
pub(crate) mod timeline;

use maud::{DOCTYPE, Markup, PreEscaped, html};
use quorate_load::table::Table;

use crate::workspace::Origin;

/// The style of every page.
const STYLE: &str = include_str!("style.css");

/// Returns a page.
pub(crate) fn document(title: &str, body: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (PreEscaped(STYLE)) }
            }
            body { (body) }
        }
    };
    page.into_string()
}

impl maud::Render for Origin {
    fn render(&self) -> Markup {
        html! {
            p class="faint" {
                (self.date) " · commit " code { (self.commit) } " · " (self.machine.words()) br; code { (self.command) }
            }
        }
    }
}

/// Returns a table. In the columns named in `alarms`, any text but `0` and `-` shows as a failure.
pub(crate) fn table(table: &Table, alarms: &[&str]) -> Markup {
    let (header, rows) = table.rows().split_first().expect("a table has a header");
    let kind = |cell: &str| cell.starts_with(char::is_alphabetic).then_some("text");
    let class = |name: &str, cell: &str| {
        let is_bad = alarms.contains(&name) && !matches!(cell, "" | "0" | "-");
        if is_bad { Some("text bad") } else { kind(cell) }
    };
    html! {
        div class="wide" { table {
            tr { @for name in header { th class=[kind(name)] { (name) } } }
            @for row in rows {
                tr { @for (name, cell) in header.iter().zip(row) { td class=[class(name, cell)] { (cell) } } }
            }
        } }
    }
}

/// Returns a drawing with a caption.
pub(crate) fn figure(drawing: &Markup, caption: &Markup) -> Markup {
    html! { figure { (drawing) figcaption { (caption) } } }
}

/// Returns a drawing as a file of its own.
pub(crate) fn picture(drawing: Markup) -> String {
    let head = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\"><style>{STYLE}svg {{ background: var(--back); }}</style>"
    );
    let (tag, rest) = head.split_once('>').expect("it is a constant");
    let drawing = drawing.into_string().replacen("<svg", tag, 1);
    drawing.replacen('>', &format!(">{rest}"), 1)
}

/// Returns a coordinate, to a tenth of a pixel.
pub(crate) fn place(coordinate: f64) -> String {
    let text = format!("{coordinate:.1}");
    if text == "-0.0" {
        "0.0".to_owned()
    } else {
        text
    }
}
