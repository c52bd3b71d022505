//! The report of a measurement. It is written once, and goes to the terminal and to one HTML file
//! that needs no other.

use std::path::Path;

use anyhow::Result;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use quorate_load::table::Table;

use super::chart::{self, Chart, STYLE};
use super::console::{Console, Tone};
use crate::workspace::{self, Origin};

/// Columns in which anything but zero is a failure.
const ALARMS: [&str; 4] = [
    "lost",
    "rejected, but applied",
    "broken guarantees",
    "failed",
];

/// A report. Charts and their captions are only in the file. Every text is escaped there.
pub(crate) struct Page {
    console: Console,
    title: &'static str,
    body: Vec<Markup>,
    lines: Vec<String>,
    /// The last heading, until the terminal has something to show below it.
    heading: Option<String>,
}

impl Page {
    /// Begins a report of the run with this `origin`.
    pub(crate) fn new(title: &'static str, origin: &Origin, console: Console) -> Self {
        let mut page = Self {
            console,
            title,
            body: Vec::new(),
            lines: Vec::new(),
            heading: Some(title.to_owned()),
        };
        let (date, commit, machine) = (&origin.date, &origin.commit, origin.machine.words());
        page.note(format!("{date} · commit {commit} · {machine}"));
        page.note(&origin.command);
        page
    }

    pub(crate) fn heading(&mut self, text: &str) {
        self.body.push(html! { h2 { (text) } });
        self.heading = Some(text.to_owned());
    }

    pub(crate) fn text(&mut self, text: impl AsRef<str>) {
        self.add(text.as_ref(), html! { p { (text.as_ref()) } });
    }

    /// Adds a less important text, such as the legend of a table.
    pub(crate) fn note(&mut self, text: impl AsRef<str>) {
        let faint = self.console.paint(Tone::Faint, text.as_ref());
        self.add(faint, html! { p class="faint" { (text.as_ref()) } });
    }

    /// Adds a text whose lines and spaces matter.
    pub(crate) fn verbatim(&mut self, text: &str) {
        self.add(text, html! { pre { (text) } });
    }

    pub(crate) fn table(&mut self, table: &Table) {
        let (header, rows) = table.rows().split_first().expect("a table has a header");
        let kind = |cell: &str| cell.parse::<f64>().is_err().then_some("text");
        let class = |name: &str, cell: &str| {
            let is_bad = ALARMS.contains(&name) && !matches!(cell, "" | "0" | "-");
            if is_bad { Some("text bad") } else { kind(cell) }
        };
        let markup = html! {
            div class="wide" { table {
                tr { @for name in header { th class=[kind(name)] { (name) } } }
                @for row in rows {
                    tr { @for (name, cell) in header.iter().zip(row) { td class=[class(name, cell)] { (cell) } } }
                }
            } }
        };
        self.add(table.to_string(), markup);
    }

    /// Adds charts, one below the other.
    pub(crate) fn figure(&mut self, charts: &[Chart], caption: &str) {
        let markup = html! { figure { (chart::draw(charts, false)) figcaption { (caption) } } };
        self.body.push(markup);
    }

    /// Adds small charts, side by side.
    pub(crate) fn panels(&mut self, charts: impl IntoIterator<Item = Chart>, caption: &str) {
        self.body.push(html! {
            figure {
                div class="panels" { @for one in charts { (chart::draw(&[one], false)) } }
                figcaption { (caption) }
            }
        });
    }

    fn add(&mut self, text: impl Into<String>, markup: Markup) {
        if let Some(heading) = self.heading.take() {
            let heading = self.console.paint(Tone::Strong, &heading);
            self.lines.push(format!("\n{heading}"));
        }
        self.lines.push(text.into());
        self.body.push(markup);
    }

    pub(crate) fn html(&self) -> String {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) }
                    style { (PreEscaped(STYLE)) }
                }
                body { h1 { (self.title) } @for block in &self.body { (block) } }
            }
        };
        page.into_string()
    }

    /// Writes `index.html` and further `files` with their names into `dir`, and prints the report.
    pub(crate) fn publish(&self, dir: &Path, files: &[(&str, String)]) -> Result<()> {
        let index = dir.join("index.html");
        workspace::write(&index, &self.html())?;
        for (name, text) in files {
            workspace::write(&dir.join(name), text)?;
        }
        println!("{}\n\n{}", self.lines.join("\n"), index.display());
        Ok(())
    }
}
