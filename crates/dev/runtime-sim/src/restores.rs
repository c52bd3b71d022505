//! Backups, and the orders that give a name another log.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::{Rc, Weak};
use std::time::Duration;

use quorate::archive::{ArchiveError, Moment, Restore};
use quorate::simulation::elapsed;
use quorate::{
    Applied, Client, Cluster, ClusterError, DropOptions, LogSpec, Position, ReadLevel,
    StateMachine, Timestamp,
};
use quorate_node::runtime::simulated::reach;
use quorate_runtime_sim::list::{Item, List};
use tokio::time::{sleep, timeout};

use crate::book::Book;
use crate::operator::Operator;
use crate::scene::{KIND, MAIN};
use crate::tenants::{Base, Expected, Tenant, history_of};

/// Number of the tenants that a run gets under faults.
const TENANTS_MAX: usize = 5;

/// A log, and what its clients have seen.
struct Source<'a> {
    name: &'a str,
    book: Rc<Book>,
}

impl Operator {
    fn main_log(&self) -> Source<'static> {
        Source {
            name: MAIN,
            book: Rc::clone(&self.shared.book),
        }
    }

    /// Writes a backup, checks it, and returns its items.
    async fn back_up(&self, source: &Source<'_>) -> Option<Vec<Item>> {
        let floor = source.book.latest();
        let written = self
            .cluster
            .backup(source.name, ReadLevel::Linearizable, &self.backup);
        let position = self.dice.mistreat(written).await?.ok()?;
        let list = read(&self.backup).ok()?;
        source.book.check_state(&list);
        let reply = list.last();
        source
            .book
            .see_since(floor, &Applied { position, reply }, "a backup");
        Some(list.items)
    }

    /// Cancels backups later and later. The file has to be whole after each.
    pub(crate) async fn interrupt_backups(&self) {
        let path = self.backup.with_extension("interrupted");
        for millis in [0, 1, 2, 4, 8, 16, 32, 64, 128] {
            let written = self.cluster.backup(MAIN, ReadLevel::Local, &path);
            let _ = timeout(Duration::from_millis(millis), written).await;
            sleep(self.dice.millis(50)).await;
            if let Ok(list) = read(&path) {
                self.shared.book.check_state(&list);
            }
        }
    }

    /// Gives some orders to a tenant that no other operator works on.
    pub(crate) async fn change_any_tenant(&self) -> Option<()> {
        let mut idle = self.shared.tenants.all();
        let may_add = idle.len() < TENANTS_MAX;
        idle.retain(|tenant| tenant.is_certain() && !tenant.is_taken.get());
        let add = || may_add.then(|| self.shared.tenants.add(self.shared.book.counter()));
        let tenant = self.dice.pick(&idle).or_else(add)?;
        self.change_tenant(&tenant, 2 + self.dice.below(3)).await
    }

    /// Gives so many orders to a tenant, unless the outcome of one is unknown.
    pub(crate) async fn change_tenant(&self, tenant: &Tenant, orders: u64) -> Option<()> {
        // If this process ends, the tenant stays taken.
        tenant.is_taken.set(true);
        for _ in 0..orders {
            let present = tenant.expected.borrow()[0].clone();
            match present {
                Expected::Log(Some(history), _) => self.end(tenant, tenant.book(history)).await,
                _ => self.begin(tenant).await,
            };
            if !tenant.is_certain() {
                return None;
            }
            // Some orders meet a log that has only just been created.
            if !self.dice.one_in(3) {
                sleep(self.dice.millis(2000)).await;
            }
        }
        tenant.is_taken.set(false);
        Some(())
    }

    /// Gives a free name a log.
    async fn begin(&self, tenant: &Tenant) -> Option<()> {
        let name = &tenant.name;
        let spec = LogSpec::new(self.dice.policy());
        let has_archive = self.shared.archives.is_some();
        let dropped = tenant.dropped.borrow().clone().filter(|_| has_archive);
        let past = self.dice.pick(&tenant.past.borrow());
        match (self.dice.below(8), dropped, past) {
            (0, ..) => {
                let base = Base::Items(self.back_up(&self.main_log()).await?);
                let restored = self.cluster.restore::<List>(name, spec, &self.backup);
                self.order(tenant, base, restored).await?;
            }
            (1, ..) if has_archive => {
                let (base, moment) = self.draw_moment(&self.main_log()).await?;
                let restore = Restore::log(MAIN).at(moment).named(name);
                self.restore_from(tenant, base, restore).await?;
            }
            (2..5, _, Some((base, moment))) => {
                self.restore_from(tenant, base, Restore::log(name).at(moment))
                    .await?;
                reach("a moment of an earlier log is restored");
            }
            (2..7, Some(book), _) => {
                self.restore_from(tenant, Base::Dropped(book), Restore::log(name))
                    .await?;
                reach("a dropped log is restored");
            }
            _ => {
                let created = self.cluster.create::<List>(name, spec);
                let log = self.order(tenant, Base::Items(Vec::new()), created).await?;
                let used = tenant.used_before(history_of(&log));
                if used > 0 && self.shared.has_settled.get() {
                    reach("a name is used again");
                    check_begins_above(&log, used).await;
                }
            }
        }
        Some(())
    }

    /// Drops or replaces the log of a name.
    async fn end(&self, tenant: &Tenant, book: Rc<Book>) -> Option<()> {
        let name = &tenant.name;
        let own = Source { name, book };
        // This read also shows the commands whose answers are lost, before their log ends.
        let moment = self.draw_moment(&own).await;
        let moment = moment.filter(|_| self.shared.archives.is_some());
        tenant.past.borrow_mut().extend(moment.clone());
        let earlier = self.dice.pick(&tenant.past.borrow());
        let next = match (self.dice.below(7), moment, earlier) {
            (0..3, ..) => return self.drop_log(tenant, own.book).await,
            (3, ..) if self.dice.one_in(2) => return self.take_name_again(tenant).await,
            (4, Some((base, moment)), _) | (5, _, Some((base, moment))) => {
                own.book.may_end.set(true);
                let restore = Restore::log(name).at(moment).replacing();
                let next = self.restore_from(tenant, base, restore).await?;
                reach("a command is undone");
                next
            }
            _ => {
                let main = self.main_log();
                let source = if self.dice.one_in(3) { &main } else { &own };
                let base = Base::Items(self.back_up(source).await?);
                own.book.may_end.set(true);
                let spec = LogSpec::new(self.dice.policy());
                let restored = self
                    .cluster
                    .restore_replacing::<List>(name, spec, &self.backup);
                self.order(tenant, base, restored).await?
            }
        };
        reach("a log is replaced");
        own.book.is_replaced.set(!self.shared.is_careless.get());
        check_begins_above(&next, own.book.latest().index).await
    }

    /// Calls that find the name taken have to leave its log alone.
    async fn take_name_again(&self, tenant: &Tenant) -> Option<()> {
        let name = &tenant.name;
        self.back_up(&self.main_log()).await?;
        let restored = self
            .cluster
            .restore::<List>(name, LogSpec::default(), &self.backup);
        let refusal = restored.await.err();
        assert!(
            refusal.is_some(),
            "orders do what they say: {name} is restored over its log"
        );
        // An order whose outcome is unknown could still take the name after a drop.
        if refusal?.may_have_applied() {
            let base = Base::Items(read(&self.backup).map_or_default(|list| list.items));
            tenant.expected.borrow_mut().push(Expected::Log(None, base));
        }
        Some(())
    }

    /// Draws an item that a log has applied itself. Returns the state with it, and its moment.
    async fn draw_moment(&self, source: &Source<'_>) -> Option<(Base, Moment)> {
        let log = self.cluster.log::<List>(source.name).await.ok()?;
        let mut list = source.book.read_state(&log).await.ok()?;
        let inherited = source.book.inherited(&list).len();
        // The latest may not be uploaded yet.
        let own = &list.items[inherited..];
        let recent = &own[own.len().saturating_sub(1 << self.dice.below(6))..];
        let item = self.dice.pick(recent)?;
        list.items.truncate(item.length);
        let time = Moment::Time(Timestamp(list.times[item.length - 1]));
        let moment = match self.dice.below(2) {
            0 if source.name == MAIN => Moment::Index(Position(item.index)),
            // Several logs of one name can have an index.
            _ => format!("{}@{time}", item.index)
                .parse()
                .expect("it is a moment"),
        };
        Some((Base::Items(list.items), moment))
    }

    async fn restore_from(
        &self,
        tenant: &Tenant,
        base: Base,
        restore: Restore,
    ) -> Option<Client<List>> {
        let archives = self.shared.archives.as_ref()?;
        let archive = &archives.for_uploads;
        let restored = async {
            match self.cluster.restore_from(archive, restore).await {
                Ok(_) => self
                    .cluster
                    .log(&tenant.name)
                    .await
                    .or(Err(ClusterError::Unknown)),
                Err(ArchiveError::Cluster(error)) => Err(error),
                Err(error @ (ArchiveError::Damaged(_) | ArchiveError::State(_))) => {
                    panic!("a sound archive can be read: {error}")
                }
                Err(error) => Err(ClusterError::Refused(error.to_string())),
            }
        };
        let log = self.order(tenant, base, restored).await?;
        // Under faults, the archive may never have learned of a log that was dropped soon.
        // Nor does it know one that has expired.
        if tenant.since > self.shared.orders_until.get()
            && elapsed() < tenant.since + archives.window
        {
            check_begins_above(&log, tenant.used_before(history_of(&log))).await;
        }
        Some(log)
    }

    async fn drop_log(&self, tenant: &Tenant, book: Rc<Book>) -> Option<()> {
        let name = &tenant.name;
        let mut heard = self.shared.running();
        let follow_silences = async {
            loop {
                let hosts = self.cluster.health().await.hosts;
                let is_heard = |id| hosts.iter().any(|host| host.id == id && host.is_heard);
                heard.retain(|host| host.upgrade().is_some_and(|host| is_heard(host.id())));
                sleep(Duration::from_millis(20)).await;
            }
        };
        let mut options = DropOptions::default();
        if self.dice.one_in(3) {
            options = options.unarchived();
        }
        book.may_end.set(true);
        tenant.expected.borrow_mut().push(Expected::Nothing);
        let outcome = tokio::select! {
            biased;
            never = follow_silences => never,
            outcome = self.cluster.drop_with(name, options) => outcome,
        };
        note_outcome(tenant, outcome)?;
        let is_protected = self.shared.has_settled.get() || !self.shared.is_careless.get();
        book.is_replaced.set(is_protected);
        tenant.dropped.replace(Some(book));
        // The health may not show yet that a host has just become silent.
        let unaware: Vec<_> = heard
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|host| has_log(host, name))
            .map(|host| host.id())
            .collect();
        let hosts = self.cluster.health().await.hosts;
        for host in hosts.iter().filter(|host| host.is_heard) {
            assert!(
                !unaware.contains(&host.id),
                "no host that is heard has a dropped log: host {} has {name}",
                host.id
            );
        }
        Some(())
    }

    /// Gives an order that leads to a new log, and notes what its outcome allows.
    async fn order(
        &self,
        tenant: &Tenant,
        base: Base,
        call: impl Future<Output = Result<Client<List>, ClusterError>>,
    ) -> Option<Client<List>> {
        let goal = Expected::Log(None, base.clone());
        tenant.expected.borrow_mut().push(goal);
        let log = note_outcome(tenant, self.dice.mistreat(call).await?)?;
        let known = Expected::Log(Some(history_of(&log)), base);
        tenant.expected.replace(vec![known]);
        Some(log)
    }
}

