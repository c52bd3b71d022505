//! Clients on the port of a member.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::{Client, ClientConfig, FeedError, PortConfig, Queryable, serve_clients};
use quorate_core::{ApplyContext, ClusterId, Position, ReadLevel, RequestError, TypedStateMachine};
use quorate_fixtures::members::within;
use quorate_node::Node;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{CLUSTER, Words, alone, state};

pub(super) async fn listen<S: Queryable>(
    node: &Node<S>,
    tune: impl FnOnce(&mut PortConfig),
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, mut config) = (listener.local_addr().unwrap(), PortConfig::default());
    tune(&mut config);
    tokio::spawn(serve_clients(node.clone(), listener, config));
    address
}

fn client(addresses: &[SocketAddr], tune: impl FnOnce(&mut ClientConfig)) -> Client<Words> {
    let mut config = ClientConfig::new(CLUSTER, addresses);
    tune(&mut config);
    Client::new(config)
}

/// Passes one connection on to `member`, and cuts it in place of the first answer after `word`.
async fn losing_the_answer(member: SocketAddr, word: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut near, _) = listener.accept().await.unwrap();
        let mut far = TcpStream::connect(member).await.unwrap();
        let (mut request, mut answer, mut is_sent) = ([0; 4096], [0; 4096], false);
        loop {
            tokio::select! {
                Ok(length) = near.read(&mut request) => {
                    is_sent |= request[..length].windows(word.len()).any(|part| part == word);
                    far.write_all(&request[..length]).await.unwrap();
                }
                Ok(length) = far.read(&mut answer) => {
                    // A keepalive has only its header.
                    if is_sent && length > 16 {
                        return;
                    }
                    near.write_all(&answer[..length]).await.unwrap();
                }
            }
        }
    });
    address
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_command_whose_answer_is_lost_is_applied_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    let port = listen(&node, |_| {}).await;
    let losing = losing_the_answer(port, b"once").await;
    let both = client(&[losing, port], |_| {});
    assert_eq!(both.execute(&"once".into()).await.unwrap().reply, 1);

    let losing = losing_the_answer(port, b"unknown").await;
    let one = client(&[losing], |it| {
        it.timeouts.deadline = Duration::from_secs(4);
    });
    let outcome = one.execute(&"unknown".into()).await;
    assert_eq!(outcome, Err(RequestError::Unknown.into()));
    assert_eq!(state(&node).await.0, ["once", "unknown"]);
    node.stop().await;
}

#[tokio::test]
async fn a_client_reads_at_every_level_and_follows_the_feed_from_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    let client = client(&[listen(&node, |_| {}).await], |_| {});
    for word in ["a", "b", "c"] {
        client.execute(&word.into()).await.unwrap();
        node.snapshot().await.unwrap();
    }
    let endless = ReadLevel::Bounded(Duration::MAX);
    for level in ReadLevel::ALL.into_iter().chain([endless]) {
        assert_eq!(client.read(level, &1).await.unwrap().reply, "b");
    }
    let panicked = client.read(ReadLevel::Local, &9).await;
    assert_eq!(panicked, Err(RequestError::Stopped.into()));
    let mut feed = client.feed(Position(1));
    assert_eq!(feed.next().await, Err(FeedError::Dropped(Position(1))));
    assert_eq!(feed.skip_to_state().await.unwrap().0, ["a", "b", "c"]);
    let word = "d".to_owned();
    let (next, applied) = within(async { tokio::join!(feed.next(), client.execute(&word)) }).await;
    assert_eq!(next.unwrap().position, applied.unwrap().position);
    client.close().await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn a_client_works_without_time_limits() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    let client = client(&[listen(&node, |_| {}).await], |config| {
        config.timeouts.ttl = Duration::MAX;
        config.timeouts.deadline = Duration::MAX;
        config.timeouts.patience = Duration::MAX;
    });
    let applied = within(client.execute(&"a".into())).await.unwrap();
    let read = within(client.read(ReadLevel::Linearizable, &0)).await;
    assert_eq!(read.unwrap().reply, "a");
    let mut feed = client.feed(applied.position);
    assert_eq!(
        within(feed.next()).await.unwrap().position,
        applied.position
    );
    assert_eq!(within(feed.skip_to_state()).await.unwrap().0, ["a"]);
    client.close().await.unwrap();
    node.stop().await;
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_port_refuses_what_exceeds_its_limits() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Words>(dir.path()).await;
    state(&node).await;
    let hasty = |it: &mut ClientConfig| it.timeouts.deadline = Duration::from_secs(2);

    let small = listen(&node, |it| {
        (it.request_bytes_max, it.connections_max) = (10, 1);
    })
    .await;
    let first = client(&[small], |_| {});
    first.execute(&"a".repeat(9)).await.unwrap();
    let (bytes, limit) = (11, 10);
    let large = first.execute(&"a".repeat(10)).await;
    assert_eq!(large, Err(RequestError::TooLarge { bytes, limit }.into()));
    let second = client(&[small], hasty).execute(&"b".into()).await;
    assert!(second.unwrap_err().to_string().contains("too many clients"));

    let begun = std::time::Instant::now();
    let slow = listen(&node, |it| it.requests_per_second = 2).await;
    let slow = client(&[slow], |_| {});
    for _ in 0..4 {
        slow.read(ReadLevel::Local, &0).await.unwrap();
    }
    assert!(begun.elapsed() >= Duration::from_secs(1));

    let other = client(&[listen(&node, |_| {}).await], |it| {
        it.cluster = ClusterId(8);
    });
    let refused = other.execute(&"c".into()).await.unwrap_err().to_string();
    assert!(refused.contains("does not belong to cluster"), "{refused}");
    assert_eq!(state(&node).await.0.len(), 1);
    node.stop().await;
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Depths;

