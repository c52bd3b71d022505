//! `cargo xtask play`: the server of the page on which the protocols run side by side.
//!
//! The page has the clock. It asks for each step of virtual time, and draws the answer, so a page
//! that is paused or closed costs nothing. `scene.rs` has the scenes, and `page.js` draws them.

mod scene;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use quorate_netsim::live::Action;
use quorate_netsim::{Condition, measure_all};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::scene::{Choice, Playing, SCENES};
use crate::ranking::{SEEDS, table};

/// Longest step of virtual time.
const STEP_MAX: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Port on 127.0.0.1 [default: any free one]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Only print the address, and open no browser
    #[arg(long)]
    no_open: bool,
}

/// Serves the page until the process is killed. Returns only with the reason why it cannot.
pub(crate) fn serve(arguments: &Arguments) -> String {
    let port = arguments.port;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let served = runtime.and_then(|runtime| {
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
            let address = format!("http://{}/", listener.local_addr()?);
            println!("The page is at {address}\nCtrl-C ends it.");
            if !arguments.no_open && open_browser(&address).is_err() {
                println!("No browser was found, so open that address in yours.");
            }
            axum::serve(listener, routes()).await
        })
    });
    let error = served.expect_err("a server has no end");
    format!("cannot serve the page on port {port}: {error}. Give --port another, or leave it out")
}

fn open_browser(address: &str) -> io::Result<()> {
    let mut command = Command::new(match std::env::consts::OS {
        "macos" => "open",
        "windows" => "explorer",
        _ => "xdg-open",
    });
    // Ctrl-C ends this process group, and must not end the browser.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let command = command.arg(address).stdin(Stdio::null());
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    std::thread::spawn(move || child.wait());
    Ok(())
}

fn routes() -> Router {
    let file = |kind: &'static str, text: &'static str| {
        get(move || async move { ([(header::CONTENT_TYPE, kind)], text) })
    };
    Router::new()
        .route("/", file("text/html", include_str!("page.html")))
        .route("/page.css", file("text/css", include_str!("page.css")))
        .route("/page.js", file("text/javascript", include_str!("page.js")))
        .route("/scenes", get(|| async { json!(SCENES).to_string() }))
        .route("/start", call(Server::start))
        .route("/step", call(Server::step))
        .route("/figures", call(Server::figures))
        .layer(middleware::from_fn(guard))
        .with_state(Arc::default())
}

/// Refuses the requests of other sites, which a browser would also send to loopback.
async fn guard(request: Request, next: Next) -> Response {
    if !is_own(request.headers()) {
        let text = "this page answers only itself: open the address that the command has printed";
        return (StatusCode::FORBIDDEN, text).into_response();
    }
    let mut response = next.run(request).await;
    let policy = "default-src 'self'; img-src data:; frame-ancestors 'none'";
    let policy = HeaderValue::from_static(policy);
    (response.headers_mut()).insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

/// Returns `true` if a request names loopback as its host, and comes from no other origin.
///
/// Another site can point its own name at 127.0.0.1, so the host counts, too. Its port may be any,
/// as behind a tunnel.
fn is_own(headers: &HeaderMap) -> bool {
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    host.is_some_and(|host| {
        let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
        matches!(name, "127.0.0.1" | "localhost")
            && (headers.get(header::ORIGIN)).is_none_or(|from| *from == format!("http://{host}"))
    })
}

/// Returns a route that passes JSON to `method` and back, on a thread that may compute for long.
fn call<T: DeserializeOwned + 'static>(
    method: fn(&Server, T) -> Result<Value, String>,
) -> MethodRouter<Arc<Server>> {
    post(
        move |State(server): State<Arc<Server>>, body: String| async move {
            let work = move || {
                let request = serde_json::from_str(&body);
                method(
                    &server,
                    request.map_err(|error| format!("malformed request: {error}"))?,
                )
            };
            match tokio::task::spawn_blocking(work).await {
                Ok(Ok(answer)) => (StatusCode::OK, answer.to_string()),
                Ok(Err(reason)) => (StatusCode::BAD_REQUEST, reason),
                Err(panic) => (
                    StatusCode::INTERNAL_SERVER_ERROR,
                    format!("the simulation has failed: {panic}"),
                ),
            }
        },
    )
}

#[derive(Default)]
struct Server {
    /// The last scene that was started, and the number of that start.
    playing: Mutex<Option<(u64, Playing)>>,
    /// Tables that were measured already.
    tables: Mutex<HashMap<Choice, String>>,
}

/// Actions of the viewer, and the virtual time that passes after them.
#[derive(Deserialize)]
struct Step {
    /// Number that the start has returned.
    start: u64,
    /// Actions for all lanes.
    actions: Vec<Action>,
    /// Actions for one lane each, with its index.
    #[serde(default)]
    lane_actions: Vec<(usize, Action)>,
    micros: u64,
}

/// Locks also after a panic. The page shows that, and the next start replaces the scene.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Server {
    fn start(&self, choice: Choice) -> Result<Value, String> {
        let mut playing = lock(&self.playing);
        let start = playing.as_ref().map_or(0, |(start, _)| start + 1);
        *playing = Some((start, Playing::start(choice)?));
        let Condition {
            about, round_trips, ..
        } = choice.condition()?;
        let millis = |row: &Vec<Duration>| row.iter().map(Duration::as_millis).collect();
        let round_trips: Vec<Vec<_>> = round_trips.iter().map(millis).collect();
        Ok(json!({ "start": start, "about": about, "round_trips_ms": round_trips }))
    }

    fn step(&self, step: Step) -> Result<Value, String> {
        let mut playing = lock(&self.playing);
        let own = playing.as_mut().filter(|(start, _)| *start == step.start);
        let (_, playing) = own.ok_or("another tab has started a scene")?;
        for action in step.actions {
            playing.act(action, None)?;
        }
        for (lane, action) in step.lane_actions {
            playing.act(action, Some(lane))?;
        }
        playing.advance(STEP_MAX.min(Duration::from_micros(step.micros)));
        Ok(json!(playing.frame()))
    }

    /// Returns the table of `cargo xtask networks` for the three policies, in Markdown.
    fn figures(&self, choice: Choice) -> Result<Value, String> {
        let (condition, policies) = (choice.condition()?, choice.policies()?);
        let measure = || table(&measure_all(&policies, &condition, SEEDS)).markdown();
        Ok(json!(
            lock(&self.tables).entry(choice).or_insert_with(measure)
        ))
    }
}
