//! The table of every comparison: contenders in several settings, their ratios, and the winners.

use std::fmt;

use crate::pauses::Pauses;
use crate::rounds::{LEGEND, Ratio, Verdict, median};
use crate::table::{Columns, Table, digits};

/// Names of [`Row::counts`], and their decimal places.
const COUNTS: [(&str, usize); 3] = [("messages", 2), ("bytes", 0), ("syncs", 2)];

/// Results of several contenders in several settings.
#[derive(Debug, Default)]
pub struct Comparison(Vec<Setting>);

/// One figure of contenders that ran in the same rounds.
#[derive(Debug)]
pub struct Setting {
    /// Name, such as that of the load.
    pub name: String,
    /// Meaning of the figure.
    pub unit: Unit,
    /// The contenders. The first is the baseline.
    pub rows: Vec<Row>,
}

/// Meaning of the figures of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unit {
    /// A rate with this name. More is faster.
    Rate(&'static str),
    /// A time with this name. Less is faster.
    Time(&'static str),
    /// A time of the slowest requests, such as their p99. It gets no verdict after
    /// [pauses](Row::pauses).
    Slowest(&'static str),
    /// An amount with this name, such as bytes. Less is better.
    Cost(&'static str),
}

impl Unit {
    /// Returns its name.
    pub const fn name(self) -> &'static str {
        let (Self::Rate(name) | Self::Time(name) | Self::Slowest(name) | Self::Cost(name)) = self;
        name
    }
}

/// Results of one contender in one setting.
#[derive(Debug)]
#[non_exhaustive]
pub struct Row {
    /// Name, which is `protocol/mode` for a policy.
    pub name: String,
    /// Figure of each round.
    pub rounds: Vec<f64>,
    /// Messages between members, their bytes, and syncs of all members for one commit, if they
    /// were counted.
    pub counts: Option<[f64; 3]>,
    /// Pauses of the machine during its rounds.
    pub pauses: Pauses,
}

impl Row {
    /// Returns a row without counts.
    pub fn new(name: impl Into<String>, rounds: Vec<f64>) -> Self {
        let (name, counts) = (name.into(), None);
        Self {
            name,
            rounds,
            counts,
            pauses: Pauses::default(),
        }
    }

    /// Returns the row with these pauses of the machine.
    #[must_use]
    pub const fn with_pauses(mut self, pauses: Pauses) -> Self {
        self.pauses = pauses;
        self
    }

    /// Returns a row for each name, with the figures that [`alternate`](crate::rounds::alternate)
    /// returns.
    pub fn each(names: &[&str], figures: impl IntoIterator<Item = Vec<f64>>) -> Vec<Self> {
        let rows = names.iter().zip(figures);
        rows.map(|(name, rounds)| Self::new(*name, rounds))
            .collect()
    }
}

/// Part of a contender's name, which can win by itself.
#[derive(Clone, Copy)]
enum Part {
    Protocol,
    Mode,
}

impl Part {
    const ALL: [Self; 2] = [Self::Protocol, Self::Mode];

    fn of(self, row: &Row) -> &str {
        let parts = row.name.split_once('/');
        let (protocol, mode) = parts.unwrap_or((&row.name, "no mode"));
        match self {
            Self::Protocol => protocol,
            Self::Mode => mode,
        }
    }

    /// Returns the first of `rows` for each protocol, or for each mode.
    fn firsts<'a>(self, rows: impl IntoIterator<Item = &'a Row>) -> Vec<&'a Row> {
        let mut firsts: Vec<&Row> = Vec::new();
        for row in rows {
            if firsts.iter().all(|first| self.of(first) != self.of(row)) {
                firsts.push(row);
            }
        }
        firsts
    }
}

impl Comparison {
    /// Adds a setting, unless it has no rows. The first row is the baseline.
    pub fn push(&mut self, name: impl Into<String>, unit: Unit, rows: Vec<Row>) {
        if !rows.is_empty() {
            let name = name.into();
            self.0.push(Setting { name, unit, rows });
        }
    }

