//! Many watches with one query.

use quorate::TestCluster;
use tokio::task::JoinSet;

use super::*;

const WATCHES: u32 = 300;
static QUERIES: AtomicU32 = AtomicU32::new(0);

/// Last command. A query asks for a multiple of it, and is counted.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Register(u64);

impl TypedStateMachine for Register {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, value: u64) {
        self.0 = value;
    }
}

impl Queryable for Register {
    type Query = u64;
    type Answer = u64;

    fn query(&self, factor: u64) -> u64 {
        QUERIES.fetch_add(1, Ordering::Relaxed);
        self.0 * factor
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_watches_share_their_query_and_each_gets_its_answer() {
    let configure = |config: ClusterConfig| config.machine("register", Register::default);
    let cluster = TestCluster::start(1, configure).await.unwrap();
    let log = cluster
        .host(1)
        .create::<Register>("a", spec("raft"))
        .await
        .unwrap();
    let mut watching = JoinSet::new();
    for number in 0..WATCHES {
        let factor = u64::from(1 + number % 2);
        let mut watch = log.watch(&factor);
        assert_eq!(watch.next().await.unwrap().reply, 0);
        watching.spawn(async move { assert_eq!(watch.next().await.unwrap().reply, 7 * factor) });
    }
    assert!(QUERIES.swap(0, Ordering::Relaxed) >= WATCHES);
    log.execute(&7).await.unwrap();
    soon(watching.join_all()).await;
    let queries = QUERIES.load(Ordering::Relaxed);
    assert!(queries < WATCHES / 2, "{queries}");
    cluster.shutdown().await;
}
