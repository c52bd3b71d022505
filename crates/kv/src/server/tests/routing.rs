//! A server whose map has a second data set.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{NodeId, Policy};

use super::{Client, Fake, Running, Server, UNLIMITED, config, impatient, run_router};
use crate::catalog::{Catalog, Goal, Order, ShardId};
use crate::server::shard::router::{Map, Route, Router};
use crate::store::Slots;

/// Starts a server with database 0 in the `first` log, and database 1 in the `second`.
async fn serve(first: &Fake, second: &Fake) -> (Running, Client) {
    let (own, policy) = (NodeId(1), Policy::default());
    let catalog = Catalog::of_first_log(policy);
    let create = Order::Create {
        data_set: 1,
        shards: vec![Goal::new(Slots::ALL, policy, vec![own])],
        port_offset: 0,
        is_cluster: false,
    };
    let mut catalog = Some(Arc::new(catalog));
    Catalog::apply(&mut catalog, create).unwrap();
    let router = Arc::new(Router::new(own, first.clone(), &config(), false));
    let (state, scripts) = (Arc::default(), Arc::default());
    let route = Route::new(ShardId::new(1), second.clone(), state, config(), scripts);
    let map = Map::new(
        own,
        catalog,
        BTreeMap::new(),
        impatient(),
        &router.first,
        &[&route],
    );
    router.publish(map);
    let server = Server::bind("127.0.0.1:0", config()).await.unwrap();
    let running = run_router(&router, server);
    let client = Client::connect(&running).await;
    (running, client)
}

#[tokio::test]
async fn each_request_of_a_pipeline_goes_to_the_log_of_its_data_set() {
    let (first, second) = (Fake::new(UNLIMITED), Fake::new(UNLIMITED));
    let (_server, mut client) = serve(&first, &second).await;
    let said = client
        .ask("SET a 1\nSELECT 1\nGET a\nSELECT 2\nSET a 2\nSELECT 0\nGET a")
        .await;
    assert_eq!(
        said,
        "+OK +OK $-1 -ERR DB index is out of range +OK +OK $1 1"
    );
    assert_eq!(second.seen(), "rw");
}

#[tokio::test]
async fn a_shard_without_a_leader_ends_its_transaction_and_breaks_its_watch() {
    let (first, second) = (Fake::new(UNLIMITED), Fake::new(UNLIMITED));
    second.state.lock().unwrap().leaderless = true;
    let (_server, mut client) = serve(&first, &second).await;
    let requests =
        "SELECT 1\nMULTI\nSET a 1\nEXEC\nWATCH a\nSELECT 0\nMULTI\nSET a 2\nEXEC\nSET b 3";
    let said = client.ask(requests).await;
    assert!(said.starts_with("+OK +OK +QUEUED -LOADING "), "{said}");
    assert_eq!(said.matches("-LOADING ").count(), 2, "{said}");
    assert!(said.ends_with(" +OK +OK +QUEUED *-1 +OK"), "{said}");
    assert_eq!((first.seen(), second.seen()), ("w".into(), String::new()));
    client.expect_end().await;
}

#[tokio::test]
async fn a_client_finds_the_keys_of_a_command() {
    let (_server, mut client) = serve(&Fake::new(0), &Fake::new(0)).await;
    for (command, keys) in [
        ("MSET a 1 b 2", "*2 $1 a $1 b"),
        ("EVAL_RO script 2 a b argument", "*2 $1 a $1 b"),
        ("EVALSHA hash 0 argument", "*0"),
        ("EVAL script many a", "*0"),
        ("PING", "-ERR The command has no key arguments"),
        (
            "GET",
            "-ERR Invalid number of arguments specified for command",
        ),
    ] {
        assert_eq!(
            client.ask(&format!("COMMAND GETKEYS {command}")).await,
            keys
        );
    }
    assert!(
        client
            .ask("COMMAND INFO eval")
            .await
            .contains("+movablekeys")
    );
}
