//! Names of version 0.1.2, for programs that were written before [`quorate_load::rounds`].
#![allow(deprecated, reason = "these are the deprecated items")]

use quorate_core::Durability;
use quorate_load::{Rate, rounds};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;
use quorate_replication::Linked;

use crate::cluster::Links;
use crate::cores::Contender;
use crate::workloads::{Clusters, Mode};

/// Runs each contender once in each of `count` rounds. A first round does not count.
#[deprecated(note = "use `quorate_load::rounds::alternate`")]
pub fn alternate<C>(
    count: usize,
    contenders: &mut [C],
    run: impl FnMut(&mut C) -> f64,
) -> Vec<Rate> {
    let rates = rounds::alternate(count, contenders, run);
    rates.into_iter().map(Rate::of).collect()
}

impl Clusters {
    /// Returns a cluster for each protocol in each mode.
    #[deprecated(note = "use `new`, and name the protocols")]
    #[inline] // Only a caller then compiles the node six times.
    pub fn start(durability: Durability, links: Links, modes: &[Mode]) -> Self {
        let clusters = Self::new(durability, links).in_modes::<Raft>(modes);
        let clusters = clusters.in_modes::<Paxos>(modes);
        clusters.in_modes::<PrimaryBackup>(modes)
    }

    fn in_modes<L>(self, modes: &[Mode]) -> Self
    where
        L: Contender<Config: Send + 'static> + Send + 'static,
        Linked<L>: Send,
    {
        modes.iter().fold(self, |clusters, mode| match mode {
            Some(mode) => clusters.linked::<L>(*mode),
            None => clusters.plain::<L>(),
        })
    }
}
