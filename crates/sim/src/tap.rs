//! Wrapper that records the commits of a log, and changes nothing.

use std::cell::RefCell;
use std::collections::VecDeque;

use quorate_core::{
    ByteBudget, Committed, Configuration, Decoder, Envelope, Founders, Generation, Input, Instant,
    Mark, NodeId, Outbox, Output, PersistedState, Position, ReplicatedLog, RestoreError,
    RunningGeneration, SenderInfo, SnapshotMeta, SurvivingLog, forward_log,
};

/// A log with its new commits. Each commit has the number of records written before it.
pub(crate) struct TappedLog<L: ReplicatedLog> {
    log: L,
    outbox: Outbox<L>,
    commits: RefCell<VecDeque<(u64, Committed)>>,
    written: u64,
}

impl<L: ReplicatedLog> TappedLog<L> {
    pub(crate) const fn log(&self) -> &L {
        &self.log
    }

    /// Returns the next commit made after at most `written` records.
    pub(crate) fn take_commit(&self, written: u64) -> Option<Committed> {
        let mut commits = self.commits.borrow_mut();
        commits.front().filter(|(before, _)| *before <= written)?;
        commits.pop_front().map(|(_, run)| run)
    }
}

impl<L: ReplicatedLog> ReplicatedLog for TappedLog<L> {
    type Config = L::Config;
    type Message = L::Message;
    type Record = L::Record;
    const ELECTS: bool = L::ELECTS;
    const CAN_BE_REPAIRED: bool = L::CAN_BE_REPAIRED;

    fn within(config: L::Config, budget: &ByteBudget) -> L::Config {
        L::within(config, budget)
    }

    fn founders(config: &mut L::Config, new: Option<&Founders>) -> Option<(NodeId, Founders)> {
        L::founders(config, new)
    }

    fn restore(
        config: L::Config,
        now: Instant,
        memory: PersistedState<'_, L::Record>,
    ) -> Result<Self, RestoreError> {
        Ok(Self {
            log: L::restore(config, now, memory)?,
            outbox: Outbox::new(),
            commits: RefCell::default(),
            written: 0,
        })
    }

    fn surviving(
        config: &L::Config,
        records: &mut dyn Iterator<Item = (Mark, L::Record)>,
    ) -> Option<SurvivingLog> {
        L::surviving(config, records)
    }

    fn take_back(&mut self, now: Instant, log: SurvivingLog, out: &mut Outbox<Self>) -> bool {
        let follows = self.log.take_back(now, log, &mut self.outbox);
        self.pass_on(out);
        follows
    }

    fn step(&mut self, now: Instant, input: Input<L::Message>, out: &mut Outbox<Self>) {
        self.log.step(now, input, &mut self.outbox);
        self.pass_on(out);
    }

    fn elects(&self) -> bool {
        self.log.elects()
    }

    fn message_decoder<E: Envelope>(
        config: &L::Config,
    ) -> Decoder<(E::Of<L::Message>, SenderInfo)> {
        L::message_decoder::<E>(config)
    }

    fn record_decoder(config: &L::Config) -> Decoder<L::Record> {
        L::record_decoder(config)
    }

    fn set_generation(config: &mut L::Config, generation: &Generation) {
        L::set_generation(config, generation);
    }

    fn generation(&self) -> Option<RunningGeneration> {
        self.log.generation()
    }

    fn retire(&mut self) {
        self.log.retire();
    }

    fn begin_generation(
        &mut self,
        now: Instant,
        next: &Generation,
        snapshot: SnapshotMeta,
        configured: Option<(Position, Configuration)>,
    ) -> Result<(), RestoreError> {
        self.log.begin_generation(now, next, snapshot, configured)
    }

    forward_log!(log);
}

impl<L: ReplicatedLog> TappedLog<L> {
    fn pass_on(&mut self, out: &mut Outbox<Self>) {
        for output in self.outbox.drain() {
            match &output {
                Output::Commit(run) => {
                    let commit = (self.written, run.clone());
                    self.commits.get_mut().push_back(commit);
                }
                Output::Persist { .. } => self.written += 1,
                _ => {}
            }
            out.push(output);
        }
    }
}
