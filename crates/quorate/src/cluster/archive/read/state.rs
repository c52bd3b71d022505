//! The state of a log at a moment, to look at it.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use quorate_node::runtime::tasks::{boxed, spawn_blocking};
use quorate_replica::Restored;

use super::Offline;
use crate::ClusterMachine;
use crate::archive::batch::Batch;
use crate::archive::{Archive, ArchiveError, LogReport, Moment, Result};
use crate::cluster::kind::MachineType;
use crate::cluster::machine::{AnyMachine, Boxed, Erased};

/// The state machine of a log as it was at some moment. It dereferences to that machine. The
/// state of a [former version](crate::ClusterConfig::after) is converted.
///
/// A machine on disk keeps its files in the directory of the [`Offline`] until this is dropped.
pub struct ArchivedState<S> {
    state: State,
    report: LogReport,
    machine: PhantomData<S>,
}

enum State {
    Latest(Box<Restored<AnyMachine>>),
    Converted(Boxed),
}

impl Archive {
    /// Returns the state of a log at a moment. It creates no log, so nothing in the state expires,
    /// and no task of the program acts on it.
    ///
    /// It reads only what is uploaded.
    /// [`Cluster::until_archived`](crate::Cluster::until_archived) waits for the latest writes.
    ///
    /// # Errors
    /// As [`Self::export`], and [`ClusterError::Refused`](crate::ClusterError::Refused) if the log
    /// has another state machine.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn state<S: ClusterMachine>(
        &self,
        name: &str,
        moment: Moment,
        offline: &Offline,
    ) -> Result<ArchivedState<S>> {
        let built = self.any_state(name, moment, offline, MachineType::of::<S>());
        let (state, report) = boxed(built).await?;
        Ok(ArchivedState {
            state,
            report,
            machine: PhantomData,
        })
    }

    async fn any_state(
        &self,
        name: &str,
        moment: Moment,
        offline: &Offline,
        machine: MachineType,
    ) -> Result<(State, LogReport)> {
        let batch = Batch::new(self);
        let mut histories = self.histories(name).await?;
        let built = histories.build(moment, offline, &batch).await?;
        offline
            .kinds
            .check(name, &built.description.kind, machine)?;
        batch.on_done(name);
        let (state, at) = (built.state, built.report.point);
        let converted =
            spawn_blocking(
                move || match state.machine().converted(at.position, at.time) {
                    Some(converted) => converted.map(State::Converted),
                    None => Ok(State::Latest(state.into())),
                },
            );
        Ok((converted.await?.map_err(ArchiveError::State)?, built.report))
    }
}

impl<S> ArchivedState<S> {
    /// Returns the last entry in the state, and any damage that the call has worked around.
    pub const fn report(&self) -> &LogReport {
        &self.report
    }
}

impl<S: 'static> Deref for ArchivedState<S> {
    type Target = S;

    fn deref(&self) -> &S {
        match &self.state {
            State::Latest(state) => state.machine().downcast(),
            State::Converted(machine) => Erased::within(&**machine),
        }
    }
}

impl<S> fmt::Debug for ArchivedState<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ArchivedState").field(&self.report).finish()
    }
}
