//! The search for the highest rate that a cluster sustains.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_load::Keys;

use crate::cluster::Cluster;
use crate::load::generator::Generator;
use crate::scenario::measure;

/// Number of clients in closed loop that find the highest throughput.
const PROBING: usize = 256;
const WARM: Duration = Duration::from_secs(1);
const TRIAL: Duration = Duration::from_secs(3);
/// A rate is sustained if this percentage of requests is acknowledged, and nine of ten within `WITHIN`. Then no queue grows,
/// though a disk may stall now and then.
const ACKNOWLEDGED: u64 = 99;
const WITHIN: Duration = Duration::from_millis(100);
/// The next rate to try, in percent of one that is sustained, and of one that is not.
const UP: u32 = 120;
const DOWN: u32 = 85;
/// Lowest rate to try.
const LEAST: u32 = 20;

/// Returns the highest rate of those tried at which the members sustain the requests of `load`, in
/// requests a second.
///
/// The first rate is the throughput in closed loop. Then it tries more, or less.
pub(super) async fn find(cluster: &mut Cluster, load: &Generator) -> Result<u32> {
    let mut load = load.clone();
    (load.workload.keys, load.warm, load.measure) = (Keys::Spread(10_000), WARM, TRIAL);
    let mut closed = load.clone();
    closed.clients = PROBING;
    #[allow(clippy::cast_sign_loss, reason = "no rate is negative")]
    let mut rate = LEAST.max(measure(cluster, closed).await?.rate() as u32);
    load.measure = TRIAL.saturating_sub(WARM);
    if sustains(cluster, &load, rate).await? {
        while sustains(cluster, &load, rate * UP / 100).await? {
            rate = rate * UP / 100;
        }
        return Ok(rate);
    }
    while rate > LEAST {
        rate = rate * DOWN / 100;
        if sustains(cluster, &load, rate).await? {
            return Ok(rate);
        }
    }
    bail!(
        "the cluster does not sustain {rate} writes a second; use a faster host or a smaller --beside"
    )
}

async fn sustains(cluster: &mut Cluster, load: &Generator, rate: u32) -> Result<bool> {
    let mut load = load.clone();
    load.rate = Some(rate);
    let measured = measure(cluster, load).await?;
    let latency = measured.latency.at(0.9).map(Duration::from_micros);
    let (done, failed) = (measured.tally.done, measured.tally.failed());
    let all = done + failed;
    let latency = latency.filter(|_| done * 100 >= all * ACKNOWLEDGED);
    let took = latency.map(|p90| format!(", 90 % took at most {p90:.0?}"));
    let took = took.unwrap_or_default();
    println!("{rate} a second: {failed} of {all} failed{took}");
    Ok(latency.is_some_and(|latency| latency <= WITHIN))
}
