//! The charts of a comparison.

use quorate_core::Protocol;
use quorate_load::comparison::Setting;
use quorate_load::table::digits;

use super::contender::Contender;
use super::plan::COST_CLIENTS;
use super::results::{Load, Results, Trial};
use super::summary::{CPU, Case, Cell, RATE};
use crate::report::chart::{Axis, Band, Chart, Look, Series};
use crate::report::numbers::{count, time};
use crate::report::plot::latencies;
use crate::report::scale::Scale;

/// Numbers of requests of which one is slower, for which latencies are drawn: p50 to p99.9.
const ONE_IN: [f64; 9] = [2.0, 4.0, 10.0, 20.0, 50.0, 100.0, 200.0, 500.0, 1000.0];

/// Returns the looks of all contenders: colour by protocol, line and mark by replication mode. Of
/// two with the same protocol and mode, the later has a further colour.
pub(super) fn looks(results: &Results) -> Vec<Look> {
    let (mut looks, mut further) = (Vec::<Look>::new(), (5..9).cycle());
    for contender in &results.contenders {
        let colour = match contender {
            Contender::Quorate(policy) => match policy.protocol {
                Protocol::Raft => 0,
                Protocol::Paxos => 1,
                Protocol::PrimaryBackup => 2,
            },
            Contender::Etcd(_) => 3,
            Contender::Redis(_) => 4,
        };
        let mode = contender.strategy();
        let mut class = format!("c{colour} {mode}");
        if looks.iter().any(|other| other.class == class) {
            class = format!("c{} {mode}", further.next().unwrap_or(colour));
        }
        let marks = [("push", '●'), ("pull", '■'), ("mixed", '▲')];
        let mark = marks.into_iter().find(|it| it.0 == mode);
        let (name, mark) = (contender.name(), Some(mark.map_or('◆', |it| it.1)));
        looks.push(Look { name, class, mark });
    }
    looks
}

/// Returns the bars of a setting, in the colours of the contenders.
pub(super) fn bars(results: &Results, setting: &Setting) -> Chart {
    let looks = looks(results);
    Chart::bars(setting, |name| {
        let look = looks.iter().find(|look| look.name == name);
        look.map_or("c5".to_owned(), |look| look.class.clone())
    })
}

/// Returns throughput against latency, with a line for each contender through its numbers of clients.
pub(super) fn throughput(results: &Results, quantile: f64) -> Chart {
    let mut cases = results.cases();
    cases.retain(|it| matches!(it.load, Load::Closed(_)) && *it == results.usual(it.load));
    cases.sort_by_key(|case| case.load.clients());
    let series = lines(results, &cases, |cell| {
        Vec::from_iter(cell.median(RATE).zip(cell.latency(quantile)))
    });
    let name = format!("p{} latency", digits(quantile * 100.0));
    let x = Scale::log(points(&series).map(|at| at.0));
    let x = Axis::new("acknowledged writes a second (log)", x, count);
    let y = latency_axis(&series);
    Chart::new(format!("throughput against {name}"), x, y, series)
}

/// Returns the latency percentiles in one case.
pub(super) fn percentiles(results: &Results, case: Case) -> Chart {
    let series = lines(results, &[case], |cell| {
        let point = |one_in: f64| Some((one_in, cell.latency(1.0 - 1.0 / one_in)?));
        ONE_IN.into_iter().filter_map(point).collect()
    });
    // Equal distances are equal ratios of slower requests.
    let percentile = |one_in| format!("p{}", digits(100.0 - 100.0 / one_in));
    let x = Axis::new("percentile", Scale::log(ONE_IN), percentile).with_ticks(ONE_IN);
    let (title, y) = (case.load.words(), latency_axis(&series));
    Chart::new(format!("latency, {title}"), x, y, series)
}

/// Returns the processor time for a request against the `size` of a case, if that was varied.
pub(super) fn scaling(results: &Results, axis: &str, size: fn(Case) -> f64) -> Option<Chart> {
    let (usual, mut cases) = (results.usual(Load::Closed(COST_CLIENTS)), results.cases());
    // A case differs from the usual one in at most one size.
    let is_resized = |case| size(case).total_cmp(&size(usual)).is_ne();
    cases.retain(|&case| case == usual || case.load == usual.load && is_resized(case));
    cases.sort_by(|one, other| size(*one).total_cmp(&size(*other)));
    let mut series = lines(results, &cases, |cell| {
        Vec::from_iter(cell.median(CPU).map(|us| (size(cell.case), us)))
    });
    // One point says nothing about growth.
    series.retain(|line| line.points.len() > 1);
    let sizes = cases.into_iter().map(size);
    let x = Axis::new(&format!("{axis} (log)"), Scale::log(sizes.clone()), digits);
    let y = Axis::new("", Scale::linear(points(&series).map(|at| at.1)), time);
    let title = format!("processor time a request against {axis}");
    (!series.is_empty()).then(|| Chart::new(title, x.with_ticks(sizes), y, series))
}

/// Returns the timeline of a fault run, on the same scales as all others.
pub(super) fn timeline(results: &Results, trial: &Trial) -> [Chart; 2] {
    let bands = trial.events.iter().map(|event| Band {
        from_ms: event.from_ms,
        to_ms: event.to_ms,
        name: event.fault.words().heading.to_owned(),
    });
    let scales = [
        latencies(results.trials.iter().flat_map(|trial| &trial.slots)),
        // Behind an outage answers come all at once: what matters is the rate that was asked for.
        Scale::linear([2.0 * f64::from(trial.rate)]),
    ];
    let (look, bands) = (&looks(results)[trial.contender], bands.collect::<Vec<_>>());
    Chart::timeline(look, &trial.slots, trial.slot_ms, &bands, scales)
}

/// Returns a line for each contender, through the `points` of its cells in these cases.
fn lines(
    results: &Results,
    cases: &[Case],
    points: impl Fn(&Cell) -> Vec<(f64, f64)>,
) -> Vec<Series> {
    let line = |(contender, look)| {
        let cells = cases.iter().flat_map(|case| results.cells(*case));
        let all = cells
            .filter(|cell| cell.contender == contender)
            .flat_map(|cell| {
                let points = points(&cell).into_iter();
                points.map(move |point| (point, cell.case.load.words()))
            });
        let (points, notes) = all.unzip();
        Series {
            look,
            points,
            notes,
        }
    };
    results
        .contenders
        .iter()
        .zip(looks(results))
        .map(line)
        .collect()
}

fn points(series: &[Series]) -> impl Iterator<Item = &(f64, f64)> {
    series.iter().flat_map(|line| &line.points)
}

fn latency_axis(series: &[Series]) -> Axis {
    let scale = Scale::log(points(series).map(|at| at.1));
    Axis::new("latency (log)", scale, time)
}
