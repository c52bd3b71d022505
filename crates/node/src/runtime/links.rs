//! Links to the members of the logs that use a transport.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::{Instant, Member, NodeId};
use quorate_transport::Transport;

/// Time for which links to a removed member stay open, so that it can learn of its removal.
const LINGER: Duration = Duration::from_secs(1);

/// Members to which a log needs links, each with its last address in that log. Empty if it never had one.
pub(crate) type Held = BTreeMap<NodeId, String>;

/// Keeps one link to each member, at the first of its addresses that answers.
pub(crate) struct Links {
    transport: Transport,
    own: NodeId,
    /// `true` on the transport of a host. It keeps its addresses for later logs, and dials only members.
    is_shared: bool,
    addresses: Mutex<Addresses>,
}

#[derive(Debug, Default)]
struct Addresses {
    /// Addresses in this member's config. Dialled in turn with those in the configuration.
    config: BTreeMap<NodeId, String>,
    /// Addresses set at run time. They take precedence over all others.
    said: BTreeMap<NodeId, String>,
    /// Addresses of each member in the logs, oldest first, each with the number of logs that hold it.
    members: BTreeMap<NodeId, Vec<(String, usize)>>,
    /// Removed members, and the end of their links.
    leaving: BTreeMap<NodeId, Instant>,
}

impl Addresses {
    /// Returns the addresses at which a member is dialled. Those of all logs count, because any of them may be wrong.
    fn of(&self, id: NodeId) -> Vec<String> {
        if let Some(said) = self.said.get(&id) {
            return vec![said.clone()];
        }
        let config = self.config.get(&id);
        // Without an address, the transport uses the one that the member sends itself.
        let logged = self.members.get(&id).into_iter().flatten();
        let logged =
            logged.map(|(address, _)| config.filter(|_| address.is_empty()).unwrap_or(address));
        // The log may be older than the config, or the config older than the log.
        logged.chain(config).cloned().collect()
    }

    fn hold(&mut self, id: NodeId, address: &str) {
        let all = self.members.entry(id).or_default();
        match all.iter_mut().find(|(known, _)| known == address) {
            Some((_, logs)) => *logs += 1,
            None => all.push((address.to_owned(), 1)),
        }
        self.leaving.remove(&id);
    }

    fn release(&mut self, now: Instant, id: NodeId, address: &str) {
        let all = self.members.entry(id).or_default();
        all.retain_mut(|(known, logs)| {
            *logs -= usize::from(known == address);
            *logs > 0
        });
        if all.is_empty() {
            self.members.remove(&id);
            self.leaving.insert(id, now + LINGER);
        }
    }
}

impl Links {
    /// Creates the links of member `own`, which has the addresses in `config`. There are none yet.
    pub(crate) fn new(
        transport: Transport,
        own: NodeId,
        config: BTreeMap<NodeId, String>,
        is_shared: bool,
    ) -> Self {
        let addresses = Addresses {
            config,
            ..Addresses::default()
        };
        Self {
            transport,
            own,
            is_shared,
            addresses: Mutex::new(addresses),
        }
    }

    /// Creates links to all members in the config, for a single log that holds no configuration yet.
    pub(crate) fn dial_all(&self) {
        for (id, address) in self.lock().config.iter().filter(|_| !self.is_shared) {
            self.transport.set_peer(*id, address.clone());
        }
    }

    /// Creates links to all members of a log, which were `held` until now. Links to members that no log has any more are closed
    /// later, by [`Self::sweep`].
    pub(crate) fn follow(&self, now: Instant, held: &mut Held, members: &[Member]) {
        let mut addresses = self.lock();
        let before = std::mem::take(held);
        for Member { id, address, .. } in members.iter().filter(|member| member.id != self.own) {
            let address = before
                .get(id)
                .filter(|_| address.is_empty())
                .unwrap_or(address);
            addresses.hold(*id, address);
            held.insert(*id, address.clone());
        }
        for (id, address) in &before {
            addresses.release(now, *id, address);
        }
        for id in held.keys().chain(before.keys()) {
            if addresses.members.contains_key(id) {
                self.transport.set_addresses(*id, addresses.of(*id));
            }
        }
    }

