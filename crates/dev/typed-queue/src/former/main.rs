//! The former release of the service, from which you can try an upgrade.

#[path = "../http.rs"]
mod http;
#[path = "../outbox.rs"]
mod outbox;
mod queue;

use std::process::ExitCode;

use quorate_console::Console;

#[tokio::main]
async fn main() -> ExitCode {
    Console::new("1.0")
        .machine("queue", queue::Queue::default)
        .main_with(async |cluster, settings| http::serve(cluster, settings, http::routes()).await)
        .await
}
