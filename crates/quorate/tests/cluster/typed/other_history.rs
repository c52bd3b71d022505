//! Sessions, clients and cursors that meet another log, with the same cluster number and the same log indexes.

use std::time::Duration;

use quorate::{Client, ClientConfig, ClientError, Feed, FeedError, PortConfig, serve_clients};
use quorate_core::{NodeId, Position, SessionError, SessionId, encode_command};
use quorate_fixtures::files::copy;
use quorate_fixtures::members::within;
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::net::TcpListener;

use super::client::listen;
use super::{CLUSTER, Words, alone, state};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn a_session_of_another_history_is_refused_and_applies_nothing() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (old, new) = (
        alone::<Words>(dirs[0].path()).await,
        alone::<Words>(dirs[1].path()).await,
    );
    // The plain indexes stand for the sessions of a history that an older program has begun.
    let (mut foreign, mut own): (Vec<_>, _) = ((1..=8).map(SessionId).collect(), Vec::new());
    for _ in 0..4 {
        foreign.push(old.open_session(HOUR).await.unwrap());
        own.push(new.open_session(HOUR).await.unwrap());
    }
    let expired = SessionError::Expired.into();
    for session in foreign {
        let sent = new.propose_in((session, 1, 0), encode_command("foreign"));
        assert_eq!(sent.await, Err(expired));
        assert_eq!(new.close_session(session).await, Err(expired));
    }
    new.stop().await;

    let new = alone::<Words>(dirs[1].path()).await;
    for session in own {
        let sent = new.propose_in((session, 1, 0), encode_command("own"));
        sent.await.unwrap();
    }
    assert_eq!(state(&new).await.0, ["own"; 4]);
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test]
async fn a_client_sends_nothing_to_another_log_at_its_address() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (old, new) = (
        alone::<Words>(dirs[0].path()).await,
        alone::<Words>(dirs[1].path()).await,
    );
    // One socket for both, so that no other test can take the port in between.
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    socket.set_nonblocking(true).unwrap();
    let serve = |node| {
        let listener = TcpListener::from_std(socket.try_clone().unwrap()).unwrap();
        tokio::spawn(serve_clients::<Words>(
            node,
            listener,
            PortConfig::default(),
        ))
    };
    let config = ClientConfig::new(CLUSTER, [socket.local_addr().unwrap()]);
    let client = Client::<Words>::new(config.clone());
    let served = serve(old.clone());
    client.execute(&"old".into()).await.unwrap();
    old.stop().await;
    served.await.unwrap().unwrap();

    serve(new.clone());
    let other = Client::<Words>::new(config);
    other.execute(&"new".into()).await.unwrap();
    let (expected, found) = (client.history().unwrap(), other.history().unwrap());
    let refused = ClientError::OtherHistory { expected, found };
    assert_eq!(
        client.feed(Position(1)).next().await,
        Err(refused.clone().into())
    );
    assert_eq!(client.execute(&"lost".into()).await, Err(refused));
    assert_eq!(state(&new).await.0, ["new"]);
    new.stop().await;
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_cursor_of_another_history_is_refused_also_beyond_the_end_of_the_log() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (old, new) = (
        alone::<Words>(dirs[0].path()).await,
        alone::<Words>(dirs[1].path()).await,
    );
    new.execute(&"new".into()).await.unwrap();
    let (mut feed, mut cursors) = (Feed::of_node(&old, Position(1)), Vec::new());
    for _ in 0..4 {
        old.execute(&"old".into()).await.unwrap();
        cursors.push(feed.cursor());
        within(feed.next()).await.unwrap();
    }
    let config = ClientConfig::new(CLUSTER, [listen(&new, |_| {}).await]);
    let (expected, found) = (old.history().id.unwrap(), new.history().id.unwrap());
    let refused = FeedError::OtherHistory { expected, found };
    for cursor in [cursors[0], cursors[3]] {
        let client = Client::<Words>::new(config.clone());
        for mut feed in [
            Feed::resume_at_node(&new, cursor),
            client.resume_feed(cursor),
        ] {
            assert_eq!(within(feed.next()).await, Err(refused.clone()));
            assert_eq!(within(feed.skip_to_state()).await, Err(refused.clone()));
            assert_eq!(feed.cursor(), cursor);
        }
    }
    tokio::join!(old.stop(), new.stop());
}

