//! Helpers for the tests: small clusters, and waiting for conditions.

use std::time::Duration;

use quorate_core::{ClusterId, Life, NodeId};
use quorate_transport::{
    Frame, Incoming, Lane, MemoryNetwork, Received, Transport, TransportConfig,
};
use tokio::time::{sleep, timeout};

pub(crate) const CLUSTER: ClusterId = ClusterId(7);
pub(crate) const LOOPBACK: &str = "127.0.0.1:0";

/// Time limit that only a failure reaches.
pub(crate) const LONG: Duration = Duration::from_secs(20);

pub(crate) fn config(node: u64) -> TransportConfig {
    TransportConfig::new(CLUSTER, NodeId(node), LOOPBACK)
}

pub(crate) fn lived(node: u64, life: u64) -> TransportConfig {
    TransportConfig {
        life: Life(life),
        ..config(node)
    }
}

/// Starts members 1 and 2 over TCP, connected in both directions.
pub(crate) async fn pair() -> [(Transport, Incoming); 2] {
    pair_of(config(1), config(2)).await
}

pub(crate) async fn pair_of(
    one: TransportConfig,
    two: TransportConfig,
) -> [(Transport, Incoming); 2] {
    let (a, from_b) = Transport::bind(one).await.unwrap();
    let (b, from_a) = Transport::bind(two).await.unwrap();
    a.set_peer(NodeId(2), b.address());
    b.set_peer(NodeId(1), a.address());
    connected(&a, 2).await;
    connected(&b, 1).await;
    [(a, from_b), (b, from_a)]
}

/// Starts members 1 and 2 in memory, connected in both directions.
pub(crate) async fn memory_pair() -> [(Transport, Incoming); 2] {
    memory_pair_of(|_| ()).await
}

pub(crate) async fn memory_pair_of(
    change: impl Fn(&mut TransportConfig),
) -> [(Transport, Incoming); 2] {
    let network = MemoryNetwork::new();
    let member = |node: u64, other: u64| {
        let mut config = TransportConfig::new(CLUSTER, NodeId(node), format!("member-{node}"));
        config
            .peers
            .insert(NodeId(other), format!("member-{other}"));
        change(&mut config);
        network.bind(config)
    };
    let (a, b) = (member(1, 2).await.unwrap(), member(2, 1).await.unwrap());
    connected(&a.0, 2).await;
    connected(&b.0, 1).await;
    [a, b]
}

/// Waits until both lanes to `peer` are open.
pub(crate) async fn connected(transport: &Transport, peer: u64) {
    let peer = NodeId(peer);
    let up = || {
        Lane::ALL
            .iter()
            .all(|lane| transport.is_connected(peer, *lane))
    };
    until(&format!("connected to {peer}"), up).await;
}

pub(crate) async fn until(what: &str, mut fact: impl FnMut() -> bool) {
    let waiting = async {
        while !fact() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    assert!(
        timeout(LONG, waiting).await.is_ok(),
        "never came true: {what}"
    );
}

pub(crate) async fn next(incoming: &mut Incoming) -> Received {
    timeout(LONG, incoming.recv())
        .await
        .expect("a payload arrives")
        .expect("not stopped")
}

pub(crate) fn control(number: u64) -> Frame {
    Frame::new(Lane::Control, number.to_le_bytes().to_vec())
}

pub(crate) fn bulk(number: u64, bytes: usize) -> Frame {
    Frame::new(Lane::Bulk, number.to_le_bytes().to_vec()).with_body(vec![0xab; bytes])
}

pub(crate) fn number(received: &Received) -> u64 {
    u64::from_le_bytes(received.payload[..8].try_into().unwrap())
}

/// Encodes a control frame by hand, as described in `crates/transport/FORMAT.md`.
pub(crate) fn raw_frame(payload: &[u8]) -> Vec<u8> {
    let mut bytes = (payload.len() as u32).to_le_bytes().to_vec();
    bytes.extend([3, 0, 0, 0]);
    bytes.extend(crc32c::crc32c(payload).to_le_bytes());
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes.extend(payload);
    bytes
}
