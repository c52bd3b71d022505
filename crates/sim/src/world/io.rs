//! Clocks, journal and connections of an engine during one turn.
//!
//! Records go to the journal at once, and reads run at once. Everything else becomes an [`Output`],
//! which the world checks and carries out in order after the turn.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Committed, Epoch, Instant, Mark, NodeId, Position, ReadStamp, RequestError, SessionId, Ticket,
    Timestamp,
};
use quorate_engine::{Answer, Io, LogName, Outgoing, Pressure, SnapshotTask, Update};
use quorate_journal::{JournalRecord, StreamId};
use quorate_placement::Catalog;
use quorate_replica::{Clock, HostContact};

use super::cluster::is_keepers;
use super::host::CheckedRecord;
use super::index;
use super::journal::Process;
use super::process::Exit;
use super::programs::SWITCH;
use crate::Claim;
use crate::client::AnyWorkload;
use crate::disk::SimDisk;
use crate::machine::{AnyMachine, AnySnapshot, AppliedCommand, count_commands};

pub(super) enum Output {
    /// The log has committed entries in this epoch.
    Commit {
        run: Committed,
        epoch: Epoch,
        is_leader: bool,
    },
    Applied(Vec<AppliedCommand>),
    /// Slow commands have taken this long.
    Blocked(Duration),
    /// The log is about to write its first record of this generation, with this mark.
    Entered(u32, Mark),
    /// The log has written a record of this size.
    Persist {
        record: CheckedRecord,
        bytes: u64,
        rare: Option<&'static str>,
    },
    /// Its last record has this place in the journal.
    Placed(Mark),
    /// Its records were synced within the turn, up to this one.
    Synced(Mark),
    Reclaim(Mark),
    JournalFailed(Exit),
    Send {
        to: NodeId,
        is_bulk: bool,
        bytes: Bytes,
        about: About,
    },
    Reply {
        request: usize,
        position: Position,
        output: usize,
        by: Answering,
    },
    Read {
        request: usize,
        stamp: ReadStamp,
        output: usize,
        by: Answering,
    },
    Opened {
        request: usize,
        session: SessionId,
    },
    Failed {
        request: usize,
        failure: RequestError,
    },
    /// The request of a keeper has ended, with the catalog if it has read that.
    ForKeeper(Ticket, Result<Option<Arc<Catalog>>, RequestError>),
    Snapshot(Box<SnapshotTask<AnySnapshot>>),
    Update(Update),
    /// Applying a command has panicked.
    Panicked(String),
    /// The log has to shrink, because the host holds too much memory.
    Shrinks,
    /// A concern that the turn has left out had work.
    SkippedWork(String),
}

/// Meaning of a message for the checks.
#[derive(Default)]
pub(super) struct About {
    pub(super) claims: Vec<Claim>,
    pub(super) rare: Option<&'static str>,
    /// `true` if it forwards the order of an operator.
    pub(super) is_order: bool,
    pub(super) asks_for_read_index: bool,
    /// Set if the trace is readable.
    pub(super) text: Option<String>,
}

/// State of a replica at the moment at which it answers a client.
#[derive(Clone, Copy, Default)]
pub(super) struct Answering {
    pub(super) applied: Position,
    pub(super) differs_since: Option<Position>,
    pub(super) is_rewritten: bool,
    pub(super) has_leader: bool,
    pub(super) next_expiry: Option<Timestamp>,
}

/// Memory of the host, apart from that of this replica.
#[derive(Clone, Copy)]
pub(super) struct Memory {
    /// Size of the messages that wait for this log, and of all that the other logs hold, in bytes.
    pub(super) queued: u64,
    pub(super) others: u64,
    pub(super) logs: u64,
    pub(super) budget: u64,
}

#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct TurnIo<'a> {
    pub(super) clock: Clock,
    pub(super) disk: &'a SimDisk,
    pub(super) process: &'a mut Process,
    /// Set if the journal is shared.
    pub(super) stream: Option<(&'a LogName, StreamId)>,
    /// Longest duration of a sync at the moment. `None` if the journal's thread does all of them.
    pub(super) sync_time: Option<Duration>,
    pub(super) memory: Memory,
    /// `false` if other logs of the host have open commands.
    pub(super) is_alone: bool,
    /// `true` if the concerns that the turn leaves out are run afterwards, to see that they have no work.
    pub(super) checks_concerns: bool,
    /// Members whose disks have got another id, one bit each.
    pub(super) replaced: u64,
    pub(super) workload: &'a mut dyn AnyWorkload,
    pub(super) outputs: &'a mut Vec<Output>,
    pub(super) is_readable: bool,
    /// Facts about the effect that the engine performs next.
    pub(super) about: About,
    pub(super) answering: Answering,
    /// `true` once the engine has applied commands in this turn.
    pub(super) has_applied: bool,
    /// `false` while a slow state machine lets commands wait.
    pub(super) applies: bool,
    /// Time that applying one command takes.
    pub(super) command_time: Duration,
    /// Stands for the file that lets each start wait for a confirmation.
    pub(super) needs_confirmation: &'a mut bool,
}

