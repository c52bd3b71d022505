//! The number of the catalog's voters.

use super::*;

async fn await_voters(hosts: &Hosts, count: usize) {
    let has_them = |health: &Health| health.is_ok() && health.catalog.hosts.len() == count;
    hosts.until(1, has_them).await;
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_catalog_with_five_voters_outlives_two_of_its_seeds_and_can_shrink_again() {
    run(async || {
        let mut hosts = Hosts::start(5).await;
        await_voters(&hosts, 3).await;
        for count in [0, 17] {
            let why = refusal(hosts[1].set_catalog_voters(count).await);
            assert!(why.contains("1 to 16"), "{why}");
        }
        hosts[4].set_catalog_voters(5).await.unwrap();
        await_voters(&hosts, 5).await;

        hosts.kill_host(2).await;
        hosts.kill_host(3).await;
        let place = spec("raft").hosts([1, 4, 5].map(NodeId));
        let log = hosts[5].create::<Sum>("a", place).await.unwrap();
        assert_eq!(add(&log, 7).await, 7);

        hosts.start_host(2).await;
        hosts.start_host(3).await;
        hosts[1].set_catalog_voters(3).await.unwrap();
        await_voters(&hosts, 3).await;
        assert_eq!(sum(&hosts[2], "a").await, 7);
        hosts.stop().await;
    });
}
