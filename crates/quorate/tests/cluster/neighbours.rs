//! Slow code of one log, on a runtime whose only worker all logs need.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use quorate::{ClusterClient, LogSpec, QueryView, Queryable, TestCluster};
use quorate_core::{ApplyContext, TypedStateMachine};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(30);

/// Holds each call until the test lets it go.
struct Gate {
    entered: Semaphore,
    tickets: Mutex<mpsc::Receiver<()>>,
}

impl Gate {
    fn pass(&self) {
        self.entered.add_permits(1);
        self.tickets
            .lock()
            .unwrap()
            .recv_timeout(PATIENCE)
            .expect("the test goes on meanwhile");
    }

    async fn await_calls(&self, count: u32) {
        self.entered.acquire_many(count).await.unwrap().forget();
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Gated<const SAYS_SO: bool> {
    #[serde(skip)]
    gate: Option<Arc<Gate>>,
}

#[derive(PartialEq, Serialize, Deserialize)]
enum Work {
    Quick,
    Slow,
    SlowView,
}

impl<const SAYS_SO: bool> TypedStateMachine for Gated<SAYS_SO> {
    type Command = Work;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, work: Work) {
        self.query(work);
    }
}

impl<const SAYS_SO: bool> Queryable for Gated<SAYS_SO> {
    type Query = Work;
    type Answer = ();

    const MAY_BE_SLOW: bool = SAYS_SO;

    fn query(&self, work: Work) {
        if work != Work::Quick {
            self.gate.as_ref().unwrap().pass();
        }
    }

    fn query_view(&self, work: &Work) -> Option<QueryView<Work, ()>> {
        let view = (*work == Work::SlowView).then(|| self.clone())?;
        Some(Box::new(move |work| view.query(work)))
    }
}

async fn start<const SAYS_SO: bool>() -> (TestCluster, Arc<Gate>, mpsc::Sender<()>) {
    let (opener, tickets) = mpsc::channel();
    let gate = Arc::new(Gate {
        entered: Semaphore::new(0),
        tickets: tickets.into(),
    });
    let empty = Gated::<SAYS_SO> {
        gate: Some(Arc::clone(&gate)),
    };
    let cluster = TestCluster::start(1, move |config| {
        let empty = empty.clone();
        config.machine("gated", move || empty.clone())
    });
    let cluster = cluster.await.unwrap();
    for name in ["slow", "quiet"] {
        cluster
            .host(1)
            .create::<Gated<SAYS_SO>>(name, LogSpec::default())
            .await
            .unwrap();
    }
    (cluster, gate, opener)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_first_slow_query_and_command_hold_up_no_other_log() {
    let (cluster, gate, opener) = start::<true>().await;
    let slow = cluster.host(1).log::<Gated<true>>("slow").await.unwrap();
    let quiet = cluster.host(1).log::<Gated<true>>("quiet").await.unwrap();
    let meanwhile = async || {
        gate.await_calls(1).await;
        quiet.execute(&Work::Quick).await.unwrap();
        opener.send(()).unwrap();
    };
    tokio::join!(slow.query(&Work::Slow), meanwhile())
        .0
        .unwrap();
    tokio::join!(slow.execute(&Work::Slow), meanwhile())
        .0
        .unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn the_health_names_a_kind_that_should_say_that_it_is_slow() {
    let (cluster, gate, opener) = start::<false>().await;
    let slow = cluster.host(1).log::<Gated<false>>("slow").await.unwrap();
    let meanwhile = async {
        gate.await_calls(1).await;
        sleep(Duration::from_secs(1)).await;
        opener.send(()).unwrap();
    };
    let noted = async {
        let names_it = |note: &String| note.contains("`MAY_BE_SLOW` in the machine \"gated\"");
        while !cluster.host(1).health().await.notes.iter().any(names_it) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::join!(slow.execute(&Work::Slow), meanwhile)
        .0
        .unwrap();
    timeout(PATIENCE, noted).await.unwrap();
    timeout(PATIENCE, cluster.host(1).until_settled())
        .await
        .unwrap()
        .unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_whose_remote_caller_has_gone_does_not_begin() {
    const VIEWS: u32 = 8;
    let (cluster, gate, opener) = start::<false>().await;
    let client = ClusterClient::connect(cluster.host(1).client_address())
        .await
        .unwrap();
    let log = client.log::<Gated<false>>("slow").await.unwrap();
    let mut views = JoinSet::new();
    for log in vec![log.clone(); VIEWS as usize] {
        views.spawn(async move { log.query(&Work::SlowView).await.unwrap() });
    }
    gate.await_calls(VIEWS).await;
    // A command on the same connection shows that the host has read all before it.
    tokio::select! {
        biased;
        _ = log.query(&Work::Slow) => panic!("it has no turn"),
        applied = log.execute(&Work::Quick) => applied.unwrap(),
    };
    log.execute(&Work::Quick).await.unwrap();
    (0..=VIEWS).for_each(|_| opener.send(()).unwrap());
    views.join_all().await;
    log.query(&Work::Quick).await.unwrap();
    assert_eq!(gate.entered.available_permits(), 0);
    cluster.shutdown().await;
}
