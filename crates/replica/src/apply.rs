//! Applies committed commands, each once and in log order.

use quorate_core::{
    ApplyContext, Batch, BatchKind, CommandId, Committed, Generation, Halted, ReplicatedLog,
    StateMachine, Ticket,
};

use super::Replica;
use super::event::{Effect, Effects};
use super::write::origins::Admission;

/// Number of commands that the state machine [sees](StateMachine::prefetch) before it applies them.
const PREFETCHED: u64 = 16;

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Applies committed entries, up to about `bytes_max` bytes of commands. Returns `true` if there are more.
    pub fn apply(&mut self, bytes_max: u64, out: &mut Effects<L, S>) -> bool {
        if self.replay_entries(bytes_max, out) {
            return true;
        }
        self.requeue(bytes_max);
        let mut bytes = 0;
        while bytes < bytes_max && self.condition.may_apply() {
            let Some((run, weight)) = self.backlog.next(bytes_max) else {
                break;
            };
            // Entries that were queued while a snapshot was loaded may lie behind its seal.
            if self.state.bookkeeping.is_sealed && Generation::begun_by(&run.batch).is_none() {
                self.writes.on_applied(&run.batch);
                continue;
            }
            bytes += weight;
            self.apply_checked(&run, out);
            self.writes.on_applied(&run.batch);
            let state_bytes = self.state.machine.snapshot_bytes();
            self.snapshots.on_applied(run, weight, state_bytes);
        }
        if self.condition.is_halted() {
            return false;
        }
        self.answer_reads(out);
        self.store_generation_boundary();
        self.take_snapshot(out);
        self.condition.may_apply()
            && (!self.backlog.runs.is_empty() || self.condition.is_rebuilding())
    }

    fn answer_reads(&mut self, out: &mut Effects<L, S>) {
        // Behind a seal, the next generation may have committed what no old leader knows of.
        let is_open = !self.state.bookkeeping.is_sealed;
        let Some(applied) = self.applied_for_reads().filter(|_| is_open) else {
            return;
        };
        let state = &self.state;
        self.reads.repeat_outdated(applied, || state.wakeup().due());
        self.reads.ready(applied, |ticket, stamp| {
            out.push(Effect::Read { ticket, stamp });
        });
    }

    /// Lets [`Self::apply`] split batches that exceed its limit, for drivers that must not wait long for slow commands.
    pub const fn split_batches(&mut self) {
        self.backlog.splits = true;
    }

    /// Returns how many bytes are committed but not applied yet.
    pub const fn backlog_bytes(&self) -> u64 {
        self.backlog.bytes
    }

    /// Returns how many bytes [`Self::apply`] has before it, also of a snapshot with entries.
    pub fn unapplied_bytes(&self) -> u64 {
        self.backlog.bytes + self.installing.replay_bytes()
    }

    /// Returns the reason why the state machine cannot continue, or `None` if it can.
    ///
    /// With a reason, the driver must end the member once it has carried out the effects so far.
    pub fn halted(&self) -> Option<Halted> {
        self.condition.halted(|| self.state.machine.halted())
    }

    /// Does the same for a machine that has failed between two commands, for example in a query.
    pub fn halted_between_commands(&self) -> Option<Halted> {
        let reason = self.state.machine.halted()?;
        // That machine is about to be replaced.
        (!self.condition.is_loading()).then(|| Halted {
            position: self.state.applied.next(),
            reason: reason.into(),
            differs: false,
        })
    }

    pub(super) fn apply_run(&mut self, run: &Committed, out: &mut Effects<L, S>) {
        assert_eq!(
            run.first,
            self.state.applied.next(),
            "commits are gap-free and in order"
        );
        let CommandId {
            origin,
            life,
            sequence,
            time,
        } = run.batch.label();
        if time > self.state.bookkeeping.time {
            self.take_digest(time, run.batch.is_noop());
            let book = &mut self.state.bookkeeping;
            book.time = time;
            book.sessions.expire(time);
            self.panics.applying = Some((run.first, None));
            self.panics.is_advancing = true;
            self.state.machine.advance(time);
            self.panics.is_advancing = false;
            self.panics.applying = None;
        }
        let book = &mut self.state.bookkeeping;
        match run.batch.kind() {
            BatchKind::Noop => {
                if let Some(version) = run.batch.recorded_version() {
                    book.version = Some((run.first, version));
                }
                book.is_sealed = run.batch.is_seal();
                if run.batch.restarts_hashes() {
                    self.restart_reply_hash(run.first);
                }
            }
            BatchKind::Configuration => {
                let configuration = run.batch.configured();
                let configuration = configuration.expect("a configuration was checked when read");
                book.configured = Some((run.first, configuration));
                if let Some(next) = Generation::begun_by(&run.batch) {
                    book.generation = Some(next.into());
                    book.is_sealed = false;
                }
            }
            BatchKind::Commands | BatchKind::Session => {
                self.comparison.on_change(run.last());
                let end = sequence + run.batch.len();
                match book.origins.admit(origin, life, sequence, end) {
                    Admission::Fresh => self.apply_commands(run, |_| true, out),
                    Admission::Seen => book.skipped.insert(run.first, run.batch.len()),
                    Admission::Mixed => {
                        let mut origins = core::mem::take(&mut book.origins);
                        let fresh = |n| origins.admit(origin, life, n, n + 1) == Admission::Fresh;
                        self.apply_commands(run, fresh, out);
                        self.state.bookkeeping.origins = origins;
                    }
                }
            }
        }
        self.follow_type_of_machine(run.last());
        if self.state.bookkeeping.replies.is_some() {
            self.comparison.on_applied(run.last());
        }
        if !self.condition.is_halted() {
            (self.state.applied, self.state.epoch) = (run.last(), run.epoch);
        }
    }

    pub(super) fn apply_commands(
        &mut self,
        run: &Committed,
        mut fresh: impl FnMut(u64) -> bool,
        out: &mut Effects<L, S>,
    ) {
        self.note_hashes(&run.batch);
        let CommandId { origin, life, .. } = run.batch.label();
        let own = origin == self.config.id && life == self.config.life;
        let of_sessions = run.batch.kind() == BatchKind::Session;
        let mut at = ApplyContext {
            position: run.first,
            time: self.state.bookkeeping.time,
        };
        for (index, (sequence, command)) in (0..).zip(run.batch.commands()) {
            if index % PREFETCHED == 0 {
                self.prefetch(&run.batch, index);
            }
            if fresh(sequence) {
                let ticket = own.then(|| self.writes.settle(sequence)).flatten();
                self.panics.applying = Some((at.position, ticket));
                if of_sessions {
                    self.apply_call(at, command, ticket, out);
                } else {
                    self.apply_command(at, command, ticket, out);
                }
                if self.condition.is_halted() {
                    break;
                }
            } else {
                self.state.bookkeeping.skipped.insert(at.position, 1);
            }
            at.position = at.position.next();
        }
        self.panics.applying = None;
    }

    /// Shows the machine the commands of a batch from `first` on, up to [`PREFETCHED`].
    fn prefetch(&self, batch: &Batch, first: u64) {
        let count = (batch.len() - first).min(PREFETCHED);
        if count > 1 && batch.kind() == BatchKind::Commands {
            let mut commands = [&[][..]; PREFETCHED as usize];
            for (index, command) in (first..first + count).zip(&mut commands) {
                *command = batch.command(index);
            }
            self.state.machine.prefetch(&commands[..count as usize]);
        }
    }

    fn apply_command(
        &mut self,
        at: ApplyContext,
        command: &[u8],
        ticket: Option<Ticket>,
        out: &mut Effects<L, S>,
    ) {
        if let Some(version) = self.state.machine.switch_in(command) {
            return self.apply_switch(at, command, version, ticket, out);
        }
        let reply = self.state.apply(at, command, None, ticket.is_some());
        let at = at.position;
        if self.state.machine.halted().is_some() {
            self.condition.on_machine_halt(at);
            return;
        }
        if let Some((ticket, reply)) = ticket.zip(reply) {
            out.push(Effect::Reply { ticket, at, reply });
        }
    }
}
