//! Creation and drop of logs, and names that are used again.

use quorate::{ClientError, ClusterClient, ClusterError};

use super::*;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_name_that_is_used_again_is_an_empty_log_also_on_a_host_that_was_down() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let first = hosts[1].create::<Sum>("acme", spec("raft")).await.unwrap();
        assert_eq!(add(&first, 5).await, 5);
        let client = ClusterClient::connect(hosts[2].client_address())
            .await
            .unwrap();
        let remote = client.log::<Sum>("acme").await.unwrap();

        hosts[2].drop("acme").await.unwrap();
        assert!(matches!(
            hosts[3].log::<Sum>("acme").await,
            Err(ClusterError::NotFound(_))
        ));
        assert_eq!(
            client.log::<Sum>("acme").await.err(),
            Some(ClientError::NotFound("acme".into()))
        );
        for id in 1..=3 {
            let again = hosts[id].create::<Sum>("acme", spec("raft")).await.unwrap();
            assert_eq!(add(&again, 1).await, id);
        }
        for old in [first, remote] {
            assert_eq!(old.execute(&100).await, Err(ClientError::Gone));
        }

        hosts.until(3, Health::is_settled).await;
        hosts.stop_host(3).await;
        assert!(hosts.has_files(3, 2));
        hosts[1].drop("acme").await.unwrap();
        let third = hosts[2].create::<Sum>("acme", spec("raft")).await.unwrap();
        assert_eq!(add(&third, 7).await, 7);
        hosts.start_host(3).await;
        let has_new = |health: &Health| {
            health
                .log("acme")
                .is_some_and(|log| (log.id.get(), log.live_copies) == (3, 3))
        };
        hosts
            .until(3, |health| has_new(health) && !hosts.has_files(3, 2))
            .await;
        assert_eq!(sum(&hosts[3], "acme").await, 7);
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn to_create_a_log_that_serves_adds_no_entry() {
    run(async || {
        let hosts = Hosts::start(3).await;
        let create = async || hosts[1].create::<Sum>("a", spec("raft")).await.unwrap();
        let log = create().await;
        soon(hosts[1].until_settled()).await.unwrap();
        let before = log.execute(&1).await.unwrap().position;
        let after = create().await.execute(&1).await.unwrap().position;
        assert_eq!(after, before.next());
        hosts.stop().await;
    });
}
