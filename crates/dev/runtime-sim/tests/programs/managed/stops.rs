//! Planned stops.

use quorate::simulation::simulate;
use quorate_runtime_sim::list::List;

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

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_stops_although_its_copy_never_runs_out_of_work() {
    simulate([0], |world| {
        world.draw_limits();
        world.lower_limits(&["bytes applied in a turn"]);
        world.start(3, async |host| {
            let cluster = host
                .start(|config| config.machine("list", List::default))
                .await?;
            let place = spec("raft").hosts([1, 2, 3].map(NodeId));
            let log = cluster.create::<List>("a", place).await?;
            while host.id() == 1 {
                log.execute(&(0, "x".repeat(100))).await?;
                sleep(Duration::from_millis(50)).await;
            }
            Ok(())
        });
        world.make_late(3, Duration::from_secs(1));
        world.wait(Duration::from_secs(10));
        let began = world.elapsed();
        world.stop(3);
        let took = world.elapsed().saturating_sub(began);
        assert!(took.as_secs() < 30, "{took:?}");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn hosts_on_loopback_listen_after_a_restart_only_while_one_is_missing() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        add(&hosts[1].create("a", spec("raft")).await.unwrap(), 1).await;
        for (started, listens) in [(3, false), (2, true)] {
            for id in 1..=3 {
                hosts.stop_host(id).await;
            }
            let began = Instant::now();
            for id in 1..=started {
                hosts.start_host(id).await;
            }
            add(&hosts[1].log("a").await.unwrap(), 1).await;
            let took = began.elapsed();
            assert_eq!(took > Duration::from_secs(4), listens, "{took:?}");
        }
    });
}
