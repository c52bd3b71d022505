//! Clock, chance and disk of one simulated process.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use quorate_core::Rng;
use quorate_journal::{DiskFault, JournalSteps, MemDisk};
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::name;
use super::record::Record;

thread_local! {
    /// The processes of the simulation on this thread. Each has a runtime of its own.
    static RUNNING: RefCell<Vec<(Handle, Rc<Process>)>> = const { RefCell::new(Vec::new()) };
}

/// Time after which a job looks again whether its disk still hangs.
const HANG_CHECK: Duration = Duration::from_millis(50);

/// Time that a job waits for the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DiskSpeed {
    /// A drawn time up to this one.
    UpTo(Duration),
    /// Always this time.
    Exactly(Duration),
    /// No job ends.
    Hangs,
}

/// One run of a simulated host or client, from its start to its end.
pub struct Process {
    /// Number of its host or client.
    pub id: u64,
    /// Boot id of its machine.
    pub boot: u64,
    /// Fingerprint of its program.
    pub program: u64,
    /// Directory whose files lie on `disk`.
    pub dir: PathBuf,
    /// Disk of its machine.
    pub disk: MemDisk,
    /// Size of the segments of its shared journal, unless they have the usual one.
    pub segment_bytes: Option<u64>,
    /// Present speed of that disk.
    pub disk_speed: Cell<DiskSpeed>,
    /// Longest time that each turn of its logs, its keeper and its heartbeats waits.
    pub lateness: Cell<Duration>,
    /// The tasks that wait for the end of its pause. `None` unless it is paused.
    pub paused: RefCell<Option<Vec<Waker>>>,
    /// Its wall clock at the beginning of the simulation.
    pub epoch: Cell<Duration>,
    /// Source of its random numbers.
    pub rng: RefCell<Rng>,
    /// Record of the whole simulation.
    pub record: Rc<Record>,
    /// Steps of its journals, which take the place of their threads.
    pub journals: RefCell<Vec<JournalSteps>>,
    /// Number of the call of its disk in which it dies.
    pub last_call: Cell<Option<u64>>,
    /// `true` once it has ended itself.
    pub has_aborted: Cell<bool>,
}

impl Process {
    /// Returns the process to which the calling task belongs, or `None` outside a simulation.
    pub fn current() -> Option<Rc<Self>> {
        let found = RUNNING.try_with(|running| {
            let running = running.borrow();
            running.first()?;
            let id = Handle::try_current().ok()?.id();
            let (_, process) = running.iter().find(|(runtime, _)| runtime.id() == id)?;
            Some(Rc::clone(process))
        });
        found.ok()?
    }

    /// Lets all tasks of the current runtime belong to this process.
    pub fn begin(self: &Rc<Self>) {
        RUNNING.with_borrow_mut(|running| running.push((Handle::current(), Rc::clone(self))));
    }

    /// Ends the process. Destructors that run in `drop_tasks` still find it, but cannot write.
    pub fn end(&self, drop_tasks: impl FnOnce()) {
        self.disk.freeze();
        self.last_call.set(Some(0));
        let own = RUNNING.with_borrow(|running| {
            running
                .iter()
                .find(|(_, process)| process.id == self.id)
                .cloned()
        });
        let _context = own.as_ref().map(|(runtime, _)| runtime.enter());
        drop_tasks();
        self.journals.take();
        RUNNING.with_borrow_mut(|running| running.retain(|(_, process)| process.id != self.id));
    }

    /// Ends the process from within, at the end of this step. Its disk takes no further write.
    pub fn abort(&self) {
        self.record.note(&format!("{} aborts", name(self.id)));
        self.disk.freeze();
        self.last_call.set(Some(0));
        self.has_aborted.set(true);
    }

    /// Lets the disk stop for good within a later call. The next call has the number 1.
    pub fn die_in_call(&self, number: u64) {
        self.last_call.set(Some(self.disk.calls() + number));
        self.disk.fail_call(number, DiskFault::Crash);
    }

    /// Returns `true` once its disk has stopped. Some of its tasks still run to the end of that step.
    pub fn is_dead(&self) -> bool {
        self.last_call
            .get()
            .is_some_and(|last| self.disk.calls() >= last)
    }

    /// Fails the run, unless this process is dead and only sees the errors of its disk.
    pub fn fail(&self, why: &str) {
        if !self.is_dead() {
            self.record.fail(format!("{} {why}", name(self.id)));
        }
    }

    /// Returns its wall clock, since 1970.
    pub fn unix_time(&self) -> Duration {
        self.epoch.get() + self.record.look_at_clock()
    }

    pub(crate) fn random(&self) -> u64 {
        let number = self.rng.borrow_mut().next();
        if !self.is_dead() {
            self.record.trace(number);
        }
        number
    }

    /// Waits for the disk of the current process, if there is one. Returns the time that it took.
    pub(crate) async fn await_disk() -> Duration {
        let time = Self::current().map(|process| match process.disk_speed.get() {
            DiskSpeed::UpTo(most) => process.draw_up_to(most),
            DiskSpeed::Exactly(time) => time,
            DiskSpeed::Hangs => HANG_CHECK,
        });
        match time {
            None => {}
            Some(Duration::ZERO) => yield_now().await,
            Some(time) => sleep(time).await,
        }
        while Self::current().is_some_and(|process| process.disk_speed.get() == DiskSpeed::Hangs) {
            sleep(HANG_CHECK).await;
        }
        pausable(async {}).await;
        time.unwrap_or_default()
    }

    /// Changes the speed of the disk.
    pub fn set_disk_speed(&self, speed: DiskSpeed) {
        // An inline commit takes no virtual time, so the next one has to go to the journal's task.
        if self.disk_speed.replace(speed) != speed {
            for steps in &*self.journals.borrow() {
                steps.set_sync_time(HANG_CHECK);
            }
        }
    }

    /// Ends its pause, if it has one.
    pub fn resume(&self) {
        self.paused
            .take()
            .into_iter()
            .flatten()
            .for_each(Waker::wake);
    }

    /// Draws the time for which the next turn waits. `None` unless the process is late.
    pub(crate) fn draw_lateness(&self) -> Option<Duration> {
        let most = self.lateness.get();
        (!most.is_zero()).then(|| self.draw_up_to(most))
    }

    fn draw_up_to(&self, most: Duration) -> Duration {
        Duration::from_millis(self.random() % (most.as_millis() as u64 + 1))
    }

    /// Starts the task that stands for the thread of a journal.
    pub(crate) fn run_journal(&self, steps: JournalSteps) {
        self.journals.borrow_mut().push(steps.clone());
        tokio::spawn(async move {
            while let Some(pause) = steps.begin_pause() {
                let _ = timeout(pause, poll_fn(|context| steps.poll_woken(context))).await;
                steps.begin_step();
                steps.step(Self::await_disk().await);
            }
        });
    }

    /// Does all that the journals have to do, at once.
    pub(crate) fn complete_writes(&self) {
        for steps in &*self.journals.borrow() {
            while steps.begin_pause() == Some(Duration::ZERO) {
                steps.step(Duration::ZERO);
            }
        }
    }
}

/// Runs `work`, apart from the times in which the current process is paused. It stops for good once
/// that has died, or it would pass on errors of its disk that no real process lives to see.
pub async fn pausable<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        if let Some(process) = Process::current() {
            if let Some(waiting) = &mut *process.paused.borrow_mut() {
                waiting.push(context.waker().clone());
                return Poll::Pending;
            } else if process.is_dead() {
                return Poll::Pending;
            }
        }
        work.as_mut().poll(context)
    })
    .await
}
