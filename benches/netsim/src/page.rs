//! The page that compares all policies.

use quorate_core::{Policy, Protocol, ReplicationMode, WriteAck};
use quorate_load::rounds::Verdict;
use quorate_load::table::{Columns, Table};
use quorate_netsim::growth::{self, Size};
use quorate_netsim::{Condition, Failure, Row, measure_all, safe_policies, short_name};

use crate::ranking::{fastest, is_nearly_as_fast, lossy_policy, rate, speed, table};
use crate::real;

const INTRODUCTION: &str = "\
# Policies on simulated networks

This page shows which protocol and which replication mode is fastest on which network.
`cargo xtask networks` prints it, with the same figures every time. [Choosing](../choosing.md) turns
the results into advice, and [a section below](#simulated-and-real) checks them on real servers.

A *condition* is a network, a load, and one failure. The first table has a row for each, and
compares only the policies that lose no acknowledged write. A protocol or a mode *wins* if it is
faster than all others. Those that are within 5 % of the fastest *tie*. *Unclear* means that the
runs vary too much to tell. In `partition`, the winner is the protocol that serves clients again.

Each figure is the median of five runs with different seeds. A
[ratio](../performance.md#ratios-and-verdicts) compares a policy with the default, `raft/push`, and
is followed by its 95 % confidence interval. To see every policy under a condition, name that
condition: `cargo xtask networks narrow5`.";

const REAL: &str = "\
## Simulated and real

This table checks the model against real `quorate-kv` processes. Both ratios compare the requests a
second of a policy with those of `raft/push`. *Deviation* says how far the simulated ratio is from
the real one. The last three columns give the simulated figure first, and then the real one.
Requests a second are given for the baseline.";

const REAL_METHOD: &str = "\
`cargo xtask compare --networks` measures the real servers, and writes a file with a line for each
run. This page is printed from [a copy of that file](../../benches/netsim/src/real-servers.csv). The
command needs Linux with `ip` and `tc`, and no root where users may create namespaces.

- Each server runs in its own network namespace, so its TCP connections are real. `tc tbf` limits
  the rate of its link. A network device between the namespaces delays and drops single packets, and
  a routing rule cuts links. Only `lost-messages` drops messages above TCP, with `QUORATE FAULT`.
- Clients, warm-up, measurement and failure are as in the [model](#method). Each run starts a new
  cluster, and the policies take turns. Real figures are medians of three runs.
- Primary-backup runs as a data set of a cluster that [manages itself](../server/shards.md), so that the
  cluster promotes a backup.
- The servers had version 0.1.5. They shared two cores of an AMD EPYC with their clients and with
  other work, on Linux with BBR as TCP's congestion control. The journals were in memory (`--out` on
  a tmpfs), because the model gives each host a disk of its own.

### Where the model is off

The model's processors take no time, and its full queues drop no packets. Real servers differ here:

- **Relaying of small values.** A real server joins the commands that wait for it into one batch,
  whereas the model sends each command by itself. With `auto` and `mixed`, one follower passes a
  whole batch on to all others, and a large batch takes longer. So in `replicas`, real servers gain
  only a half to three quarters of what the model shows.
- **Lost messages.** Batches also mean fewer messages, and so fewer losses. In `lost-messages`, real
  Raft suffers less than the model shows, and the lead of Multi-Paxos is smaller.
- **Full links.** In `narrow3` and `narrow5`, real servers that relay reach nearly the model's rate,
  but their slowest requests take longer.
- **Short round trips.** In `room` and `partition`, and with the acknowledgement `one`, the model
  waits for syncs of 1 ms, which a journal in memory lacks. So real servers are faster there. Their
  processors limit them, and their rates vary from run to run.";

const METHOD: &str = "\
## Method

Members run the production code of a log with the server's default settings, in virtual time. The
network, the disks and the clients are models. Each client sends a request when it has the answer to
its last one. It talks to the leader, unless the condition says otherwise.

Clients warm up for a second, and are then measured for six seconds or 12,000 requests. Afterwards
the leader dies, unless the condition names another failure.

- Each host has a link with a rate, 10 Gbit/s by default, and a queue of 20 ms. Connections get
  unequal shares of a full link, as with TCP. Packet headers count, but TCP's acknowledgements do
  not.
- A lost packet stalls its connection, as with TCP: all later messages wait until the packet is
  repeated. That takes one round trip from the next packet on, or two if no packet follows. The
  model has no congestion control, so a loss does not make the sender slow down.
- `lost-messages` drops whole messages and never repeats them. Quorate's transport does not do that.
  The condition is for those who run a protocol crate over a transport of their own.
- A sync takes 1 ms. Processors take no time, and all clients together send at most 40,000 requests
  a second. So `room` does not show the [rate of real servers](../performance.md).
- Primary-backup gets a new primary as in a `Cluster`: once a majority has had no primary for 5 s,
  the backup with the longest log is promoted. With the acknowledgement `one`, a cluster leaves that
  to an operator. The model's operator acts at the same moment, by force.
- A seed decides timeouts, losses and the shares of a link. All policies get the same five seeds,
  and a ratio compares runs with the same seed.
- The *outage* is the longest time without an answer after the failure. Election timeouts are
  random, so a difference of 200 ms means little.";

const COLUMNS: &str = "\
The tables below have these columns:

| column | meaning |
|---|---|
| p50, p99 | time within which half, and 99 %, of the requests were answered |
| leader's bytes | bytes that the leader sends for each request |
| lag | entries that the last follower lacks at the end of the measurement |
| rejected | requests that had no effect, warm-up included. Their clients try again after 20 ms |
| unknown | requests that timed out, warm-up included, with the worst seed |
| lost | acknowledged writes that the next leader does not have, with the worst seed |";

/// Measures all policies under the conditions, and returns the page.
///
/// With `sizes`, it is the page of the manual, which shows how a cluster grows. Without, it has a
/// table for each condition instead.
pub(crate) fn page(conditions: &[Condition], sizes: &[Size], seeds: usize) -> String {
    let header = "condition|network and load|best protocol|best mode|simplest of the best|\
                  its requests/s|ratio to `raft/push`";
    let (mut map, mut tables) = (Table::new(header.split('|')), Vec::new());
    let mut beside_real = real::table();
    for condition in conditions {
        let mut policies = safe_policies();
        // A primary that waits for nobody is the same everywhere: one condition shows the gain, and one the loss.
        policies.extend(matches!(condition.name, "regions" | "narrow5-small").then(lossy_policy));
        let rows = measure_all(&policies, condition, seeds);
        map.row(summary(condition, &rows));
        real::add_rows(&mut beside_real, condition, &rows);
        let Condition { name, about, .. } = condition;
        tables.push(format!(
            "## {name}\n\n{about}.\n\n{}",
            table(&rows).markdown()
        ));
    }
    let mut parts = vec![INTRODUCTION.to_owned(), map.markdown()];
    parts.extend((!sizes.is_empty()).then(|| more_hosts(sizes)));
    parts.extend([REAL.to_owned(), beside_real.markdown()]);
    parts.extend([REAL_METHOD, METHOD].map(str::to_owned));
    if sizes.is_empty() {
        parts.push(COLUMNS.to_owned());
        parts.extend(tables);
    }
    parts.join("\n\n")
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
    let columns = Columns::<&Size>::new()
        .add("hosts", |size| size.hosts)
        .add("writes/s", |size| format!("{:.0}", size.rate))
        .add("largest share of the data", |size| {
            format!("{:.2}", size.share)
        });
    let table = columns.table(sizes).markdown();
    format!(
        "\
## More hosts

![Writes a second and the largest share of the data, by the number of hosts](growth.svg)

More hosts carry more writes if the data is divided into [shards](../server/shards.md). Here one data set
with `raft/push` begins as six shards on three hosts. Each step doubles the hosts and splits every
shard. The three copies and the leader of each shard are spread evenly.

A host sends at most {mbit} Mbit/s, for all its logs together. For each host, {clients} clients write values
of {kilobytes} kB to random keys, at the leader of the key's shard. Only the result of each step is
simulated, with one seed. `cargo xtask networks --chart docs/results/growth.svg` draws the chart.

Without shards, three hosts acknowledge {unsharded:.0} writes a second, because only one of them leads. With
shards, every host leads some, and every link is full.

{table}"
    )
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
    let mut cells = vec![format!("`{name}`"), about.to_owned()];
    cells.extend([list(&protocols), list(&modes)]);
    if !is_partition {
        // The highest of several equal figures would make a tie look like a win.
        let simplest = safe.clone().find(|row| is_nearly_as_fast(row, best));
        let simplest = simplest.unwrap_or(best);
        cells.push(format!("`{}`", short_name(simplest.policy)));
        cells.push(format!("{:.0}", rate(simplest)));
        cells.push(if simplest.policy == rows[0].policy {
            "baseline".to_owned()
        } else {
            speed(simplest, &rows[0]).describe_rates()
        });
    }
    cells
}

/// Names the protocols or modes that are not beaten, given the verdicts of their rows against the
/// best. Only one that beats all others wins.
pub(crate) fn list(all: &[(&str, Vec<Verdict>)]) -> String {
    let ties = |verdicts: &[Verdict]| verdicts.contains(&Verdict::Equal);
    if all.iter().all(|(_, verdicts)| ties(verdicts)) {
        return "all tie".to_owned();
    }
    let named = all.iter().filter_map(|(name, verdicts)| {
        let is_beaten = verdicts.iter().all(|verdict| *verdict == Verdict::Lower);
        let doubt = if ties(verdicts) { "" } else { " (unclear)" };
        (!is_beaten).then(|| format!("{name}{doubt}"))
    });
    match &named.collect::<Vec<_>>()[..] {
        [winner] => format!("{winner} wins"),
        several => format!("tie: {}", several.join(", ")),
    }
}
