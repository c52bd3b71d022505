//! Messages between hosts that belong to no log, on the connections that the logs share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorate_core::{Configuration, Member, NodeId, StateMachine};
use quorate_transport::{Frame, IncomingCall, Lane, Transport};
use tokio::sync::mpsc;

use crate::host::overload::CallLimit;
use crate::host::route::FOR_HOST;
use crate::host::shared_journal::SharedWriter;
use crate::host::{Host, HostError};
use crate::log::node::Node;
use crate::runtime::clock::Clocks;
use crate::runtime::headroom::Rebuilt;
use crate::runtime::links::{Held, Links};
use crate::runtime::lock;

/// Number of received messages that wait. Further ones are dropped.
const WAITING_MAX: usize = 512;

/// Sender and receiver of such messages. They may get lost.
pub struct Mailbox {
    pub(crate) received: mpsc::Receiver<(NodeId, Bytes)>,
    pub(crate) transport: Transport,
    pub(crate) clocks: Clocks,
    pub calls: Arc<CallLimit>,
    /// It must not keep the journal open.
    pub(crate) journal: Weak<SharedWriter>,
    links: Arc<Links>,
    held: Held,
    first: Option<FirstLinks>,
}

/// Addresses that the named logs and the first log, which has its own connections, tell each other.
struct FirstLinks {
    links: Arc<Links>,
    configuration: Arc<Configuration>,
    /// Addresses of the keeper that the first log has, and those of its members that the others have.
    told: Held,
    learned: Held,
}

impl Host {
    /// Returns the directory of the host.
    #[doc(hidden)]
    pub fn dir(&self) -> PathBuf {
        lock(&self.state.config).data_dir.clone()
    }

    /// Keeps the space of a state on disk free whenever that is built again.
    #[doc(hidden)]
    pub fn keep_space_of(&self, state: Weak<impl Rebuilt + 'static>) {
        let mut states = lock(&self.state.states);
        if states.len() == states.capacity() {
            states.retain(|state| state.strong_count() > 0);
        }
        states.push(state);
    }

    /// Returns the connections on which other hosts call.
    #[doc(hidden)]
    pub fn calls(&self) -> mpsc::Receiver<IncomingCall> {
        self.state.port.calls()
    }

    /// Takes connections although no log may be open. Only the first mailbox of a host receives.
    pub(crate) async fn mailbox(&self) -> Result<Mailbox, HostError> {
        let (shared, (sender, received)) = (self.state.shared().await?, mpsc::channel(WAITING_MAX));
        shared.router.mailbox.get_or_init(|| sender);
        Ok(Mailbox {
            received,
            transport: shared.transport.clone(),
            clocks: shared.clocks,
            calls: Arc::clone(&shared.router.calls),
            journal: Arc::downgrade(&shared.journal),
            links: Arc::clone(&shared.links),
            held: Held::new(),
            first: None,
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

    /// Lets the first log also dial the hosts of [`Self::connect`], and all other logs its members.
    pub(crate) fn link_first_log<S: StateMachine>(&mut self, log: &Node<S>) {
        let (now, links) = (self.clocks.now(), Arc::clone(&log.handle.run().links));
        let first = self.first.get_or_insert_with(|| FirstLinks {
            links: Arc::clone(&links),
            configuration: Arc::default(),
            told: Held::new(),
            learned: Held::new(),
        });
        if !Arc::ptr_eq(&first.links, &links) {
            // A repair has begun another run.
            (first.links, first.told) = (links, Held::new());
        }
        if first.told != self.held {
            let hosts = self
                .held
                .iter()
                .map(|(id, address)| Member::learner(*id, address));
            first
                .links
                .follow(now, &mut first.told, &hosts.collect::<Vec<_>>());
        }
        first.links.sweep(now);
        let configuration = log.configuration();
        if !Arc::ptr_eq(&first.configuration, &configuration) {
            self.links
                .follow(now, &mut first.learned, configuration.members());
            first.configuration = configuration;
        }
    }
}
