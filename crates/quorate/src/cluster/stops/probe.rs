//! A state machine that runs no code of the program, and only finds commands.
//!
//! A replica that has it still knows the members of its log, and which commands are repeats.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{ApplyContext, MalformedSnapshot, Position, StateMachine};

use super::SkippedCommand;
use crate::cluster::factory::{Constructors, Factory};
use crate::cluster::machine::Chunks;

/// Indexes of the commands to find, each with the reason for which it stops the log.
pub(super) type Wanted = BTreeMap<Position, String>;

#[derive(Default)]
pub(super) struct Probe {
    wanted: Arc<Wanted>,
    /// Index of the first wanted command with these bytes.
    first: BTreeMap<Bytes, Position>,
    /// The wanted commands, and the later ones with the same bytes.
    pub(super) found: Vec<SkippedCommand>,
}

impl Probe {
    pub(super) fn factory(wanted: Wanted) -> Factory {
        let wanted = Arc::new(wanted);
        let empty = move |_: &_| Self {
            wanted: Arc::clone(&wanted),
            ..Self::default()
        };
        Constructors::in_memory(empty, false).factory(String::new(), PathBuf::new(), &[])
    }
}

impl StateMachine for Probe {
    type Reply = ();
    type Snapshot = Option<Bytes>;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) {
        let equal = self.first.get_key_value(command);
        let reason = match (self.wanted.get(&at.position), equal) {
            (Some(reason), _) => reason.clone(),
            (None, Some((_, first))) => format!("it equals the command at index {first}"),
            (None, None) => return,
        };
        let command = equal.map_or_else(
            || Bytes::copy_from_slice(command),
            |(bytes, _)| bytes.clone(),
        );
        self.first.entry(command.clone()).or_insert(at.position);
        self.found.push(SkippedCommand {
            position: at.position,
            time: at.time,
            command,
            reason,
        });
    }

    /// Accepts the snapshots of all versions.
    fn command_version(&self) -> u16 {
        u16::MAX
    }

    fn snapshot(&self) -> Option<Bytes> {
        None
    }

    fn restore(chunks: Chunks<'_>) -> Result<Self, MalformedSnapshot> {
        chunks.for_each(drop);
        Ok(Self::default())
    }

    fn on_replace(&mut self, former: &mut Self) {
        self.wanted = Arc::clone(&former.wanted);
    }

    fn digest(&self) -> u64 {
        0
    }

    fn digest_version(&self) -> Option<u16> {
        None
    }
}
