//! Loads on a cluster, and the search for the highest rate that it sustains.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_load::{Closed, Keys, Open, Opened, Resp, Workload, closed, in_this_thread, open};
use rustix::process::{Resource, getrlimit, setrlimit};

use super::cores::Cores;
use crate::load::open_loop::{DRAIN, HEAD_START, resp};

/// Largest number of requests in flight. It is more than members admit, so that they have to reject some.
pub(crate) const CLIENTS: usize = 9000;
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

/// Target and contents of a load.
#[derive(Clone)]
pub(crate) struct LoadTarget {
    /// The addresses of the members.
    pub(crate) addresses: Vec<String>,
    /// Small values that each request writes beside its own.
    pub(crate) beside: u16,
    pub(crate) workload: Workload,
    /// The processors of the load.
    pub(crate) cores: Option<Cores>,
}

impl LoadTarget {
    /// Runs this plan in a thread of its own.
    pub(crate) async fn ask(&self, plan: Open) -> Result<Opened> {
        let load = self.clone();
        let load = tokio::task::spawn_blocking(move || {
            in_this_thread(open(load.target(), &plan, &load.workload))
        });
        let opened = load.await.expect("a load does not panic")?;
        opened.context("cannot connect to the members")
    }

    /// Returns the highest rate of those tried that the members sustain, in requests a second.
    ///
    /// The first rate is the throughput in closed loop. Then it tries more, or less.
    pub(crate) async fn sustainable(&self) -> Result<u32> {
        let target = Self {
            workload: Workload {
                keys: Keys::Spread(10_000),
                ..self.workload.clone()
            },
            ..self.clone()
        };
        let mut rate = target.most().await?;
        if target.sustains(rate).await? {
            while target.sustains(rate * UP / 100).await? {
                rate = rate * UP / 100;
            }
            return Ok(rate);
        }
        while rate > LEAST {
            rate = rate * DOWN / 100;
            if target.sustains(rate).await? {
                return Ok(rate);
            }
        }
        bail!(
            "the cluster does not sustain {rate} writes a second; use a faster host or a smaller --beside"
        )
    }

    async fn sustains(&self, rate: u32) -> Result<bool> {
        let plan = Open {
            clients: CLIENTS,
            through: None,
            rate,
            rate_phase: None,
            // Connecting this many clients takes a while.
            begin: Instant::now() + HEAD_START * 5,
            length: TRIAL,
            drain: DRAIN,
            insist: Duration::ZERO,
        };
        let measured = self.ask(plan).await?.measured(WARM, TRIAL);
        let latency = measured.latency.at(0.9).map(Duration::from_micros);
        let (done, failed) = (measured.tally.done, measured.tally.failed());
        let all = done + failed;
        let latency = latency.filter(|_| done * 100 >= all * ACKNOWLEDGED);
        let took = latency.map(|p90| format!(", 90 % took at most {p90:.0?}"));
        let took = took.unwrap_or_default();
        println!("{rate} a second: {failed} of {all} failed{took}");
        Ok(latency.is_some_and(|latency| latency <= WITHIN))
    }

    async fn most(&self) -> Result<u32> {
        let plan = Closed {
            clients: PROBING,
            through: None,
            warm: WARM,
            measure: TRIAL,
        };
        let load = self.clone();
        let load = tokio::task::spawn_blocking(move || {
            in_this_thread(closed(load.target(), &plan, &load.workload))
        });
        let measured = load.await.expect("a load does not panic")??;
        #[allow(clippy::cast_sign_loss, reason = "no rate is negative")]
        let rate = measured.rate() as u32;
        Ok(rate.max(LEAST))
    }

    /// Prepares this thread for a load.
    fn target(&self) -> Resp {
        if let Some(cores) = self.cores {
            cores.run_load();
        }
        raise_limit();
        Resp {
            beside: self.beside,
            ..resp(self.addresses.clone(), None)
        }
    }
}

/// Raises the limit of open files as far as the system allows, because each client has a connection.
fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If the limit stays too low, connecting reports it.
    let _ = setrlimit(Resource::Nofile, limit);
}
