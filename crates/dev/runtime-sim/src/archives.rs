//! The archive of a run, and its checks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, ArchiveError, Moment, Offline, Span};
use quorate::simulation::{Outcome, elapsed};
use quorate::{Cluster, Position, Timestamp, decode_command};
use quorate_node::runtime::simulated::{reach, root, wall_time};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use crate::book::Book;
use crate::dice::Dice;
use crate::restores::read;
use crate::scene::{MAIN, machines};

/// Number of the random indexes of a span that are restored, beside its ends.
const SAMPLES: usize = 8;
/// Largest difference between log time and a wall clock.
const CLOCKS_DIFFER_BY: Duration = Duration::from_secs(2);

pub(crate) struct Archives {
    pub(crate) store: FaultyStore,
    pub(crate) for_uploads: Archive,
    pub(crate) window: Duration,
    /// Each index that a health has called archived, with its log time.
    promised: RefCell<BTreeMap<Position, Timestamp>>,
    /// Copies of the store from random moments, as if all hosts had been lost then.
    remains: RefCell<BTreeMap<u64, Archive>>,
    dice: Rc<Dice>,
}

impl Archives {
    pub(crate) fn draw(dice: &Rc<Dice>) -> Self {
        let store = FaultyStore::new(dice.below(u64::MAX));
        let mut for_uploads = Archive::new(Arc::new(store.clone()));
        store.faults().refuses_deletes = dice.below(8) == 0;
        let mut window = Duration::from_hours(7 * 24);
        // The other runs have the settings that users get.
        if dice.below(4) > 0 {
            window = Duration::from_secs(4 << dice.below(5));
            for_uploads = for_uploads
                .keep(window)
                .upload_every(Duration::from_millis(200 << dice.below(4)));
        }
        Self {
            store,
            for_uploads,
            window,
            promised: RefCell::default(),
            remains: RefCell::default(),
            dice: Rc::clone(dice),
        }
    }

    fn frozen(&self) -> Archive {
        let archive = Archive::new(Arc::new(self.store.inner.fork()));
        archive
            .keep(self.window)
            .upload_every(Duration::from_secs(1))
    }

    pub(crate) async fn on_host(self: Rc<Self>, cluster: Cluster, book: Rc<Book>) {
        tokio::join!(self.watch(&cluster), self.call(&cluster, &book));
    }

    /// Uses the archive while its store fails, and while the leaders upload and delete.
    async fn call(&self, cluster: &Cluster, book: &Book) {
        while !self.dice.is_calm.get() {
            sleep(self.dice.millis(20_000)).await;
            let call = async {
                match self.dice.below(8) {
                    0 => drop(cluster.renew_archive(MAIN).await),
                    1..4 => self.read_recent_state(book).await,
                    _ => self.await_upload(cluster, book).await,
                }
            };
            self.dice.mistreat(call).await;
        }
    }

    async fn await_upload(&self, cluster: &Cluster, book: &Book) {
        let floor = book.latest().index;
        let Ok(position) = cluster.until_archived(MAIN).await else {
            return;
        };
        let spans = self.frozen().spans(MAIN).await.unwrap_or_default();
        let end = spans.last().map(|span| span.last.position);
        assert!(
            position.0 >= floor && end >= Some(position),
            "what is called archived can be restored: {position} follows {floor}, and the archive has {spans:?}"
        );
    }

    async fn read_recent_state(&self, book: &Book) {
        let item = book.latest_since(self.dice.millis(15_000));
        let (moment, offline) = (at(item.index), offline());
        let restored = self.for_uploads.state::<List>(MAIN, moment, &offline);
        match restored.await {
            Ok(restored) => {
                book.check_state(&restored);
                assert!(
                    restored.last() == item,
                    "a restore gives the state that the log had: not at {moment}, where it ends with {:?}",
                    restored.last()
                );
            }
            Err(error @ (ArchiveError::Damaged(_) | ArchiveError::State(_))) => {
                panic!("a sound archive can be read: {error}")
            }
            Err(_) => {}
        }
    }

