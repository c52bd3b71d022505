//! One script on every protocol, and a test that it reveals a broken one.

use bytes::Bytes;
use quorate_core::{
    Batch, ByteBudget, Input, Instant, NodeId, Outbox, PersistedState, ReplicatedLog, RestoreError,
    forward_log,
};
use quorate_sim::differential::Trial;
use quorate_sim::protocols::{PRIMARY_BACKUP, PaxosProtocol, RaftProtocol};
use quorate_sim::{Claim, Cluster, Member, Options, Protocol, Remembered, Rules};

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn every_log_ends_in_the_state_that_the_oracle_knows() {
    for seed in 0..12 {
        let mut trial = Trial::new(seed, &Options::default());
        trial.run(&RaftProtocol);
        trial.run(&PaxosProtocol);
        trial.run(&PRIMARY_BACKUP);
        if let Err(why) = trial.verdict() {
            panic!("seed {seed}: {why}");
        }
        let states: Vec<_> = trial.reports().map(|(_, report)| report.state).collect();
        assert_eq!(states[0], states[1], "seed {seed}");
        assert_eq!(states[0], states[2], "seed {seed}");
    }
}

/// A log with a bug that no invariant notices: it alters some commands before it appends them, equally on all members.
struct Altering<L: ReplicatedLog> {
    log: L,
    outbox: Outbox<L>,
}

/// Flips one bit in the operand of a change.
fn altered(batch: &Batch) -> Batch {
    let mut command = batch.command(0).to_vec();
    command[24] ^= 1;
    Batch::one(batch.label(), Bytes::from(command))
}

impl<L: ReplicatedLog> ReplicatedLog for Altering<L> {
    type Config = L::Config;
    type Message = L::Message;
    type Record = L::Record;
    const ELECTS: bool = L::ELECTS;
    const CAN_BE_REPAIRED: bool = L::CAN_BE_REPAIRED;

    fn within(config: L::Config, budget: &ByteBudget) -> L::Config {
        L::within(config, budget)
    }

    fn restore(
        config: L::Config,
        now: Instant,
        memory: PersistedState<'_, L::Record>,
    ) -> Result<Self, RestoreError> {
        Ok(Self {
            log: L::restore(config, now, memory)?,
            outbox: Outbox::new(),
        })
    }

    fn step(&mut self, now: Instant, input: Input<L::Message>, out: &mut Outbox<Self>) {
        let input = match input {
            Input::Propose { ticket, batch }
                if batch.len() == 1 && batch.label().sequence % 7 == 0 =>
            {
                let batch = altered(&batch);
                Input::Propose { ticket, batch }
            }
            input => input,
        };
        self.log.step(now, input, &mut self.outbox);
        self.outbox.drain().for_each(|output| out.push(output));
    }

    forward_log!(log);
}

struct AlteringProtocol<P>(P);

impl<P: Protocol> Protocol for AlteringProtocol<P> {
    type Log = Altering<P::Log>;
    type Notes = ();

    fn name(&self) -> &'static str {
        "altering"
    }

    fn config(&self, member: &Member) -> <P::Log as ReplicatedLog>::Config {
        self.0.config(member)
    }

    fn rules(&self, cluster: &Cluster) -> Rules {
        self.0.rules(cluster)
    }

    fn remembered(&self, record: &<P::Log as ReplicatedLog>::Record) -> Vec<Remembered> {
        self.0.remembered(record)
    }

    fn claims(
        &self,
        from: NodeId,
        to: NodeId,
        message: &<P::Log as ReplicatedLog>::Message,
    ) -> Vec<Claim> {
        self.0.claims(from, to, message)
    }

    fn is_appointed(&self) -> bool {
        self.0.is_appointed()
    }

    fn describe(&self, message: &<P::Log as ReplicatedLog>::Message) -> String {
        self.0.describe(message)
    }
}

/// The oracle does not know protocols, so one is enough.
#[test]
fn a_bug_that_no_invariant_sees_is_seen_by_the_oracle() {
    let mut found = 0;
    for seed in 0..6 {
        let mut trial = Trial::new(seed, &Options::default());
        trial.run(&AlteringProtocol(RaftProtocol));
        found += u32::from(trial.verdict().is_err());
    }
    assert!(found > 0, "nobody noticed");
}
