//! The feed of changes on a member.

use std::time::Duration;

use quorate::{Feed, FeedError};
use quorate_core::{Position, RequestError, encode_command};
use quorate_fixtures::members::within;

use super::{Words, alone};

async fn words(feed: &mut Feed<Words>, count: usize) -> Vec<String> {
    let mut words = Vec::new();
    for _ in 0..count {
        words.push(within(feed.next()).await.unwrap().command);
    }
    words
}

#[tokio::test]
async fn a_repeated_command_is_shown_once_also_after_a_restart_from_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    let mut feed = Feed::of_node(&node, Position::ZERO);
    let session = node.open_session(Duration::from_secs(600)).await.unwrap();
    // Both are queued before either is applied, so both reach the log.
    let twice = [(); 2].map(|()| node.propose_in((session, 1, 0), encode_command("a")));
    let mut first = Position::ZERO;
    for proposed in twice {
        let applied = proposed.await.unwrap();
        assert_eq!(applied.reply, 1);
        first = applied.position;
    }
    let last = node.execute(&"b".into()).await.unwrap().position;
    assert_eq!(last, first.plus(2));
    assert_eq!(words(&mut feed, 2).await, ["a", "b"]);
    assert_eq!(feed.position(), last.next());
    node.snapshot().await.unwrap();
    node.stop().await;
    assert_eq!(feed.next().await, Err(RequestError::Stopped.into()));

    let node = alone::<Words>(dir.path()).await;
    node.execute(&"c".into()).await.unwrap();
    assert_eq!(
        words(&mut Feed::resume_at_node(&node, feed.cursor()), 1).await,
        ["c"]
    );
    assert_eq!(
        words(&mut Feed::of_node(&node, Position(1)), 3).await,
        ["a", "b", "c"]
    );
    node.stop().await;
}

#[tokio::test]
async fn a_reader_behind_the_log_reads_the_entries_on_disk_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    let first = node.execute(&"x".repeat(10_000)).await.unwrap().position;
    node.snapshot().await.unwrap();
    let session = node.open_session(Duration::from_secs(600)).await.unwrap();
    let twice = [(); 2].map(|()| node.propose_in((session, 1, 0), encode_command("a")));
    for proposed in twice {
        proposed.await.unwrap();
    }
    for word in ["b", "c", "d"] {
        node.execute(&word.into()).await.unwrap();
        node.snapshot().await.unwrap();
    }
    assert!(node.status().borrow().log.compacted > first.plus(3));
    // The entry behind `first` has opened the session.
    let (from, expected) = (first.plus(2), ["a", "b", "c", "d"]);
    assert_eq!(words(&mut Feed::of_node(&node, from), 4).await, expected);
    node.stop().await;
    let node = alone::<Words>(dir.path()).await;
    assert_eq!(words(&mut Feed::of_node(&node, from), 4).await, expected);
    node.stop().await;
}

#[tokio::test]
async fn a_reader_behind_the_log_is_offered_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    let mut feed = Feed::of_node(&node, Position(1));
    for word in ["a", "b", "c"] {
        node.execute(&word.into()).await.unwrap();
        node.snapshot().await.unwrap();
    }
    assert_eq!(feed.next().await, Err(FeedError::Dropped(Position(1))));
    assert_eq!(feed.skip_to_state().await.unwrap().0, ["a", "b", "c"]);
    node.execute(&"d".into()).await.unwrap();
    assert_eq!(words(&mut feed, 1).await, ["d"]);
    node.stop().await;
}

#[tokio::test]
async fn a_member_that_halts_tells_its_program_and_its_readers() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    let last = node.execute(&"a".into()).await.unwrap().position;
    let mut feed = Feed::of_node(&node, last.next());
    let panic = async { node.execute(&String::new()).await };
    let all = async { tokio::join!(node.until_halted(), feed.next(), panic) };
    let (halted, next, _) = within(all).await;
    assert!(halted.unwrap().reason.contains("an empty word"));
    assert_eq!(next, Err(RequestError::Stopped.into()));
    node.stop().await;

    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    assert_eq!(tokio::join!(node.until_halted(), node.stop()).0, None);
}