    /// Returns the time of the next call of [`Self::sweep`].
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.lock().leaving.values().min().copied()
    }

    /// Closes the links to members that were removed some time ago.
    pub(crate) fn sweep(&self, now: Instant) {
        let mut addresses = self.lock();
        let due: Vec<_> = addresses
            .leaving
            .iter()
            .filter(|(_, until)| **until <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            addresses.leaving.remove(&id);
            if !self.is_shared {
                addresses.said.remove(&id);
            }
            tracing::info!(peer = %id, "links to a removed member closed");
            self.transport.remove_peer(id);
        }
    }

    /// Sets the address of a member. It takes precedence over all other sources.
    pub(crate) fn set_peer(&self, id: NodeId, address: String) {
        let mut addresses = self.lock();
        if !self.is_shared || addresses.members.contains_key(&id) {
            self.transport.set_addresses(id, vec![address.clone()]);
        }
        addresses.said.insert(id, address);
    }

    /// Takes the addresses that were set for an earlier run.
    pub(crate) fn inherit(&self, earlier: &Self) {
        let said = earlier.lock().said.clone();
        for (id, address) in said {
            self.set_peer(id, address);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Addresses> {
        self.addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::{Context, Poll};

    use quorate_core::{Change, ClusterId, Configuration};
    use quorate_transport::{Received, Sink, TransportConfig};

    use super::*;

    struct Nowhere;

    impl Sink for Nowhere {
        fn poll_deliver(
            &self,
            _: &mut Context<'_>,
            slot: &mut Option<Received>,
        ) -> Poll<std::ops::ControlFlow<()>> {
            *slot = None;
            Poll::Ready(std::ops::ControlFlow::Continue(()))
        }
    }

    async fn transport() -> Transport {
        let config = TransportConfig::new(ClusterId(1), NodeId(1), "127.0.0.1:0");
        let bound = Transport::bind_with(config, Arc::new(Nowhere)).await;
        bound.expect("loopback has ports")
    }

    fn dialled(transport: &Transport) -> Vec<(u64, String)> {
        let links = transport.links().into_iter().step_by(2);
        links.map(|link| (link.peer.0, link.address)).collect()
    }

    fn listed(all: &[(u64, &str)]) -> Vec<(u64, String)> {
        all.iter().map(|(id, to)| (*id, (*to).to_owned())).collect()
    }

    #[tokio::test]
    async fn links_are_added_readdressed_and_dropped_as_the_configuration_says() {
        let transport = transport().await;
        let config = [(2, "c:2"), (3, "c:3"), (9, "c:9")];
        let config = config.map(|(id, to)| (NodeId(id), to.to_owned())).into();
        let three = Configuration::founding(&[1, 2, 3].map(NodeId), &[]);
        let links = Links::new(transport.clone(), NodeId(1), config, false);
        let held = &mut Held::new();
        links.dial_all();
        links.follow(Instant::ZERO, held, three.members());
        let before = listed(&[(2, "c:2"), (3, "c:3"), (9, "c:9")]);
        assert_eq!(dialled(&transport), before, "the config counts at first");

        let members = [(1, ""), (2, "n:2"), (4, "n:4"), (5, "")];
        let members = members.map(|(id, to)| Member::voter(NodeId(id), to));
        let next = three.changed(&Change::Set(members.into())).expect("sane");
        let now = Instant::ZERO;
        links.follow(now, held, next.members());
        let both = [(2, "n:2"), (3, "c:3"), (4, "n:4"), (5, ""), (9, "c:9")];
        assert_eq!(dialled(&transport), listed(&both));
        let end = links.deadline().expect("3 is leaving");
        links.sweep(now);
        assert_eq!(dialled(&transport).len(), 5, "not yet");
        links.sweep(end);
        let rest = [(2, "n:2"), (4, "n:4"), (5, ""), (9, "c:9")];
        assert_eq!(dialled(&transport), listed(&rest));
        assert_eq!(links.deadline(), None);
    }

    #[tokio::test]
    async fn what_is_said_while_it_runs_counts_most_and_who_comes_back_stays() {
        let transport = transport().await;
        let one = [
            Member::voter(NodeId(1), ""),
            Member::voter(NodeId(2), "n:2"),
        ];
        let two = Configuration::founding(&[NodeId(1)], &[]);
        let two = two.changed(&Change::Set(one.into())).expect("sane");
        let links = Links::new(transport.clone(), NodeId(1), BTreeMap::new(), false);
        let held = &mut Held::new();
        links.set_peer(NodeId(2), "s:2".into());
        links.follow(Instant::ZERO, held, two.members());
        assert_eq!(dialled(&transport), listed(&[(2, "s:2")]));
        let alone = two.changed(&Change::Remove(NodeId(2))).expect("a member");
        links.follow(Instant::ZERO, held, alone.members());
        links.follow(Instant::ZERO, held, two.members());
        assert_eq!(links.deadline(), None, "it is back in time");
    }

    #[tokio::test]
    async fn the_addresses_of_all_logs_are_dialled_and_leave_with_their_log() {
        let links = Links::new(transport().await, NodeId(1), BTreeMap::new(), true);
        let mut logs = [Held::new(), Held::new(), Held::new()];
        for (held, address) in logs.iter_mut().zip(["wrong", "", "right"]) {
            links.follow(Instant::ZERO, held, &[Member::voter(NodeId(2), address)]);
        }
        assert_eq!(links.lock().of(NodeId(2)), ["wrong", "", "right"]);
        links.follow(Instant::ZERO, &mut logs[0], &[]);
        assert_eq!(links.lock().of(NodeId(2)), ["", "right"]);
    }

    #[tokio::test]
    async fn a_host_keeps_a_link_while_any_log_needs_it_and_its_address_after_that() {
        let transport = transport().await;
        let config = BTreeMap::from([(NodeId(2), "c:2".into()), (NodeId(3), "c:3".into())]);
        let two = Configuration::founding(&[1, 2].map(NodeId), &[]);
        let links = Links::new(transport.clone(), NodeId(1), config, true);
        let (mut first, mut second, now) = (Held::new(), Held::new(), Instant::ZERO);
        links.dial_all();
        links.set_peer(NodeId(2), "s:2".into());
        assert_eq!(dialled(&transport), []);
        links.follow(now, &mut first, two.members());
        links.follow(now, &mut second, two.members());
        links.follow(now, &mut first, &[]);
        assert_eq!(links.deadline(), None);
        links.follow(now, &mut second, &[]);
        links.sweep(now + LINGER);
        assert_eq!(dialled(&transport), []);
        links.follow(now, &mut first, two.members());
        assert_eq!(dialled(&transport), listed(&[(2, "s:2")]));
    }
}