#[derive(Serialize, Deserialize)]
struct Chain(Option<Box<Chain>>);

impl TypedStateMachine for Depths {
    type Command = Chain;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, _: Chain) {}
}

impl Queryable for Depths {
    type Query = Chain;
    type Answer = ();

    fn query(&self, _: Chain) {}
}

/// The client has another type, because a [`Chain`] of this depth cannot be encoded either.
#[tokio::test]
async fn a_deeply_nested_command_does_not_end_the_member() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Other;

    impl TypedStateMachine for Other {
        type Command = Box<[[[u8; 32]; 32]; 15]>;
        type Reply = ();

        fn apply(&mut self, _: ApplyContext, _: Self::Command) {}
    }

    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Depths>(dir.path()).await;
    let config = ClientConfig::new(CLUSTER, [listen(&node, |_| {}).await]);
    let mut chain = Box::new([[[1; 32]; 32]; 15]);
    chain[14][31][31] = 0;
    let refused = Client::<Other>::new(config).execute(&chain).await;
    assert_eq!(refused, Err(RequestError::UNDECODABLE.into()));
    node.stop().await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn a_port_with_tls_serves_only_clients_with_a_certificate() {
    use quorate_transport::{ClientTls, ServerTls, TlsFiles};

    let dir = tempfile::tempdir().unwrap();
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (cert, key) = (dir.path().join("crt"), dir.path().join("key"));
    std::fs::write(&cert, signed.cert.pem()).unwrap();
    std::fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
    let files = TlsFiles {
        cert: cert.clone(),
        key,
    };
    let node = alone::<Words>(dir.path()).await;
    let tls = ServerTls::open(files.clone(), Some(cert.clone())).ok();
    let (secure, plain) = (
        listen(&node, |it| it.tls = tls).await,
        listen(&node, |_| {}).await,
    );
    let (own, anonymous) = (
        ClientTls::open(&cert, Some(&files)).ok(),
        ClientTls::open(&cert, None).ok(),
    );
    let execute = async |port, tls| {
        client(&[port], |it| it.tls = tls)
            .execute(&"a".into())
            .await
    };
    assert_eq!(execute(secure, own.clone()).await.unwrap().reply, 1);
    for (port, tls, why) in [
        (secure, anonymous, "CertificateRequired"),
        (secure, None, "uses TLS"),
        (plain, own, "does not use TLS"),
    ] {
        let refused = execute(port, tls).await.unwrap_err().to_string();
        assert!(refused.contains(why), "{refused}");
    }
    node.stop().await;
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_command_whose_reply_exceeds_the_limit_is_not_called_refused() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Filler {
        last_reply_bytes: usize,
    }

    impl TypedStateMachine for Filler {
        type Command = usize;
        type Reply = String;

        fn apply(&mut self, _: ApplyContext, bytes: usize) -> String {
            self.last_reply_bytes = bytes;
            "x".repeat(bytes)
        }
    }

    impl Queryable for Filler {
        type Query = ();
        type Answer = ();

        fn query(&self, (): ()) {}
    }

    let dir = tempfile::tempdir().unwrap();
    let node = alone::<Filler>(dir.path()).await;
    let mut config = ClientConfig::new(CLUSTER, [listen(&node, |_| {}).await]);
    config.timeouts.deadline = Duration::from_secs(3);
    let client = Client::<Filler>::new(config);
    within(async { while client.execute(&0).await.is_err() {} }).await;
    let error = client.execute(&(129 << 20)).await.map(drop).unwrap_err();
    assert_eq!(state(&node).await.last_reply_bytes, 129 << 20);
    assert!(error.may_have_applied(), "{error}");
    node.stop().await;
}
