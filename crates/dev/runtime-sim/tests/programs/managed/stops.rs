//! Planned stops.

use super::*;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_passes_its_leads_on_and_the_next_one_may_not_stop_before_it_is_back() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        // At this level, nothing but the stop itself gives the log another primary.
        let place = spec("primary-backup/push/one/local").hosts([1, 2, 3].map(NodeId));
        let log = hosts[2].create::<Sum>("a", place).await.unwrap();
        assert_eq!(add(&log, 5).await, 5);
        hosts.until(1, Health::is_ok).await;
        assert_eq!(hosts[1].ok_to_stop().await, Ok(()));

        hosts.stop_host(1).await;
        assert!(refusal(hosts[2].ok_to_stop().await).contains("host 1 is silent"));
        assert_eq!(add(&log, 1).await, 6);

        hosts.start_host(1).await;
        hosts.until(2, Health::is_ok).await;
        assert_eq!(hosts[2].ok_to_stop().await, Ok(()));
        hosts.stop().await;
    });
}
