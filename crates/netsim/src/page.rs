//! The page that compares all policies.

use quorate_core::{Protocol, ReplicationMode};
use quorate_netsim::growth::{self, Size};
use quorate_netsim::{Condition, Failure, safe_policies};

use crate::ranking::{Row, lossy_policy, measure_all, millis, winners};

const INTRODUCTION: &str = "\
# Policies on simulated networks

This page shows which protocol and which replication mode is best on which network. `cargo xtask networks` prints it, with the same
figures every time. [Choosing](../choosing.md) explains the results.

The best policies are those within 5 % of the highest rate, among those that lose no write. In `partition`, they are those that serve
clients again.

| condition | network and load | best protocols | best modes | best, requests/s | `raft/push`, requests/s |
|---|---|---|---|---:|---:|";

/// Rates that were measured on real servers, as [`REAL`] describes.
const REAL_RATES: &str = include_str!("real-servers.csv");

const REAL: &str = "
## Simulated and real

Requests a second. The real servers ran on one host with two cores, each in a network namespace. `tc tbf` limited their links, and
`QUORATE FAULT` added delays and losses. Their figures are medians of at least three runs of six seconds, after one second of warm-up. With one
client, they are the inverse of the median latency.
`cargo xtask demo --network NAME` runs real servers under any condition on your host.

| condition | policy | simulated | real | simulated / real |
|---|---|---:|---:|---:|";

/// Figures of real servers, as [`REAL_GROWTH`] describes.
#[rustfmt::skip]
const REAL_SIZES: [Size; 2] = [
    Size { hosts: 3, rate: 169.0, share: 1.0 },
    Size { hosts: 6, rate: 326.0, share: 0.5 },
];

