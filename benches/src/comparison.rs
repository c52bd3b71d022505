//! A table of contenders in several settings, which ends with the winners.

use std::fmt;

use quorate_load::rounds::{LEGEND, Ratio, Verdict, median};

/// Results of several contenders in several settings.
#[derive(Debug, Default)]
pub struct Comparison(Vec<Setting>);

/// Contenders that ran in the same rounds. The first is the baseline.
#[derive(Debug)]
struct Setting {
    name: String,
    unit: Unit,
    rows: Vec<Row>,
}

/// Meaning of the figures of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Commits a second.
    Rate,
    /// Milliseconds without service.
    Outage,
}

/// Results of one contender in one setting.
#[derive(Debug)]
pub struct Row {
    /// Name, which is `protocol/mode` for a policy.
    pub name: String,
    /// Figure of each round.
    pub rounds: Vec<f64>,
    /// Cost of a commit, if it was counted.
    pub counts: Option<Counts>,
}

/// Work of all members together for one commit.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    /// Messages between members.
    pub messages: f64,
    /// Bytes of these messages.
    pub bytes: f64,
    /// Syncs of journals.
    pub syncs: f64,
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
    pub fn add(&mut self, name: String, unit: Unit, rows: Vec<Row>) {
        if !rows.is_empty() {
            self.0.push(Setting { name, unit, rows });
        }
    }

    /// Writes who has won where, and who has not won at all.
    fn answer(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let contested = || self.0.iter().filter(|setting| setting.rows.len() > 1);
        if contested().next().is_none() {
            return Ok(());
        }
        writeln!(
            f,
            "\nWinners, and the speed of the best as a multiple of the next and the last"
        )?;
        for setting in contested() {
            setting.answer(f)?;
        }
        let mut never = Vec::new();
        for part in Part::ALL {
            let all = part.firsts(contested().flat_map(|setting| &setting.rows));
            let wins = |name: &&str| contested().any(|one| one.winners(part).contains(name));
            if all.len() > 1 {
                never.extend(
                    all.iter()
                        .map(|row| part.of(row))
                        .filter(|name| !wins(name)),
                );
            }
        }
        if never.is_empty() {
            return writeln!(f, "Each wins somewhere.");
        }
        writeln!(f, "Without a win: {}.", never.join(", "))
    }
}

impl Setting {
    /// Returns the speed of `row` as a multiple of that of `other`.
    fn speed(&self, row: &Row, other: &Row) -> Ratio {
        match self.unit {
            Unit::Rate => Ratio::of(&row.rounds, &other.rounds),
            Unit::Outage => Ratio::of(&other.rounds, &row.rounds),
        }
    }

