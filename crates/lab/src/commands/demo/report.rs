//! The report of a demo, for people and as JSON.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_core::Policy;
use quorate_load::timeline::{Slot, Timeline, Totals};
use serde::Serialize;

use super::faults::{InjectedFault, words};
use super::grow::{HOSTS, last_policy};
use super::growth::Growth;
use super::plot::draw;
use crate::check::Check;
use crate::cluster::layout::Layout;
use crate::report::console::Console;
use crate::report::numbers::time;
use crate::report::table::Table;

/// Everything that is reported.
pub(crate) struct Report {
    pub(crate) layout: Layout,
    pub(crate) clients: usize,
    pub(crate) timeline: Timeline,
    pub(crate) faults: Vec<InjectedFault>,
    pub(crate) checks: Vec<Check>,
    pub(super) growth: Option<Growth>,
    /// Number of times that clients got each error.
    pub(crate) errors: BTreeMap<String, u64>,
}

impl Report {
    pub(crate) fn holds(&self) -> bool {
        self.checks.iter().all(|check| check.holds)
    }

    /// Prints the report.
    pub(crate) fn print(&self, console: Console) {
        let growth = self.growth.as_ref();
        println!(
            "\n{}\n",
            draw(&self.timeline, &self.faults, growth, console)
        );
        if let Some(growth) = growth {
            println!("{}\n", growth.stage_table());
        }
        if !self.faults.is_empty() {
            println!("{}\n", self.fault_table());
        }
        self.print_totals();
        for check in &self.checks {
            check.print(console);
        }
        if let Some(growth) = growth {
            println!("\n{}", growth.shard_table());
        }
    }

    fn fault_table(&self) -> Table {
        let mut table = Table::new([
            "fault",
            "member",
            "at",
            "lasted",
            "longest outage",
            "ready again",
        ]);
        for (fault, outage) in self.faults.iter().zip(self.outages()) {
            let role = if fault.led { "leader" } else { "follower" };
            table.row([
                words(fault.kind).0.to_owned(),
                format!("{} ({role})", fault.member),
                format!("{:.1} s", fault.from.as_secs_f64()),
                format!("{:.1} s", fault.lasted().as_secs_f64()),
                outage.map_or("< 10 ms".to_owned(), |gap| time(gap.as_micros() as f64)),
                fault
                    .restart
                    .map_or("-".to_owned(), |restart| time(restart.as_micros() as f64)),
            ]);
        }
        table
    }

    fn print_totals(&self) {
        let whole = self.timeline.whole();
        let Totals {
            writes,
            reads,
            refused,
            unknown,
            unanswered,
        } = whole.totals;
        let seconds = self.timeline.length.as_secs_f64();
        let rate = whole.served() as f64 / seconds;
        let cluster = describe(&self.layout, self.growth.is_some());
        println!(
            "run           {cluster}, {} clients, {seconds:.1} s",
            self.clients
        );
        println!("acknowledged  {writes} writes and {reads} reads, {rate:.0}/s");
        println!("latency       {}", quantiles(&whole));
        println!("rejected      {refused} (not applied)");
        println!(
            "unknown       {unknown} writes (may have been applied), {unanswered} reads unanswered"
        );
        if let Some(growth) = &self.growth {
            for (error, count) in &self.errors {
                println!("{count:>12}  {error}");
            }
            let longest = time(growth.longest_write().as_micros() as f64);
            println!("longest wait  {longest} for a write");
        }
        println!();
    }

    /// Returns the longest time without service for each fault, from its beginning to that of the next one.
    fn outages(&self) -> Vec<Option<Duration>> {
        let next = self.faults.iter().skip(1).map(|fault| fault.from);
        let ends = next.chain([self.timeline.length]);
        let outage = |(fault, end): (&InjectedFault, _)| self.timeline.longest_gap(fault.from, end);
        self.faults.iter().zip(ends).map(outage).collect()
    }

    /// Writes the report to `path`.
    pub(crate) fn write_json(&self, path: &Path) -> Result<()> {
        let faults = self
            .faults
            .iter()
            .zip(self.outages())
            .map(|(fault, outage)| JsonFault {
                kind: fault.kind.name(),
                member: fault.member,
                leader: fault.led,
                from_ms: fault.from.as_millis(),
                to_ms: fault.to.as_millis(),
                without_service_ms: outage.map_or(0, |time| time.as_millis()),
                restart_ms: fault.restart.map(|time| time.as_millis()),
            });
        let json = Json {
            nodes: self.layout.nodes,
            policy: self.layout.policy,
            clients: self.clients,
            length_ms: self.timeline.length.as_millis(),
            slot_ms: self.timeline.slot.as_millis(),
            totals: self.timeline.whole().totals,
            slots: self.timeline.slots.iter().map(JsonSlot::new).collect(),
            faults: faults.collect(),
            holds: self.holds(),
            checks: &self.checks,
            growth: self.growth.as_ref(),
        };
        let text = serde_json::to_string_pretty(&json).context("the report is no JSON")?;
        fs::write(path, text + "\n").with_context(|| format!("cannot write {}", path.display()))
    }
}

#[derive(Serialize)]
struct Json<'a> {
    nodes: u16,
    policy: Policy,
    clients: usize,
    length_ms: u128,
    slot_ms: u128,
    totals: Totals,
    slots: Vec<JsonSlot>,
    faults: Vec<JsonFault>,
    checks: &'a [Check],
    holds: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    growth: Option<&'a Growth>,
}

#[derive(Serialize)]
struct JsonSlot {
    #[serde(flatten)]
    totals: Totals,
    p50_us: Option<u64>,
    p99_us: Option<u64>,
}

impl JsonSlot {
    fn new(slot: &Slot) -> Self {
        Self {
            totals: slot.totals,
            p50_us: slot.latency_us(0.5),
            p99_us: slot.latency_us(0.99),
        }
    }
}

#[derive(Serialize)]
struct JsonFault {
    kind: &'static str,
    member: u16,
    leader: bool,
    from_ms: u128,
    to_ms: u128,
    without_service_ms: u128,
    restart_ms: Option<u128>,
}

/// Returns the size and the policy of a cluster, and what they become if it `grows`.
pub(super) fn describe(Layout { nodes, policy, .. }: &Layout, grows: bool) -> String {
    if grows {
        let last = last_policy(*policy).protocol;
        format!("{nodes} to {HOSTS} hosts, {policy} to {last}")
    } else {
        format!("{nodes} members, {policy}")
    }
}

fn quantiles(slot: &Slot) -> String {
    [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)]
        .into_iter()
        .filter_map(|(name, quantile)| {
            let us = slot.latency_us(quantile)?;
            Some(format!("{name} {}", time(us as f64)))
        })
        .collect::<Vec<_>>()
        .join(", ")
}
