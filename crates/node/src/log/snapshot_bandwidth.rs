//! Limit on the snapshots that all logs of a host send together.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{NodeId, SnapshotMeta};
use quorate_engine::SnapshotTask;
use tokio::time::Instant;

use crate::runtime::lock;

/// Bandwidth that logs share. Each books one chunk at a time, so they take turns.
pub(crate) struct Bandwidth {
    bytes_per_second: u64,
    /// Time at which all booked chunks are sent.
    free_at: Mutex<Instant>,
}

impl Bandwidth {
    /// Returns `None` for zero, which means no limit.
    pub(crate) fn new(bytes_per_second: u64) -> Option<Arc<Self>> {
        let free_at = Mutex::new(Instant::now());
        (bytes_per_second > 0).then(|| {
            Arc::new(Self {
                bytes_per_second,
                free_at,
            })
        })
    }

    /// Returns the limit of a log if it is below this one, and otherwise zero, which means none.
    ///
    /// With two equal limits, each chunk would wait twice, and a chunk that its receiver asks for
    /// again meanwhile would be sent twice.
    pub(crate) const fn further_limit(&self, of_log: u64) -> u64 {
        if of_log < self.bytes_per_second {
            of_log
        } else {
            0
        }
    }

    /// Returns the time at which a chunk may be sent.
    fn book(&self, now: Instant, bytes: u32) -> Instant {
        let nanos = u64::from(bytes) * 1_000_000_000 / self.bytes_per_second;
        let mut free_at = lock(&self.free_at);
        let at = now.max(*free_at);
        *free_at = at + Duration::from_nanos(nanos);
        at
    }
}

/// Reads of chunks that wait for the bandwidth. The snapshot thread limits their number.
pub(super) struct HeldReads<P> {
    bandwidth: Option<Arc<Bandwidth>>,
    reads: VecDeque<SnapshotTask<P>>,
    /// Time that is booked for the first.
    booked: Option<Instant>,
}

/// Returns the receiver, the snapshot, the offset and the length of a read.
fn chunk_of<P>(task: &SnapshotTask<P>) -> Option<(NodeId, SnapshotMeta, u64, u32)> {
    match *task {
        SnapshotTask::Read {
            to,
            snapshot,
            offset,
            length,
        } => Some((to, snapshot, offset, length)),
        _ => None,
    }
}

impl<P> HeldReads<P> {
    pub(super) const fn new(bandwidth: Option<Arc<Bandwidth>>) -> Self {
        Self {
            bandwidth,
            reads: VecDeque::new(),
            booked: None,
        }
    }

    /// Returns `true` if the same read waits already: its receiver has asked again.
    pub(super) fn repeats(&self, task: &SnapshotTask<P>) -> bool {
        self.reads.iter().any(|it| chunk_of(it) == chunk_of(task))
    }

    /// Removes a read of another snapshot for the receiver of `task`, which has given that one up.
    ///
    /// Behind such reads, the new fetch would seem dead and be given up, too, again and again.
    pub(super) fn take_outdated(&mut self, task: &SnapshotTask<P>) -> Option<SnapshotTask<P>> {
        let (receiver, wanted, ..) = chunk_of(task)?;
        let is_outdated = |(to, snapshot, _, _)| to == receiver && snapshot != wanted;
        let mut reads = self.reads.iter();
        let index = reads.position(|read| chunk_of(read).is_some_and(is_outdated))?;
        self.reads.remove(index)
    }

    /// Keeps a read, if there is a limit. Returns any other task.
    pub(super) fn hold(&mut self, task: SnapshotTask<P>) -> Option<SnapshotTask<P>> {
        if self.bandwidth.is_none() || chunk_of(&task).is_none() {
            return Some(task);
        }
        self.reads.push_back(task);
        None
    }

    /// Returns the time until the next read is due, if one waits.
    pub(super) fn due_in(&mut self, now: Instant) -> Option<Duration> {
        let ((.., bytes), bandwidth) = (chunk_of(self.reads.front()?)?, self.bandwidth.as_ref()?);
        let at = self
            .booked
            .get_or_insert_with(|| bandwidth.book(now, bytes));
        Some(at.saturating_duration_since(now))
    }

    pub(super) fn take_due(&mut self, now: Instant) -> Option<SnapshotTask<P>> {
        self.due_in(now).filter(Duration::is_zero)?;
        self.booked = None;
        let read = self.reads.pop_front()?;
        // Receivers take turns, because one that long gets nothing gives its fetch up.
        let receiver = |task: &SnapshotTask<P>| chunk_of(task).map(|(to, ..)| to);
        let reads = self.reads.make_contiguous();
        reads.sort_by_key(|other| receiver(other) == receiver(&read));
        Some(read)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Position};

    use super::*;

    fn read(offset: u64) -> SnapshotTask<()> {
        let snapshot = SnapshotMeta {
            position: Position(1),
            epoch: Epoch::default(),
            bytes: 1000,
            checksum: 0,
        };
        SnapshotTask::Read {
            to: NodeId(2),
            snapshot,
            offset,
            length: 100,
        }
    }

    #[test]
    fn a_fetch_does_not_wait_behind_one_that_its_receiver_has_given_up() {
        let of_later_snapshot = |receiver| {
            let mut task = read(0);
            if let SnapshotTask::Read { to, snapshot, .. } = &mut task {
                *to = NodeId(receiver);
                snapshot.position = Position(2);
            }
            task
        };
        let mut log = HeldReads::new(Bandwidth::new(1000));
        assert!(log.hold(read(0)).is_none());
        assert!(log.take_outdated(&read(100)).is_none());
        assert!(log.take_outdated(&of_later_snapshot(3)).is_none());
        assert!(log.take_outdated(&of_later_snapshot(2)).is_some());
        assert_eq!(log.due_in(Instant::now()), None);
    }

    #[test]
    fn a_log_applies_only_a_limit_below_that_of_its_host() {
        let host = Bandwidth::new(1000).expect("a limit");
        assert_eq!(
            [999, 1000, 0].map(|limit| host.further_limit(limit)),
            [999, 0, 0]
        );
    }

    #[test]
    fn logs_take_turns_within_one_limit() {
        let bandwidth = Bandwidth::new(1000);
        let mut logs = [(); 2].map(|()| HeldReads::new(bandwidth.clone()));
        for log in &mut logs {
            assert!(log.hold(read(0)).is_none() && log.hold(read(100)).is_none());
            assert!(log.repeats(&read(100)) && !log.repeats(&read(200)));
        }
        let (began, mut sent) = (Instant::now(), Vec::new());
        for millis in 0..1000 {
            for (number, log) in logs.iter_mut().enumerate() {
                let due = log.take_due(began + Duration::from_millis(millis));
                sent.extend(due.map(|_| (millis, number)));
            }
        }
        assert_eq!(sent, [(0, 0), (100, 1), (200, 0), (300, 1)]);
    }
}
