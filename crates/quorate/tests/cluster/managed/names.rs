//! Limits of names and orders.

use quorate::{ClientError, ClusterClient, ClusterError};
use quorate_core::RequestError;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn orders_beyond_the_limits_are_refused_with_the_reason() {
    let hosts = Hosts::start(1).await;
    let (host, odd) = (&hosts[1], "../Ä \"b\"");
    let log = host.create::<Sum>(odd, spec("raft")).await.unwrap();
    assert_eq!(add(&log, 1).await, 1);
    for (name, spec, why) in [
        (odd, spec("paxos"), "exists, as \"sum\" with raft"),
        ("", spec("raft"), "1 to 128 bytes"),
        ("a\nb", spec("raft"), "no control character"),
        ("a", spec("raft").copies(2), "the cluster has 1"),
        ("a", spec("raft").copies(17), "1 to 16 copies"),
    ] {
        let said = refusal(host.create::<Sum>(name, spec).await);
        assert!(said.contains(why), "{said}");
    }
    assert!(refusal(host.drain(NodeId(1)).await).contains("the last active host"));
    assert!(refusal(host.add(NodeId(9), "nonsense").await).contains("write host:port"));
    let client = ClusterClient::connect(host.client_address()).await.unwrap();
    let oversized = client.log::<Sum>(&"x".repeat((1 << 20) + 1)).await;
    assert!(matches!(
        oversized,
        Err(ClientError::Request(RequestError::TooLarge { .. }))
    ));
    for (address, why) in [("a", "write host:port"), ("0.0.0.0:1", "`listen_on`")] {
        let said = refusal(Cluster::start(hosts.config(1).address(address)).await);
        assert!(said.contains(why), "{said}");
    }
    host.shutdown().await;
    assert_eq!(host.stopped().await.exit_code(), 0);
    assert!(matches!(
        host.log::<Sum>(odd).await,
        Err(ClusterError::Stopped)
    ));
}
