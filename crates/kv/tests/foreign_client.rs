//! The `redis` client library works with the server: it was written for another one.

use redis::{ErrorKind, ServerErrorKind, TypedCommands, cmd, pipe};

use crate::cluster::Member;

// The client blocks this thread, so the server needs another.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_redis_library_reads_and_writes() {
    let member = Member::alone().await;
    let client = redis::Client::open(format!("redis://{}", member.address)).unwrap();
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
    member.node.stop().await;
}
