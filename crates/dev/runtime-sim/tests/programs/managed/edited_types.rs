//! Rollouts of a release whose types somebody has edited.

use std::any::type_name;

use quorate::simulation::expect_panic;
use quorate_fixtures::accounts::{self, Release, first};

use super::*;

fn program<R: Release>(config: ClusterConfig) -> ClusterConfig {
    config.machine("account", R::default)
}

/// Starts three hosts with the first release, and an account with a balance of 1000.
async fn with_account() -> (Hosts, Client<first::Account>) {
    let hosts = Hosts::start_program(3, program::<first::Account>).await;
    let log = hosts[1].create::<first::Account>("a", spec("raft")).await;
    let log = log.unwrap();
    assert_eq!(pay_in(&log, 1000).await, 1000);
    (hosts, log)
}

async fn pay_in<R: Release>(log: &Client<R>, cents: u16) -> i128 {
    R::balance(&log.execute(&R::pay_in(cents)).await.unwrap().reply)
}

/// Returns the balance as a client on this host reads it, or `None` if it is refused.
async fn balance<R: Release>(host: &Cluster) -> Option<i128> {
    let log = host.log::<R>("a").await.unwrap();
    let answer = log.read(ReadLevel::Linearizable, &R::pay_in(0)).await;
    answer.ok().map(|answer| R::balance(&answer.reply))
}

/// Installs `R` on host 3, which has to name `changed` as its reason to stop, and goes back.
async fn try_and_go_back<R: Release>(hosts: &mut Hosts, changed: &str) {
    let log = hosts[1].log::<first::Account>("a").await.unwrap();
    let before = pay_in(&log, 0).await;
    hosts.kill_host(3).await;
    hosts.set_program(program::<R>);
    hosts.start_host(3).await;
    hosts
        .until(1, |health| health.to_string().contains(changed))
        .await;
    assert!(hosts[3].ready().await.is_err());
    assert!(hosts[2].ok_to_stop().await.is_err());
    assert_eq!(pay_in(&log, 1).await, before + 1);
    // Time for any repair that would take its files.
    sleep(Duration::from_secs(5)).await;
    let seen = balance::<R>(&hosts[3]).await;
    assert!(seen.is_none_or(|seen| seen == before + 1), "{seen:?}");
    assert!(hosts[3].ready().await.is_err() && hosts.has_files(3, 1));

    hosts.kill_host(3).await;
    hosts.set_program(program::<first::Account>);
    hosts.start_host(3).await;
    hosts.until(3, Health::is_ok).await;
    eventually(async || hosts[3].ready().await.is_ok()).await;
    assert_eq!(balance::<first::Account>(&hosts[3]).await, Some(before + 1));
}

async fn try_commands<R: Release>(hosts: &mut Hosts) {
    try_and_go_back::<R>(hosts, type_name::<R::Command>()).await;
}

async fn try_state<R: Release>(hosts: &mut Hosts) {
    try_and_go_back::<R>(hosts, type_name::<R>()).await;
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_edited_command_stops_the_rollout_at_the_first_host_and_going_back_heals() {
    run(async || {
        expect_panic("differs from the type that wrote this value");
        let (mut hosts, _) = with_account().await;
        try_commands::<accounts::sorted_variants::Account>(&mut hosts).await;
        try_commands::<accounts::inserted_variant::Account>(&mut hosts).await;
        try_commands::<accounts::renamed_variant::Account>(&mut hosts).await;
        try_commands::<accounts::retyped::Account>(&mut hosts).await;
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_edited_state_stops_the_rollout_at_the_first_host_and_going_back_heals() {
    run(async || {
        let (mut hosts, _) = with_account().await;
        eventually(async || hosts[3].rewrite_snapshots().await.is_ok()).await;
        try_state::<accounts::sorted_fields::Account>(&mut hosts).await;
        try_state::<accounts::inserted_field::Account>(&mut hosts).await;
        try_state::<accounts::renamed_field::Account>(&mut hosts).await;
        try_state::<accounts::retyped::Account>(&mut hosts).await;
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_harmless_edit_of_the_types_is_rolled_out() {
    type Harmless = accounts::harmless::Account;

    run(async || {
        let (mut hosts, _) = with_account().await;
        hosts.set_program(program::<Harmless>);
        for id in 1..=3 {
            soon(hosts.restart(id).await.until_settled()).await.unwrap();
            let log = hosts[id].log::<Harmless>("a").await.unwrap();
            assert_eq!(pay_in(&log, 1).await, 1000 + i128::from(id));
        }
        hosts.until(1, Health::is_ok).await;
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_edited_state_reads_neither_a_backup_nor_a_log_that_was_restored_from_it() {
    type Sorted = accounts::sorted_fields::Account;

    run(async || {
        let (mut hosts, _) = with_account().await;
        let dir = temp_dir();
        let file = dir.path().join("backup");
        let written = hosts[1].backup("a", ReadLevel::Linearizable, &file);
        written.await.unwrap();
        let restored = hosts[3].restore::<first::Account>("b", spec("raft"), &file);
        soon(restored).await.unwrap();
        hosts.until(1, Health::is_settled).await;
        hosts.stop_host(3).await;
        hosts.set_program(program::<Sorted>);
        hosts.start_host(3).await;
        hosts
            .until(1, |health| {
                health.to_string().contains(type_name::<Sorted>())
            })
            .await;
        let refused = refusal(soon(hosts[3].restore::<Sorted>("c", spec("raft"), &file)).await);
        assert!(refused.contains(type_name::<Sorted>()), "{refused}");
        hosts.stop().await;
    });
}
