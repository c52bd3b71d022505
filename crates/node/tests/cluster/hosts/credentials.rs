//! Golden bytes of the credentials that a host shows on the connections of its named logs.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_core::Life;
use quorate_transport::{
    CredentialVerifier, Encounter, Lane, Port, PortUser, Received, Sink, Transport,
    TransportConfig, Verdict,
};

use super::*;

const CLUSTER: ClusterId = ClusterId(0x0a0b);
const LIFE: Life = Life(0x0102_0304_0506);
/// Hosts of all later versions must read these.
const CLUSTER_ALONE: &[u8] = &[0x0b, 0x0a, 0, 0, 0, 0, 0, 0];
const WITH_START_NUMBER: &[u8] = &[0x0b, 0x0a, 0, 0, 0, 0, 0, 0, 6, 5, 4, 3, 2, 1, 0, 0];

/// Stand-in for host 2, which keeps the credentials that it is shown.
#[derive(Default)]
struct Recorder(Mutex<Vec<Vec<u8>>>);

impl Recorder {
    /// Starts a process of host 2 with this start number, which dials `host`.
    async fn dial(self: &Arc<Self>, host: &Host, life: Life) -> (Port, Transport) {
        let mut config = TransportConfig::new(CLUSTER, NodeId(2), "127.0.0.1:0");
        config.life = life;
        config.peers.insert(NodeId(1), host.address().to_owned());
        let port = Port::open(config.clone(), None).await.unwrap();
        let bound = port.bind(
            PortUser::Logs,
            config,
            Arc::clone(self) as _,
            Arc::clone(self) as _,
        );
        let transport = bound.await.unwrap();
        (port, transport)
    }

    fn has_seen(&self, credentials: &[u8]) -> bool {
        let seen = self.0.lock().unwrap();
        seen.iter().any(|shown| shown == credentials)
    }
}

impl CredentialVerifier for Recorder {
    fn show(&self, _: Option<Life>) -> Bytes {
        Bytes::from_static(CLUSTER_ALONE)
    }

    fn check(&self, _: Encounter, credentials: &[u8]) -> Verdict {
        self.0.lock().unwrap().push(credentials.to_vec());
        let mut verdict = Verdict::default();
        verdict.accepted = true;
        verdict
    }
}

impl Sink for Recorder {
    fn poll_deliver(
        &self,
        _: &mut Context<'_>,
        slot: &mut Option<Received>,
    ) -> Poll<ControlFlow<()>> {
        *slot = None;
        Poll::Ready(ControlFlow::Continue(()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_the_cluster_number_and_the_start_number_of_a_connected_peer() {
    let dir = tempfile::tempdir().unwrap();
    let config = NodeConfig::new(CLUSTER, NodeId(1), dir.path().join("1"));
    let host = Host::start(HostConfig::from(config)).await.unwrap();
    let first = Arc::new(Recorder::default());
    let (port, transport) = first.dial(&host, LIFE).await;
    host.set_peer(NodeId(2), port.address());
    host.found("a", raft(&VOTERS[..2])).await.unwrap();
    let lanes = [Lane::Control, Lane::Bulk];
    until(|| {
        lanes
            .iter()
            .all(|lane| transport.is_connected(NodeId(1), *lane))
    })
    .await;
    assert!(first.has_seen(CLUSTER_ALONE));

    let second = Arc::new(Recorder::default());
    let _running = second.dial(&host, LIFE.next()).await;
    until(|| second.has_seen(WITH_START_NUMBER)).await;
    within(host.stop()).await;
}
