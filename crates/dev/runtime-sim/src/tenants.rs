//! Further logs, which operators create, restore, replace and drop while clients use them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate::archive::Moment;
use quorate::simulation::{Outcome, elapsed};
use quorate::{Client, Cluster, ClusterError, ErrorKind, FeedError, HistoryId, ReadLevel};
use quorate_runtime_sim::list::{Item, List};
use tokio::time::sleep;

use crate::book::Book;
use crate::errors::check_kind;
use crate::scene::Shared;

/// A log that a name may have, or none, by the outcomes of its orders.
#[derive(Clone)]
pub(crate) enum Expected {
    Nothing,
    /// A log that has begun with these items. Its history is known once an order has succeeded.
    Log(Option<HistoryId>, Base),
}

#[derive(Clone)]
pub(crate) enum Base {
    Items(Vec<Item>),
    /// All that a log had when it was dropped.
    Dropped(Rc<Book>),
}

impl Base {
    fn is(&self, inherited: &[Item]) -> bool {
        match self {
            Self::Items(items) => items == inherited,
            Self::Dropped(book) => book.is_all(inherited),
        }
    }
}

/// One name, and all logs that have had it.
pub(crate) struct Tenant {
    pub(crate) name: String,
    /// Time of its first order.
    pub(crate) since: Duration,
    /// The last is the goal of the last order. There are several while an outcome is not known.
    pub(crate) expected: RefCell<Vec<Expected>>,
    /// `true` while an operator works on it.
    pub(crate) is_taken: Cell<bool>,
    /// Moments of all its logs, each with the state at it.
    pub(crate) past: RefCell<Vec<(Base, Moment)>>,
    /// The log that was dropped last.
    pub(crate) dropped: RefCell<Option<Rc<Book>>>,
    books: RefCell<BTreeMap<HistoryId, Rc<Book>>>,
    /// Counts the commands of all logs, because a restore takes some to another.
    sent: Rc<Cell<u64>>,
}

impl Tenant {
    pub(crate) fn book(&self, history: HistoryId) -> Rc<Book> {
        let mut books = self.books.borrow_mut();
        let book = books.entry(history);
        Rc::clone(book.or_insert_with(|| Book::new(Rc::clone(&self.sent))))
    }

    /// Returns the highest index of an item that anybody has seen in a log other than this one.
    pub(crate) fn used_before(&self, history: HistoryId) -> u64 {
        let books = self.books.borrow();
        let others = books.iter().filter(|(other, _)| **other != history);
        others
            .map(|(_, book)| book.latest().index)
            .max()
            .unwrap_or(0)
    }

    /// Returns `true` if no order is under way, and the outcomes of all are known.
    pub(crate) fn is_certain(&self) -> bool {
        self.expected.borrow().len() == 1
    }

    /// Returns the history of its log, if it certainly has one.
    fn history(&self) -> Option<HistoryId> {
        match self.expected.borrow()[..] {
            [Expected::Log(history, _)] => history,
            _ => None,
        }
    }

    /// Checks that a call that failed has neither destroyed nor left anything, unless it said so.
    async fn check(&self, cluster: &Cluster) -> Outcome {
        let name = &self.name;
        let expected = self.expected.borrow().clone();
        let log = match cluster.log::<List>(name).await {
            Err(ClusterError::NotFound(_)) => {
                assert!(
                    expected.iter().any(|one| matches!(one, Expected::Nothing)),
                    "orders do what they say: {name} is gone"
                );
                return Ok(());
            }
            log => log?,
        };
        let history = history_of(&log);
        let book = self.book(history);
        let state = book.read_state(&log).await?;
        let inherited = book.inherited(&state);
        let fits = |one: &Expected| match one {
            Expected::Nothing => false,
            Expected::Log(known, base) => {
                known.is_none_or(|known| known == history) && base.is(inherited)
            }
        };
        assert!(
            expected.iter().any(fits),
            "orders do what they say: {name} has history {history}, and has begun with {:?}",
            inherited.last()
        );
        Ok(())
    }
}

pub(crate) fn history_of(log: &Client<List>) -> HistoryId {
    log.history().expect("a cluster names the history")
}

#[derive(Default)]
pub(crate) struct Tenants(RefCell<Vec<Rc<Tenant>>>);

impl Tenants {
    pub(crate) fn all(&self) -> Vec<Rc<Tenant>> {
        self.0.borrow().clone()
    }

    /// Adds a name that has no log yet.
    pub(crate) fn add(&self, sent: Rc<Cell<u64>>) -> Rc<Tenant> {
        let mut all = self.0.borrow_mut();
        let tenant = Rc::new(Tenant {
            name: format!("tenant-{}", all.len()),
            expected: vec![Expected::Nothing].into(),
            since: elapsed(),
            is_taken: Cell::new(false),
            past: RefCell::default(),
            dropped: RefCell::default(),
            books: RefCell::default(),
            sent,
        });
        all.push(Rc::clone(&tenant));
        tenant
    }

    pub(crate) async fn check(&self, cluster: &Cluster) -> Outcome {
        for tenant in self.all() {
            tenant.check(cluster).await?;
        }
        Ok(())
    }
}

/// Uses one tenant after another, as a service does that looks each name up.
pub(crate) async fn visit(
    shared: &Shared,
    caller: &str,
    look_up: impl AsyncFn(&str) -> Result<Client<List>, ErrorKind>,
) {
    let dice = &shared.dice;
    while !shared.book.is_closed.get() {
        sleep(dice.millis(300)).await;
        let Some(tenant) = dice.pick(&shared.tenants.all()) else {
            continue;
        };
        let known = tenant.history().filter(|_| shared.has_settled.get());
        let client = match dice.mistreat(look_up(&tenant.name)).await {
            Some(Ok(client)) => client,
            None => continue,
            Some(Err(ErrorKind::NotFound)) => {
                assert!(
                    known.is_none() || known != tenant.history(),
                    "a new log is found at once: {caller} misses {}",
                    tenant.name
                );
                continue;
            }
            Some(Err(kind)) => {
                check_kind(kind, &kind);
                continue;
            }
        };
        let book = tenant.book(history_of(&client));
        dice.mistreat(check_foreign_cursor(&client, &shared.book))
            .await;
        let callers = shared.callers(&format!("{caller} at {}", tenant.name), client, &book);
        let mut left = dice.below(60);
        let stay = async {
            while left > 0 && !shared.book.is_closed.get() {
                sleep(Duration::from_millis(100)).await;
                left -= 1;
            }
        };
        tokio::select! {
            biased;
            () = stay => {}
            () = callers.run() => {}
        }
    }
}

/// Offers a log the cursor of a feed of another one.
async fn check_foreign_cursor(client: &Client<List>, other: &Book) {
    let Some(cursor) = other.cursor.get() else {
        return;
    };
    let first = client.resume_feed(cursor).next().await;
    assert!(
        matches!(first, Err(FeedError::OtherHistory { .. })),
        "a cursor fits only its log: {cursor:?} gives {first:?}"
    );
}

/// Returns the state of each log of a list.
pub(crate) async fn states(cluster: &Cluster) -> Outcome<BTreeMap<String, Vec<Item>>> {
    let mut states = BTreeMap::new();
    let catalog = cluster.catalog();
    for log in catalog.logs.values() {
        if log.kind == crate::scene::KIND {
            let client = cluster.log::<List>(&log.name).await?;
            let state = client.state(ReadLevel::Linearizable).await?.reply;
            states.insert(log.name.clone(), state.items);
        }
    }
    Ok(states)
}