    /// Compares the health of a host with the store, again and again.
    async fn watch(&self, cluster: &Cluster) {
        loop {
            sleep(self.dice.millis(2000)).await;
            if !self.dice.is_calm.get() && self.dice.one_in(150) {
                self.store.faults().starved_until = elapsed() + Duration::from_secs(15);
            }
            let health = cluster.health().await;
            let archived = health.log(MAIN).and_then(|log| log.archived);
            let Some(archived) = archived.filter(|archived| archived.position.0 > 0) else {
                continue;
            };
            self.promised
                .borrow_mut()
                .insert(archived.position, archived.time);
            let archive = self.frozen();
            self.check_promises(&archive.spans(MAIN).await.expect("the log is archived"));
            self.remains
                .borrow_mut()
                .insert(elapsed().as_secs() / 10, archive);
        }
    }

    fn check_promises(&self, spans: &[Span]) {
        let promised = self.promised.borrow();
        let end = spans.last().map(|span| span.last);
        let highest = promised.keys().next_back().copied();
        assert!(
            end.map(|end| end.position) >= highest,
            "what is called archived can be restored: {highest:?} is not in {spans:?}"
        );
        let now = wall_time() + CLOCKS_DIFFER_BY;
        let is_recent =
            |time: &Timestamp| now.saturating_sub(Duration::from_millis(time.0)) < self.window;
        if let Some((oldest, _)) = promised.iter().find(|(_, time)| is_recent(time)) {
            assert!(
                spans[0].first.position <= *oldest,
                "nothing expires within the window: {oldest} is not in {spans:?}"
            );
        }
    }

    /// Checks all that was ever offered against the last state, of which each earlier one is a start.
    pub(crate) async fn check(&self, cluster: &Cluster, state: &List, book: &Book) -> Outcome {
        let position = until_archived(cluster, MAIN).await;
        let last = self.frozen();
        let end = last
            .spans(MAIN)
            .await?
            .last()
            .map(|span| span.last.position);
        assert!(
            end >= Some(position),
            "the archive catches up: {end:?} is before {position}"
        );
        for archive in self.remains.take().into_values().chain([last]) {
            verify(&archive).await;
            let spans = archive.spans(MAIN).await?;
            for span in &spans {
                check_commands(&archive, *span, state).await?;
                self.check_states(&archive, *span, state).await?;
                check_edges(&archive, *span, &spans, state, book).await;
            }
        }
        Ok(())
    }

    async fn check_states(&self, archive: &Archive, span: Span, state: &List) -> Outcome {
        let first = span.first.position.0;
        let last = span.last.position.0;
        let samples = (0..SAMPLES).map(|_| first + self.dice.below(last + 1 - first));
        let mut moments: Vec<_> = samples.chain([first, last]).map(at).collect();
        // Further entries may have the time of the last one.
        let times = span.first.time.0..span.last.time.0;
        let mut inner = state.times.clone();
        inner.retain(|time| times.contains(&(time - 1)) && times.contains(time));
        for _ in 0..SAMPLES / 2 {
            let time = self.dice.pick(&inner).map(|time| time - self.dice.below(2));
            moments.extend(time.map(|time| Moment::Time(Timestamp(time))));
        }
        for moment in &moments {
            let restored = archive.state::<List>(MAIN, *moment, &offline()).await?;
            check_moment(&restored, *moment, state);
        }
        let path = root().join("exported");
        archive.export(MAIN, moments[0], &offline(), &path).await?;
        check_moment(&read(&path)?, moments[0], state);
        Ok(())
    }
}

/// Waits until the archive has all writes to a log. An upload may outlast the deadline of a run.
pub(crate) async fn until_archived(cluster: &Cluster, name: &str) -> Position {
    loop {
        match cluster.until_archived(name).await {
            Ok(position) => return position,
            Err(error) => assert!(error.is_retryable(), "the archive catches up: {error}"),
        }
    }
}

pub(crate) fn offline() -> Offline {
    Offline::new(root().join("offline"), machines)
}

const fn at(index: u64) -> Moment {
    Moment::Index(Position(index))
}

