//! All that a switchable log has to know about each protocol.

use alloc::boxed::Box;
use core::time::Duration;

use quorate_core::{Configuration, Generation, Mark, Position, ReplicatedLog, SnapshotMeta};
use quorate_paxos::{Ballot, Paxos};
use quorate_primary_backup::{PrimaryBackup, Standing};
use quorate_raft::{Raft, Term};
use quorate_replication::{Frame, LinkedConfig};

use crate::{OfProtocol, SwitchableConfig, SwitchableMessage, SwitchableRecord, Tagged};

/// Place at which a member enters a generation.
pub(crate) struct Entrance<'a> {
    pub(crate) generation: &'a Generation,
    /// Its first snapshot of that generation.
    pub(crate) snapshot: SnapshotMeta,
    /// Last configuration in the snapshot.
    pub(crate) configured: Option<(Position, Configuration)>,
    /// Mark of its first record.
    pub(crate) mark: Mark,
    /// `true` if it is to be the first leader.
    pub(crate) leads: bool,
}

/// Protocol that a generation can have.
pub(crate) trait Switchable: ReplicatedLog<Config: Clone> {
    fn config(all: &SwitchableConfig) -> &LinkedConfig<Self::Config>;

    fn tag_message(generation: u32, frame: Frame<Self::Message>) -> SwitchableMessage;

    fn tag_record(generation: u32, record: Self::Record) -> SwitchableRecord;

    /// Returns the frame in a message of this protocol and `generation`.
    fn own_message(generation: u32, message: SwitchableMessage) -> Option<Frame<Self::Message>>;

    /// Returns the content of a record of this protocol and `generation`.
    fn own_record(generation: u32, record: SwitchableRecord) -> Option<Self::Record>;

    /// Returns the record of an empty log behind the snapshot. It needs no earlier record.
    fn entrance_record(entrance: Entrance<'_>) -> Self::Record;

    /// Returns the longest time after its start until a member seeks the lead.
    fn longest_wait(config: &Self::Config) -> Duration;
}

/// Implements the methods of [`Switchable`] that differ only in these names.
macro_rules! named {
    ($variant:ident, $field:ident) => {
        fn config(all: &SwitchableConfig) -> &LinkedConfig<Self::Config> {
            &all.$field
        }

        fn tag_message(generation: u32, frame: Frame<Self::Message>) -> SwitchableMessage {
            let value = Box::new(OfProtocol::$variant(frame));
            Tagged { generation, value }
        }

        fn tag_record(generation: u32, record: Self::Record) -> SwitchableRecord {
            let value = Box::new(OfProtocol::$variant(record));
            Tagged { generation, value }
        }

        fn own_message(
            generation: u32,
            message: SwitchableMessage,
        ) -> Option<Frame<Self::Message>> {
            match *message.value {
                OfProtocol::$variant(frame) if message.generation == generation => Some(frame),
                _ => None,
            }
        }

        fn own_record(generation: u32, record: SwitchableRecord) -> Option<Self::Record> {
            match *record.value {
                OfProtocol::$variant(own) if record.generation == generation => Some(own),
                _ => None,
            }
        }
    };
}

impl Switchable for Raft {
    named!(Raft, raft);

    fn entrance_record(entrance: Entrance<'_>) -> Self::Record {
        quorate_raft::Record::Installed {
            term: Term(entrance.snapshot.epoch.round),
            voted_for: None,
            base: entrance.snapshot.into(),
            configured: entrance.configured.map(Into::into),
        }
    }

    fn longest_wait(config: &Self::Config) -> Duration {
        2 * config.election_timeout
    }
}

impl Switchable for Paxos {
    named!(Paxos, paxos);

    fn entrance_record(entrance: Entrance<'_>) -> Self::Record {
        // With this promise, all ballots of the generation lie above earlier epochs.
        let first = entrance.generation.epoch;
        let ballot = Ballot {
            round: first.round,
            node: first.node,
        };
        // The very first record of a journal cannot repeat a promise, and needs no base.
        if entrance.mark == Mark(1) {
            return quorate_paxos::Record::Promise {
                ballot,
                chosen: Position::ZERO,
            };
        }
        quorate_paxos::Record::Checkpoint {
            promised: ballot,
            base: entrance.snapshot.position,
        }
    }

    fn longest_wait(config: &Self::Config) -> Duration {
        2 * config.election_timeout
    }
}

impl Switchable for PrimaryBackup {
    named!(PrimaryBackup, primary_backup);

    fn entrance_record(entrance: Entrance<'_>) -> Self::Record {
        quorate_primary_backup::Record::Installed {
            standing: Standing {
                epoch: entrance.snapshot.epoch,
                appointed: entrance.leads,
            },
            base: entrance.snapshot.into(),
            configured: entrance.configured.map(Into::into),
        }
    }

    fn longest_wait(_: &Self::Config) -> Duration {
        Duration::ZERO
    }
}
