//! Hosts that may join by themselves, and others.

use std::net::Ipv4Addr;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_host_without_the_name_or_a_certificate_waits_until_it_is_added() {
    let mut hosts = Hosts::new(3);
    let seeds = [(NodeId(1), hosts.addresses[0].clone())];
    // On loopback alone, any host would be admitted.
    let [first, named, stranger] = [1, 2, 3].map(|id| {
        ClusterConfig::new(NodeId(id), hosts.dir(id), seeds.clone())
            .address(&hosts.addresses[id as usize - 1])
            .listen_on(Ipv4Addr::UNSPECIFIED.into())
            .machine("sum", Sum::default)
    });
    for config in [
        first.cluster_name("ours"),
        named.cluster_name("ours"),
        stranger,
    ] {
        hosts.start_with(config).await;
    }
    let waits = |it: &Health| it.to_string().contains("host 3 waits to be added");
    hosts.until(1, |it| it.hosts.len() == 2 && waits(it)).await;
    assert_eq!(
        add(&hosts[2].create("a", spec("raft")).await.unwrap(), 5).await,
        5
    );
    hosts
        .until(3, |it| {
            it.to_string()
                .contains("neither a certificate nor the name")
        })
        .await;
    assert!(hosts[3].catalog().hosts.is_empty() && !hosts.has_files(3, 0));
    assert_eq!(hosts[1].catalog().hosts.len(), 2);

    hosts[2].add(NodeId(3), hosts[3].address()).await.unwrap();
    hosts
        .until(3, |it| it.is_settled() && it.hosts.len() == 3)
        .await;
    assert_eq!(sum(&hosts[3], "a").await, 5);
    hosts.stop().await;
}

#[cfg(feature = "tls")]
#[tokio::test(flavor = "multi_thread")]
async fn with_tls_a_host_joins_by_its_certificate_and_clients_need_one() {
    use quorate_node::ClusterClient;
    use quorate_transport::{ClientTls, TlsFiles};

    let mut hosts = Hosts::new(4);
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (cert, key) = (hosts.dir.path().join("crt"), hosts.dir.path().join("key"));
    std::fs::write(&cert, signed.cert.pem()).unwrap();
    std::fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
    let files = TlsFiles {
        cert: cert.clone(),
        key,
    };
    for id in 1..=4 {
        let config = hosts.config(id).listen_on(Ipv4Addr::UNSPECIFIED.into());
        hosts
            .start_with(config.tls(files.clone(), &cert).unwrap())
            .await;
    }
    let place = spec("raft").hosts([NodeId(1)]);
    assert_eq!(add(&hosts[4].create("a", place).await.unwrap(), 5).await, 5);

    let connect = async |own, deadline| {
        let mut config = ClusterClient::config([hosts[2].client_address()]);
        config.tls = Some(ClientTls::open(&cert, own).unwrap());
        config.timeouts.deadline = deadline;
        ClusterClient::connect_with(config).await
    };
    let client = connect(Some(&files), PATIENCE).await.unwrap();
    assert_eq!(add(&client.log("a").await.unwrap(), 1).await, 6);
    assert!(connect(None, Duration::from_secs(1)).await.is_err());
    hosts.stop().await;
}