    fn beats(&self, row: &Row, other: &Row) -> bool {
        self.speed(row, other).verdict() == Verdict::Higher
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

    /// Returns the protocols, or the modes, that are not beaten. If none is beaten, none wins.
    fn winners(&self, part: Part) -> Vec<&str> {
        let losers = self.losers(part);
        let all = part.firsts(&self.rows).into_iter().map(|row| part.of(row));
        all.filter(|name| !losers.is_empty() && losers.iter().all(|row| part.of(row) != *name))
            .collect()
    }

    fn answer(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranking = self.ranking();
        let losers = Part::ALL.map(|part| self.losers(part)).concat();
        let is_loser = |row: &&&Row| losers.iter().any(|loser| loser.name == row.name);
        let mut beaten = ranking.iter().filter(is_loser);
        let Some(next) = beaten.next() else {
            return writeln!(f, "{}: no winner", self.name);
        };
        let winners = Part::ALL.map(|part| self.winners(part).join(" or "));
        let winners: Vec<_> = winners.into_iter().filter(|one| !one.is_empty()).collect();
        writeln!(f, "{}: {}", self.name, winners.join(", with "))?;
        let margin = |row: &Row| format!("{} times {}", self.speed(ranking[0], row), row.name);
        let last = beaten.next_back().map(|last| format!(", {}", margin(last)));
        let (best, last) = (&ranking[0].name, last.unwrap_or_default());
        writeln!(f, "  {best}: {}{last}", margin(next))
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (baseline, name) = (&self.rows[0], &self.name);
        let (unit, higher, lower) = match self.unit {
            Unit::Rate => ("commits/s", "faster", "slower"),
            Unit::Outage => ("outage, ms", "slower", "faster"),
        };
        writeln!(f, "{name} ({} rounds)", baseline.rounds.len())?;
        write!(f, "{unit:>34}  {:<22}{:<16}", "ratio", "verdict")?;
        if baseline.counts.is_some() {
            write!(f, "{:>10}{:>8}{:>7}", "messages", "bytes", "syncs")?;
        }
        for (index, row) in self.rows.iter().enumerate() {
            write!(f, "\n  {:<22}{:>10.0}  ", row.name, median(&row.rounds))?;
            let ratio = Ratio::of(&row.rounds, &baseline.rounds);
            match index {
                0 => write!(f, "{:<22}{:<16}", 1, "baseline")?,
                _ => write!(
                    f,
                    "{ratio:<21} {:<16}",
                    ratio.verdict().words(higher, lower)
                )?,
            }
            if let Some(Counts {
                messages,
                bytes,
                syncs,
            }) = row.counts
            {
                write!(f, "{messages:>10.2}{bytes:>8.0}{syncs:>7.2}")?;
            }
        }
        writeln!(f, "\n")
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        for setting in &self.0 {
            write!(f, "{setting}")?;
        }
        writeln!(f, "Figures are medians of the rounds.\n{LEGEND}")?;
        if self.0.iter().any(|one| one.rows[0].counts.is_some()) {
            writeln!(
                f,
                "Messages, their bytes, and syncs are those of all members for one commit."
            )?;
        }
        self.answer(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICIES: [&str; 4] = ["raft/push", "raft/pull", "paxos/push", "paxos/pull"];

    /// Returns a row for each policy, on a host that doubles its speed in each round.
    fn rows(figures: [[f64; 3]; 4]) -> Vec<Row> {
        let row = |(name, [a, b, c]): (&str, [f64; 3])| Row {
            name: name.to_owned(),
            rounds: vec![a / 2.0, b, c * 2.0],
            counts: None,
        };
        POLICIES.into_iter().zip(figures).map(row).collect()
    }

    fn steady(figures: [f64; 4]) -> Vec<Row> {
        rows(figures.map(|figure| [figure; 3]))
    }

    fn lines(comparison: &Comparison) -> Vec<String> {
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        comparison.to_string().lines().map(words).collect()
    }

    #[test]
    fn each_row_has_an_interval_and_a_verdict() {
        let mut comparison = Comparison::default();
        comparison.add("nothing measured".to_owned(), Unit::Rate, Vec::new());
        assert_eq!(comparison.to_string(), "");
        let figures = [[100.0; 3], [50.0; 3], [102.0; 3], [90.0, 150.0, 180.0]];
        comparison.add("16 B".to_owned(), Unit::Rate, rows(figures));
        let expected = [
            "16 B (3 rounds)",
            "commits/s ratio verdict",
            "raft/push 100 1 baseline",
            "raft/pull 50 0.50 (0.50 to 0.50) slower",
            "paxos/push 102 1.02 (1.02 to 1.02) equal within 5 %",
            "paxos/pull 150 1.34 (0.55 to 3.28) unclear",
        ];
        assert_eq!(lines(&comparison)[..6], expected);
        assert!(lines(&comparison).contains(&"16 B: no winner".to_owned()));
    }

    #[test]
    fn answer_names_winners_and_those_without_a_win() {
        let mut comparison = Comparison::default();
        comparison.add(
            "tie".to_owned(),
            Unit::Rate,
            steady([100.0, 99.0, 101.0, 98.0]),
        );
        comparison.add(
            "loss".to_owned(),
            Unit::Rate,
            steady([50.0, 50.0, 100.0, 80.0]),
        );
        let expected = [
            "tie: no winner",
            "loss: paxos, with push",
            "paxos/push: 1.25 (1.25 to 1.25) times paxos/pull, 2.00 (2.00 to 2.00) times raft/push",
            "Without a win: raft, pull.",
        ];
        assert!(lines(&comparison).ends_with(&expected.map(str::to_owned)));

        comparison.add(
            "crash".to_owned(),
            Unit::Outage,
            steady([30.0, 30.0, 90.0, 90.0]),
        );
        let lines = lines(&comparison);
        assert!(lines.contains(&"paxos/push 90 3.00 (3.00 to 3.00) slower".to_owned()));
        let expected = [
            "crash: raft",
            "raft/push: 3.00 (3.00 to 3.00) times paxos/push",
            "Without a win: pull.",
        ];
        assert!(lines.ends_with(&expected.map(str::to_owned)));
    }
}
