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

/// Writes a certificate for 127.0.0.1 that is its own authority, and its key.
#[cfg(feature = "tls")]
fn self_signed(hosts: &Hosts, name: &str) -> quorate_transport::TlsFiles {
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let [cert, key] = ["crt", "key"].map(|end| hosts.dir.path().join(format!("{name}.{end}")));
    std::fs::write(&cert, signed.cert.pem()).unwrap();
    std::fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
    quorate_transport::TlsFiles { cert, key }
}

#[cfg(feature = "tls")]
#[tokio::test(flavor = "multi_thread")]
async fn with_tls_a_host_joins_by_its_certificate_and_clients_need_one() {
    use quorate_node::ClusterClient;
    use quorate_transport::ClientTls;

    let mut hosts = Hosts::new(4);
    let files = self_signed(&hosts, "ours");
    let cert = files.cert.clone();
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

#[cfg(feature = "tls")]
#[tokio::test(flavor = "multi_thread")]
async fn both_sides_name_a_host_that_is_refused_for_its_certificate() {
    let mut hosts = Hosts::new(3);
    let [ours, foreign] = ["ours", "foreign"].map(|name| self_signed(&hosts, name));
    for id in 1..=3 {
        let config = hosts.config(id).tls(ours.clone(), &ours.cert);
        hosts.start_with(config.unwrap()).await;
    }
    let is_whole = |health: &Health| health.is_settled() && health.hosts.len() == 3;
    hosts.until(3, is_whole).await;

    // Host 3 goes on trusting the others, so only its own certificate is refused.
    let both = hosts.dir.path().join("both");
    let authorities = [&ours, &foreign].map(|files| std::fs::read(&files.cert).unwrap());
    std::fs::write(&both, authorities.concat()).unwrap();
    hosts.stop_host(3).await;
    let config = hosts.config(3).tls(foreign, &both);
    hosts.start_with(config.unwrap()).await;
    for (id, peer, why) in [
        (1, 3, "none of the authorities has signed the certificate"),
        (3, 1, "check the certificates and authorities"),
    ] {
        let link = format!("no link to host {peer} at {}", hosts.addresses[peer - 1]);
        let names = |problem: &String| problem.contains(&link) && problem.contains(why);
        hosts
            .until(id, |health| health.problems.iter().any(names))
            .await;
    }

    hosts.stop_host(3).await;
    let config = hosts.config(3).tls(ours.clone(), &ours.cert);
    hosts.start_with(config.unwrap()).await;
    hosts.until(1, is_whole).await;
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_name_another_cluster_name_and_a_used_id() {
    let mut hosts = Hosts::new(5);
    for id in 1..=4 {
        let name = if id == 4 { "Shop" } else { "shop" };
        hosts.start_with(hosts.config(id).cluster_name(name)).await;
    }
    let says = |text: &'static str| move |health: &Health| health.to_string().contains(text);
    hosts
        .until(1, says("host 4: it has another cluster name than \"shop\""))
        .await;
    hosts
        .until(4, says("host 1: it has another cluster name than \"Shop\""))
        .await;
    hosts.stop_host(4).await;
    hosts.until(1, Health::is_settled).await;

    let seeds = [(NodeId(1), &hosts.addresses[0])];
    let twin = ClusterConfig::new(NodeId(3), hosts.dir(5), seeds).address(&hosts.addresses[4]);
    hosts.running.insert(5, Cluster::start(twin).await.unwrap());
    // Host 2 learns it from host 1.
    for id in [1, 2, 5] {
        hosts
            .until(id, says("another process still answers under id 3"))
            .await;
    }
    hosts.stop_host(5).await;
    hosts.until(1, Health::is_settled).await;
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_seed_joins_again_only_on_an_empty_directory() {
    let mut hosts = Hosts::start(4).await;
    add(&hosts[2].create("a", spec("raft")).await.unwrap(), 5).await;
    hosts[2].remove(NodeId(1)).await.unwrap();
    for is_emptied in [false, true] {
        let end = tokio::time::timeout(PATIENCE, hosts[1].stopped()).await;
        assert_eq!(end.unwrap().exit_code(), 77);
        if is_emptied {
            std::fs::remove_dir_all(hosts.dir(1)).unwrap();
        }
        hosts
            .start_with(hosts.config(1).reuse_id(true).join_only(true))
            .await;
    }
    hosts
        .until(1, |health| health.is_settled() && health.hosts.len() == 4)
        .await;
    assert_eq!(sum(&hosts[1], "a").await, 5);
    hosts.stop().await;
}