const REAL_GROWTH: &str = "
The [real servers](#simulated-and-real) had the same links and load, and grew from three to six with `ADD`, `SPLIT` and `REBALANCE`. Three were also rebalanced before
they were measured. The figures are medians of three such clusters, and the share is that of the keys.

| hosts | writes/s | against three hosts | largest share of the data | real: writes/s | against three hosts | largest share |
|---:|---:|---:|---:|---:|---:|---:|";

const METHOD: &str = "
## Method

Members run the production code with the server's default settings, in virtual time. Each client sends a request when it has the answer
to its last one. It is at the leader, unless the condition says otherwise. Clients warm up for a second, and are measured for six seconds
or 12,000 requests. Then the leader dies, unless the condition names another failure.

- Each host has a link with a rate, 10 Gbit/s by default, and a queue of 20 ms. Connections get unequal shares of a full link, as with TCP.
  Packets have headers, but are neither lost nor acknowledged.
- A sync takes 1 ms. Processors take no time, and all clients together send at most 40,000 requests a second. So `room` shows no
  [real rate](../performance.md).
- *Leader's bytes* are those that it sends for each request. *Lag* is the number of entries that the last follower lacks at the end.
- *Rejected* requests had no effect, and their clients try again after 20 ms. *Unknown* ones have timed out. Both include the warm-up.
- *Outage* is the longest time without an answer after the failure. It comes from one election, whose timeout is random, so differences of
  300 ms mean nothing. With primary-backup, an operator promotes a backup after two seconds.
- Each figure is that of one seed, which decides timeouts, losses and the shares of a link. Where a link is full or loses messages, another seed
  gives other figures. [`cargo bench`](../performance.md#compare-the-protocols-with-criterion) runs many seeds, and gives confidence intervals.
- *Lost* writes were acknowledged, and the next leader does not have them.";

const COLUMNS: &str = "\
| policy | requests/s | p50, ms | p99, ms | leader's bytes | lag | rejected | unknown | outage, ms | lost |
|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|";

/// Measures all policies under the conditions, and returns the page. With `sizes`, it shows how a cluster grows.
pub(crate) fn page(conditions: &[Condition], sizes: &[Size]) -> String {
    let (mut map, mut tables) = (vec![INTRODUCTION.to_owned()], Vec::new());
    let mut real = vec![REAL.to_owned()];
    for condition in conditions {
        let mut policies = safe_policies();
        // A primary that waits for nobody is the same everywhere: one condition shows the gain, and one the loss.
        policies.extend(matches!(condition.name, "regions" | "narrow5-small").then(lossy_policy));
        let rows = measure_all(&policies, condition);
        map.push(summary(condition, &rows));
        real.extend(rows.iter().filter_map(|row| beside_real(condition, row)));
        let Condition { name, about, .. } = condition;
        tables.push(format!("\n## {name}\n\n{about}.\n\n{COLUMNS}"));
        tables.extend(rows.iter().map(line));
    }
    [
        map,
        more_hosts(sizes),
        real,
        vec![METHOD.to_owned()],
        tables,
    ]
    .concat()
    .join("\n")
}

/// Returns the lines about a growing cluster.
fn more_hosts(sizes: &[Size]) -> Vec<String> {
    let Some(first) = sizes.first() else {
        return Vec::new();
    };
    let Condition {
        mbit,
        value,
        clients,
        ..
    } = growth::condition(1);
    let (kilobytes, unsharded) = (value / 1000, growth::unsharded().rate);
    let mut lines = vec![format!(
        "
## More hosts

![Writes a second and the largest share of the data, by the number of hosts](growth.svg)

One data set with `raft/push` begins as six [shards](../shards.md) on three hosts. At each step the hosts are doubled, every shard is split, and the planner
of `REBALANCE` places the three copies and the leader of each. A host sends at most {mbit} Mbit/s, for all its logs together. For each host, {clients} clients
write {kilobytes} kB to random keys, at the leader of the key's shard. The changes themselves and the first log are not simulated.
`cargo xtask networks --chart docs/results/growth.svg` draws the chart.

Without shards, three hosts acknowledge {unsharded:.0} writes a second, because only one of them leads. With them, each link is full: it carries two copies of the
writes that its host leads.
{REAL_GROWTH}"
    )];
    let cells = |size: &Size, first: &Size| {
        let (Size { rate, share, .. }, factor) = (size, size.rate / first.rate);
        format!(" {rate:.0} | {factor:.2} | {share:.2} |")
    };
    lines.extend(sizes.iter().map(|size| {
        let real = REAL_SIZES.iter().find(|real| real.hosts == size.hosts);
        let real = real.map_or_else(|| " | | |".to_owned(), |real| cells(real, &REAL_SIZES[0]));
        format!("| {} |{}{real}", size.hosts, cells(size, first))
    }));
    lines
}

/// Returns the line that compares a row with real servers, if they were measured.
fn beside_real(condition: &Condition, row: &Row) -> Option<String> {
    let (name, policy, rate) = (condition.name, row.name(), row.figures.rate);
    let key = format!("{name},{policy},");
    let real = REAL_RATES
        .lines()
        .find_map(|line| line.strip_prefix(&key))?;
    let ratio = rate / real.parse::<f64>().expect("a rate");
    let decimals = usize::from(rate < 20.0);
    Some(format!(
        "| `{name}` | `{policy}` | {rate:.decimals$} | {real} | {ratio:.2} |"
    ))
}

fn summary(condition: &Condition, rows: &[Row]) -> String {
    let best = winners(rows, condition);
    let protocols = Protocol::ALL.map(|one| {
        let wins = best.iter().any(|row| row.policy.protocol == one);
        wins.then_some(one.name())
    });
    let modes = ReplicationMode::ALL.map(|one| {
        let wins = best.iter().any(|row| row.policy.strategy == one);
        wins.then_some(one.name())
    });
    let rates = if condition.failure == Failure::Partition {
        "|".to_owned()
    } else {
        let rate = best.iter().map(|row| row.figures.rate).fold(0.0, f64::max);
        let default = rows.first().map_or(0.0, |row| row.figures.rate);
        format!("{rate:.0} | {default:.0}")
    };
    let Condition { name, about, .. } = condition;
    let (protocols, modes) = (list(&protocols), list(&modes));
    format!("| [{name}](#{name}) | {about} | {protocols} | {modes} | {rates} |")
}

fn list(names: &[Option<&str>]) -> String {
    let present: Vec<_> = names.iter().flatten().copied().collect();
    if present.len() == names.len() {
        "any".to_owned()
    } else {
        present.join(", ")
    }
}

fn line(row: &Row) -> String {
    let figures = &row.figures;
    let deposed = if figures.deposed {
        " (the leader changed)"
    } else {
        ""
    };
    format!(
        "| `{}`{deposed} | {:.0} | {} | {} | {} | {} | {} | {} | {} | {} |",
        row.name(),
        figures.rate,
        millis(figures.p50),
        millis(figures.p99),
        figures.leader_bytes,
        figures.lag,
        figures.rejected,
        figures.unknown,
        row.outage(),
        figures.lost,
    )
}
