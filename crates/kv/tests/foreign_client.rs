//! The `redis` client library works with the server: it was written for another one.

use quorate_core::{ClusterId, NodeId};
use quorate_kv::KvStore;
use quorate_kv::server::{Limits, Server, ServerConfig};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use redis::{ErrorKind, ServerErrorKind, TypedCommands, cmd, pipe};
use tokio::sync::watch;

// The client blocks this thread, so the server needs another.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_redis_library_reads_and_writes() {
    let id = NodeId(1);
    let config = NodeConfig::in_memory(ClusterId(1), id);
    let raft = RaftConfig::new(id, &[id]);
    let node = Node::start::<Raft>(config, raft, KvStore::new);
    let node = node.await.unwrap();
    let server = ServerConfig {
        policy: "raft/push/quorum/linearizable/memory".parse().unwrap(),
        limits: Limits::default(),
        allow_faults: false,
    };
    let server = Server::bind("127.0.0.1:0", server).await.unwrap();
    let address = server.local_addr().unwrap();
    let (_close, closing) = watch::channel(false);
    tokio::spawn(server.serve(node.clone(), closing));

    let client = redis::Client::open(format!("redis://{address}")).unwrap();
    let mut connection = client.get_connection().unwrap();
    connection.set("greeting", "hello").unwrap();
    let greeting = connection.get("greeting").unwrap();
    assert_eq!(greeting.as_deref(), Some("hello"));
    assert_eq!(connection.get("nothing").unwrap(), None);
    assert_eq!(connection.incr("visits", 1).unwrap(), 1);
    assert_eq!(connection.append("greeting", "!").unwrap(), 6);

    let mut pipeline = pipe();
    pipeline.set("a", 1).ignore().incr("a", 1).get("greeting");
    let answers: (i64, String) = pipeline.query(&mut connection).unwrap();
    assert_eq!(answers, (2, "hello!".to_owned()));

    let mut transaction = pipe();
    transaction.atomic().incr("a", 5).ignore().get("a");
    let answers: (i64,) = transaction.query(&mut connection).unwrap();
    assert_eq!(answers, (7,));
    let script = redis::Script::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
    let sum: i64 = script.key("a").arg(3).invoke(&mut connection).unwrap();
    assert_eq!(sum, 10);

    let refused: Result<(), _> = cmd("INCR").arg("greeting").query(&mut connection);
    let kind = refused.unwrap_err().kind();
    assert_eq!(kind, ErrorKind::Server(ServerErrorKind::ResponseError));
    node.stop().await;
}
