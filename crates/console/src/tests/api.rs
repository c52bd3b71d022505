//! Tests of the setting `--api`. `quorate-http` tests the routes.

use std::io::Write;

use quorate::{LogSpec, Secret, TestCluster};
use quorate_http::Port;
use quorate_http::axum::Router;
use quorate_http::axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Buffer, Seats, resolve};
use crate::arguments::Command;
use crate::link::lock;
use crate::output::Terminal;
use crate::{Console, Result, api, secret};

async fn bind(more: &[&str]) -> Result<Option<Port>> {
    let words = [&["run", "--id=1", "--seeds=1=127.0.0.1:1"], more].concat();
    let Command::Run(settings) = resolve(&words)?.line.command else {
        unreachable!("the command is `run`");
    };
    api::bind(&settings).await
}

#[tokio::test]
async fn an_api_off_loopback_needs_a_secret() {
    let failure = bind(&["--api=0.0.0.0:0"]).await.unwrap_err();
    assert!(
        failure.code == 78 && failure.why.contains("--secret"),
        "{failure:?}"
    );
    bind(&["--api=0.0.0.0:0", "--insecure"]).await.unwrap();
    assert!(bind(&[]).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_serves_logs_and_own_routes_to_those_with_the_printed_token() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(file, "{}", Secret::generate()).unwrap();
    let output = Buffer::default();
    let mut terminal = Terminal::of_process();
    terminal.output = Box::new(output.clone());
    secret::print(None, Some(file.path()), false, &mut terminal).unwrap();
    let token = String::from_utf8(lock(&output.0).clone()).unwrap();

    let page = Router::new().route("/", get(async || "a page"));
    let console = Console::new("1").machine("seats", Seats::default);
    let console = console.routes(page);
    let program = console.clone();
    let cluster = TestCluster::start(1, move |config| program.apply_to(config));
    let cluster = cluster.await.unwrap();
    let created = cluster.host(1).create::<Seats>("hall", LogSpec::default());
    created.await.unwrap();
    let secret = file.path().to_str().unwrap();
    let port = bind(&["--api=127.0.0.1:0", "--secret", secret]).await;
    let port = port.unwrap().unwrap();
    let address = port.local_addr().unwrap();
    let served = console.api.start(Some(port), cluster.host(1));

    for (path, token, end) in [
        ("/logs/hall", token.trim(), "\r\n0\n"),
        ("/", token.trim(), "a page"),
        ("/logs/hall", "wrong", "\"may_have_applied\":false}\n"),
        ("/", "wrong", "\"may_have_applied\":false}\n"),
    ] {
        let mut socket = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with(end), "{response}");
        assert_eq!(response.contains(" 401 "), token == "wrong", "{response}");
    }
    cluster.shutdown().await;
    served.await;
    assert!(TcpStream::connect(address).await.is_err());
}
