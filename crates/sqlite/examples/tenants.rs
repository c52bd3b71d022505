//! An HTTP service for notes, with a replicated database for each tenant. Any host takes any request.
//!
//! ```console
//! $ cargo run --example tenants -- 1 data/1 127.0.0.1:8001 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! $ curl -X PUT localhost:8001/acme    # once hosts 2 and 3 run, too
//! $ curl -d hello localhost:8002/acme
//! $ curl localhost:8003/acme
//! ```

use std::error::Error;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use quorate::{Cluster, ClusterConfig, ClusterError, ErrorKind, LogSpec, NodeId};
use quorate_sqlite::{Database, Sqlite, params};

const MIGRATIONS: &[&str] = &[
    "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL,
    written TEXT DEFAULT CURRENT_TIMESTAMP)",
];

#[derive(serde::Deserialize)]
struct Note {
    text: String,
    written: String,
}

struct Failure(Box<dyn Error + Send + Sync>);

impl<E: Error + Send + Sync + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = match self.0.downcast_ref().map(ClusterError::kind) {
            Some(ErrorKind::NotFound) => StatusCode::NOT_FOUND,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, self.0.to_string()).into_response()
    }
}

type Answer = Result<String, Failure>;

async fn add_tenant(cluster: State<Cluster>, tenant: Path<String>) -> Answer {
    let database = Database::new(cluster.create(&tenant, LogSpec::default()).await?);
    database.migrate(MIGRATIONS).await?;
    Ok("done\n".to_owned())
}

async fn add_note(cluster: State<Cluster>, tenant: Path<String>, text: String) -> Answer {
    let database = Database::new(cluster.log(&tenant).await?);
    let insert = database.execute("INSERT INTO notes (text) VALUES (?)", params![text]);
    Ok(format!("note {}\n", insert.await?.last_insert_rowid))
}

async fn list_notes(cluster: State<Cluster>, tenant: Path<String>) -> Answer {
    let database = Database::new(cluster.log(&tenant).await?);
    let latest = database.query("SELECT * FROM notes ORDER BY id DESC LIMIT 100", params![]);
    let line = |note: Note| note.written + " " + &note.text + "\n";
    Ok(latest.await?.into_iter().map(line).collect())
}

/// Returns the routes of a host.
pub fn routes(cluster: Cluster) -> Router {
    let methods = get(list_notes).post(add_note).put(add_tenant);
    Router::new()
        .route("/{tenant}", methods)
        .with_state(cluster)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [id, dir, http, seeds @ ..] = &arguments[..] else {
        return Err("usage: tenants ID DIRECTORY HTTP_ADDRESS SEED...".into());
    };
    let config = ClusterConfig::new(NodeId(id.parse()?), dir, (1..).map(NodeId).zip(seeds));
    let cluster = Cluster::start(config.machine_on_disk::<Sqlite>("sqlite")).await?;
    let listener = tokio::net::TcpListener::bind(http).await?;
    let server = axum::serve(listener, routes(cluster.clone()));
    let interrupted = async { drop(tokio::signal::ctrl_c().await) };
    server.with_graceful_shutdown(interrupted).await?;
    // After a clean stop, the next start need not restore the databases.
    cluster.shutdown().await;
    Ok(())
}
