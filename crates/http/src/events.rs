//! A watch as a stream of server-sent events.
//!
//! The id of an event is the hash of its answer. So any host can tell whether a caller who
//! reconnects has the present answer, also after a restore has changed the log indexes.

use std::convert::Infallible;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use quorate::Cluster;
use tokio::sync::OwnedSemaphorePermit;
use xxhash_rust::xxh3::xxh3_128;

use crate::Problem;
use crate::machines::Answers;

/// Pause of a browser before it reconnects.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
/// Longest silence of a stream. Proxies often close a connection after half a minute of it.
const KEEP_ALIVE: Duration = Duration::from_secs(25);

struct Watch {
    answers: Answers,
    last_id: Option<String>,
    _permit: OwnedSemaphorePermit,
}

/// Waits for the first answer, and returns the stream of all.
///
/// A browser gives a watch up at any other status than 200. So only a problem that would stay gets
/// its status, and a transient one is an event.
pub(crate) async fn respond(
    answers: Result<Answers, Problem>,
    headers: &HeaderMap,
    cluster: Cluster,
    permit: OwnedSemaphorePermit,
) -> Result<Response, Problem> {
    let mut answers = answers.unwrap_or_else(|problem| stream::iter([Err(problem)]).boxed());
    let first = match answers.next().await {
        Some(first) => first.map_err(Problem::of_read),
        None => Err(stopped()),
    };
    let first = match first {
        Err(problem) if !problem.is_transient() => return Err(problem),
        first => first,
    };
    let answers = answers.take_until(async move { cluster.stopped().await });
    let last_id = headers.get("last-event-id");
    let watch = Watch {
        answers: stream::iter([first]).chain(answers).boxed(),
        last_id: last_id.and_then(|id| id.to_str().ok()).map(str::to_owned),
        _permit: permit,
    };
    let events = stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        Some(match watch.next().await {
            Ok(event) => (event, Some(watch)),
            // The stream ends, so that the caller can reconnect at a host that is well.
            Err(problem) => (event_of(problem), None),
        })
    });
    let events = stream::iter([Event::default().retry(RECONNECT_AFTER)]).chain(events);
    let events = Sse::new(events.map(Ok::<_, Infallible>));
    let events = events.keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
    // nginx would hold events back.
    Ok(([("x-accel-buffering", "no")], events).into_response())
}

impl Watch {
    async fn next(&mut self) -> Result<Event, Problem> {
        loop {
            let answer = self.answers.next().await.ok_or_else(stopped)??;
            let id = format!("{:032x}", xxh3_128(answer.as_bytes()));
            if self.last_id.as_ref() != Some(&id) {
                return Ok(Event::default().id(self.last_id.insert(id)).data(answer));
            }
        }
    }
}

fn stopped() -> Problem {
    Problem::unavailable("this host has stopped")
}

/// Returns the last event of a stream. It clears the id, so that an answer shows when all is well.
fn event_of(problem: Problem) -> Event {
    let event = Event::default().event("problem").id("");
    event.data(problem.of_read().to_json())
}