/// Returns the number of the items that a log had at a moment.
fn length_at(moment: Moment, state: &List) -> usize {
    match moment {
        Moment::Index(index) => state.items.partition_point(|item| item.index <= index.0),
        Moment::Time(time) => state.times.partition_point(|own| *own <= time.0),
        _ => state.items.len(),
    }
}

pub(crate) fn check_moment(restored: &List, moment: Moment, state: &List) {
    assert!(
        restored.items == state.items[..length_at(moment, state)],
        "a restore gives the state that the log had: not at {moment}, where it ends with {:?}",
        restored.last()
    );
}

/// Does the same for a time at which the archive may take the log for idle. A command that has waited
/// for its quorum then has an earlier log time, and is committed later.
fn check_time(restored: &List, moment: Moment, state: &List, book: &Book) {
    let Moment::Time(time) = moment else { return };
    let age = wall_time().saturating_sub(Duration::from_millis(time.0));
    let lengths = book.latest_since(age + CLOCKS_DIFFER_BY).length..=length_at(moment, state);
    assert!(
        lengths.contains(&restored.items.len()) && state.items.starts_with(&restored.items),
        "a restore gives the state that the log had: not at {moment}, where it ends with {:?}",
        restored.last()
    );
}

/// Verifies a copy of the store. A log that was new when that was made never gets its first upload.
async fn verify(archive: &Archive) {
    let Err(error) = archive.verify(&offline()).await else {
        return;
    };
    let is_new = |(_, error): &(String, ArchiveError)| matches!(error, ArchiveError::Unavailable { spans, .. } if spans.is_empty());
    assert!(
        matches!(&error, ArchiveError::Incomplete { failed, .. } if failed.iter().all(is_new)),
        "a sound archive can be read: {error}"
    );
}

async fn check_commands(archive: &Archive, span: Span, state: &List) -> Outcome {
    let [first, last] = [span.first, span.last].map(|end| end.position.0);
    let commands = archive.commands(MAIN, at(first + 1), at(last)).await?;
    let listed = commands.iter().map(|entry| {
        let (id, _): (u64, String) = decode_command(&entry.command).expect("a command");
        (entry.position.0, id)
    });
    let applied = &state.items[length_at(at(first), state)..length_at(at(last), state)];
    assert!(
        listed.eq(applied.iter().map(|item| (item.index, item.id))),
        "the archive lists the applied commands: {span}"
    );
    Ok(())
}

/// Asks for the moments just outside a span. None may give the nearest state instead.
async fn check_edges(archive: &Archive, span: Span, all: &[Span], state: &List, book: &Book) {
    let Span { first, last, .. } = span;
    assert!(
        first.time != Timestamp::ZERO,
        "a span begins no earlier than its log: {span}"
    );
    let next_time = state.times.iter().find(|time| **time > last.time.0);
    let times = [first.time.0.saturating_sub(1), last.time.0 + 1].into_iter();
    // By then, the next write has surely been seen.
    let later = next_time.map(|time| time + 2 * CLOCKS_DIFFER_BY.as_millis() as u64);
    let times = times.chain(next_time.copied()).chain(later);
    let times = times.map(|time| Moment::Time(Timestamp(time)));
    let indexes = [first.position.0.checked_sub(1), Some(last.position.0 + 1)];
    for moment in indexes.into_iter().flatten().map(at).chain(times) {
        let is_offered = all.iter().any(|span| match moment {
            Moment::Index(index) => (span.first.position..=span.last.position).contains(&index),
            _ => true,
        });
        match archive.state::<List>(MAIN, moment, &offline()).await {
            Ok(restored) if matches!(moment, Moment::Time(_)) => {
                check_time(&restored, moment, state, book);
            }
            Ok(restored) if is_offered => check_moment(&restored, moment, state),
            Err(ArchiveError::Unavailable { .. }) => {}
            other => panic!("a moment outside the spans is refused: {moment} gives {other:?}"),
        }
    }
    if let Some(next) = all.iter().find(|next| next.first.position > last.position) {
        reach("the archive has a gap");
        let (from, to) = (at(first.position.0), at(next.last.position.0));
        assert!(
            archive.commands(MAIN, from, to).await.is_err(),
            "a list of commands has no gap: {all:?}"
        );
    }
}
