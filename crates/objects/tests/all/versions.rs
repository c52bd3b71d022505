use quorate::ErrorKind;
use quorate_objects::{Collection, Context, Former, Object, Objects};
use serde::{Deserialize, Serialize};

use crate::bank::{self, health_says, objects, start, until};

/// Version 2, in which a credit counts twice.
#[derive(Default, Serialize, Deserialize)]
struct Wallet<const HAS_FORMER: bool> {
    note: String,
    cents: u64,
    #[serde(default)]
    is_frozen: bool,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Freeze,
    Credit(u64),
}

impl<const HAS_FORMER: bool> Object for Wallet<HAS_FORMER> {
    const NAME: &str = "wallets";
    const LOGS: u16 = 2;
    const VERSION: u16 = 2;
    const FORMER: Option<Former<Self>> = if HAS_FORMER {
        Some(Former::of::<bank::Wallet>())
    } else {
        None
    };

    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<Self>, command: Command) -> u64 {
        match command {
            Command::Freeze => self.is_frozen = true,
            Command::Credit(cents) => self.cents += 2 * cents,
        }
        self.cents
    }

    fn query(&self, (): ()) -> u64 {
        self.cents
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_collection_goes_to_a_new_version_and_then_needs_no_former_type() {
    let (mut cluster, wallets) = start(3, objects()).await;
    for key in ["ada", "bob", "eve"] {
        wallets
            .key(key)
            .execute(&bank::Command::Credit(1))
            .await
            .unwrap();
    }
    cluster.set_program(|config| Objects::new().collection::<Wallet<true>>().apply_to(config));
    for id in 1..=3 {
        cluster.restart(id).await.unwrap();
    }
    let wallets = Collection::<Wallet<true>>::new(cluster.host(3));
    let ada = wallets.key("ada");
    assert_eq!(ada.execute(&Command::Credit(1)).await.unwrap().reply, 2);
    assert_eq!(
        ada.execute(&Command::Freeze).await.unwrap_err().kind(),
        ErrorKind::Version
    );
    until("it is switched", async || {
        wallets.switch_version().await.unwrap()
    })
    .await;
    assert_eq!(ada.execute(&Command::Credit(1)).await.unwrap().reply, 4);
    until("the note comes", async || {
        health_says(cluster.host(1), "before version 2").await
    })
    .await;

    cluster.set_program(|config| {
        Objects::new()
            .collection::<Wallet<false>>()
            .apply_to(config)
    });
    for id in 1..=3 {
        cluster.stop(id).await;
        // So that it starts from its snapshots and its journal.
        std::fs::remove_dir_all(cluster.dir(id).join("state")).unwrap();
        cluster.restart(id).await.unwrap();
    }
    let wallets = Collection::<Wallet<false>>::new(cluster.host(1));
    assert_eq!(
        wallets
            .key("bob")
            .execute(&Command::Freeze)
            .await
            .unwrap()
            .reply,
        1
    );
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_collection_begins_in_its_latest_version() {
    let (cluster, _) = start(1, Objects::new().collection::<Wallet<false>>()).await;
    let wallets = Collection::<Wallet<false>>::new(cluster.host(1));
    let credited = wallets.key("ada").execute(&Command::Credit(1)).await;
    assert_eq!(credited.unwrap().reply, 2);
    cluster.shutdown().await;
}
