//! Parts of a host of a cluster that depend on its state machines.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{NodeId, StateMachine};
use quorate_placement::{Catalog, CopyId, CopyState, LogState, Opening, Order};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::copy::OpenCopy;
use super::driver::Driver;
use crate::runtime::BoxFuture;
use crate::{Host, HostError};

/// Program for which a [`Driver`] keeps the logs of a host.
///
/// `Cluster` is one. The key-value server is another, which has the catalog within
/// the state of its first log.
pub trait Program: Sized + Send + 'static {
    /// State machine of the log that has the catalog.
    type Machine: StateMachine;
    /// Catalog, with all that the program stores beside it for the next start.
    type Catalog: Clone + Send + Serialize + DeserializeOwned + 'static;
    /// Value that the program holds while a copy is open.
    type Copy: Send + 'static;

    /// Start of the names that the copies have on their [`Host`].
    const PREFIX: &'static str;

    /// `true` if it has [`Self::publish_new_logs`].
    const TAKES_SHORT_TURNS: bool = false;

    /// Returns the catalog in a state, if that has one.
    fn catalog(machine: &Self::Machine) -> Option<Self::Catalog>;

    /// Returns the part of a catalog that the keeper follows.
    fn placement(catalog: &Self::Catalog) -> &Arc<Catalog>;

    /// Returns the commands that apply these orders, which were made for this `placement`.
    fn commands(&self, placement: &Catalog, orders: Vec<Order>) -> Vec<Bytes>;

    /// Opens a copy, with [`open_copy`](super::copy::open_copy).
    fn open(
        &self,
        host: Host,
        id: CopyId,
        opening: Opening,
    ) -> BoxFuture<'static, Result<OpenCopy<Self::Copy>, HostError>>;

    /// Completes the state of a copy.
    fn describe(&self, _id: CopyId, _copy: &Self::Copy, _state: &mut LogState) {}

    /// Returns `false` while that adds nothing which changes between two turns of a log.
    fn has_news_of_copies(&self) -> bool {
        true
    }

    /// Completes the state of a copy that is not open.
    fn describe_closed(&self, _id: CopyId, _copy: &mut CopyState) {}

    /// Takes a message that another host has sent with [`Driver::broadcast`].
    fn on_message(&mut self, _from: NodeId, _message: &[u8]) {}

    /// Lets clients use the copies that serve. It follows each turn of the keeper, before other
    /// hosts hear of that.
    fn publish(driver: &mut Driver<Self>);

    /// Does the same for these copies, after a [short turn](quorate_placement::Keeper::short_turn).
    fn publish_new_logs(_driver: &mut Driver<Self>, _copies: &[CopyId]) {}

    /// Returns the name of a copy on its host.
    fn name(id: CopyId) -> String {
        format!("{}{id}", Self::PREFIX)
    }
}
