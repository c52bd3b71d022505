//! A computer, with the disk and the sockets that outlive its processes.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::future::pending;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use quorate_core::Rng;
use quorate_journal::MemDisk;
use quorate_node::runtime::files::remove_directory;
use quorate_node::runtime::headroom::STATE;
use quorate_node::runtime::simulated::{DiskSpeed, Process, Record, name};
use quorate_transport::OpenSockets;
use tokio::sync::{Notify, mpsc};
use turmoil::Sim;

use super::Simulation;
use super::program::{Exit, Job, Program, Run};
use crate::Cluster;

/// Wall time at the beginning, since 1970.
const EPOCH: Duration = Duration::from_hours(500_000);
/// Largest difference between two wall clocks.
const SKEW: Duration = Duration::from_millis(200);
/// Time between the failure of a program and its next start.
const RESTART_AFTER: Duration = Duration::from_secs(1);
/// Small, so that a short simulation fills and frees segments of the shared journal.
const SEGMENT_BYTES: u64 = 128 << 10;

pub(super) struct Machine {
    id: u64,
    seeds: Vec<u64>,
    pub(super) program: Program,
    pub(super) run: Option<Rc<Run>>,
    pub(super) is_removed: bool,
    restart_at: Option<Duration>,
    /// Number of its power losses.
    boot: u64,
    /// Fingerprint of its program.
    pub(super) fingerprint: u64,
    dir: PathBuf,
    disk: MemDisk,
    segment_bytes: Option<u64>,
    usual_disk_time: Duration,
    epoch: Duration,
    next: Rc<Next>,
    rng: Rng,
    record: Rc<Record>,
}

/// Work for the next runtime of a machine.
#[derive(Default)]
struct Next {
    closes: Cell<OpenSockets>,
    runs: Cell<Option<Job>>,
}

impl Machine {
    pub(super) fn new(world: &mut Simulation, id: u64, seeds: Vec<u64>, program: Program) -> Self {
        let next = Rc::<Next>::default();
        let theirs = Rc::clone(&next);
        world.network.host(name(id), move || {
            let next = Rc::clone(&theirs);
            async move {
                next.closes.take();
                if let Some(main) = next.runs.take() {
                    main.await;
                }
                // Without a process, the machine refuses connections.
                pending().await
            }
        });
        let mut rng = world.rng.fork();
        Self {
            id,
            seeds,
            program,
            run: None,
            is_removed: false,
            restart_at: None,
            boot: 0,
            fingerprint: 0,
            dir: world.dir.join(name(id)),
            disk: MemDisk::new(),
            segment_bytes: (!world.record.has_usual_sizes.get()).then_some(SEGMENT_BYTES),
            usual_disk_time: Duration::from_millis([0, 1, 5][rng.below(3) as usize]),
            epoch: rng.duration(EPOCH, EPOCH + SKEW),
            next,
            rng,
            record: Rc::clone(&world.record),
        }
    }

    /// Starts a process. None may run.
    pub(super) fn start(&mut self, network: &mut Sim<'_>) {
        self.record.note(&format!("{} starts", name(self.id)));
        let process = Process {
            id: self.id,
            boot: self.id << 32 | self.boot,
            program: self.fingerprint,
            dir: self.dir.clone(),
            disk: self.disk.clone(),
            segment_bytes: self.segment_bytes,
            disk_speed: DiskSpeed::UpTo(self.usual_disk_time).into(),
            lateness: Cell::default(),
            paused: RefCell::default(),
            epoch: Cell::new(self.epoch),
            rng: self.rng.fork().into(),
            record: Rc::clone(&self.record),
            journals: RefCell::default(),
            last_call: Cell::default(),
            has_aborted: Cell::default(),
        };
        let (jobs, queued) = mpsc::channel(1);
        let run = Rc::new(Run {
            process: Rc::new(process),
            seeds: self.seeds.clone(),
            cluster: RefCell::default(),
            stop: Notify::new(),
            exit: Cell::default(),
            jobs,
        });
        self.run = Some(Rc::clone(&run));
        self.restart_at = None;
        self.next
            .runs
            .set(Some(Box::pin(run.main(self.program.clone(), queued))));
        network.bounce(name(self.id));
    }