    /// Returns the settings.
    pub fn settings(&self) -> &[Setting] {
        &self.0
    }

    /// Returns all settings in one table. [`Display`](fmt::Display) gives each its own.
    pub fn table(&self) -> Table {
        table(&self.0, true)
    }

    /// Returns lines that say who has won where and by how much, and who has not won at all.
    ///
    /// A protocol or a mode wins only if it beats all others. If several are unbeaten, they tie.
    pub fn winners(&self) -> String {
        let contested = || self.0.iter().filter(|setting| setting.rows.len() > 1);
        if contested().next().is_none() {
            return String::new();
        }
        let mut never = Vec::new();
        for part in Part::ALL {
            let all = part.firsts(contested().flat_map(|setting| &setting.rows));
            let wins = |name: &&str| contested().any(|one| one.unbeaten(part) == [*name]);
            let names = all.iter().map(|row| part.of(row));
            never.extend(names.filter(|name| all.len() > 1 && !wins(name)));
        }
        let last = if never.is_empty() {
            "Each protocol and each mode wins somewhere.".to_owned()
        } else {
            format!("Wins none: {}.", never.join(", "))
        };
        let answers: Vec<_> = contested().map(Setting::answer).collect();
        format!("\nWinners\n{}\n{last}\n", answers.join("\n"))
    }
}

impl FromIterator<Setting> for Comparison {
    fn from_iter<I: IntoIterator<Item = Setting>>(settings: I) -> Self {
        Self(
            settings
                .into_iter()
                .filter(|it| !it.rows.is_empty())
                .collect(),
        )
    }
}

impl Setting {
    /// Returns the figure of `row` as a multiple of that of the baseline.
    pub fn ratio(&self, row: &Row) -> Ratio {
        Ratio::of(&row.rounds, &self.rows[0].rounds)
    }

    /// Returns the speed of `row` as a multiple of that of `other`. Above 1, `row` is better.
    pub fn speed(&self, row: &Row, other: &Row) -> Ratio {
        match self.unit {
            Unit::Rate(_) => Ratio::of(&row.rounds, &other.rounds),
            Unit::Time(_) | Unit::Slowest(_) | Unit::Cost(_) => {
                Ratio::of(&other.rounds, &row.rounds)
            }
        }
    }

    /// Returns the pauses of the machine that forbid a verdict on this figure.
    pub fn distorted_by(&self) -> Option<Pauses> {
        let pauses: Pauses = self.rows.iter().map(|row| row.pauses).sum();
        (matches!(self.unit, Unit::Slowest(_)) && !pauses.is_empty()).then_some(pauses)
    }

    fn beats(&self, row: &Row, other: &Row) -> bool {
        self.distorted_by().is_none() && self.speed(row, other).verdict() == Verdict::Higher
    }

    /// Returns the rows, the fastest first.
    fn ranking(&self) -> Vec<&Row> {
        let speed = |row| self.speed(row, &self.rows[0]).value();
        let mut rows: Vec<_> = self.rows.iter().collect();
        rows.sort_by(|a, b| speed(b).total_cmp(&speed(a)));
        rows
    }

    /// Returns the best row of each protocol, or of each mode, that the best of all beats.
    fn losers(&self, part: Part) -> Vec<&Row> {
        let mut best = part.firsts(self.ranking());
        let first = best[0];
        best.retain(|row| self.beats(first, row));
        best
    }

    /// Returns the protocols, or the modes, that are not beaten. Returns none if none is beaten.
    fn unbeaten(&self, part: Part) -> Vec<&str> {
        let losers = self.losers(part);
        let all = part.firsts(&self.rows).into_iter().map(|row| part.of(row));
        all.filter(|name| !losers.is_empty() && losers.iter().all(|row| part.of(row) != *name))
            .collect()
    }

