//! A bank that checks its own messages and timers. It runs on real processes here, and under drawn
//! faults in `quorate-runtime-sim`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate::Timestamp;
use quorate_objects::{Collection, Context, Effect, Former, Object, ObjectError, Objects, Timer};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) const WALLETS: u64 = 1000;
/// Number of the wallets that have half of all payments, so that their messages follow closely.
const BUSY_WALLETS: u64 = 4;
/// Message of the only panic that is no failure of a test.
pub(crate) const ON_PURPOSE: &str = "this command is botched on purpose";

/// A version of the bank. Its messages have a value that no former one can read.
pub(crate) trait Release: Copy + Debug + Serialize + DeserializeOwned + 'static {
    const VERSION: u16;
    const SIGN: Option<Self>;
    const FORMER_WALLET: Option<Former<Wallet<Self>>>;
    const FORMER_TILL: Option<Former<Till<Self>>>;
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum First {}

impl Release for First {
    const VERSION: u16 = 1;
    const SIGN: Option<Self> = None;
    const FORMER_WALLET: Option<Former<Wallet<Self>>> = None;
    const FORMER_TILL: Option<Former<Till<Self>>> = None;
}

pub(crate) fn objects<R: Release>() -> Objects {
    let wallets = Objects::new().collection::<Wallet<R>>();
    wallets.collection::<Till<R>>()
}

/// The one object that collects the fees, in a collection of its own.
#[derive(Serialize, Deserialize)]
pub(crate) struct Till<R> {
    cents: i64,
    last_sign: Option<R>,
}

impl<R> Default for Till<R> {
    fn default() -> Self {
        Self {
            cents: 0,
            last_sign: None,
        }
    }
}

impl<R: Release> Object for Till<R> {
    const NAME: &str = "tills";
    const LOGS: u16 = 1;
    const VERSION: u16 = R::VERSION;
    const FORMER: Option<Former<Self>> = R::FORMER_TILL;

    type Command = (i64, Option<R>);
    type Reply = ();
    type Query = ();
    type Answer = i64;

    fn apply(&mut self, context: &mut Context<Self>, (cents, sign): Self::Command) {
        assert_eq!(context.sender().unwrap().collection, "wallets");
        self.cents += cents;
        self.last_sign = sign;
    }

    fn query(&self, (): ()) -> i64 {
        self.cents
    }
}

/// All that a wallet knows. Its cents may be below zero, so those of all add up to nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Books {
    cents: i64,
    /// Number of the commands that it has applied.
    pub(crate) changes: u64,
    /// Number of the orders among them, and the last one of each customer.
    pub(crate) orders: u64,
    last_orders: BTreeMap<u8, u64>,
    /// Numbers of the credits to and from each wallet.
    sent: BTreeMap<String, u32>,
    received: BTreeMap<String, u32>,
    /// The timer that pays a reserved cent out, with its time.
    reserved: Option<(Timer, Timestamp)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Wallet<R> {
    books: Books,
    last_sign: Option<R>,
}

impl<R> Default for Wallet<R> {
    fn default() -> Self {
        Self {
            books: Books::default(),
            last_sign: None,
        }
    }
}

/// What a customer wants of a wallet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) customer: u8,
    pub(crate) number: u64,
    pub(crate) to: String,
    pub(crate) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Sends so many credits.
    Pay(u8),
    /// Pays a fee, and gives a [`Receipt`].
    PayWithReceipt,
    /// Pays after so many milliseconds, unless another such order comes first.
    Reserve(u64),
    /// Pays after them in any case.
    Postdate(u64),
    /// Pays, and then panics.
    Botch,
    /// Sends a message at which the receiver does that.
    SendBotch,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command<R> {
    Open,
    Order(Order),
    Credit {
        number: u32,
        sent_at: Timestamp,
        sign: Option<R>,
    },
    PayReserved {
        to: String,
        due: Timestamp,
    },
    Postdated(Timestamp),
    Botch,
}

/// The number of an order.
#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt(pub(crate) u64);

impl Effect for Receipt {
    const NAME: &str = "receipt";
}

impl<R: Release> Object for Wallet<R> {
    const NAME: &str = "wallets";
    const LOGS: u16 = 3;
    const VERSION: u16 = R::VERSION;
    const FORMER: Option<Former<Self>> = R::FORMER_WALLET;

    type Command = Command<R>;
    type Reply = u64;
    type Query = ();
    type Answer = Books;

    fn apply(&mut self, context: &mut Context<Self>, command: Command<R>) -> u64 {
        match command {
            Command::Open => {}
            Command::Order(order) => self.carry_out(context, order),
            Command::Credit {
                number,
                sent_at,
                sign,
            } => {
                let from = context.sender().unwrap().key.to_owned();
                let received = self.books.received.entry(from).or_default();
                *received += 1;
                assert_eq!(number, *received, "messages arrive once, and in order");
                assert!(sent_at <= context.time(), "log time respects causes");
                self.books.cents += 1;
                self.last_sign = sign;
            }
            Command::PayReserved { to, due } => {
                let reserved = self.books.reserved.take().map(|(_, due)| due);
                assert_eq!(reserved, Some(due), "a timer fires once, unless cancelled");
                assert!(due <= context.time(), "no timer is early");
                self.pay(context, &to);
            }
            Command::Postdated(due) => {
                assert!(due <= context.time(), "no timer is early");
                self.books.cents += 1;
            }
            Command::Botch => self.botch(context),
        }
        self.books.changes += 1;
        self.books.changes
    }

