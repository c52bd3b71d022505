//! A job queue for each tenant, over HTTP. This one program is the host, the service and the console.
//!
//! ```text
//! jobq run --id 1 --dir data --seeds 1=127.0.0.1:7001 --archive archive --http 127.0.0.1:8001
//! curl -X PUT localhost:8001/acme
//! curl -d 'paint the fence' localhost:8001/acme/jobs
//! jobq --dir data show acme
//! ```

mod http;
mod outbox;
mod queue;
#[cfg(all(test, feature = "simulation"))]
mod simulated;
mod v1;

use std::process::ExitCode;

use axum::extract::{Path, State};
use axum::routing::delete;
use quorate_console::Console;

use self::queue::{Command, Queue};

#[tokio::main]
pub(crate) async fn main() -> ExitCode {
    // New in this release. The route answers 409 until the operator has switched the version.
    let cancel = async |State(cluster), Path((tenant, job)): Path<(String, u64)>| {
        http::execute(&cluster, &tenant, Command::Cancel(job)).await
    };
    let routes = http::routes().route("/{tenant}/jobs/{job}", delete(cancel));
    Console::new("2.0")
        .machine("queue", Queue::default)
        .after::<v1::Queue>()
        .main_with(async |cluster, settings| http::serve(cluster, settings, routes).await)
        .await
}