/// A log in memory can lose all entries and keep its history, so equal indexes must not give equal ids.
#[tokio::test]
async fn the_sessions_of_a_log_in_memory_do_not_follow_its_indexes() {
    let config = NodeConfig::in_memory(CLUSTER, NodeId(1));
    let raft = RaftConfig::for_voters(&[NodeId(1)]);
    let node = Node::start::<Raft>(config, raft, Words::default)
        .await
        .unwrap();
    let first = node.open_session(HOUR).await.unwrap();
    let second = node.open_session(HOUR).await.unwrap();
    assert!(first.0.abs_diff(second.0) > 1000, "{first} and {second}");
    for session in [first, second] {
        let sent = node.propose_in((session, 1, 0), encode_command("own"));
        sent.await.unwrap();
    }
    assert_eq!(state(&node).await.0, ["own"; 2]);
    node.stop().await;
}

/// An older copy of the only directory loses the entries, as a failover at `one` can.
#[tokio::test]
async fn a_lost_session_is_not_given_to_another_client() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let node = alone::<Words>(dirs[0].path()).await;
    node.execute(&"kept".into()).await.unwrap();
    node.stop().await;
    copy(&dirs[0].path().join("1"), &dirs[1].path().join("1"));

    let old = alone::<Words>(dirs[0].path()).await;
    let new = alone::<Words>(dirs[1].path()).await;
    let mut lost = Vec::new();
    for _ in 0..10 {
        lost.push(old.open_session(HOUR).await.unwrap());
        new.open_session(HOUR).await.unwrap();
    }
    for session in lost {
        let sent = new.propose_in((session, 1, 0), encode_command("lost"));
        assert_eq!(sent.await.err(), Some(SessionError::Expired.into()));
    }
    tokio::join!(old.stop(), new.stop());
}

/// Here an older copy of the only directory loses the entries. A promotion or a log in memory can, too.
#[tokio::test]
async fn a_feed_that_has_read_lost_commands_does_not_continue_with_those_in_their_place() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let node = alone::<Words>(dirs[0].path()).await;
    let kept = node.execute(&"kept".into()).await.unwrap().position;
    node.stop().await;
    copy(&dirs[0].path().join("1"), &dirs[1].path().join("1"));

    let old = alone::<Words>(dirs[0].path()).await;
    let config = ClientConfig::new(CLUSTER, [listen(&old, |_| {}).await]);
    let client = Client::<Words>::new(config);
    let (mut before, mut after) = (Vec::new(), Vec::new());
    let mut feeds = [Feed::of_node(&old, kept), client.feed(kept)];
    for _ in 0..2 {
        old.execute(&"lost".into()).await.unwrap();
    }
    for feed in &mut feeds {
        before.push(feed.cursor());
        assert_eq!(within(feed.next()).await.unwrap().command, "kept");
        assert_eq!(within(feed.next()).await.unwrap().command, "lost");
        after.push(feed.cursor());
        within(feed.skip_to_state()).await.unwrap();
        after.push(feed.cursor());
    }
    old.stop().await;

    let new = alone::<Words>(dirs[1].path()).await;
    for _ in 0..8 {
        new.execute(&"new".into()).await.unwrap();
    }
    let config = ClientConfig::new(CLUSTER, [listen(&new, |_| {}).await]);
    let client = Client::<Words>::new(config);
    for cursor in after {
        for mut feed in [
            Feed::resume_at_node(&new, cursor),
            client.resume_feed(cursor),
        ] {
            let lost = FeedError::Lost(cursor.position());
            assert_eq!(within(feed.next()).await, Err(lost));
            assert_eq!(within(feed.skip_to_state()).await.unwrap().0[0], "kept");
            new.execute(&"later".into()).await.unwrap();
            assert_eq!(within(feed.next()).await.unwrap().command, "later");
        }
    }
    for cursor in before {
        let mut feed = client.resume_feed(cursor);
        assert_eq!(within(feed.next()).await.unwrap().command, "kept");
        assert_eq!(within(feed.next()).await.unwrap().command, "new");
    }
    new.stop().await;
}