    /// Ends the process at once, if there is one. Its connections are closed.
    pub(super) fn kill(&mut self, network: &mut Sim<'_>) {
        self.restart_at = None;
        let Some(run) = self.run.take() else {
            return;
        };
        self.next.runs.take();
        let sockets = self.next.closes.take().collect(|| {
            run.process.end(|| {
                network.crash(name(self.id));
                run.cluster.take();
            });
        });
        self.next.closes.set(sockets);
        // A handle that the test has kept stays with the frozen disk.
        self.disk = self.disk.fork();
        network.bounce(name(self.id));
    }

    /// Does the same, but the machine is silent until its next start, and loses unsynced writes.
    pub(super) fn lose_power(&mut self, network: &mut Sim<'_>) {
        let was_running = self.run.is_some();
        self.kill(network);
        if was_running {
            halve_files(&self.dir.join(STATE));
        }
        network.crash(name(self.id));
        self.boot += 1;
        let quarters = self.rng.below(4);
        self.disk.power_loss(|| self.rng.below(4) < quarters);
    }

    pub(super) fn wipe(&mut self, network: &mut Sim<'_>) {
        self.lose_power(network);
        self.disk = MemDisk::new();
        remove_directory(&self.dir).expect("the simulation has made it");
    }

    pub(super) fn set_free_space(&mut self, bytes: Option<u64>) {
        self.limit_disk(bytes);
        // The reserve of a full disk is a part of a segment.
        self.segment_bytes = None;
    }

    /// Does the same, and keeps the small segments, which a short run can fill.
    pub(super) fn limit_disk(&self, free_bytes: Option<u64>) {
        let used = self.disk.used_by(|_| true);
        self.disk
            .set_capacity(free_bytes.map(|free| used.saturating_add(free)));
    }

    pub(super) fn pause(&self) {
        if let Some(run) = &self.run {
            run.process.paused.borrow_mut().get_or_insert_default();
        }
    }

    pub(super) fn resume(&self) {
        if let Some(run) = &self.run {
            run.process.resume();
        }
    }

    /// Sets the speed of the disk until the process ends. `None` is the usual one.
    pub(super) fn set_disk_speed(&self, speed: Option<DiskSpeed>) {
        if let Some(run) = &self.run {
            let usual = DiskSpeed::UpTo(self.usual_disk_time);
            run.process.set_disk_speed(speed.unwrap_or(usual));
        }
    }

    /// Sets the longest wait for a processor until the process ends.
    pub(super) fn set_lateness(&self, most: Duration) {
        if let Some(run) = &self.run {
            run.process.lateness.set(most);
        }
    }

    /// Ends a process that is done, and starts one that has failed again.
    pub(super) fn supervise(&mut self, network: &mut Sim<'_>) {
        let now = network.elapsed();
        if let Some(exit) = self.run.as_deref().and_then(Run::exit) {
            self.kill(network);
            self.is_removed = exit == Exit::Removed;
            self.restart_at = (exit == Exit::Failed).then_some(now + RESTART_AFTER);
        } else if self.restart_at.is_some_and(|at| at <= now) {
            self.start(network);
        }
    }

    pub(super) fn cluster(&self) -> Option<Cluster> {
        self.run.as_ref()?.cluster.borrow().clone()
    }

    /// Gives the process a job, or drops that.
    pub(super) fn spawn(&self, job: Job) {
        if let Some(run) = &self.run {
            let _ = run.jobs.try_send(job);
        }
    }
}

/// Cuts off half of each file of the machines on disk, which sync nothing while they run.
#[allow(clippy::disallowed_methods, reason = "those files are real")]
fn halve_files(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match (
            File::options().write(true).open(entry.path()),
            entry.metadata(),
        ) {
            (Ok(file), Ok(metadata)) => drop(file.set_len(metadata.len() / 2)),
            _ => halve_files(&entry.path()),
        }
    }
}
