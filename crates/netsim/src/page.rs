//! The page that compares all policies.

use quorate_core::{Policy, Protocol, ReplicationMode, WriteAck};
use quorate_load::rounds::{Verdict, median};
use quorate_load::table::{Columns, Table};
use quorate_netsim::growth::{self, Size};
use quorate_netsim::{Condition, Failure, Figures, Row, measure_all, safe_policies, short_name};

use crate::ranking::{fastest, lossy_policy, outage, rate, speed, with_speed};

/// Seeds for each policy under each condition, as the texts below say.
pub(crate) const SEEDS: usize = 5;

const INTRODUCTION: &str = "\
# Policies on simulated networks

This page shows which protocol and which replication mode is best on which network. `cargo xtask networks` prints it, with the same
figures every time. [Choosing](../choosing.md) explains the results.

The best policies lose no write, and are equal within 5 % to the fastest such one, or the seeds leave that unclear. In `partition`, they are those that serve
clients again. Figures are medians of five seeds. [Ratios](../performance.md#ratios-and-verdicts) are to `raft/push`, with their 95 % confidence interval.";

/// Rates that were measured on real servers, as [`REAL`] describes.
const REAL_RATES: &str = include_str!("real-servers.csv");

const REAL: &str = "\
## Simulated and real

Requests a second. The real servers ran on one host with two cores, each in a network namespace. `tc tbf` limited their links, and
`QUORATE FAULT` added delays and losses. Their figures are medians of at least three runs of six seconds, after one second of warm-up. With one
client, they are the inverse of the median latency.
`cargo xtask demo --network NAME` runs real servers under any condition on your host.";

/// Figures of real servers, as [`REAL_GROWTH`] describes.
#[rustfmt::skip]
const REAL_SIZES: [Size; 2] = [
    Size { hosts: 3, rate: 169.0, share: 1.0 },
    Size { hosts: 6, rate: 326.0, share: 0.5 },
];

const REAL_GROWTH: &str = "\
The [real servers](#simulated-and-real) had the same links and load, and grew from three to six with `ADD`, `SPLIT` and `REBALANCE`. Three were also rebalanced before
they were measured. The figures are medians of three such clusters, and the share is that of the keys. The simulated ones are those of one seed.";

const METHOD: &str = "\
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
- *Outage* is the longest time without an answer after the failure. It comes from elections, whose timeouts are random, so differences of
  200 ms mean little. With primary-backup, an operator promotes a backup after two seconds.
- *Lost* writes were acknowledged, and the next leader does not have them. *Unknown* and *lost* are those of the worst seed.
- A seed decides timeouts, losses and the shares of a link. All policies get the same seeds, and a ratio is taken within each.";

/// Measures all policies under the conditions, and returns the page. With `sizes`, it shows how a cluster grows.
pub(crate) fn page(conditions: &[Condition], sizes: &[Size], seeds: usize) -> String {
    let header = "condition|network and load|best protocols|best modes|best, requests/s|\
                  `raft/push`, requests/s|ratio";
    let (mut map, mut tables) = (Table::new(header.split('|')), Vec::new());
    let mut real = Table::new(["condition", "policy", "simulated", "real"]);
    for condition in conditions {
        let mut policies = safe_policies();
        // A primary that waits for nobody is the same everywhere: one condition shows the gain, and one the loss.
        policies.extend(matches!(condition.name, "regions" | "narrow5-small").then(lossy_policy));
        let rows = measure_all(&policies, condition, seeds);
        map.row(summary(condition, &rows));
        for cells in rows.iter().filter_map(|row| beside_real(condition, row)) {
            real.row(cells);
        }
        let Condition { name, about, .. } = condition;
        tables.push(format!(
            "## {name}\n\n{about}.\n\n{}",
            table(&rows).markdown()
        ));
    }
    let mut parts = vec![INTRODUCTION.to_owned(), map.markdown()];
    parts.extend((!sizes.is_empty()).then(|| more_hosts(sizes)));
    parts.extend([REAL.to_owned(), real.markdown(), METHOD.to_owned()]);
    [parts, tables].concat().join("\n\n")
}

/// Returns the section about a growing cluster.
fn more_hosts(sizes: &[Size]) -> String {
    let Condition {
        mbit,
        value,
        clients,
        ..
    } = growth::condition(1);
    let (kilobytes, unsharded) = (value / 1000, growth::unsharded().rate);
    let real = |size: &Size, cell: fn(&Size) -> String| {
        let real = REAL_SIZES.iter().find(|real| real.hosts == size.hosts);
        real.map(cell).unwrap_or_default()
    };
    let rate = |size: &Size| format!("{:.0}", size.rate);
    let share = |size: &Size| format!("{:.2}", size.share);
    let columns = Columns::<&Size>::new()
        .add("hosts", |size| size.hosts)
        .add("writes/s", |size| rate(size))
        .add("largest share of the data", |size| share(size))
        .add("real: writes/s", |size| real(size, rate))
        .add("largest share", |size| real(size, share));
    let table = columns.table(sizes).markdown();
    format!(
        "\
## More hosts

![Writes a second and the largest share of the data, by the number of hosts](growth.svg)

One data set with `raft/push` begins as six [shards](../shards.md) on three hosts. At each step the hosts are doubled, every shard is split, and the three
copies and the leader of each are spread evenly. A host sends at most {mbit} Mbit/s, for all its logs together. For each host, {clients} clients
write {kilobytes} kB to random keys, at the leader of the key's shard. The changes themselves and the first log are not simulated.
`cargo xtask networks --chart docs/results/growth.svg` draws the chart.

Without shards, three hosts acknowledge {unsharded:.0} writes a second, because only one of them leads. With them, each link is full: it carries two copies of the
writes that its host leads.

{REAL_GROWTH}

{table}"
    )
}

/// Returns the cells that compare a row with real servers, if they were measured.
fn beside_real(condition: &Condition, row: &Row) -> Option<[String; 4]> {
    let (name, policy, rate) = (condition.name, short_name(row.policy), rate(row));
    let key = format!("{name},{policy},");
    let mut lines = REAL_RATES.lines();
    let real = lines.find_map(|line| line.strip_prefix(&key))?.to_owned();
    let rate = format!("{rate:.*}", usize::from(rate < 20.0));
    Some([format!("`{name}`"), format!("`{policy}`"), rate, real])
}

/// Returns the cells that name the best policies among those that lose nothing.
fn summary(condition: &Condition, rows: &[Row]) -> Vec<String> {
    let is_safe = |row: &&Row| row.policy.write_ack == WriteAck::Quorum;
    let safe = rows.iter().filter(is_safe);
    let best = fastest(safe.clone()).expect("a policy finds a leader");
    let is_partition = condition.failure == Failure::Partition;
    let verdict = |row: &Row| match is_partition {
        false => speed(row, best).verdict(),
        true if row.runs.iter().all(|run| run.outage.is_some()) => Verdict::Equal,
        true => Verdict::Lower,
    };
    let rows_with = |name, has: &dyn Fn(Policy) -> bool| {
        let rows = safe.clone().filter(|row| has(row.policy));
        (name, rows.map(verdict).collect())
    };
    let protocols = Protocol::ALL.map(|one| rows_with(one.name(), &|it| it.protocol == one));
    let modes = ReplicationMode::ALL.map(|one| rows_with(one.name(), &|it| it.strategy == one));
    let Condition { name, about, .. } = *condition;
    let mut cells = vec![format!("[{name}](#{name})"), about.to_owned()];
    cells.extend([list(&protocols), list(&modes)]);
    if !is_partition {
        cells.extend([best, &rows[0]].map(|row| format!("{:.0}", rate(row))));
        cells.push(speed(best, &rows[0]).describe_rates());
    }
    cells
}

/// Names the protocols or modes that are not beaten, given the verdicts of their rows against the best.
pub(crate) fn list(all: &[(&str, Vec<Verdict>)]) -> String {
    let ties = |verdicts: &[Verdict]| verdicts.contains(&Verdict::Equal);
    if all.iter().all(|(_, verdicts)| ties(verdicts)) {
        return "any".to_owned();
    }
    let named = all.iter().filter_map(|(name, verdicts)| {
        let is_beaten = verdicts.iter().all(|verdict| *verdict == Verdict::Lower);
        let doubt = if ties(verdicts) { "" } else { " (unclear)" };
        (!is_beaten).then(|| format!("{name}{doubt}"))
    });
    named.collect::<Vec<_>>().join(", ")
}

/// Returns the figures of all policies under one condition.
pub(crate) fn table(rows: &[Row]) -> Table {
    type Count = fn(&Figures) -> u64;
    let middle = |count: Count| {
        move |row: &&Row| format!("{:.0}", median(&row.each(|run| count(run) as f64)))
    };
    let worst = |count: Count| move |row: &&Row| row.runs.iter().map(count).max().unwrap_or(0);
    let name = |row: &&Row| {
        let deposed = row.runs.iter().any(|run| run.deposed);
        let remark = if deposed { " (the leader changed)" } else { "" };
        format!("`{}`{remark}", short_name(row.policy))
    };
    with_speed(Columns::new().add("policy", name), |row| row, &rows[0])
        .add("leader's bytes", middle(|run| run.leader_bytes))
        .add("lag", middle(|run| run.lag))
        .add("rejected", middle(|run| run.rejected))
        .add("unknown", worst(|run| run.unknown))
        .add("outage, ms", |row| outage(row))
        .add("lost", worst(|run| run.lost as u64))
        .table(rows)
}
