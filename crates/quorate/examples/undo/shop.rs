//! The state of a tenant, and a customer who keeps ordering.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::{ApplyContext, Client, ClientError, Position, Queryable, TypedStateMachine};
use serde::{Deserialize, Serialize};

/// The id of an order is its log index.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Shop(BTreeSet<Position>);

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    Order,
    DeleteAll,
}

impl TypedStateMachine for Shop {
    type Command = Command;
    /// The orders that were deleted.
    type Reply = BTreeSet<Position>;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Self::Reply {
        match command {
            Command::Order => {
                self.0.insert(at.position);
                BTreeSet::new()
            }
            Command::DeleteAll => std::mem::take(&mut self.0),
        }
    }
}

impl Queryable for Shop {
    type Query = ();
    type Answer = BTreeSet<Position>;

    fn query(&self, (): ()) -> Self::Answer {
        self.0.clone()
    }
}

/// The orders that a shop has acknowledged.
#[derive(Clone)]
pub(crate) struct Receipts(Arc<Mutex<BTreeSet<Position>>>);

impl Receipts {
    /// Starts a customer who has these receipts, and orders until the log is replaced.
    pub(crate) fn keep_ordering(shop: Client<Shop>, earlier: BTreeSet<Position>) -> Self {
        let receipts = Arc::new(Mutex::new(earlier));
        let this = Self(Arc::clone(&receipts));
        tokio::spawn(async move {
            loop {
                match shop.execute(&Command::Order).await {
                    Ok(order) => {
                        receipts
                            .lock()
                            .expect("nobody panics")
                            .insert(order.position);
                    }
                    Err(ClientError::Gone) => return,
                    Err(_) => {}
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        this
    }

    pub(crate) fn all(&self) -> BTreeSet<Position> {
        self.0.lock().expect("nobody panics").clone()
    }
}
