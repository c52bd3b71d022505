//! A typed machine whose members get a new program one by one, under faults. It has a new field, a
//! new command and another encoding.

use std::cell::Cell;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, Encoding, EncodingError, MalformedSnapshot, RequestError, Rng, SnapshotSource,
    StateMachine, TypedStateMachine, decode_command,
};
use quorate_sim::linearizability::Operation;
use quorate_sim::protocols::RaftProtocol;
use quorate_sim::{Campaign, Options, Workload};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
struct First(u64);

#[derive(Serialize, Deserialize)]
enum FirstCommand {
    Mix(u64),
}

impl TypedStateMachine for First {
    type Command = FirstCommand;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, FirstCommand::Mix(number): FirstCommand) -> u64 {
        self.0 = self.0.rotate_left(7) ^ number;
        self.0
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Second {
    hash: u64,
    /// Number of commands since the switch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Command {
    Mix(u64),
    Set(u64),
}

impl TypedStateMachine for Second {
    type Command = Command;
    type Reply = u64;

    const VERSION: u16 = 2;
    const ENCODING: Encoding = Encoding::Cbor;

    fn apply(&mut self, _: ApplyContext, command: Command) -> u64 {
        assert!(Self::version_of(&command) <= self.version_in_force());
        self.count = self.count.map(|count| count + 1);
        self.hash = match command {
            Command::Mix(number) => self.hash.rotate_left(7) ^ number,
            Command::Set(number) => number,
        };
        self.hash
    }

    fn version_in_force(&self) -> u16 {
        1 + u16::from(self.count.is_some())
    }

    fn on_switch(&mut self, _: ApplyContext, _: u16) {
        self.count = Some(0);
    }

    fn version_of(command: &Command) -> u16 {
        1 + u16::from(matches!(command, Command::Set(_)))
    }

    fn downgrade(&self) -> Result<Vec<u8>, EncodingError> {
        Self::ENCODING.encode(&First(self.hash))
    }

    fn upgrade(_: u16, state: &[u8]) -> Result<Self, MalformedSnapshot> {
        let First(hash) = decode_command(state).ok_or(MalformedSnapshot("not version 1"))?;
        Ok(Self { hash, count: None })
    }
}

thread_local! {
    /// Program of the member whose turn it is.
    static PROGRAM: Cell<u16> = const { Cell::new(0) };
}

enum Program {
    First(First),
    Second(Second),
}

macro_rules! either {
    ($program:expr, $machine:ident => $call:expr) => {
        match $program {
            Program::First($machine) => $call,
            Program::Second($machine) => $call,
        }
    };
}

impl StateMachine for Program {
    type Reply = u64;
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> u64 {
        either!(self, it => StateMachine::apply(it, at, command))
    }

    fn check_command(&self, command: &[u8]) -> Result<(), RequestError> {
        either!(self, it => it.check_command(command))
    }

    fn command_version(&self) -> u16 {
        either!(self, it => it.command_version())
    }

    fn version_in_use(&self) -> u16 {
        either!(self, it => it.version_in_use())
    }

    fn switch_in(&self, command: &[u8]) -> Option<u16> {
        either!(self, it => it.switch_in(command))
    }

    fn apply_switch(&mut self, at: ApplyContext, version: u16) {
        either!(self, it => it.apply_switch(at, version));
    }

    fn snapshot(&self) -> Option<Bytes> {
        either!(self, it => it.snapshot().next_chunk(usize::MAX))
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        match PROGRAM.get() {
            0 => First::restore(chunks).map(Self::First),
            _ => Second::restore(chunks).map(Self::Second),
        }
    }

    /// Equal for both programs until the switch, so that the simulator compares them.
    fn digest(&self) -> u64 {
        match self {
            Self::First(First(hash)) => *hash,
            Self::Second(Second { hash, count }) => hash ^ count.map_or(0, |count| !count),
        }
    }
}

struct Upgrade;

impl Workload for Upgrade {
    type Machine = Program;
    /// A command, or `None` to read.
    type Input = Option<(Encoding, Command)>;
    type Output = ();

    fn programs(&self) -> u16 {
        2
    }

    fn select(&self, program: u16) {
        PROGRAM.set(program);
    }

    fn machine(&self) -> Program {
        match PROGRAM.get() {
            0 => Program::First(First::default()),
            _ => Program::Second(Second::default()),
        }
    }

    fn draw(&self, rng: &mut Rng, number: u64) -> Self::Input {
        match rng.below(8) {
            0 => None,
            1 => Some((Encoding::Cbor, Command::Set(number))),
            2..=4 => Some((Encoding::Cbor, Command::Mix(number))),
            _ => Some((Encoding::Postcard, Command::Mix(number))),
        }
    }

    fn command(&self, input: &Self::Input) -> Option<Bytes> {
        let (encoding, command) = input.as_ref()?;
        Some(encoding.encode(command).expect("both can").into())
    }

    fn answer(&self, _: &Self::Input, _: u64) {}

    fn query(&self, _: &Program, _: &Self::Input) {}

    fn closing(&self, number: u64) -> Vec<Self::Input> {
        vec![Some((Encoding::Postcard, Command::Mix(number))), None]
    }

    /// The simulator itself compares the states at every log index.
    fn judge(&self, _: &[Operation<Self::Input, ()>]) -> Result<(), String> {
        Ok(())
    }
}

fn assert_members_agree(seeds: u64) -> quorate_sim::Summary {
    let campaign = Campaign {
        from: 0,
        seeds,
        jobs: 2,
        options: Options::default(),
        failures_max: 1,
    };
    let summary = campaign.run(&RaftProtocol, |_| Upgrade, |_| {});
    if let Some(failure) = summary.failures.first() {
        panic!("seed {}: {:?}", failure.seed, failure.violation);
    }
    summary
}

/// `QUORATE_UPGRADE_SEEDS` asks for a longer campaign.
#[test]
fn members_agree_while_they_are_upgraded_one_by_one() {
    let seeds = std::env::var("QUORATE_UPGRADE_SEEDS");
    assert_members_agree(seeds.map_or(2, |seeds| seeds.parse().expect("a number")));
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn a_hundred_upgrades_include_steps_back_and_refusals() {
    let summary = assert_members_agree(100);
    for mark in [
        "a member went back to the former program",
        "the version was switched",
        "an old program was refused",
    ] {
        assert!(summary.marks.get(mark) >= Some(&10), "{:?}", summary.marks);
    }
}
