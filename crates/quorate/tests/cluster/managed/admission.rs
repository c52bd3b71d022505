//! Hosts that are admitted or refused for their certificates, or that only join.

use std::net::Ipv4Addr;

use super::*;

/// Writes a certificate for 127.0.0.1 that is its own authority, and its key.
fn self_signed(hosts: &Hosts, name: &str) -> quorate_transport::TlsFiles {
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let [cert, key] = ["crt", "key"].map(|end| hosts.dir.path().join(format!("{name}.{end}")));
    std::fs::write(&cert, signed.cert.pem()).unwrap();
    std::fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
    quorate_transport::TlsFiles { cert, key }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn with_tls_a_host_joins_by_its_certificate_and_clients_need_one() {
    use quorate::ClusterClient;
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
    hosts[1].init().await.unwrap();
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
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
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn seeds_that_only_join_wait_for_init_on_loopback() {
    let mut hosts = Hosts::new(3);
    for id in 1..=3 {
        hosts.start_with(hosts.config(id).join_only(true)).await;
    }
    let asks_for_init = |problem: &String| problem.contains("`Cluster::init`");
    hosts
        .until(1, |health| health.problems.iter().any(asks_for_init))
        .await;
    hosts[1].init().await.unwrap();
    let is_whole = |health: &Health| health.is_settled() && health.hosts.len() == 3;
    hosts.until(1, is_whole).await;
    hosts.stop().await;
}
