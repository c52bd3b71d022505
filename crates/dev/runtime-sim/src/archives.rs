//! The archive of a run, and its checks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, Moment, Offline, Span};
use quorate::core::{Timestamp, decode_command};
use quorate::simulation::internals::root;
use quorate::simulation::{Outcome, elapsed};
use quorate::{Cluster, Position};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use crate::clients::Dice;
use crate::operator::read;
use crate::scene::{KIND, MAIN};

/// Number of the random indexes of a span that are restored, beside its ends.
const SAMPLES: usize = 8;

pub(crate) struct Archives {
    pub(crate) store: FaultyStore,
    pub(crate) for_uploads: Archive,
    window: Duration,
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
        let mut window = Duration::MAX;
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
        Archive::new(Arc::new(self.store.inner.fork()))
    }

    /// Compares the health of a host with the store, again and again.
    pub(crate) async fn watch(self: Rc<Self>, cluster: Cluster) {
        loop {
            sleep(self.dice.millis(2000)).await;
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
        // Log time is at most a moment ahead of the wall clocks.
        let now = quorate::simulation::internals::wall_time() + Duration::from_secs(2);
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
    pub(crate) async fn check(&self, cluster: &Cluster, state: &List) -> Outcome {
        let position = cluster.until_archived(MAIN).await?;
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
            for span in archive.spans(MAIN).await? {
                self.check_span(&archive, span, state).await?;
            }
        }
        Ok(())
    }

    async fn check_span(&self, archive: &Archive, span: Span, state: &List) -> Outcome {
        let offline = Offline::new(root().join("offline"), |config| {
            config.machine(KIND, List::default)
        });
        let path = root().join("exported");
        let length_at = |index: u64| state.items.partition_point(|item| item.index <= index);
        let first = span.first.position.0;
        let last = span.last.position.0;
        let at = |index| Moment::Index(Position(index));

        let commands = archive.commands(MAIN, at(first + 1), at(last)).await?;
        let listed = commands.iter().map(|entry| {
            let (id, _): (u64, String) = decode_command(&entry.command).expect("a command");
            (entry.position.0, id)
        });
        let applied = state.items[length_at(first)..length_at(last)].iter();
        assert!(
            listed.eq(applied.map(|item| (item.index, item.id))),
            "the archive lists the applied commands: {span}"
        );

        let samples = (0..SAMPLES).map(|_| first + self.dice.below(last + 1 - first));
        let mut wanted: Vec<_> = samples
            .chain([first, last])
            .map(|index| (at(index), index))
            .collect();
        let ends = commands
            .windows(2)
            .filter(|pair| pair[0].time < pair[1].time);
        for pair in ends.step_by(commands.len() / 4 + 1) {
            wanted.extend(
                pair[0]
                    .time
                    .map(|time| (Moment::Time(time), pair[0].position.0)),
            );
        }
        for (moment, index) in wanted {
            archive.export(MAIN, moment, &offline, &path).await?;
            assert!(
                read(&path)?.items == state.items[..length_at(index)],
                "a restore gives the state that the log had: not at {moment}"
            );
        }
        Ok(())
    }
}
