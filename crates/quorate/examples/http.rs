//! Serves replicated counters over HTTP with axum. Any host answers any request.
//!
//! `cargo run --example http`

use std::collections::BTreeMap;
use std::error::Error;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use quorate::{ApplyContext, Client, ClientError, Cluster, ClusterConfig, LogSpec, NodeId};
use quorate::{Queryable, ReadLevel, RequestError, TypedStateMachine};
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

type Answer = Result<String, (StatusCode, String)>;

/// Tells the caller if it may repeat the request.
fn failed(error: &ClientError) -> (StatusCode, String) {
    let status = match error {
        // The counter may have grown, or has, so a repetition could count twice.
        ClientError::Request(RequestError::Unknown) => StatusCode::GATEWAY_TIMEOUT,
        ClientError::Answer(_) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string())
}

async fn show(State(log): State<Client<Counters>>, Path(name): Path<String>) -> Answer {
    let read = log.read(ReadLevel::Linearizable, &name).await;
    Ok(read.map_err(|error| failed(&error))?.reply.to_string())
}

async fn count(State(log): State<Client<Counters>>, Path(name): Path<String>) -> Answer {
    let applied = log.execute(&name).await;
    Ok(applied.map_err(|error| failed(&error))?.reply.to_string())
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
    let log = cluster
        .create::<Counters>("pages", LogSpec::default())
        .await?;

    let routes = Router::new().route("/counters/{name}", get(show).post(count));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let server = axum::serve(listener, routes.with_state(log));
    let server = tokio::spawn(server.into_future());

    request(&address, "POST", "/counters/visits").await?;
    request(&address, "POST", "/counters/visits").await?;
    assert_eq!(request(&address, "GET", "/counters/visits").await?, "2");
    server.abort();
    cluster.shutdown().await;
    Ok(())
}
