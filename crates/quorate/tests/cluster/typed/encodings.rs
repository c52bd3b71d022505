//! Values that their own type cannot decode, and the change to CBOR.

use quorate::{Client, ClientConfig, Feed, Queryable};
use quorate_core::{
    ApplyContext, ByteBudget, Encoding, NodeId, Position, RequestError, TypedStateMachine,
    encode_command,
};
use quorate_fixtures::members::within;
use quorate_node::{Node, NodeConfig, OrderError};
use quorate_raft::{Raft, RaftConfig};
use serde::{Deserialize, Serialize};

use super::client::listen;
use super::{CLUSTER, alone, state};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Job {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Put(Job),
    PutEmpty,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Jobs<const CBOR: bool> {
    jobs: Vec<Job>,
}

impl<const CBOR: bool> TypedStateMachine for Jobs<CBOR> {
    type Command = Command;
    type Reply = Job;

    const ENCODING: Encoding = if CBOR {
        Encoding::Cbor
    } else {
        Encoding::Postcard
    };

    fn apply(&mut self, _: ApplyContext, command: Command) -> Job {
        let job = match command {
            Command::Put(job) => job,
            Command::PutEmpty => Job { note: None },
        };
        self.jobs.push(job.clone());
        job
    }
}

fn put(note: Option<&str>) -> Command {
    let note = note.map(Into::into);
    Command::Put(Job { note })
}

#[tokio::test]
async fn what_postcard_cannot_read_is_not_stored_and_works_after_the_change_to_cbor() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Jobs<false>>(dir.path()).await;
    node.execute(&put(Some("a"))).await.unwrap();
    node.snapshot().await.unwrap();
    let refused = node.execute(&put(None)).await.unwrap_err();
    assert_eq!(refused, RequestError::UNDECODABLE);
    let session = node.session().await.unwrap();
    assert_eq!(session.execute(&put(None)).await, Err(refused));
    assert_eq!(node.propose(encode_command(&put(None))).await, Err(refused));
    node.execute(&Command::PutEmpty).await.unwrap();
    let failed = node.snapshot().await.unwrap_err();
    assert_eq!(failed, OrderError::UNDECODABLE);
    assert_eq!(node.backup().await.unwrap_err(), refused);
    for text in [
        format!("{refused}"),
        format!("{refused:?}"),
        format!("{failed}"),
        format!("{failed:?}"),
    ] {
        assert!(
            text.contains("skip_serializing_if") && text.contains("Encoding::Cbor"),
            "{text}"
        );
    }
    node.stop().await;

    let node = alone::<Jobs<true>>(dir.path()).await;
    let place = (node.session().await.unwrap().id(), 1, 0);
    let command = Encoding::Cbor.encode(&put(None)).unwrap();
    let first = node
        .propose_in(place, command.clone().into())
        .await
        .unwrap();
    node.snapshot().await.unwrap();
    node.stop().await;

    // A program that writes postcard reads all of it, too.
    let node = alone::<Jobs<false>>(dir.path()).await;
    assert_eq!(node.propose_in(place, command.into()).await, Ok(first));
    let notes = state(&node).await.jobs.into_iter().map(|job| job.note);
    assert_eq!(notes.collect::<Vec<_>>(), [Some("a".into()), None, None]);
    node.stop().await;
}

#[tokio::test]
async fn a_log_that_fills_up_without_snapshots_names_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = NodeConfig::new(CLUSTER, NodeId(1), dir.path());
    config.replica.budget = ByteBudget::of(ByteBudget::MIN);
    (
        config.replica.command_bytes_max,
        config.replica.snapshot_every_bytes,
    ) = (1 << 20, 1 << 20);
    let raft = RaftConfig::for_voters(&[NodeId(1)]);
    let node = Node::start::<Raft>(config, raft, Jobs::<false>::default)
        .await
        .unwrap();
    state(&node).await;
    node.execute(&Command::PutEmpty).await.unwrap();
    let large = put(Some(&"a".repeat(1_000_000)));
    within(async { while node.execute(&large).await != Err(RequestError::UNDECODABLE) {} }).await;
    assert!(node.status().borrow().log.bytes > 16 << 20);
    node.stop().await;
}

#[tokio::test]
async fn the_command_of_a_client_is_stored_in_the_encoding_of_the_member() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Jobs<true>>(dir.path()).await;
    let config = ClientConfig::new(CLUSTER, [listen(&node, |_| {}).await]);
    Client::<Jobs<false>>::new(config)
        .execute(&put(Some("a")))
        .await
        .unwrap();
    let stored = Feed::of_node(&node, Position(1))
        .next_bytes()
        .await
        .unwrap()
        .command;
    assert_eq!(stored, Encoding::Cbor.encode(&put(Some("a"))).unwrap());
    node.stop().await;
}

impl Queryable for Jobs<true> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}
