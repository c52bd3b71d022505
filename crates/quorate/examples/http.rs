//! Serves replicated counters over HTTP with axum, with a log for each tenant. Any host answers any request.
//!
//! `cargo run --example http`

use std::collections::BTreeMap;
use std::error::Error;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use quorate::{ApplyContext, Cluster, ClusterConfig, ClusterError, LogSpec, NodeId};
use quorate::{ErrorKind, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Counters with names. A command is the name of the counter that grows.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Counters(BTreeMap<String, u64>);

impl TypedStateMachine for Counters {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, name: String) -> u64 {
        let counter = self.0.entry(name).or_default();
        *counter += 1;
        *counter
    }
}

impl Queryable for Counters {
    type Query = String;
    type Answer = u64;

    fn query(&self, name: String) -> u64 {
        self.0.get(&name).copied().unwrap_or(0)
    }
}

/// Error that tells the caller whether it may repeat its request.
struct Failure(ClusterError);

impl<E: Into<ClusterError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = match self.0.kind() {
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            _ if self.0.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
            // The counter may have grown, so a repetition could count twice.
            _ if self.0.may_have_applied() => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, self.0.to_string()).into_response()
    }
}

type Answer = Result<String, Failure>;

async fn add_tenant(cluster: State<Cluster>, Path(tenant): Path<String>) -> Answer {
    cluster
        .create::<Counters>(&tenant, LogSpec::default())
        .await?;
    Ok("done".to_owned())
}

async fn show(cluster: State<Cluster>, Path((tenant, name)): Path<(String, String)>) -> Answer {
    let counters = cluster.log::<Counters>(&tenant).await?;
    Ok(counters.query(&name).await?.reply.to_string())
}

async fn count(cluster: State<Cluster>, Path((tenant, name)): Path<(String, String)>) -> Answer {
    let counters = cluster.log::<Counters>(&tenant).await?;
    Ok(counters.execute(&name).await?.reply.to_string())
}

/// Sends one request, as `curl` does, and returns the body of the answer.
async fn request(address: &str, method: &str, path: &str) -> Result<String, Box<dyn Error>> {
    let mut stream = TcpStream::connect(address).await?;
    let request =
        format!("{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or("no answer")?;
    println!(
        "{method} {path}: {}, {body}",
        head.lines().next().unwrap_or("")
    );
    Ok(body.to_owned())
}

/// Runs the example.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    // One host, to stay short. A real cluster has three seeds, and runs this program on each.
    let config = ClusterConfig::new(NodeId(1), dir.path(), [(NodeId(1), "127.0.0.1:0")]);
    let cluster = Cluster::start(config.machine("counters", Counters::default)).await?;

    let routes = Router::new()
        .route("/{tenant}", put(add_tenant))
        .route("/{tenant}/{name}", get(show).post(count));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let server = axum::serve(listener, routes.with_state(cluster.clone()));
    let server = tokio::spawn(server.into_future());

    request(&address, "PUT", "/acme").await?;
    request(&address, "POST", "/acme/visits").await?;
    request(&address, "POST", "/acme/visits").await?;
    assert_eq!(request(&address, "GET", "/acme/visits").await?, "2");
    server.abort();
    cluster.shutdown().await;
    Ok(())
}
