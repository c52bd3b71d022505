//! The figures of the page.

use maud::Markup;
use quorate_load::Latency;

use super::bars::{self, Bar};
use super::lines::{self, Axis, Line, Point};
use super::look::Look;
use crate::commands::compare::plan::COST_CLIENTS;
use crate::commands::compare::results::{Load, Results};
use crate::commands::compare::summary::{CPU, Cell, Figure, RATE};
use crate::commands::compare::tables::is_usual;
use crate::report::numbers::{count, digits, time};
use crate::report::page::scale::Scale;

/// The shares of requests for which latencies are drawn.
const SHARES: [f64; 9] = [0.5, 0.75, 0.9, 0.95, 0.98, 0.99, 0.995, 0.998, 0.999];

/// Data for all figures.
pub(crate) struct Source<'a> {
    pub(crate) results: &'a Results,
    /// The results, summed up over the rounds.
    pub(crate) cells: &'a [Cell<'a>],
    /// The look of each contender.
    pub(crate) looks: &'a [Look],
}

impl Source<'_> {
    /// Returns the cells with the usual number of members and bytes.
    fn usual(&self) -> impl Iterator<Item = &Cell<'_>> {
        let cells = self.cells.iter();
        cells.filter(|cell| is_usual(self.results, cell))
    }

    /// Returns the usual cells of one contender in closed loops, by clients.
    fn ladder(&self, contender: usize) -> Vec<(usize, &Cell<'_>)> {
        let own = self.usual().filter(|cell| cell.contender == contender);
        let closed = own.filter(|cell| matches!(cell.load, Load::Closed(_)));
        let mut ladder: Vec<_> = closed.map(|cell| (cell.load.clients(), cell)).collect();
        ladder.sort_by_key(|(clients, _)| *clients);
        ladder
    }

    /// Returns the usual cell of each contender under this load.
    fn under(&self, load: Load) -> impl Iterator<Item = (&Look, &Cell<'_>)> {
        let cells = self.usual().filter(move |cell| cell.load == load);
        cells.map(|cell| (&self.looks[cell.contender], cell))
    }

    /// Returns all loads of this kind in the usual cells.
    pub(crate) fn loads(&self, kind: fn(&Load) -> bool) -> Vec<Load> {
        let mut loads = Vec::new();
        for cell in self.usual() {
            if kind(&cell.load) && !loads.contains(&cell.load) {
                loads.push(cell.load);
            }
        }
        loads
    }

    /// Draws throughput against latency, with a line for each contender through its numbers of clients.
    pub(crate) fn throughput(&self, quantile: f64, name: &str) -> Markup {
        let mut lines = Vec::new();
        for (contender, look) in self.looks.iter().enumerate() {
            let point = |(clients, cell): (usize, &Cell)| {
                let (x, y) = (cell.median(RATE)?, cell.latency.at(quantile)? as f64);
                let (rate, latency) = (count(x), time(y));
                let title = format!(
                    "{}, {clients} clients: {rate}/s, {name} {latency}",
                    look.name
                );
                Some(Point { x, y, title })
            };
            let points = self.ladder(contender).into_iter().filter_map(point);
            let points = points.collect();
            lines.push(Line { look, points });
        }
        let x = Scale::log(xs(&lines));
        let x = Axis::new("acknowledged writes a second (log)", x, count);
        let y = Axis::new(
            format!("{name} latency (log)"),
            Scale::log(ys(&lines)),
            time,
        );
        let title = format!("throughput against {name} latency");
        lines::draw(&title, &x, &y, &lines)
    }

    /// Draws the latency percentiles under one load.
    pub(crate) fn percentiles(&self, load: Load) -> Markup {
        let line = |(look, cell): (_, &Cell)| Line {
            look,
            points: percentiles(look, &cell.latency),
        };
        let lines: Vec<_> = self.under(load).map(line).collect();
        let tick = |share| (nines(share), format!("p{}", digits(share * 100.0)));
        let x = Axis {
            label: "share of requests that were faster".to_owned(),
            scale: Scale::Linear {
                least: nines(0.5),
                most: nines(0.999),
            },
            ticks: [0.5, 0.9, 0.99, 0.999].map(tick).to_vec(),
        };
        let y = Axis::new("latency (log)", Scale::log(ys(&lines)), time);
        let title = format!("latency percentiles, {}", load.words());
        lines::draw(&title, &x, &y, &lines)
    }

    /// Draws the acknowledged requests a second under one load.
    pub(crate) fn rates(&self, load: Load) -> Markup {
        self.bars(&load.words(), "acknowledged a second", load, RATE)
    }

    /// Draws one cost at the usual load, for the contenders that report it.
    pub(crate) fn costs(&self, title: &str, axis: &str, cost: Figure) -> Markup {
        self.bars(title, axis, Load::Closed(COST_CLIENTS), cost)
    }

    fn bars(&self, title: &str, axis: &str, load: Load, of: Figure) -> Markup {
        let bar = |(look, cell): (_, &Cell)| {
            let interval = cell.ratio(of).and_then(|ratio| ratio.interval());
            let interval = interval.zip(cell.median_of_first(of));
            Some(Bar {
                look,
                figure: cell.median(of)?,
                interval: interval.map(|((low, high), first)| (low * first, high * first)),
            })
        };
        let bars: Vec<_> = self.under(load).filter_map(bar).collect();
        bars::draw(title, axis, &bars, count)
    }

    /// Draws the processor time for a request against the `size` of a cell, at the usual load.
    pub(crate) fn scaling(
        &self,
        axis: &str,
        size: fn(&Cell) -> f64,
        of: impl Fn(&Cell) -> bool,
    ) -> Markup {
        let usual = Load::Closed(COST_CLIENTS);
        let mut lines = Vec::new();
        for (contender, look) in self.looks.iter().enumerate() {
            let cells = self.cells.iter();
            let cells =
                cells.filter(|cell| cell.contender == contender && cell.load == usual && of(cell));
            let point = |cell: &Cell| {
                let (x, y) = (size(cell), cell.median(CPU).unwrap_or_default());
                let (at, cost) = (digits(x), time(y));
                let title = format!("{}, {axis} {at}: {cost} of processor time", look.name);
                Point { x, y, title }
            };
            let mut points: Vec<_> = cells.map(point).collect();
            points.sort_by(|one, other| one.x.total_cmp(&other.x));
            // One point says nothing about growth.
            if points.len() > 1 {
                lines.push(Line { look, points });
            }
        }
        let mut sizes: Vec<_> = xs(&lines).collect();
        sizes.sort_by(f64::total_cmp);
        sizes.dedup();
        let x = Axis {
            label: format!("{axis} (log)"),
            scale: Scale::log(xs(&lines)),
            ticks: sizes.into_iter().map(|size| (size, digits(size))).collect(),
        };
        let y = Axis::new("processor time a request", Scale::linear(ys(&lines)), time);
        let title = format!("processor time a request against {axis}");
        lines::draw(&title, &x, &y, &lines)
    }

    /// Returns `true` if there is more than one figure for `size`.
    pub(crate) fn varies(&self, size: fn(&Cell) -> f64) -> bool {
        let mut sizes = self.cells.windows(2);
        sizes.any(|pair| size(&pair[0]).total_cmp(&size(&pair[1])).is_ne())
    }
}

fn xs<'a>(lines: &'a [Line<'_>]) -> impl Iterator<Item = f64> + 'a {
    lines.iter().flat_map(|line| &line.points).map(|it| it.x)
}

fn ys<'a>(lines: &'a [Line<'_>]) -> impl Iterator<Item = f64> + 'a {
    lines.iter().flat_map(|line| &line.points).map(|it| it.y)
}

fn percentiles(look: &Look, latency: &Latency) -> Vec<Point> {
    let point = |share| {
        let us = latency.at(share)? as f64;
        let title = format!("{}: p{} {}", look.name, digits(share * 100.0), time(us));
        Some(Point {
            x: nines(share),
            y: us,
            title,
        })
    };
    SHARES.into_iter().filter_map(point).collect()
}

/// Returns the number of nines of a share, so that equal distances are equal ratios of slower requests.
fn nines(share: f64) -> f64 {
    -(1.0 - share).log10()
}
