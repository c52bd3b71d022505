//! The report of a demo, for people and as JSON.

use quorate_load::timeline::Slot;
use serde_json::{Value, json};

use super::growth::Growth;
use crate::check;
use crate::cluster::layout::Layout;
use crate::report::console::Console;
use crate::report::numbers::duration;
use crate::report::plot::Plot;
use crate::report::samples::{events, print_totals};
use crate::scenario::{Event, Samples};

const FAULTS: &str = "outages: K killed, P paused, C cut off, D damaged";
const CHANGES: &str = "changes: A hosts added, S splits, R rebalance, P policy; ✓ done, ✗ undone";

/// Prints the report of a `run`. Returns `true` if every check holds.
pub(super) fn print(
    run: &str,
    samples: &Samples,
    growth: Option<&Growth>,
    console: Console,
) -> bool {
    let plot = Plot::of_timeline(&samples.timeline, console);
    let span = |event: &Event| (event.fault.words().mark, event.from, event.to);
    let mut rows = vec![(FAULTS, plot.marks(samples.events.iter().map(span)))];
    rows.extend(growth.map(|growth| (CHANGES, growth.marks(&plot))));
    println!("\n{}\n", plot.draw(&rows));
    if let Some(growth) = growth {
        println!("{}\n", growth.stage_table());
    }
    if !samples.events.is_empty() {
        println!("{}\n", events(&samples.events, "longest outage"));
    }
    print_totals(run, &samples.timeline);
    if let Some(growth) = growth {
        for (error, count) in &samples.errors {
            println!("{count:>12}  {error}");
        }
        println!(
            "longest wait  {} for a write",
            duration(growth.longest_write())
        );
    }
    println!("\n{}", check::describe(&samples.checks, console));
    if let Some(growth) = growth {
        println!("\n{}", growth.shard_table());
    }
    check::all_hold(&samples.checks)
}

/// Returns the report for programs.
pub(super) fn json(
    layout: &Layout,
    clients: u16,
    samples: &Samples,
    growth: Option<&Growth>,
) -> Value {
    let slot = |slot: &Slot| {
        let mut json = json!(slot.totals);
        json["p50_us"] = slot.latency_us(0.5).into();
        json["p99_us"] = slot.latency_us(0.99).into();
        json
    };
    let fault = |event: &Event| {
        json!({
            "kind": event.fault.words().name,
            "member": event.member,
            "leader": event.leader == Some(event.member),
            "from_ms": event.from.as_millis(),
            "to_ms": event.to.as_millis(),
            "without_service_ms": event.outage.as_millis(),
            "restart_ms": event.restart.map(|time| time.as_millis()),
        })
    };
    let timeline = &samples.timeline;
    let mut json = json!({
        "nodes": layout.nodes,
        "policy": layout.policy,
        "clients": clients,
        "length_ms": timeline.length.as_millis(),
        "slot_ms": timeline.slot.as_millis(),
        "totals": timeline.whole().totals,
        "slots": timeline.slots.iter().map(slot).collect::<Value>(),
        "faults": samples.events.iter().map(fault).collect::<Value>(),
        "checks": samples.checks,
        "holds": check::all_hold(&samples.checks),
    });
    if let Some(growth) = growth {
        json["growth"] = json!(growth);
    }
    json
}
