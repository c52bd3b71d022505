//! Watches as server-sent events.

use serde_json::{Value, json};

use super::{ADA, Connection, Reply, Site, api, create_notes, start, until};

const EVENTS: &str = "Accept: application/json, text/event-stream;q=0.9";

#[derive(Debug, Default)]
struct Event {
    name: Option<String>,
    id: Option<String>,
    data: Value,
}

impl Site {
    async fn ask_for_events(self, path: &str, headers: &[&str]) -> (Reply, Connection) {
        let headers = [headers, &[EVENTS]].concat();
        let mut connection = self.begin(&format!("GET {path}"), &headers).await;
        (connection.reply().await, connection)
    }

    async fn watch(self, path: &str, headers: &[&str]) -> Connection {
        let (reply, connection) = self.ask_for_events(path, headers).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        assert_eq!(reply.header("content-type"), Some("text/event-stream"));
        connection
    }
}

impl Connection {
    /// Reads the next event that has data. The sizes of the chunks stand between the events.
    async fn event(&mut self) -> Event {
        let mut event = Event::default();
        loop {
            let line = self.line().await;
            match line.split_once(':').map(|(name, text)| (name, text.trim())) {
                Some(("event", name)) => event.name = Some(name.to_owned()),
                Some(("id", id)) => event.id = Some(id.to_owned()),
                Some(("data", data)) => {
                    event.data = serde_json::from_str(data).unwrap();
                    return event;
                }
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_gives_each_new_answer_and_goes_on_after_a_reconnect() {
    let cluster = start(1).await;
    let site = Site::of(&api(), &cluster).await;
    let mut watch = site.watch(ADA, &[]).await;
    assert_eq!(watch.event().await.data, 0);
    site.credit("/objects/wallets/bob", 1).await;
    site.credit(ADA, 5).await;
    let seen = watch.event().await;
    assert_eq!(seen.data, 5);

    // Other routes share nothing with the first, as on another host.
    let other = Site::of(&api(), &cluster).await;
    let last = format!("Last-Event-ID: {}", seen.id.unwrap());
    let mut current = other.watch(ADA, &[&last]).await;
    site.credit(ADA, 1).await;
    assert_eq!(current.event().await.data, 6);
    let mut outdated = other.watch(ADA, &[&last]).await;
    assert_eq!(outdated.event().await.data, 6);
    site.call(&format!("DELETE {ADA}"), &[], "").await.value();
    assert_eq!(outdated.event().await.data, 0);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_typed_log_is_watched_and_a_wrong_watch_gets_a_status() {
    let cluster = start(1).await;
    let site = Site::of(&api(), &cluster).await;
    let (reply, _) = site.ask_for_events("/logs/a?query=All", &[]).await;
    reply.is_refusal(404, "not-found", "no log");
    create_notes(&cluster, "a").await;
    let (reply, _) = site.ask_for_events("/logs/a?query=Al", &[]).await;
    reply.is_refusal(400, "invalid", "`Al`");
    let mut watch = site.watch("/logs/a?query=All", &[]).await;
    assert_eq!(watch.event().await.data, json!([]));
    site.post("/logs/a", r#""two\n\nlines""#).await.value();
    assert_eq!(watch.event().await.data, json!(["two\n\nlines"]));
    cluster.shutdown().await;
}

/// A browser would not reconnect after a status of 503.
#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_stops_ends_its_watches_with_an_event() {
    let mut cluster = start(1).await;
    let site = Site::of(&api(), &cluster).await;
    let mut watch = site.watch(ADA, &["Connection: close"]).await;
    watch.event().await;
    cluster.stop(1).await;
    let late = site
        .watch("/logs/a?query=All", &["Connection: close"])
        .await;
    for mut watch in [watch, late] {
        let last = watch.event().await;
        assert_eq!(last.name.as_deref(), Some("problem"));
        assert_eq!(last.id.as_deref(), Some(""));
        assert_eq!(last.data["code"], "unavailable");
        watch.until_closed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_watches_are_refused_until_one_has_gone() {
    let cluster = start(1).await;
    let site = Site::of(&api().streams_max(1), &cluster).await;
    let first = site.watch(ADA, &[]).await;
    let (reply, _) = site.ask_for_events(ADA, &[]).await;
    reply.is_refusal(503, "overloaded", "watches");
    assert_eq!(site.credit(ADA, 1).await, 1);
    drop(first);
    let has_room = async || site.ask_for_events(ADA, &[]).await.0.status == 200;
    until("room for a watch", has_room).await;
    cluster.shutdown().await;
}
