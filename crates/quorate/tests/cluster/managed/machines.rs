//! State machines that change their encoding, or whose copies differ.

use std::sync::atomic::{AtomicUsize, Ordering};

use quorate::{ClusterConfig, Queryable, TestCluster};
use quorate_core::{ApplyContext, Encoding, TypedStateMachine};
use quorate_fixtures::rows::Rows;
use serde::{Deserialize, Serialize};

use super::{eventually, spec};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn after_rewritten_snapshots_a_machine_may_get_attributes_that_postcard_cannot_read() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Plain {
        text: String,
    }

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        plain: Plain,
    }

    /// The last command.
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Last<T, const IS_CBOR: bool>(T);

    trait Value: Clone + Serialize + serde::de::DeserializeOwned + Send + 'static {}
    impl Value for Plain {}
    impl Value for Flat {}

    impl<T: Value, const IS_CBOR: bool> TypedStateMachine for Last<T, IS_CBOR> {
        type Command = T;
        type Reply = ();

        const ENCODING: Encoding = if IS_CBOR {
            Encoding::Cbor
        } else {
            Encoding::Postcard
        };

        fn apply(&mut self, _: ApplyContext, value: T) {
            self.0 = value;
        }
    }

    impl<T: Value, const IS_CBOR: bool> Queryable for Last<T, IS_CBOR> {
        type Query = ();
        type Answer = T;

        fn query(&self, (): ()) -> T {
            self.0.clone()
        }
    }

    let first = |config: ClusterConfig| config.machine("k", Last::<Plain, false>::default);
    let mut cluster = TestCluster::start(1, first).await.unwrap();
    let log = cluster
        .host(1)
        .create::<Last<Plain, false>>("a", spec("raft"));
    // So large that a snapshot of only the later entries would pay.
    let text = "x".repeat(900_000);
    log.await
        .unwrap()
        .execute(&Plain { text: text.clone() })
        .await
        .unwrap();
    eventually(async || cluster.host(1).rewrite_snapshots().await.is_ok()).await;

    cluster.set_program(|config| config.machine("k", Last::<Plain, true>::default));
    let host = cluster.restart(1).await.unwrap();
    eventually(async || host.rewrite_snapshots().await.is_ok()).await;

    cluster.set_program(|config| config.machine("k", Last::<Flat, true>::default));
    let log = cluster
        .restart(1)
        .await
        .unwrap()
        .log::<Last<Flat, true>>("a")
        .await;
    assert!(log.unwrap().query(&()).await.unwrap().reply.plain.text == text);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_whose_copies_all_differ_is_not_ok_even_if_it_is_idle() {
    static ROWS: AtomicUsize = AtomicUsize::new(0);
    let unequal = || Rows {
        rows: vec!["a".into(); ROWS.fetch_add(1, Ordering::Relaxed)],
        ..Rows::default()
    };
    let cluster = TestCluster::start(3, move |config| config.machine("rows", unequal))
        .await
        .unwrap();
    let log = cluster
        .host(1)
        .create::<Rows>("a", spec("raft").copies(3))
        .await;
    log.unwrap().propose("b").await.unwrap();
    for id in 1..=3 {
        eventually(async || {
            cluster
                .host(id)
                .health()
                .await
                .to_string()
                .contains("no majority agrees")
        })
        .await;
    }
    cluster.shutdown().await;
}
