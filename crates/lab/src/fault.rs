//! Faults that `demo` and `compare` inject into a cluster.

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;

/// Delay of every sync of a slow disk, in milliseconds.
const SLOW_SYNC_MS: u32 = 50;
/// Delay of every message between members on slow links, in milliseconds.
const SLOW_LINK_MS: u32 = 100;

/// Time for which the hub of a partial partition misses entries.
const FALLING_BEHIND: Duration = Duration::from_millis(100);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Fault {
    /// The member is killed, and started again afterwards.
    Kill,
    /// The member is stopped by SIGSTOP, and continued afterwards.
    Pause,
    /// The member is cut off from all others, but not from its clients.
    Partition,
    /// The next member loses its link to this one and falls behind. Then all links fail except its links to the others.
    PartialPartition,
    /// The member receives all messages, but the others receive none of its own.
    OneWay,
    /// Every sync of the member's disk takes longer.
    SlowDisk,
    /// Every message between members takes longer.
    SlowLinks,
    /// The state of the member is damaged in memory. It has to notice that, and repair itself.
    CorruptState,
    /// The member is killed, and a bit of its journal flips. Started again, it gets its data back from the others.
    FlipBit,
    /// The member is killed and loses its disk. Started again, it gets its data back from the others.
    Wipe,
    /// No fault.
    None,
}

impl Fault {
    /// Returns the name that people type.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::PartialPartition => "partial-partition",
            Self::OneWay => "one-way",
            Self::SlowDisk => "slow-disk",
            Self::SlowLinks => "slow-links",
            Self::CorruptState => "corrupt-state",
            Self::FlipBit => "bitflip",
            Self::Wipe => "wipe",
            Self::None => "none",
        }
    }

    /// Returns `true` if the member itself ends the fault, as soon as it can.
    pub(crate) fn ends_by_itself(self) -> bool {
        self == Self::CorruptState
    }

    /// Injects the fault into `member`.
    pub(crate) async fn inject(self, cluster: &mut Cluster, member: u16) -> Result<()> {
        match self {
            Self::Kill => cluster.kill(member)?,
            Self::Pause => cluster.process(member)?.signal(Signal::STOP)?,
            Self::Partition => cluster.fault(member, "* both cut").await?,
            Self::PartialPartition => {
                let (ids, hub) = (cluster.ids(), member % cluster.layout.nodes + 1);
                cluster.fault(member, &format!("{hub} both cut")).await?;
                tokio::time::sleep(FALLING_BEHIND).await;
                for &id in ids.iter().filter(|id| **id != hub) {
                    for other in ids.iter().filter(|other| ![id, hub].contains(other)) {
                        cluster.fault(id, &format!("{other} both cut")).await?;
                    }
                }
            }
            Self::OneWay => cluster.fault(member, "* out cut").await?,
            Self::SlowDisk => {
                let order = format!("disk delay {SLOW_SYNC_MS}");
                cluster.fault(member, &order).await?;
            }
            Self::SlowLinks => {
                let order = format!("* out delay {SLOW_LINK_MS}");
                for id in cluster.ids() {
                    cluster.fault(id, &order).await?;
                }
            }
            Self::CorruptState => cluster.fault(member, "state").await?,
            Self::FlipBit => {
                cluster.kill(member)?;
                cluster.flip_bit(member)?;
            }
            Self::Wipe => cluster.lose_disk(member)?,
            Self::None => {}
        }
        Ok(())
    }

    /// Ends the fault that was injected into `member`.
    ///
    /// If the member had to be started or repaired, this returns the time until it was ready.
    pub(crate) async fn clear(
        self,
        cluster: &mut Cluster,
        member: u16,
    ) -> Result<Option<Duration>> {
        match self {
            Self::Kill => return cluster.start(member).await.map(Some),
            Self::FlipBit | Self::Wipe => {
                return cluster.start_repaired(member).await.map(Some);
            }
            Self::Pause => cluster.process(member)?.signal(Signal::CONT)?,
            Self::Partition | Self::OneWay => cluster.fault(member, "* both clear").await?,
            Self::SlowDisk => cluster.fault(member, "disk clear").await?,
            Self::SlowLinks | Self::PartialPartition => {
                for id in cluster.ids() {
                    cluster.fault(id, "* both clear").await?;
                }
            }
            Self::CorruptState => {
                let began = Instant::now();
                cluster.until_state(member, true).await?;
                cluster.until_state(member, false).await?;
                return Ok(Some(began.elapsed()));
            }
            Self::None => {}
        }
        Ok(None)
    }
}

/// Returns a parser of the faults that a command offers, each with its help.
pub(crate) fn offered(
    faults: &'static [(Fault, &'static str)],
) -> impl TypedValueParser<Value = Fault> {
    let value =
        |(fault, help): &(Fault, &'static str)| PossibleValue::new(fault.name()).help(*help);
    let values = PossibleValuesParser::new(faults.iter().map(value));
    values.map(|name| {
        let mut faults = faults.iter().map(|(fault, _)| *fault);
        let fault = faults.find(|fault| fault.name() == name);
        fault.expect("only these are possible values")
    })
}
