//! Many watches of one log, whose answers are compared together.

use quorate::{ClusterClient, PortConfig, QueryView, Watch};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;

/// More than one visit to the event loop takes.
const WATCHES: u64 = 300;
/// Key whose query runs on a view.
const SLOW: u64 = 7;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Table(BTreeMap<u64, u64>);

impl TypedStateMachine for Table {
    type Command = (u64, u64);
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, (key, value): (u64, u64)) {
        self.0.insert(key, value);
    }
}

impl Queryable for Table {
    type Query = u64;
    type Answer = u64;

    fn query(&self, key: u64) -> u64 {
        self.0.get(&key).copied().unwrap_or_default()
    }

    fn query_view(&self, key: &u64) -> Option<QueryView<u64, u64>> {
        let view = (*key == SLOW).then(|| self.clone())?;
        Some(Box::new(move |key| view.query(key)))
    }
}

/// Passes on each further answer with its key.
async fn pass_on(key: u64, mut watch: Watch<u64>, news: mpsc::Sender<(u64, u64)>) {
    loop {
        match watch.next().await {
            Ok(answer) => news.send((key, answer.reply)).await.unwrap(),
            Err(error) => assert!(error.is_retryable(), "{error}"),
        }
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn only_watches_with_news_make_calls_also_after_their_host_has_died() {
    run(async || {
        let mut hosts = Hosts::start_program(3, |config| {
            // A call of each watch for each write would exceed this.
            let mut port = PortConfig::default();
            port.requests_per_second = 100;
            config.machine("table", Table::default).port(port)
        })
        .await;
        let log = hosts[1].create::<Table>("a", spec("raft")).await.unwrap();
        let remote = ClusterClient::connect(hosts[2].client_address()).await;
        let remote = remote.unwrap().log::<Table>("a").await.unwrap();
        let (sender, mut news) = mpsc::channel(WATCHES as usize);
        let mut tasks = JoinSet::new();
        for key in 0..WATCHES {
            let mut watch = remote.watch(&key);
            assert_eq!(watch.next().await.unwrap().reply, 0);
            tasks.spawn(pass_on(key, watch, sender.clone()));
            sleep(Duration::from_millis(20)).await;
        }
        let mut write = async |key, value, patience| {
            log.execute(&(key, value)).await.unwrap();
            let next = timeout(patience, news.recv()).await;
            assert_eq!(next, Ok(Some((key, value))));
            sleep(Duration::from_millis(200)).await;
        };
        // Each key gets its first answer again, too.
        let keys = [0, SLOW, 128, WATCHES - 1];
        for value in [1, 0, 2, 0] {
            for key in keys {
                write(key, value, Duration::from_millis(300)).await;
            }
        }
        hosts.kill_host(2).await;
        for key in keys {
            write(key, 3, PATIENCE).await;
        }
        assert!(tasks.try_join_next().is_none());
        hosts.stop().await;
    });
}
