use std::path::Path;
use std::time::{Duration, SystemTime};

use quorate::TestCluster;
use quorate::archive::{Archive, Moment, Offline, Restore};
use quorate_objects::{Collection, PastObject};

use crate::bank::{Command, Wallet, health_says, objects, pay, until, until_balance};

async fn start(dir: &Path) -> (TestCluster, Collection<Wallet>, Archive) {
    let archive = Archive::directory(dir.join("archive")).unwrap();
    let configure = move |config| objects().apply_to(config).archive(archive.clone());
    let cluster = TestCluster::start(1, configure).await.unwrap();
    let wallets = Collection::new(cluster.host(1));
    let archive = cluster.host(1).archive().await.unwrap();
    (cluster, wallets, archive)
}

/// Returns a key in another log than that of "ada".
fn far_key(wallets: &Collection<Wallet>) -> String {
    let log = |key: &str| wallets.key(key).log_name().unwrap();
    let mut keys = (0..99).map(|number| format!("bob{number}"));
    keys.find(|key| log(key) != log("ada")).unwrap()
}

async fn until_delivered(wallets: &Collection<Wallet>) {
    until("all have arrived", async || {
        wallets.counts().await.unwrap().queued == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn one_object_is_restored_while_the_others_keep_their_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, wallets, archive) = start(dir.path()).await;
    let ada = wallets.key("ada");
    for _ in 0..2 {
        ada.execute(&Command::Note("x".repeat(400_000)))
            .await
            .unwrap();
    }
    let before = ada.execute(&Command::Credit(100)).await.unwrap().position;
    ada.execute_once("rent", &pay("bob", 30)).await.unwrap();
    wallets.key("ada").execute(&pay("ada", 1)).await.unwrap();
    until_delivered(&wallets).await;
    cluster
        .host(1)
        .until_archived(&ada.log_name().unwrap())
        .await
        .unwrap();

    let (from, to) = (Moment::Index(before), Moment::Latest);
    let commands = PastObject::<Wallet>::commands(&archive, "ada", from, to, 3)
        .await
        .unwrap();
    assert_eq!(commands[0].idempotency_key.as_deref(), Some("rent"));
    assert_eq!(
        commands[2].sender,
        Some(("wallets".to_owned(), "ada".to_owned()))
    );
    assert_eq!(commands[2].command, Some(Ok(Command::Credit(1))));

    let offline = Offline::new(dir.path().join("scratch"), |config| {
        objects().apply_to(config)
    });
    let past = PastObject::<Wallet>::read(&archive, "ada", from, &offline)
        .await
        .unwrap();
    assert_eq!(past.state.as_ref().map(|wallet| wallet.cents), Some(100));
    assert_eq!(past.traffic_since(&wallets).await.unwrap().sent, 2);
    past.restore(&wallets).await.unwrap();
    until_balance(&wallets, "ada", 100).await;
    until_balance(&wallets, "bob", 30).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn all_logs_are_restored_to_one_time_amid_their_messages() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, wallets, archive) = start(dir.path()).await;
    let bob = far_key(&wallets);
    wallets
        .key(&bob)
        .execute(&Command::Credit(0))
        .await
        .unwrap();
    wallets
        .key("ada")
        .execute(&Command::Credit(1000))
        .await
        .unwrap();
    let mut moment = SystemTime::now();
    for number in 0..200 {
        wallets.key("ada").execute(&pay(&bob, 1)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(2)).await;
        if number == 100 {
            moment = SystemTime::now();
        }
    }
    let mut watch = wallets.key("ada").watch(&()).unwrap();
    assert_eq!(watch.next().await.unwrap().reply, 800);
    cluster
        .host(1)
        .restore_linked(&archive, moment)
        .await
        .unwrap();
    let left = watch.next().await.unwrap().reply;
    assert!((801..1000).contains(&left), "{left}");
    until_balance(&wallets, &bob, 1000 - left).await;
    let counts = wallets.counts().await.unwrap();
    assert_eq!((counts.lost, counts.unsent), (0, 0));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn the_health_counts_what_the_restore_of_one_log_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, wallets, archive) = start(dir.path()).await;
    let host = cluster.host(1);
    let bob = far_key(&wallets);
    let before = wallets
        .key(&bob)
        .execute(&Command::Credit(5))
        .await
        .unwrap()
        .position;
    wallets
        .key("ada")
        .execute(&Command::Credit(100))
        .await
        .unwrap();
    for _ in 0..2 {
        wallets.key("ada").execute(&pay(&bob, 10)).await.unwrap();
    }
    wallets.key(&bob).execute(&pay("ada", 1)).await.unwrap();
    until_delivered(&wallets).await;
    let restore = Restore::log(wallets.key(&bob).log_name().unwrap());
    let restore = restore.at(Moment::Index(before)).replacing();
    host.restore_from(&archive, restore).await.unwrap();
    let says = async || health_says(host, "2 to it are lost, and 1 have arrived").await;
    until("the health counts them", says).await;

    wallets.key("ada").execute(&pay(&bob, 2)).await.unwrap();
    until_balance(&wallets, &bob, 7).await;
    wallets.acknowledge_losses().await.unwrap();
    until("they are acknowledged", async || {
        !health_says(host, "lost").await
    })
    .await;
    cluster.shutdown().await;
}
