//! The tenants under faults and through their upgrade, in virtual time.
//!
//! `RUSTFLAGS='--cfg tokio_unstable' cargo test --release --features simulation --bin jobq`

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, simulate};
use quorate::{ClientConfig, ClusterClient};
use quorate_objects::{Collection, DueEffect, Object, Objects};

use super::tenant::{Command, Notice, Reply, Tenant};
use super::v1;

const GRANTED: u64 = 1000;

thread_local! {
    /// The jobs of which the tenant has been told.
    static TOLD: RefCell<BTreeSet<u64>> = RefCell::default();
    static IS_WORKING: Cell<bool> = Cell::default();
}

async fn release<T: Object>(host: SimulatedHost) -> Outcome {
    let notify = async |due: DueEffect<Notice>| {
        TOLD.with_borrow_mut(|jobs| jobs.insert(due.effect.job));
        std::io::Result::Ok(())
    };
    let objects = Objects::new().collection::<T>().on_effect(notify);
    host.start(|config| objects.apply_to(config)).await?;
    Ok(())
}

/// Takes jobs and abandons them. Each has to come back, and can then be done once.
async fn work(config: ClientConfig) -> Outcome {
    let tenants = Collection::<Tenant>::remote(&ClusterClient::connect_with(config).await?);
    let acme = tenants.key("acme");
    acme.execute_once("first", &Command::Grant(GRANTED)).await?;
    while IS_WORKING.get() {
        acme.execute(&Command::Put("paint".into())).await?;
        let taken = acme.execute(&Command::Take { seconds: 1 }).await?.reply;
        let Ok(Reply::Job { id, .. }) = taken else {
            panic!("no job: {taken:?}");
        };
        let mut overview = acme.watch(&())?;
        while overview.next().await?.reply.taken > 0 {}
        assert!(acme.execute(&Command::Done(id)).await?.reply.is_ok());
        assert!(acme.execute(&Command::Done(id)).await?.reply.is_err());
        let to = "globex".to_owned();
        acme.execute(&Command::Transfer { to, credits: 2 }).await?;
    }
    Ok(())
}

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "set RUSTFLAGS='--cfg tokio_unstable'")]
fn no_credit_job_or_notice_is_lost_under_faults_and_an_upgrade() {
    simulate(0..3, |world| {
        TOLD.take();
        IS_WORKING.set(true);
        world.start(3, release::<v1::Tenant>);
        world.client(work);
        world.random_faults(Duration::from_secs(15));
        for id in 1..=3 {
            world.update(id, release::<Tenant>);
        }
        assert!(world.on(1, async |cluster| {
            Ok(Collection::<Tenant>::new(&cluster).switch_version().await?)
        }));
        world.random_faults(Duration::from_secs(15));
        let told = TOLD.with_borrow(BTreeSet::len);
        world.wait_until("the worker goes on under version 2", || {
            TOLD.with_borrow(BTreeSet::len) > told + 2
        });
        IS_WORKING.set(false);
        world.wait(Duration::from_secs(10));

        let [acme, globex] = ["acme", "globex"].map(|key| {
            world.on(2, async move |cluster| {
                let tenants = Collection::<Tenant>::new(&cluster);
                Ok(tenants.key(key).query(&()).await?.reply)
            })
        });
        let spent = acme.waiting + acme.taken + acme.done;
        assert_eq!(acme.credits + globex.credits + spent, GRANTED);
        assert_eq!(TOLD.with_borrow(BTreeSet::len) as u64, acme.done);
        assert!(globex.credits > 0 && acme.expired > 0);
    });
}
