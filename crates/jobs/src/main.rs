//! A job queue for each tenant. This one program is the host, the service and the console.

#[cfg(all(test, feature = "simulation"))]
mod simulated;
mod tenant;
#[cfg(test)]
mod unchanged;
mod v1;

use std::io::{self, Write};
use std::process::ExitCode;

use quorate_console::Console;
use quorate_console::axum::{Router, response::Html, routing::get};
use quorate_objects::DueEffect;

use self::tenant::{Notice, Tenant};

#[tokio::main]
pub(crate) async fn main() -> ExitCode {
    Console::new("2.0")
        .objects::<Tenant>()
        .on_effect(notify)
        .routes(Router::new().route("/", get(Html(include_str!("page.html")))))
        .main(async |_| Ok(()))
        .await
}

/// Stands for a mail, or a call of the tenant's own system. After a failure, a notice may come
/// twice, which the receiver can tell by its id.
#[allow(clippy::unused_async, reason = "yours will wait for another system")]
async fn notify(due: DueEffect<Notice>) -> io::Result<()> {
    let Notice { job, task } = due.effect;
    let (id, tenant) = (due.id, due.key);
    writeln!(
        io::stdout(),
        "notice {id} to {tenant:?}: job {job} is done: {task:?}"
    )
}
