//! The service: any host takes any request.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{post, put};
use quorate::{Cluster, ClusterError, ErrorKind, LogSpec};
use quorate_console::Outcome;
use tokio::net::TcpListener;

use super::outbox::{self, Notice};
use super::queue::{Answer, Command, Query, Queue};

/// Time for which a worker has a job.
const LEASE_MILLIS: u64 = 60_000;

#[derive(clap::Args)]
pub(crate) struct Settings {
    /// Address for the tenants' requests. They need no password, so put a gateway before it
    #[arg(
        long,
        env = "JOBS_HTTP",
        default_value = "127.0.0.1:8000",
        value_name = "HOST:PORT"
    )]
    http: String,
}

type Response = Result<String, (StatusCode, String)>;

pub(crate) async fn serve(
    cluster: Cluster,
    settings: Settings,
    routes: Router<Cluster>,
) -> Outcome {
    let listener = TcpListener::bind(&settings.http).await;
    let listener = listener.map_err(|error| format!("--http {}: {error}", settings.http))?;
    let host = cluster.clone();
    let server = axum::serve(listener, routes.with_state(cluster.clone()))
        .with_graceful_shutdown(async move { drop(host.stopped().await) });
    let (answered, sent) = tokio::join!(server, outbox::run(&cluster, send));
    answered?;
    Ok(sent?)
}

/// Stands for a mail, or a call of the tenant's own system.
fn send(
    Notice {
        tenant,
        id,
        fence,
        task,
    }: Notice,
) {
    println!("notice {id} under fence {fence} to {tenant:?}: {task:?} is done");
}

pub(crate) fn routes() -> Router<Cluster> {
    let put_job = async |State(cluster), Path(tenant): Path<String>, task| {
        execute(&cluster, &tenant, Command::Put(task)).await
    };
    let take = async |State(cluster), Path(tenant): Path<String>| {
        execute(&cluster, &tenant, Command::Take(LEASE_MILLIS)).await
    };
    let done = async |State(cluster), Path((tenant, job)): Path<(String, u64)>| {
        execute(&cluster, &tenant, Command::Done(job)).await
    };
    Router::new()
        .route("/{tenant}", put(create).get(count))
        .route("/{tenant}/jobs", post(put_job))
        .route("/{tenant}/take", post(take))
        .route("/{tenant}/jobs/{job}/done", post(done))
}

async fn create(State(cluster): State<Cluster>, Path(tenant): Path<String>) -> Response {
    let created = cluster.create::<Queue>(&tenant, LogSpec::default()).await;
    created.map(|_| "created\n".to_owned()).map_err(failed)
}

async fn count(State(cluster): State<Cluster>, Path(tenant): Path<String>) -> Response {
    let queue = cluster.log::<Queue>(&tenant).await.map_err(failed)?;
    match queue.query(&Query::Counts).await.map_err(failed)?.reply {
        Answer::Counts { waiting, taken } => Ok(format!("{waiting} waiting, {taken} taken\n")),
        Answer::Outbox(_) => unreachable!("each query has its own answer"),
    }
}

/// Answers with the number and the task of the job concerned.
pub(crate) async fn execute(cluster: &Cluster, tenant: &str, command: Command) -> Response {
    // Looked up for each request, so that the service follows a restore.
    let queue = cluster.log::<Queue>(tenant).await.map_err(failed)?;
    match queue.execute(&command).await.map_err(failed)?.reply {
        Some((job, task)) => Ok(format!("{job} {task}\n")),
        None => Err((StatusCode::NOT_FOUND, "there is no such job\n".to_owned())),
    }
}

fn failed(error: impl Into<ClusterError>) -> (StatusCode, String) {
    let error = error.into();
    let status = match error.kind() {
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Version => StatusCode::CONFLICT,
        ErrorKind::Refused => StatusCode::BAD_REQUEST,
        // The command may count, so the tenant must not simply send it again.
        ErrorKind::Unknown => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n"))
}
