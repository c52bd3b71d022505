//! Wallets that pay each other: `cargo run --example wallets`.

use quorate::TestCluster;
use quorate_objects::{Collection, Context, Object, Objects};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    cents: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Credit(u64),
    Pay { to: String, cents: u64 },
}

impl Object for Wallet {
    const NAME: &str = "wallets";

    type Command = Command;
    /// The new balance, or `None` if the wallet has too little.
    type Reply = Option<u64>;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<Self>, command: Command) -> Option<u64> {
        match command {
            Command::Credit(cents) => self.cents = self.cents.strict_add(cents),
            Command::Pay { to, cents } => {
                self.cents = self.cents.checked_sub(cents)?;
                context.send::<Self>(&to, &Command::Credit(cents));
            }
        }
        Some(self.cents)
    }

    fn query(&self, (): ()) -> u64 {
        self.cents
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let objects = Objects::new().collection::<Wallet>();
    let cluster = TestCluster::start(3, move |config| objects.apply_to(config)).await?;
    let wallets = Collection::<Wallet>::new(cluster.host(1));

    let ada = wallets.key("ada");
    ada.execute(&Command::Credit(100)).await?;
    let to = "bob".to_owned();
    let rent = Command::Pay { to, cents: 30 };
    // The second call only gets the first reply.
    ada.execute_once("rent for May", &rent).await?;
    assert_eq!(
        ada.execute_once("rent for May", &rent).await?.reply,
        Some(70)
    );

    let mut bob = wallets.key("bob").watch(&())?;
    while bob.next().await?.reply < 30 {}
    println!("bob has got 30 cents");
    cluster.shutdown().await;
    Ok(())
}
