//! Messages between hosts that belong to no log, on the connections that the logs share.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Member, NodeId};
use quorate_transport::{Frame, Lane, Transport};
use tokio::sync::mpsc;

use crate::host::route::FOR_HOST;
use crate::host::{Host, HostError};
use crate::runtime::clock::Clocks;
use crate::runtime::links::{Held, Links};

/// Number of received messages that wait. Further ones are dropped.
const WAITING_MAX: usize = 512;

/// Sender and receiver of such messages. They may get lost.
pub(crate) struct Mailbox {
    pub(crate) received: mpsc::Receiver<(NodeId, Bytes)>,
    pub(crate) transport: Transport,
    pub(crate) clocks: Clocks,
    links: Arc<Links>,
    held: Held,
}

impl Host {
    /// Takes connections although no log may be open. Only the first mailbox of a host receives.
    pub(crate) async fn mailbox(&self) -> Result<Mailbox, HostError> {
        let (shared, (sender, received)) = (self.state.shared().await?, mpsc::channel(WAITING_MAX));
        shared.router.mailbox.get_or_init(|| sender);
        Ok(Mailbox {
            received,
            transport: shared.transport.clone(),
            clocks: shared.clocks,
            links: Arc::clone(&shared.links),
            held: Held::new(),
        })
    }
}

impl Mailbox {
    pub(crate) fn send(&self, to: NodeId, message: Bytes) {
        let frame = Frame::new(Lane::Control, Bytes::from_static(&[FOR_HOST]));
        let _ = self.transport.send(to, frame.with_body(message));
    }

    /// Keeps links to these hosts, in place of those of the last call. All logs use the addresses.
    pub(crate) fn connect(&mut self, addresses: BTreeMap<NodeId, String>) {
        let hosts = addresses
            .into_iter()
            .map(|(id, address)| Member::learner(id, address));
        let hosts: Vec<_> = hosts.collect();
        self.links.follow(self.clocks.now(), &mut self.held, &hosts);
    }
}