    /// Returns the winners, and the lead of the best row over the first and the last loser.
    fn answer(&self) -> String {
        let (name, ranking) = (&self.name, self.ranking());
        let losers = Part::ALL.map(|part| self.losers(part)).concat();
        let is_loser = |row: &&&Row| losers.iter().any(|loser| loser.name == row.name);
        let mut beaten = ranking.iter().filter(is_loser);
        let Some(next) = beaten.next() else {
            return format!("{name}: no winner");
        };
        let outcome = |part: &Part| match &self.unbeaten(*part)[..] {
            [] => None,
            [winner] => Some(format!("{winner} wins")),
            [others @ .., last] => Some(format!("{} and {last} tie", others.join(", "))),
        };
        let winners: Vec<_> = Part::ALL.iter().filter_map(outcome).collect();
        let (winners, best) = (winners.join("; "), ranking[0]);
        let lead = |row: &Row| format!("{} times as fast as {}", self.speed(best, row), row.name);
        let last = beaten.next_back().map(|last| format!(", {}", lead(last)));
        let (next, last) = (lead(next), last.unwrap_or_default());
        format!("{name}: {winners}\n  {} is {next}{last}", best.name)
    }
}

/// Returns the rows of `settings`. Unless it `names` them, there has to be only one.
fn table(settings: &[Setting], names: bool) -> Table {
    type Line<'a> = (&'a Setting, usize, &'a Row);
    let ratio = |&(setting, place, row): &Line<'_>| match setting.unit {
        _ if place == 0 => "baseline".to_owned(),
        Unit::Rate(_) => setting.ratio(row).describe_rates(),
        Unit::Time(_) | Unit::Slowest(_) => match setting.distorted_by() {
            Some(pauses) => format!("no verdict: {pauses}"),
            None => setting.ratio(row).describe("slower", "faster"),
        },
        Unit::Cost(_) => setting.ratio(row).describe("more", "less"),
    };
    let (mut columns, mut figure) = (Columns::<Line<'_>>::new(), "median");
    if names {
        let once = |place: usize, text: &str| if place == 0 { text } else { "" }.to_owned();
        columns = columns
            .add("setting", move |(it, place, _)| once(*place, &it.name))
            .add("figure", move |(it, place, _)| once(*place, it.unit.name()));
    } else {
        figure = settings[0].unit.name();
    }
    columns = columns
        .add("", |(.., row)| row.name.clone())
        .add(figure, |(.., row)| digits(median(&row.rounds)))
        .add("ratio", ratio);
    if settings.iter().any(|it| it.rows[0].counts.is_some()) {
        for (at, (name, places)) in COUNTS.into_iter().enumerate() {
            columns = columns.add(name, move |(.., row)| {
                format!("{:.places$}", row.counts.unwrap_or_default()[at])
            });
        }
    }
    let lines = settings.iter().flat_map(|it| {
        let rows = it.rows.iter().enumerate();
        rows.map(move |(place, row)| (it, place, row))
    });
    columns.table(lines)
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        for setting in &self.0 {
            let (name, rounds) = (&setting.name, setting.rows[0].rounds.len());
            let table = table(std::slice::from_ref(setting), false);
            writeln!(f, "{name} ({rounds} rounds)\n{table}\n")?;
        }
        writeln!(f, "Figures are medians of the rounds.\n{LEGEND}")?;
        if self.0.iter().any(|one| one.rows[0].counts.is_some()) {
            writeln!(
                f,
                "Messages, their bytes, and syncs are those of all members for one commit."
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const POLICIES: [&str; 4] = ["raft/push", "raft/pull", "paxos/push", "paxos/pull"];

    const RATE: Unit = Unit::Rate("commits/s");

    /// Returns a row for each policy, on a host that doubles its speed in each round.
    fn rows(figures: [[f64; 3]; 4]) -> Vec<Row> {
        let row = |(name, [a, b, c]): (&str, [f64; 3])| Row::new(name, vec![a / 2.0, b, c * 2.0]);
        POLICIES.into_iter().zip(figures).map(row).collect()
    }

    fn steady(figures: [f64; 4]) -> Vec<Row> {
        rows(figures.map(|figure| [figure; 3]))
    }

    /// Returns the lines of tables and winners, without frames and alignment.
    fn lines(comparison: &Comparison) -> Vec<String> {
        let text = format!("{comparison}{}", comparison.winners()).replace('│', " ");
        let lines = text.lines().filter(|line| !line.starts_with(['┌', '╞']));
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        lines.map(words).collect()
    }

    #[test]
    fn each_row_has_an_interval_and_a_verdict() {
        let mut comparison = Comparison::default();
        comparison.push("nothing measured".to_owned(), RATE, Vec::new());
        assert!(lines(&comparison).is_empty());
        let figures = [[100.0; 3], [50.0; 3], [102.0; 3], [90.0, 150.0, 180.0]];
        comparison.push("16 B".to_owned(), RATE, rows(figures));
        let expected = [
            "16 B (3 rounds)",
            "commits/s ratio",
            "raft/push 100 baseline",
            "raft/pull 50 0.50 (0.50 to 0.50), slower",
            "paxos/push 102 1.02 (1.02 to 1.02), equal within 5 %",
            "paxos/pull 150 1.34 (0.55 to 3.28), unclear",
        ];
        assert_eq!(lines(&comparison)[..6], expected);
        assert!(lines(&comparison).contains(&"16 B: no winner".to_owned()));
    }

    #[test]
    fn pause_of_the_machine_leaves_only_the_slowest_requests_without_a_verdict() {
        let mut pauses = Pauses::default();
        pauses.on_sleep(Duration::from_millis(11), Duration::ZERO);
        let mut comparison = Comparison::default();
        for unit in [Unit::Time("p50"), Unit::Slowest("p99")] {
            let mut rows = steady([10.0, 10.0, 20.0, 20.0]);
            rows[0].pauses = pauses;
            comparison.push(unit.name(), unit, rows);
        }
        let lines = lines(&comparison);
        for expected in [
            "paxos/push 20 2.00 (2.00 to 2.00), slower",
            "p50: raft wins",
            "paxos/push 20 no verdict: the machine paused once, for 10 ms",
            "p99: no winner",
        ] {
            assert!(lines.iter().any(|line| line == expected), "{lines:?}");
        }
    }

    #[test]
    fn tie_ahead_of_a_third_is_no_win() {
        let mut comparison = Comparison::default();
        let names = ["raft/push", "paxos/push", "primary-backup/push"];
        let figures = [100.0, 101.0, 50.0].map(|figure| vec![figure; 3]);
        comparison.push("far".to_owned(), RATE, Row::each(&names, figures));
        let lines = lines(&comparison);
        assert!(
            lines.contains(&"far: raft and paxos tie".to_owned()),
            "{lines:?}"
        );
        assert!(lines.ends_with(&["Wins none: raft, paxos, primary-backup.".to_owned()]));
    }

    #[test]
    fn answer_names_winners_and_those_without_a_win() {
        let mut comparison = Comparison::default();
        comparison.push("tie".to_owned(), RATE, steady([100.0, 99.0, 101.0, 98.0]));
        comparison.push("loss".to_owned(), RATE, steady([50.0, 50.0, 100.0, 80.0]));
        let expected = [
            "tie: no winner",
            "loss: paxos wins; push wins",
            "paxos/push is 1.25 (1.25 to 1.25) times as fast as paxos/pull, \
             2.00 (2.00 to 2.00) times as fast as raft/push",
            "Wins none: raft, pull.",
        ];
        assert!(lines(&comparison).ends_with(&expected.map(str::to_owned)));

        let outages = steady([30.0, 30.0, 90.0, 90.0]);
        comparison.push("crash".to_owned(), Unit::Time("outage"), outages);
        let lines = lines(&comparison);
        assert!(lines.contains(&"paxos/push 90 3.00 (3.00 to 3.00), slower".to_owned()));
        let expected = [
            "crash: raft wins",
            "raft/push is 3.00 (3.00 to 3.00) times as fast as paxos/push",
            "Wins none: pull.",
        ];
        assert!(lines.ends_with(&expected.map(str::to_owned)));
    }
}
