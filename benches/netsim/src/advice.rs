//! Advice for a user's network: every policy is measured with the leader at every site.

use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use quorate_core::{Protocol, WriteAck};
use quorate_load::rounds::LEGEND;
use quorate_load::table::Columns;
use quorate_netsim::{Condition, ROOM, Row, measure_all, safe_policies, short_name};

use crate::ranking::{fastest, is_nearly_as_fast, lossy_policy, millis, outage, rate, with_speed};

/// Seeds for each policy and site. More would narrow the intervals, but somebody waits for them.
const SEEDS: usize = 3;
/// Largest number of sites.
const SITES_MAX: usize = 9;

#[derive(Args, Clone, Debug)]
pub(crate) struct Arguments {
    /// Round trip between two sites, such as paris:oslo=30. Each site has one voter; name every pair [default: a, b and c in one room]
    #[arg(long, value_name = "SITE:SITE=MS", value_delimiter = ',', value_parser = round_trip)]
    rtt: Vec<RoundTrip>,
    /// Rate at which each member can send, in Mbit/s
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u64).range(1..=400_000))]
    mbit: u64,
    /// Size of a value, in bytes
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(1..=8 << 20))]
    value_bytes: u32,
    /// Share of reads among the requests, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = value_parser!(u64).range(..=100))]
    reads: u64,
    /// Number of clients. Each sends a request when it has the answer to its last one
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u16).range(1..=10_000))]
    clients: u16,
    /// Sites of the clients, which connect to the member there [default: all]
    #[arg(long, value_name = "SITE", value_delimiter = ',')]
    clients_at: Vec<String>,
    /// Duration of a sync of the disk, in ms
    #[arg(long, value_name = "MS", default_value = "1", value_parser = duration)]
    sync_ms: Duration,
    /// Writes that may be lost when the leader fails
    #[arg(long, value_enum, default_value_t = Loss::Nothing)]
    may_lose: Loss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Loss {
    /// No acknowledged write; reads are linearizable
    Nothing,
    /// The last acknowledged writes; reads may be stale
    RecentWrites,
}

#[derive(Clone, Debug)]
struct RoundTrip {
    sites: [String; 2],
    time: Duration,
}

fn duration(millis: &str) -> Result<Duration, String> {
    let millis = millis
        .parse::<f64>()
        .ok()
        .filter(|millis| (0.0..=2000.0).contains(millis));
    let time = millis.map(|millis| Duration::from_secs_f64(millis / 1000.0));
    time.ok_or_else(|| "give a time from 0 to 2000 ms, without the unit".to_owned())
}

fn round_trip(text: &str) -> Result<RoundTrip, String> {
    let parts = text.split_once('=');
    let parts = parts.and_then(|(sites, time)| Some((sites.split_once(':')?, time)));
    match parts {
        Some(((a, b), time)) if a != b && !a.is_empty() && !b.is_empty() => Ok(RoundTrip {
            sites: [a, b].map(str::to_owned),
            time: duration(time)?,
        }),
        _ => Err("name two different sites and a time, such as paris:oslo=30".to_owned()),
    }
}

impl Arguments {
    fn sites(&self) -> Vec<&str> {
        if self.rtt.is_empty() {
            return vec!["a", "b", "c"];
        }
        let mut sites = Vec::new();
        for site in self.rtt.iter().flat_map(|one| &one.sites) {
            if !sites.contains(&site.as_str()) {
                sites.push(site.as_str());
            }
        }
        sites
    }

    fn between(&self, a: &str, b: &str) -> Result<Duration, String> {
        if a == b || self.rtt.is_empty() {
            return Ok(ROOM);
        }
        let mut given = self
            .rtt
            .iter()
            .filter(|one| one.sites == [a, b] || one.sites == [b, a]);
        match (given.next(), given.next()) {
            (Some(one), None) => Ok(one.time),
            (None, _) => Err(format!(
                "the round trip between {a} and {b} is missing: add --rtt {a}:{b}=MS"
            )),
            (Some(_), Some(_)) => Err(format!("--rtt names {a} and {b} twice: remove one")),
        }
    }

    /// Returns the condition in which the first of `sites` leads.
    fn condition(&self, sites: &[&str]) -> Result<Condition, String> {
        let row = |a: &&str| sites.iter().map(|b| self.between(a, b)).collect();
        let index = |site: &String| {
            let index = sites.iter().position(|known| known == site);
            index.ok_or_else(|| {
                format!(
                    "--clients-at names {site}, but the sites are {}",
                    sites.join(", ")
                )
            })
        };
        // The same clients are at the same site, whichever leads.
        let all: Vec<_> = self.sites().into_iter().map(str::to_owned).collect();
        let clients_at = if self.clients_at.is_empty() {
            &all
        } else {
            &self.clients_at
        };
        Ok(Condition {
            round_trips: sites.iter().map(row).collect::<Result<_, _>>()?,
            mbit: self.mbit,
            sync: self.sync_ms,
            clients: self.clients.into(),
            clients_at: clients_at.iter().map(index).collect::<Result<_, _>>()?,
            value: self.value_bytes as usize,
            reads: self.reads,
            ..Condition::new("", sites.len(), ROOM)
        })
    }
}