impl TurnIo<'_> {
    /// Passes on the commands that were applied since the last call.
    pub(super) fn take_applied(&mut self, machine: &AnyMachine) {
        let commands = machine.take_applied();
        if !commands.is_empty() {
            self.outputs.push(Output::Applied(commands));
        }
    }

    pub(super) fn answer(&mut self, ticket: Ticket, answer: Answer<'_, AnyMachine>) {
        let (request, by) = (ticket.0 as usize, self.answering);
        self.outputs.push(match answer {
            // The operator does not wait for a switch.
            _ if ticket == SWITCH => return,
            Answer::Read { state, .. } if is_keepers(ticket) => Output::ForKeeper(
                ticket,
                Ok(Some(Arc::new(state.downcast::<Catalog>().clone()))),
            ),
            Answer::Failed(failure) if is_keepers(ticket) => {
                Output::ForKeeper(ticket, Err(failure))
            }
            _ if is_keepers(ticket) => Output::ForKeeper(ticket, Ok(None)),
            Answer::Applied { position, reply } => {
                let output = self.workload.answer(request, reply);
                Output::Reply {
                    request,
                    position,
                    output,
                    by,
                }
            }
            Answer::Read { state, stamp, .. } => {
                state.assert_present();
                let output = self.workload.query(request, state);
                Output::Read {
                    request,
                    stamp,
                    output,
                    by,
                }
            }
            Answer::Opened(session) => Output::Opened { request, session },
            Answer::Failed(failure) | Answer::Unstorable(failure) => {
                Output::Failed { request, failure }
            }
            // No client here closes its session.
            _ => return,
        });
    }
}

impl Io for TurnIo<'_> {
    fn clock(&self) -> Clock {
        self.clock
    }

    fn append(&mut self, records: &mut Vec<JournalRecord>) {
        for record in records.drain(..) {
            let place = self.process.append(self.stream, record);
            self.outputs.push(Output::Placed(place));
        }
    }

    fn record_doubt(&mut self) -> std::io::Result<()> {
        *self.needs_confirmation = true;
        Ok(())
    }

    fn sync_inline(&mut self, records: &mut Vec<JournalRecord>, limit: Duration) -> Option<Mark> {
        let last = records.last()?.mark;
        if self.sync_time? > limit || !self.is_alone || !self.process.is_idle() {
            return None;
        }
        self.append(records);
        let synced = self.process.write().and_then(|()| self.process.sync());
        let exit = synced.err().or_else(|| {
            self.disk
                .is_dead()
                .then(|| Exit::Disk("the machine lost power".to_owned()))
        });
        if let Some(exit) = exit {
            // The world does nothing of what follows in this turn.
            self.outputs.push(Output::JournalFailed(exit));
            return None;
        }
        let stream = self.stream.map(|(_, stream)| stream);
        self.process.take_synced_if((stream, last)).then(|| {
            self.outputs.push(Output::Synced(last));
            last
        })
    }

    fn reclaim(&mut self, below: Mark) {
        self.process.reclaim(self.stream.map(|(_, id)| id), below);
        self.outputs.push(Output::Reclaim(below));
    }

    fn queued_bytes(&self) -> u64 {
        self.process.queued_bytes
    }

    fn spare_bytes(&self) -> Option<u64> {
        self.process.space.spare_bytes
    }

    fn has_reserve(&self) -> bool {
        self.process.space.has_reserve
    }

    fn send(&mut self, mut message: Outgoing<'_>) {
        message.info.met_former = self.replaced >> index(message.to) & 1 == 1;
        self.outputs.push(Output::Send {
            to: message.to,
            is_bulk: message.is_bulk,
            bytes: message.encode().to_bytes(),
            about: std::mem::take(&mut self.about),
        });
    }

    fn is_alone(&self) -> bool {
        self.is_alone
    }

    fn vouch(&mut self, now: Instant, peer: NodeId, interval: Duration) {
        self.process.heartbeats.vouch(now, peer, interval);
    }

    fn contact(&mut self, now: Instant, peer: NodeId) -> Option<HostContact> {
        self.process.heartbeats.contact(now, peer)
    }

    fn pressure(&mut self, held_bytes: u64) -> Pressure {
        let Memory {
            queued,
            others,
            logs,
            budget,
        } = self.memory;
        let own = held_bytes + queued;
        let pressure = Pressure::of(own, (own + others, logs), budget);
        self.outputs
            .extend(pressure.shrinks.map(|_| Output::Shrinks));
        pressure
    }

    fn apply(&mut self, _: Instant, _: bool, apply: &mut dyn FnMut()) {
        self.has_applied = true;
        if self.applies {
            let took = self.command_time * count_commands(apply);
            if !took.is_zero() {
                self.clock.now = self.clock.now + took;
                self.outputs.push(Output::Blocked(took));
            }
        }
    }

    fn on_update(&mut self, update: Update) {
        self.outputs.push(match update {
            // Before that, it only tells of a state that was loaded.
            Update::FailedCommand(command) if self.has_applied => {
                Output::Panicked(command.map_or_else(|| "a panic".to_owned(), |it| it.to_string()))
            }
            update => Output::Update(update),
        });
    }
}
