//! Faults that scenarios inject into a cluster.

use std::time::{Duration, Instant};

use anyhow::Result;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use quorate_netsim::FALLING_BEHIND;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;

/// Delay of every sync of a slow disk, in milliseconds.
const SLOW_SYNC_MS: u32 = 50;
/// Delay of every message between members on slow links, in milliseconds.
const SLOW_LINK_MS: u32 = 100;

/// A kind of fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    #[default]
    None,
}

/// A fault that will be injected. Times count from the beginning of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PlannedFault {
    pub(crate) kind: Fault,
    pub(crate) from: Duration,
    pub(crate) lasts: Duration,
}

/// Names of a fault.
pub(crate) struct Words {
    /// The name that people type.
    pub(crate) name: &'static str,
    /// Its mark in a timeline.
    pub(crate) mark: char,
    /// Its heading in a comparison, where it hits the leader unless this says otherwise.
    pub(crate) heading: &'static str,
    /// The state of the member at its beginning, and at its end.
    pub(crate) begins: &'static str,
    pub(crate) ends: &'static str,
}

impl Fault {
    #[rustfmt::skip] // One fault a line.
    pub(crate) const fn words(self) -> Words {
        let (name, mark, heading, begins, ends) = match self {
            Self::Kill => ("kill", 'K', "leader killed", "killed (SIGKILL)", "restarted"),
            Self::Pause => ("pause", 'P', "leader paused", "paused (SIGSTOP)", "resumed (SIGCONT)"),
            Self::Partition => ("partition", 'C', "leader cut off", "cut off", "connected again"),
            Self::PartialPartition => ("partial-partition", 'C', "only one follower reaches a quorum", "cut off; only the next member reaches a quorum", "connected again"),
            Self::OneWay => ("one-way", 'C', "leader sends nothing", "sends nothing", "connected again"),
            Self::SlowDisk => ("slow-disk", 'S', "leader's disk +50 ms a sync", "disk slowed down", "disk fast again"),
            Self::SlowLinks => ("slow-links", 'S', "all links +100 ms", "all links slowed down", "links fast again"),
            Self::CorruptState => ("corrupt-state", 'D', "leader's state damaged", "state damaged in memory", "state repaired"),
            Self::FlipBit => ("bitflip", 'B', "leader's journal damaged", "killed, and a bit of its journal flipped", "has its data back"),
            Self::Wipe => ("wipe", 'W', "a follower's disk lost", "killed, and its disk lost", "has its data back"),
            Self::None => ("none", ' ', "nothing", "no fault", "no fault"),
        };
        Words { name, mark, heading, begins, ends }
    }

    /// Returns `true` if the process of the member ends.
    pub(crate) fn kills(self) -> bool {
        matches!(self, Self::Kill | Self::FlipBit | Self::Wipe)
    }

    /// Returns `true` if an operator replaces an appointed leader that has this fault.
    ///
    /// After a partial partition, the only backup that reaches a quorum is behind.
    pub(crate) fn needs_promotion(self) -> bool {
        self.kills() || matches!(self, Self::Pause | Self::Partition | Self::OneWay)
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
        |(fault, help): &(Fault, &'static str)| PossibleValue::new(fault.words().name).help(*help);
    let values = PossibleValuesParser::new(faults.iter().map(value));
    values.map(|name| {
        let mut faults = faults.iter().map(|(fault, _)| *fault);
        let fault = faults.find(|fault| fault.words().name == name);
        fault.expect("only these are possible values")
    })
}