/// Returns the advice, or the reason why the arguments describe no working cluster.
pub(crate) fn advise(arguments: &Arguments) -> Result<String, String> {
    let sites = arguments.sites();
    if !(3..=SITES_MAX).contains(&sites.len()) {
        let count = sites.len();
        return Err(format!(
            "--rtt names {count} sites: name 3 to {SITES_MAX}, one for each voter, also if two voters share a room"
        ));
    }
    let mut policies = safe_policies();
    policies.extend((arguments.may_lose == Loss::RecentWrites).then(lossy_policy));
    let mut results = Vec::new();
    for leader in 0..sites.len() {
        let mut order = sites.clone();
        order.rotate_left(leader);
        let rows = measure_all(&policies, &arguments.condition(&order)?, SEEDS);
        results.extend(rows.into_iter().map(|row| (sites[leader], row)));
    }
    let (leader, best) = choose(results.iter()).filter(|(_, row)| rate(row) > 0.0).ok_or(
        "no request was answered in time: the links are too long or too narrow for these values",
    )?;
    let mut lines = vec![format!(
        "Use --policy {} with the leader at {leader}.",
        short_name(best.policy)
    )];
    let here = results.iter().filter(|(site, _)| site == leader);
    let as_fast = here.clone().filter(|(_, row)| is_nearly_as_fast(row, best));
    lines.push(match as_fast.count() - 1 {
        0 => "It is faster than all other policies there.".to_owned(),
        1 => "It ties with one other policy there, and is the simpler one.".to_owned(),
        ties => format!("It ties with {ties} other policies there, and is the simplest of them."),
    });
    lines.extend(notes(best));
    let elsewhere = sites.iter().filter(|site| *site != leader);
    let elsewhere =
        elsewhere.filter_map(|other| choose(results.iter().filter(|(site, _)| site == other)));
    let columns = Columns::<&(&str, Row)>::new()
        .add("policy", |(_, row)| short_name(row.policy))
        .add("leader", |(site, _)| *site);
    let columns = with_speed(columns, |(_, row)| row, best);
    let columns = columns.add("failover, ms", |(_, row)| outage(row));
    let table = columns.table(here.chain(elsewhere));
    lines.push(format!(
        "\n{table}\nFigures are medians of {SEEDS} rounds, each with its own seed.\n{LEGEND}"
    ));
    lines.push("\nThe simulation has no limit for processors, and at most 40,000 requests a second: docs/choosing.md.".to_owned());
    Ok(lines.join("\n"))
}

/// Returns the simplest of the policies that are nearly as fast as the best, with its best leader.
fn choose<'a, 'b>(
    results: impl Iterator<Item = &'a (&'b str, Row)> + Clone,
) -> Option<&'a (&'b str, Row)> {
    let best = fastest(results.clone().map(|(_, row)| row))?;
    let good = results.filter(|(_, row)| is_nearly_as_fast(row, best));
    let order = safe_policies();
    let rank = |row: &Row| {
        order
            .iter()
            .position(|one| *one == row.policy)
            .unwrap_or(order.len())
    };
    good.min_by(|(_, a), (_, b)| {
        let faster = rate(b).total_cmp(&rate(a));
        rank(a).cmp(&rank(b)).then(faster)
    })
}

/// Returns what the user must know about the recommended policy.
fn notes(row: &Row) -> Vec<String> {
    let mut notes = vec![format!(
        "Expect {:.0} requests a second. Half of them take at most {} ms, and 99 % at most {} ms.",
        rate(row),
        millis(row, |run| run.p50),
        millis(row, |run| run.p99)
    )];
    let leadership = match (row.policy.protocol, row.policy.write_ack) {
        (Protocol::PrimaryBackup, WriteAck::Quorum) => {
            "When the primary fails, a cluster that manages itself promotes a backup after 5 s."
        }
        (Protocol::PrimaryBackup, _) => {
            "When the primary fails, you must promote a backup. The table assumes that you do after 5 s."
        }
        _ => {
            "To keep the leader there, give its member the highest priority: QUORATE PRIORITY <id> 255."
        }
    };
    notes.push(leadership.to_owned());
    if row.policy.write_ack != WriteAck::Quorum {
        notes
            .push("Writes that the backups lack are lost then, and reads can be stale.".to_owned());
    }
    if row.runs.iter().any(|run| run.rejected + run.unknown > 0) {
        notes.push(
            "So many clients overload the cluster at times: some of their requests fail."
                .to_owned(),
        );
    }
    notes
}
