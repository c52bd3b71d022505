//! The objects of these tests.

use std::time::Duration;

use quorate::{Cluster, TestCluster};
use quorate_objects::{Collection, Context, Effect, Object, Objects};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Wallet {
    pub(crate) cents: u64,
    note: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    Credit(u64),
    Pay { to: String, cents: u64 },
    CreditAfter { millis: u64, cents: u64 },
    Note(String),
    SendReceipt,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt(pub(crate) u64);

impl Effect for Receipt {
    const NAME: &str = "receipt";
}

impl Object for Wallet {
    const NAME: &str = "wallets";
    const LOGS: u16 = 2;

    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<Self>, command: Command) -> u64 {
        match command {
            Command::Credit(cents) => self.cents = self.cents.strict_add(cents),
            Command::Pay { to, cents } => {
                self.cents = self.cents.strict_sub(cents);
                context.send::<Self>(&to, &Command::Credit(cents));
            }
            Command::CreditAfter { millis, cents } => {
                context.after(Duration::from_millis(millis), &Command::Credit(cents));
            }
            Command::Note(text) => self.note += &text,
            Command::SendReceipt => context.effect(&Receipt(self.cents)),
        }
        self.cents
    }

    fn query(&self, (): ()) -> u64 {
        self.cents
    }
}

pub(crate) fn pay(to: &str, cents: u64) -> Command {
    let to = to.to_owned();
    Command::Pay { to, cents }
}

pub(crate) fn objects() -> Objects {
    Objects::new().collection::<Wallet>()
}

pub(crate) async fn start(hosts: u64, objects: Objects) -> (TestCluster, Collection<Wallet>) {
    let cluster = TestCluster::start(hosts, move |config| objects.apply_to(config));
    let cluster = cluster.await.unwrap();
    let wallets = Collection::new(cluster.host(1));
    (cluster, wallets)
}

/// Waits for a condition, and fails after a minute.
pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), wait).await;
    assert!(waited.is_ok(), "still waiting until {what}");
}

pub(crate) async fn until_balance(wallets: &Collection<Wallet>, key: &str, cents: u64) {
    let has_it = async || wallets.key(key).query(&()).await.unwrap().reply == cents;
    until(&format!("{key} has {cents}"), has_it).await;
}

pub(crate) async fn health_says(host: &Cluster, text: &str) -> bool {
    host.health().await.to_string().contains(text)
}
