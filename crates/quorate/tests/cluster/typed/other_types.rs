//! Clients and members whose types differ, and those of Quorate 0.1.5, which know no hashes.

use std::any::type_name;
use std::net::SocketAddr;

use bytes::Bytes;
use quorate::{Client, ClientConfig, ClientError, FeedError, StateMachine};
use quorate_core::{ErrorKind, Position, ReadLevel, RequestError};
use quorate_fixtures::accounts::{
    Release, first, harmless, sorted_fields, sorted_totals, sorted_variants,
};
use quorate_fixtures::members::within;
use quorate_node::Node;
use quorate_transport::{ChannelReader, channel};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::client::listen;
use super::{CLUSTER, alone, start, state};

fn client<S: StateMachine>(address: SocketAddr) -> Client<S> {
    Client::new(ClientConfig::new(CLUSTER, [address]))
}

/// Starts a member, pays in 1000, and returns the address for clients.
async fn account(dir: &std::path::Path) -> (Node<first::Account>, SocketAddr) {
    let node = alone::<first::Account>(dir).await;
    node.execute(&first::Account::pay_in(1000)).await.unwrap();
    let address = listen(&node, |_| {}).await;
    (node, address)
}

#[track_caller]
fn assert_names<T>(error: &ClientError) {
    assert!(error.to_string().contains(type_name::<T>()), "{error}");
    assert!(error.kind() == ErrorKind::Encoding && !error.may_have_applied());
}

#[tokio::test]
async fn commands_and_queries_of_another_type_are_refused_without_effect() {
    let dir = tempfile::tempdir().unwrap();
    let (node, address) = account(dir.path()).await;
    let sorted = client::<sorted_variants::Account>(address);
    let pay_in = sorted_variants::Account::pay_in(5);
    for refused in [
        sorted.execute(&pay_in).await,
        sorted.query(&pay_in).await,
        sorted.watch(&pay_in).next().await,
    ] {
        assert_names::<sorted_variants::Command>(&refused.unwrap_err());
    }
    let fed = within(sorted.feed(Position(1)).next()).await;
    assert!(matches!(fed, Err(FeedError::Undecodable(_))), "{fed:?}");

    let wider = client::<harmless::Account>(address);
    let applied = wider.execute(&harmless::Account::pay_in(1)).await.unwrap();
    assert_eq!(harmless::Account::balance(&applied.reply), 1001);
    wider.state(ReadLevel::Local).await.unwrap();
    within(wider.feed(Position(1)).next()).await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn replies_answers_and_states_of_another_type_are_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let (node, address) = account(dir.path()).await;
    let sorted = client::<sorted_totals::Account>(address);
    let pay_in = sorted_totals::Account::pay_in(5);
    assert_names::<sorted_totals::Totals>(&sorted.query(&pay_in).await.unwrap_err());
    assert_names::<sorted_totals::Totals>(&sorted.watch(&pay_in).next().await.unwrap_err());
    let unread = sorted.execute(&pay_in).await.unwrap_err();
    assert!(matches!(unread, ClientError::Answer(_)), "{unread}");
    let copy = client::<sorted_fields::Account>(address);
    assert_names::<sorted_fields::Account>(&copy.state(ReadLevel::Local).await.unwrap_err());
    node.stop().await;
}

#[tokio::test]
async fn a_member_with_other_types_halts_or_does_not_start_and_the_former_one_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    account(dir.path()).await.0.stop().await;
    let sorted = alone::<sorted_variants::Account>(dir.path()).await;
    let halted = within(sorted.until_halted()).await.unwrap();
    assert!(halted.reason.contains("Command` differs"), "{halted}");
    sorted.stop().await;

    let node = alone::<first::Account>(dir.path()).await;
    state(&node).await;
    node.snapshot().await.unwrap();
    node.stop().await;
    let refused = start::<sorted_fields::Account>(dir.path(), 1, 1).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("type of the state differs"), "{refused}");

    let node = alone::<harmless::Account>(dir.path()).await;
    let applied = node.execute(&harmless::Account::pay_in(1)).await.unwrap();
    assert_eq!(harmless::Account::balance(&applied.reply), 1001);
    node.stop().await;
}

/// One end of a connection, which sends and receives the bytes of messages.
struct Peer(ChannelReader, mpsc::Sender<Vec<u8>>);

impl Peer {
    fn new(stream: TcpStream) -> Self {
        let (reader, writer) = channel(stream, 1 << 20);
        let (sender, queue) = mpsc::channel::<Vec<u8>>(1);
        tokio::spawn(writer.send_parts(queue, |message, _| (message, &[])));
        Self(reader, sender)
    }

    async fn ask(&mut self, request: &[u8]) -> Bytes {
        self.1.send(request.into()).await.unwrap();
        within(self.0.recv()).await.unwrap()
    }
}

#[tokio::test]
async fn a_client_that_does_not_ask_for_hashes_gets_none() {
    let dir = tempfile::tempdir().unwrap();
    let (node, address) = account(dir.path()).await;
    let mut old = Peer::new(TcpStream::connect(address).await.unwrap());
    old.ask(b"\x01\x00\x07").await;
    // Each answer has an id, its success, and a log index of one byte before its body.
    let totals = old.ask(b"\x02\x04\x05local\x00\x01\x05").await;
    assert_eq!(totals[3..], *b"\x00\xe8\x07");
    let feed = old.ask(b"\x03\x06\x01\x00\x00").await;
    assert_eq!(feed[4..], *b"\x03\x01\xe8\x07");
    old.ask(b"\x04\x0a\x09\x05local\x00").await;
    let snapshot = old.ask(b"\x05\x0b\x09\x00").await;
    assert_eq!(snapshot[3..], *b"\x01\x00\x00\xe8\x07");
    node.stop().await;
}

#[tokio::test]
async fn a_member_that_does_not_offer_hashes_gets_none() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let new = client::<first::Account>(listener.local_addr().unwrap());
    let (seen, mut requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut old = Peer::new(listener.accept().await.unwrap().0);
        while let Ok(request) = old.0.recv().await {
            let (id, call) = postcard::take_from_bytes::<u64>(&request).unwrap();
            let answer: &[u8] = match call[0] {
                0 => b"\x00\x7f\x01\x00",
                1 => b"\x00\x01",
                3 | 4 => b"\x00\x01\x00\xe8\x07",
                _ => &postcard::to_vec(&Err::<(), _>(RequestError::UNDECODABLE)).unwrap(),
            };
            seen.send(call.to_vec()).unwrap();
            let id = postcard::to_vec(&id).unwrap();
            old.1.send([&id, answer].concat()).await.unwrap();
        }
    });
    let pay_in = first::Account::pay_in(5);
    for outcome in [new.execute(&pay_in).await, new.query(&pay_in).await] {
        assert_eq!(first::Account::balance(&outcome.unwrap().reply), 1000);
    }
    new.feed(Position(1)).next().await.unwrap_err();
    let calls: Vec<_> = std::iter::from_fn(|| requests.try_recv().ok()).collect();
    let find = |number| calls.iter().find(|call| call[0] == number).unwrap();
    assert!(
        calls
            .iter()
            .all(|call| !call.windows(3).any(|part| part == b"QRH"))
    );
    assert!(find(3).ends_with(b"\x01\x05") && find(4).ends_with(b"\x01\x05"));
    assert_eq!(find(6).last(), Some(&1), "the feed asks only for times");
}
