//! Callers that are large, slow or many.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use futures_util::stream;
use tokio::sync::{Notify, oneshot};

use super::{ADA, Connection, JSON, Site, api, port, start, until};
use crate::Access;

const SHORT: Duration = Duration::from_millis(200);

fn padded_credit(bytes: usize) -> String {
    let command = r#"{"Credit":1}"#;
    " ".repeat(bytes - command.len()) + command
}

fn plain() -> Router {
    Router::new().route("/", get(async || "1"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_is_refused_before_it_has_arrived() {
    let cluster = start(1).await;
    let site = Site::of(&api().body_bytes_max(100), &cluster).await;
    assert_eq!(site.post(ADA, &padded_credit(100)).await.value(), 1);
    let line = format!("POST {ADA}");
    let declared = site.begin(&line, &[JSON, "Content-Length: 101"]).await;
    let mut chunked = site
        .begin(&line, &[JSON, "Transfer-Encoding: chunked"])
        .await;
    chunked.send(&"1\r\n \r\n".repeat(101)).await;
    for mut connection in [declared, chunked] {
        connection.reply().await.is_refusal(413, "too-large", "100");
    }
    // This caller reads only once it has sent more than the sockets hold.
    let reply = site.post(ADA, &padded_credit(16 << 20)).await;
    reply.is_refusal(413, "too-large", "100");

    let large = format!("Cookie: {}", "a".repeat(65 << 10));
    let mut connection = site.begin("GET /", &[&large]).await;
    assert!(connection.line().await.contains(" 431 "));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_body_is_refused() {
    let cluster = start(1).await;
    let mut api = api();
    api.limits.body_timeout = SHORT;
    let site = Site::of(&api, &cluster).await;
    let line = format!("POST {ADA}");
    let mut slow = site.begin(&line, &[JSON, "Content-Length: 13"]).await;
    slow.send(r#"{"Credit":1}"#).await;
    slow.reply().await.is_refusal(408, "too-slow", "200ms");
    assert_eq!(site.get(ADA).await.value(), 0);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overload_is_refused_at_once_and_passes() {
    let cluster = start(1).await;
    let mut api = api().body_bytes_max(100);
    api.limits.pending_bytes = 100;
    api.limits.calls = 1;
    let site = Site::of(&api, &cluster).await;
    let line = format!("POST {ADA}");
    let mut slow = site.begin(&line, &[JSON, "Content-Length: 100"]).await;
    slow.send(&" ".repeat(80)).await;
    // A slow sender holds its bytes, and no call.
    assert_eq!(site.credit(ADA, 1).await, 1);
    let reply = site.post(ADA, &padded_credit(50)).await;
    reply.is_refusal(503, "overloaded", "large requests");
    drop(slow);
    let has_room = async || site.post(ADA, &padded_credit(100)).await.status == 200;
    until("room for a body", has_room).await;

    api.limits.calls = 0;
    let full = Site::of(&api, &cluster).await;
    for method in ["POST", "GET", "DELETE"] {
        let line = format!("{method} {ADA}");
        let reply = full.call(&line, &[JSON], r#"{"Credit":1}"#).await;
        reply.is_refusal(503, "overloaded", "calls");
    }
    assert_eq!(site.get(ADA).await.value(), 2);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_slow_head_and_a_reader_that_stalls_lose_their_connections() {
    let is_streaming = Arc::new(());
    let token = Arc::downgrade(&is_streaming);
    let endless = async move || {
        let token = token.upgrade();
        Body::from_stream(stream::repeat_with(move || {
            assert!(token.is_some(), "the stream holds it until it is dropped");
            Ok::<_, Infallible>(vec![0; 1 << 16])
        }))
    };
    let mut port = port(Access::Loopback).await;
    port.peer_timeout = SHORT;
    let site = Site::at(port, plain().route("/endless", get(endless)));
    let mut idle = site.begin("GET /", &[]).await;
    idle.reply().await;
    let mut stalled = site.begin("GET /endless", &[]).await;
    stalled.reply().await;
    let mut slow = site.connect().await;
    slow.send("GET / HTTP/1.1\r\n").await;
    assert_eq!(slow.until_closed().await, 0);
    until("the end", async || Arc::strong_count(&is_streaming) == 1).await;
    assert_eq!(ask_again(&mut idle).await, 200);
}

async fn ask_again(connection: &mut Connection) -> u16 {
    connection
        .send("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await;
    connection.reply().await.status
}

#[tokio::test]
async fn silent_connections_lock_nobody_out_and_a_full_port_says_so() {
    let mut port = port(Access::Loopback).await;
    port.connections_max = 3;
    port.peer_timeout = Duration::from_hours(1);
    let site = Site::at(port, plain());
    let mut first = site.connect().await;
    assert_eq!(ask_again(&mut first).await, 200);
    let mut silent = Vec::new();
    for _ in 0..10 {
        silent.push(site.connect().await);
    }
    let mut second = site.connect().await;
    assert_eq!(ask_again(&mut second).await, 200);
    let reply = site.get("/").await;
    reply.is_refusal(503, "overloaded", "connections");
    for connection in silent {
        assert_eq!(connection.until_closed().await, 0);
    }
    assert_eq!(ask_again(&mut first).await, 200);
    drop(first);
    until("a place", async || site.get("/").await.status == 200).await;
}

#[tokio::test]
async fn a_port_that_closes_answers_the_requests_in_progress() {
    let (end, ended) = oneshot::channel();
    let [has_begun, may_end] = [(); 2].map(|()| Arc::new(Notify::new()));
    let signals = [&has_begun, &may_end].map(Arc::clone);
    let slow = async move || {
        let [has_begun, may_end] = signals;
        has_begun.notify_one();
        may_end.notified().await;
        "2"
    };
    let port = port(Access::Loopback).await;
    let site = Site(port.local_addr().unwrap());
    let served = tokio::spawn(port.serve(plain().route("/slow", get(slow)), ended));
    let mut idle = site.connect().await;
    assert_eq!(ask_again(&mut idle).await, 200);
    let mut busy = site.begin("GET /slow", &[]).await;
    has_begun.notified().await;
    end.send(()).unwrap();
    idle.until_closed().await;
    may_end.notify_one();
    assert_eq!(busy.reply().await.body, 2);
    drop(busy);
    served.await.unwrap();
}
