//! Copies that run but apply nothing.

use std::sync::{Condvar, Mutex};

use quorate::CopyStanding;

use super::*;

/// `true` once the command that hangs may return.
static IS_RELEASED: (Mutex<bool>, Condvar) = (Mutex::new(false), Condvar::new());

#[derive(Clone, Default, Serialize, Deserialize)]
struct Hanging {
    #[serde(skip)]
    hangs: bool,
}

impl TypedStateMachine for Hanging {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {
        let waits = |is_released: &mut bool| self.hangs && !*is_released;
        let (lock, changed) = &IS_RELEASED;
        drop(changed.wait_timeout_while(lock.lock().unwrap(), PATIENCE, waits));
    }
}

impl Queryable for Hanging {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

/// Adds amounts, each once the test has allowed its turn.
#[derive(Clone, Default, Serialize, Deserialize)]
struct SlowSum(u64);

/// Last turn that may end.
static ALLOWED: (Mutex<u64>, Condvar) = (Mutex::new(0), Condvar::new());

impl TypedStateMachine for SlowSum {
    /// The amount, and its turn.
    type Command = (u64, u64);
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, (amount, turn): (u64, u64)) -> u64 {
        let (lock, changed) = &ALLOWED;
        drop(changed.wait_timeout_while(lock.lock().unwrap(), PATIENCE, |allowed| *allowed < turn));
        self.0 += amount;
        self.0
    }
}

impl Queryable for SlowSum {
    type Query = ();
    type Answer = ();

    const MAY_BE_SLOW: bool = true;

    fn query(&self, (): ()) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_slow_command_is_either_skipped_or_acknowledged() {
    let mut hosts = Hosts::new(1);
    hosts
        .start_with(hosts.config(1).machine("slow", SlowSum::default))
        .await;
    let host = &hosts[1];
    let log = host
        .create::<SlowSum>("a", LogSpec::default())
        .await
        .unwrap();
    let allow = |number| {
        *ALLOWED.0.lock().unwrap() = number;
        ALLOWED.1.notify_all();
    };
    let shown = async || {
        hosts
            .until(1, |health| health.to_string().contains("skip_command"))
            .await;
        host.skip_command("a").await.unwrap()
    };

    let (reply, skip) = tokio::join!(log.execute(&(1, 1)), async {
        let skip = shown().await;
        allow(1);
        skip
    });
    assert_eq!(reply.unwrap().reply, 1);
    skip.confirm().await.unwrap_err();
    hosts.until(1, Health::is_ok).await;

    let (reply, ()) = tokio::join!(log.execute(&(10, 2)), async {
        shown().await.confirm().await.unwrap();
        allow(2);
    });
    reply.unwrap_err();
    let log = host.log::<SlowSum>("a").await.unwrap();
    assert_eq!(log.execute(&(100, 0)).await.unwrap().reply, 101);
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_copy_that_hangs_is_named_until_it_goes_on() {
    let mut hosts = Hosts::new(3);
    for id in 1..=3 {
        let config = hosts
            .config(id)
            .machine("hanging", move || Hanging { hangs: id == 3 });
        hosts.start_with(config).await;
    }
    hosts
        .until(1, |health| health.is_settled() && health.hosts.len() == 3)
        .await;
    let place = spec("primary-backup").hosts([1, 2, 3].map(NodeId));
    let log = hosts[1].create::<Hanging>("a", place).await.unwrap();
    log.execute(&()).await.unwrap();

    let is_named = |health: &Health| health.to_string().contains("host 3 has applied no command");
    let health = hosts.until(1, is_named).await;
    assert_eq!(health.logs[0].copies[2].standing, CopyStanding::Stalled);
    assert!(refusal(hosts[1].ok_to_stop().await).contains("host 3 has applied no command"));

    // The worker that hangs may hold the task that syncs and sends for all logs of its host.
    let other = hosts[1].create::<Sum>("b", spec("primary-backup/push/all"));
    let served = tokio::time::timeout(PATIENCE / 2, async { add(&other.await.unwrap(), 5).await });
    assert_eq!(Box::pin(served).await, Ok(5));

    *IS_RELEASED.0.lock().unwrap() = true;
    IS_RELEASED.1.notify_all();
    hosts.until(1, Health::is_ok).await;
    hosts.stop().await;
}
