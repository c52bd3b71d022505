//! Hosts that may join by themselves, and others.

use std::net::Ipv4Addr;

use super::*;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_without_the_name_or_a_certificate_waits_until_it_is_added() {
    run(async || {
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
        hosts[1].init().await.unwrap();
        let waits = |health: &Health| health.to_string().contains("host 3 waits to be added");
        hosts
            .until(1, |health| health.hosts.len() == 2 && waits(health))
            .await;
        assert_eq!(
            add(&hosts[2].create("a", spec("raft")).await.unwrap(), 5).await,
            5
        );
        hosts
            .until(3, |health| {
                health
                    .to_string()
                    .contains("neither a certificate nor the name")
            })
            .await;
        assert!(hosts[3].catalog().hosts.is_empty() && !hosts.has_files(3, 0));
        assert_eq!(hosts[1].catalog().hosts.len(), 2);

        hosts[2].add(NodeId(3), hosts[3].address()).await.unwrap();
        hosts
            .until(3, |health| health.is_settled() && health.hosts.len() == 3)
            .await;
        assert_eq!(sum(&hosts[3], "a").await, 5);
        hosts.stop().await;
    });
}

#[test]
fn a_host_without_the_name_is_sent_to_the_address_at_which_it_was_added() {
    run(async || {
        let mut hosts = Hosts::new(3);
        let seeds = [(NodeId(1), hosts.addresses[0].clone())];
        let [_, elsewhere, listed] = [0, 1, 2].map(|at| hosts.addresses[at].clone());
        let [first, misplaced, in_place] =
            [(1, &seeds[0].1), (2, &elsewhere), (2, &listed)].map(|(id, address)| {
                ClusterConfig::new(NodeId(id), hosts.dir(id), seeds.clone())
                    .address(address)
                    .listen_on(Ipv4Addr::UNSPECIFIED.into())
            });
        hosts.start_with(first.cluster_name("ours")).await;
        hosts[1].init().await.unwrap();
        hosts.until(1, Health::is_settled).await;
        hosts[1].add(NodeId(2), &listed).await.unwrap();

        hosts.start_with(misplaced).await;
        let advice = format!("knows its id at {listed}: start it at that address");
        for id in [1, 2] {
            hosts
                .until(id, |health| health.to_string().contains(&advice))
                .await;
        }
        hosts.stop_host(2).await;
        hosts.start_with(in_place).await;
        hosts
            .until(2, |health| health.is_settled() && health.hosts.len() == 2)
            .await;
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn both_sides_name_another_cluster_name_and_a_used_id() {
    run(async || {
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
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_removed_seed_joins_again_only_on_an_empty_directory() {
    run(async || {
        let mut hosts = Hosts::start(4).await;
        add(&hosts[2].create("a", spec("raft")).await.unwrap(), 5).await;
        hosts[2].remove(NodeId(1)).await.unwrap();
        for is_emptied in [false, true] {
            let end = tokio::time::timeout(PATIENCE, hosts[1].stopped()).await;
            assert_eq!(end.unwrap().exit_code(), 77);
            if is_emptied {
                files::remove_dir(&hosts.dir(1));
            }
            hosts.start_with(hosts.config(1).reuse_id(true)).await;
        }
        hosts
            .until(1, |health| health.is_settled() && health.hosts.len() == 4)
            .await;
        assert_eq!(sum(&hosts[1], "a").await, 5);
        hosts.stop().await;
    });
}
