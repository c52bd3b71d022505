//! Looks for acknowledged requests of an open loop that are lost, and for rejected ones that are applied.

use std::collections::BTreeSet;

use anyhow::Result;
use quorate_load::{Answer, Ending, Opened, Workload, name_key};

use super::equal_states;
use super::lost_writes::{KEYS, Reader};
use crate::cluster::Cluster;

/// Differences between the outcomes of requests and the states of the members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Audit {
    /// Acknowledged writes that at least one member does not have, by number.
    pub(crate) lost: BTreeSet<u64>,
    /// Rejected writes that at least one member has.
    pub(crate) extra: BTreeSet<u64>,
    /// Faults of the members themselves.
    pub(crate) broken: Vec<String>,
}

impl Audit {
    /// Looks through every member for each write of known outcome.
    pub(crate) async fn of(
        cluster: &Cluster,
        opened: &Opened,
        workload: &Workload,
    ) -> Result<Self> {
        let mut audit = Self::default();
        let states = equal_states::check(cluster).await;
        if !states.holds {
            audit.broken.push(states.claim);
        }
        let by = |ending| {
            let ends = opened.ends.iter();
            let ends = ends.filter(move |end| end.write && end.ending == ending);
            ends.map(|end| end.number).collect::<Vec<_>>()
        };
        let (written, refused) = (by(Ending::Written), by(Ending::Refused));
        for address in cluster.addresses() {
            let mut reader = Reader::new(&address);
            let lost = absent(&mut reader, &written, workload).await?;
            let absent = absent(&mut reader, &refused, workload).await?;
            let extra = refused.iter().filter(|number| !absent.contains(number));
            audit.lost.extend(lost);
            audit.extra.extend(extra);
        }
        Ok(audit)
    }

    /// Returns the broken promises in words. Lost writes count if the policy `keeps` them.
    pub(crate) fn violations(&self, keeps: bool) -> Vec<String> {
        let (lost, extra) = (self.lost.len(), self.extra.len());
        let lost = (keeps && lost > 0).then(|| format!("{lost} acknowledged writes lost"));
        let extra = (extra > 0).then(|| format!("{extra} rejected writes applied"));
        self.broken
            .iter()
            .cloned()
            .chain(lost)
            .chain(extra)
            .collect()
    }
}

/// Returns the writes that the member does not have as they were written.
async fn absent(
    reader: &mut Reader,
    numbers: &[u64],
    workload: &Workload,
) -> Result<BTreeSet<u64>> {
    let mut absent = BTreeSet::new();
    let mut expected = Vec::new();
    for numbers in numbers.chunks(KEYS) {
        let name = |&number: &u64| {
            let mut name = Vec::new();
            name_key(number, &mut name);
            name
        };
        let names: Vec<_> = numbers.iter().map(name).collect();
        for (&number, value) in numbers.iter().zip(reader.values(&names).await?) {
            workload.fill(number, &mut expected);
            if !matches!(value, Answer::Value(value) if value == expected) {
                absent.insert(number);
            }
        }
    }
    Ok(absent)
}