    fn query(&self, (): ()) -> Books {
        self.books.clone()
    }
}

impl<R: Release> Wallet<R> {
    fn carry_out(&mut self, context: &mut Context<Self>, order: Order) {
        let last = self.books.last_orders.insert(order.customer, order.number);
        assert!(last < Some(order.number), "no order counts twice");
        self.books.orders += 1;
        let to = order.to;
        match order.action {
            Action::Pay(credits) => (0..credits).for_each(|_| self.pay(context, &to)),
            Action::PayWithReceipt => {
                self.books.cents -= 1;
                context.send::<Till<R>>("fees", &(1, R::SIGN));
                context.effect(&Receipt(order.number));
            }
            Action::Reserve(millis) => {
                let due = context.time().plus_millis(millis);
                let command = Command::PayReserved { to, due };
                let timer = context.after(Duration::from_millis(millis), &command);
                if let Some((earlier, _)) = self.books.reserved.replace((timer, due)) {
                    context.cancel(earlier);
                }
            }
            Action::Postdate(millis) => {
                self.books.cents -= 1;
                let command = Command::Postdated(context.time().plus_millis(millis));
                context.send_after::<Self>(Duration::from_millis(millis), &to, &command);
            }
            Action::Botch => self.botch(context),
            Action::SendBotch => context.send::<Self>(&to, &Command::Botch),
        }
    }

    fn pay(&mut self, context: &mut Context<Self>, to: &str) {
        self.books.cents -= 1;
        let sent = self.books.sent.entry(to.to_owned()).or_default();
        *sent += 1;
        let credit = Command::Credit {
            number: *sent,
            sent_at: context.time(),
            sign: R::SIGN,
        };
        context.send::<Self>(to, &credit);
    }

    fn botch(&mut self, context: &mut Context<Self>) {
        self.pay(context, &key(0));
        panic!("{ON_PURPOSE}");
    }
}

pub(crate) fn key(number: u64) -> String {
    format!("w{number}")
}

/// Returns a wallet, and an order for it. `below` draws a number below its bound.
pub(crate) fn draw_order(
    customer: u8,
    number: u64,
    mut below: impl FnMut(u64) -> u64,
) -> (String, Order) {
    let among = [BUSY_WALLETS, WALLETS][below(2) as usize];
    let action = match below(64) {
        0 => Action::SendBotch,
        1..4 => Action::Botch,
        4..16 => Action::PayWithReceipt,
        16..32 => Action::Reserve(below(2000)),
        32..40 => Action::Postdate(below(2000)),
        other => Action::Pay(1 + (other % 3) as u8),
    };
    let order = Order {
        customer,
        number,
        to: key(below(among)),
        action,
    };
    (key(below(among)), order)
}

/// The collections of the bank, for a caller of the first release.
#[derive(Clone)]
pub(crate) struct Bank<R: Release = First> {
    pub(crate) wallets: Collection<Wallet<R>>,
    pub(crate) tills: Collection<Till<R>>,
}

impl<R: Release> Bank<R> {
    pub(crate) async fn open_wallets(&self) -> Result<(), ObjectError> {
        let open = async |number| self.wallets.key(&key(number)).execute(&Command::Open).await;
        for first in (0..WALLETS).step_by(100) {
            try_join_all((first..first + 100).map(open)).await?;
        }
        Ok(())
    }

    /// Repeats an order until its outcome is known. Returns its reply, or `None` if it is botched.
    pub(crate) async fn order(&self, key: &str, order: &Order) -> Option<u64> {
        let (once, command) = (order.number.to_string(), Command::Order(order.clone()));
        loop {
            match self.wallets.key(key).execute_once(&once, &command).await {
                Ok(applied) if order.action != Action::Botch => return Some(applied.reply),
                Err(ObjectError::Panicked(why)) if why == ON_PURPOSE => return None,
                Err(error) if error.is_retryable() || error.may_have_applied() => {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                other => panic!("{order:?} has ended with {other:?}"),
            }
        }
    }

    /// Returns `true` if no message, timer or effect waits. Call it once all orders have ended.
    pub(crate) async fn is_quiet(&self) -> Result<bool, ObjectError> {
        // The logs are read at different moments, so they also must not have changed meanwhile.
        let counts = self.wallets.counts().await?;
        let waiting = counts.queued + counts.timers + counts.effects;
        Ok(waiting == 0 && self.wallets.counts().await? == counts)
    }

    /// Checks the sum and all messages of a quiet bank. Returns the number of its orders.
    pub(crate) async fn audit(&self) -> Result<u64, ObjectError> {
        let read = async |number| {
            let books = self.wallets.key(&key(number)).query(&()).await?.reply;
            Ok::<_, ObjectError>((key(number), books))
        };
        let mut all = BTreeMap::new();
        for first in (0..WALLETS).step_by(100) {
            all.extend(try_join_all((first..first + 100).map(read)).await?);
        }
        let fees = self.tills.key("fees").query(&()).await?.reply;
        let cents: i64 = all.values().map(|books| books.cents).sum();
        assert_eq!(cents + fees, 0, "the bank keeps its sum");
        for (key, books) in &all {
            assert_eq!(books.reserved, None, "each timer of {key} has fired");
            for (to, sent) in &books.sent {
                assert_eq!(all[to].received.get(key), Some(sent), "from {key} to {to}");
            }
        }
        for counts in [self.wallets.counts().await?, self.tills.counts().await?] {
            assert_eq!((counts.lost, counts.unsent), (0, 0), "the logs fit");
        }
        Ok(all.values().map(|books| books.orders).sum())
    }
}