async fn check_begins_above(log: &Client<List>, used: u64) -> Option<()> {
    let first = log.query(&0).await.ok()?.position.0;
    assert!(
        first > used + (1 << 32),
        "a restored log begins far above the former ones: {first} follows {used}"
    );
    Some(())
}

/// A host that is cut off from the catalog's leader cannot get the catalog. Its peers tell it which
/// copies to close.
fn has_log(host: &Cluster, name: &str) -> bool {
    host.catalog().find(name).is_some() && !host.has_older_catalog()
}

/// Keeps the goal of the last order, what was before it, or both.
fn note_outcome<T>(tenant: &Tenant, outcome: Result<T, ClusterError>) -> Option<T> {
    let mut expected = tenant.expected.borrow_mut();
    match &outcome {
        Ok(_) => drop(expected.remove(0)),
        Err(error) if error.may_have_applied() => {}
        Err(_) => drop(expected.pop()),
    }
    tracing::info!(log = tenant.name, error = ?outcome.as_ref().err(), "an order has ended");
    outcome.ok()
}

/// Reads a backup. Fails if there is none, or the process has just died in a call of its disk.
pub(crate) fn read(path: &Path) -> io::Result<List> {
    match Cluster::read_backup(path, KIND, |chunks| Ok(List::restore(chunks))) {
        Ok(Ok(list)) => Ok(list),
        Err(error) if error.kind() != ErrorKind::InvalidData => Err(error),
        other => panic!("a backup can be read: {other:?}"),
    }
}
