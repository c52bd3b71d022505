//! The callers of the bank, and all that they have seen.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use futures_util::future::{join_all, join3};
use quorate::simulation::{Outcome, Simulation};
use quorate::{ClientConfig, Cluster, ClusterClient};
use quorate_core::Rng;
use quorate_objects::{Collection, DueEffect, Id};
use tokio::time::sleep;

use super::SECOND;
use super::wallets::{Action, Bank, Books, Command, Receipt, Release, draw_order, key};

const CUSTOMERS: u8 = 4;

/// The numbers of the orders whose receipts the handlers have carried out, by the ids of those.
#[derive(Clone, Default)]
pub(super) struct Receipts(Arc<Mutex<BTreeMap<String, u64>>>);

impl Receipts {
    /// Takes a while, and fails at first for some orders.
    pub(super) async fn handle(self, due: DueEffect<Receipt>) -> Result<(), &'static str> {
        let Receipt(order) = due.effect;
        if order.is_multiple_of(3) && due.failures == 0 {
            return Err("the printer has no paper");
        }
        sleep(SECOND / 20).await;
        let first = self.0.lock().unwrap().insert(due.id, order);
        assert!(first.is_none_or(|first| first == order), "no id repeats");
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Customers {
    pub(super) receipts: Receipts,
    /// `true` once a restore may have taken writes back.
    pub(super) has_gone_back: Cell<bool>,
    has_ended: Cell<bool>,
    /// Number of the customers that still give orders.
    active: Cell<u8>,
    drawn: Cell<u64>,
    /// The orders that were acknowledged, and are not botched.
    applied: RefCell<BTreeMap<u64, Action>>,
    set_aside: RefCell<BTreeSet<(String, Id)>>,
    /// The last answer of the watch.
    watched: RefCell<Books>,
}

pub(super) fn bank_on<R: Release>(host: &Cluster) -> Bank<R> {
    Bank {
        wallets: Collection::new(host),
        tills: Collection::new(host),
    }
}

impl Customers {
    /// Starts them on a machine of their own, and returns its number.
    pub(super) fn start(self: &Rc<Self>, world: &mut Simulation) -> u64 {
        let (this, seed) = (Rc::clone(self), world.random(u64::MAX));
        world.client(async move |config| this.run(config, seed).await)
    }

    pub(super) fn applied(&self) -> u64 {
        self.applied.borrow().len() as u64
    }

    async fn run(&self, mut config: ClientConfig, seed: u64) -> Outcome {
        // So that many calls end with an unknown outcome.
        config.timeouts.deadline = 2 * SECOND;
        let client = ClusterClient::connect_with(config).await?;
        let bank = Bank {
            wallets: Collection::remote(&client),
            tills: Collection::remote(&client),
        };
        self.active.set(CUSTOMERS);
        let all = (0..CUSTOMERS).map(|customer| self.give_orders(&bank, customer, seed));
        join3(join_all(all), self.watch(&bank), self.discard(&bank)).await;
        Ok(())
    }

    async fn give_orders(&self, bank: &Bank, customer: u8, seed: u64) {
        while !self.has_ended.get() {
            let number = self.drawn.replace(self.drawn.get() + 1);
            let mut rng = Rng::new(seed ^ number).fork();
            let (key, order) = draw_order(customer, number, |bound| rng.below(bound));
            let reply = bank.order(&key, &order).await;
            if reply.is_some() {
                self.applied.borrow_mut().insert(number, order.action);
            }
            sleep(rng.duration(SECOND / 100, SECOND / 3)).await;
            if rng.one_in(8) && !self.has_gone_back.get() {
                let again = bank.order(&key, &order).await;
                assert!(
                    again == reply || self.has_gone_back.get(),
                    "a repeat gets the first reply"
                );
            }
        }
        self.active.update(|active| active - 1);
    }

    async fn watch(&self, bank: &Bank) {
        let mut watch = bank.wallets.key(&key(0)).watch(&()).unwrap();
        loop {
            let Ok(answer) = watch.next().await else {
                sleep(SECOND / 5).await;
                continue;
            };
            let changes = answer.reply.changes;
            let last = self.watched.replace(answer.reply).changes;
            assert!(
                last < changes || self.has_gone_back.get(),
                "a watch never goes back"
            );
        }
    }

    /// Discards the messages that are set aside, as an operator would.
    async fn discard(&self, bank: &Bank) {
        loop {
            sleep(SECOND / 2).await;
            for message in bank.wallets.set_aside(100).await.unwrap_or_default() {
                assert!(matches!(message.command, Ok(Command::Botch)), "{message:?}");
                let name = (message.key.clone(), message.id);
                self.set_aside.borrow_mut().insert(name);
                let _ = bank.wallets.discard(&message.key, message.id).await;
            }
        }
    }

    /// Ends the orders, and checks the bank and the health on hosts with the release `R`. Returns
    /// the number of the acknowledged orders that a restore has taken back.
    pub(super) fn end<R: Release>(&self, world: &mut Simulation) -> u64 {
        self.has_ended.set(true);
        world.wait_until("all orders have ended", || self.active.get() == 0);
        let (orders, books) = world.on(2, async |cluster| {
            let bank = bank_on::<R>(&cluster);
            for _ in 0..200 {
                if bank.is_quiet().await? {
                    let books = bank.wallets.key(&key(0)).query(&()).await?.reply;
                    return Ok((bank.audit().await?, books));
                }
                sleep(SECOND / 2).await;
            }
            Err(format!("a queue stands still: {}", cluster.health().await).into())
        });
        world.wait_until("the watch has the last change", || {
            *self.watched.borrow() == books
        });
        world.settle();
        if self.has_gone_back.get() {
            return self.applied().saturating_sub(orders);
        }
        assert_eq!(orders, self.applied(), "each order counts once");
        let with = |action| {
            let applied = self.applied.borrow();
            let orders = applied.iter().filter(|(_, other)| **other == action);
            orders.map(|(number, _)| *number).collect::<Vec<_>>()
        };
        let mut receipts: Vec<_> = self.receipts.0.lock().unwrap().values().copied().collect();
        receipts.sort_unstable();
        assert_eq!(receipts, with(Action::PayWithReceipt), "each has one id");
        assert_eq!(self.set_aside.borrow().len(), with(Action::SendBotch).len());
        0
    }
}
