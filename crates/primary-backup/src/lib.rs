//! Primary-backup replication without consensus, as a deterministic replicated log.
//!
//! [`PrimaryBackup`] is one member. It implements [`ReplicatedLog`]:
//! [`step`](quorate_core::ReplicatedLog::step) takes an input and returns the resulting messages, records and commits. It
//! never blocks or fails, and it has no clock, thread, socket or file.
//!
//! **There are no elections.** An operator appoints the primary. If the primary fails, there are no writes until the
//! operator promotes a backup. The possible loss depends on the [`WriteAck`] level and on the chosen
//! backup. [`PrimaryBackup::claim`] describes it in one sentence, and `docs/internals/primary-backup.md` in detail.
//!
//! # The protocol
//!
//! **Epochs.** An appointment is a round and a member. The first one is in the config. Each start of an appointed primary is
//! an [`Epoch`](quorate_core::Epoch) of its own ([`appoint`], [`Named`]), because a restarted primary does not know what it
//! had sent and not yet written. Epochs are totally ordered. A member rejects all messages of a lower epoch than the one it
//! has agreed to, on disk. So two members that are promoted by mistake, even in the same round, never both count on the same
//! backups.
//!
//! **Replication.** The primary appends proposals to its log and sends them at once ([`Append`]), while its own disk writes
//! them. An append contains the position and epoch of the entry before it ([`Point`]). A backup without that entry rejects
//! it and reports what it has ([`Missing`]). The primary then continues after the last common entry. If it has compacted the
//! needed entries, it offers a snapshot.
//!
//! **Commits.** The write level determines when an entry is committed: when it is in the primary's memory, on its disk, on a
//! quorum of disks including its own, or on all disks. The primary's own disk always counts, except with `none`. So a
//! restarted primary has all writes that it has acknowledged. Entries of an earlier epoch are committed only together with
//! one of the current epoch. A backup commits up to the primary's commit index, as far as it has compared its log with the
//! primary's.
//!
//! **Promotions.** After [`Input::Promote`], a member first asks the others for their last
//! entries ([`Message::Inquire`]), while a running primary accepts no writes. Then it asks them to agree to the new epoch
//! ([`Message::Fence`]), and starts to serve. The promotion is rejected if another member has more entries, or, with
//! `quorum`, if no quorum answers. A promotion by force asks nobody. [`Report::Promoted`](quorate_core::Report::Promoted)
//! contains the number of entries that are known to be missing.
//!
//! **Restarts.** With `quorum` and `all`, a restarted primary asks the voters to agree to its new
//! epoch. If one of them has more entries, that voter becomes the primary ([`Message::Handover`]).
//!
//! **Diverged states.** A backup or an old primary may have committed entries that the new primary does not have. It removes
//! them from its log and continues replication at once. But its state machine cannot undo them, so its state has *diverged*.
//! It receives no entries until a snapshot from beyond its last position has replaced it. The primary requests such a
//! snapshot ([`Output::Snapshot`]), and extends its log with no-ops up to there if
//! necessary. The loss is [reported](quorate_core::Report::Lost), with the number of entries if the log still shows where
//! the histories part.
//!
//! **Changes of members.** The last [configuration](quorate_core::Configuration) in the log is in force, committed or not,
//! and is removed together with its entry. A change of voters goes through a joint configuration (Raft, extended version,
//! section 6), and `quorum` and `all` then apply to both halves. Learners receive all entries and have no vote. A promotion
//! asks the voters of the configuration in force at the promoted member.
//!
//! **Leadership transfers.** After [`Input::Transfer`], the primary accepts no proposals,
//! waits until another member has its whole log, and asks that one to take over ([`Message::Handover`]). The promotion then
//! also needs the agreement of the old primary, so no write is lost at any level. A successor that comes too late hands
//! the appointment back. A primary that is removed by a change of
//! members transfers leadership automatically.
//!
//! **Reads.** With `quorum` and `all`, a round of heartbeats shows that a quorum still follows the primary. With `none` and
//! `one`, it would prove nothing, so the primary answers from its own state. A replaced primary that has not heard of the
//! new one may then return old data.
//!
//! # Invariants
//!
//! - No message of an epoch leaves before the epoch is on disk, and no message as primary before the appointment is.
//! - Entries with equal position and epoch are equal on all members.
//! - `matched` in a [`Holding`] never exceeds the entries on the sender's disk.
//! - A primary appends a configuration only after it has committed the previous one and an entry of its own epoch.
//! - Copies are counted with the configuration in force at that time.
//! - Committed entries are never removed without a report, and a diverged state receives no entries.
//! - Only a snapshot that belongs to the history of the current primary replaces anything.
//! - All memory is limited.
//! - Messages that no correct member can have sent are ignored and counted ([`PrimaryBackup::anomalies`]).
//!
//! # Source files
//!
//! | file | contents |
//! |---|---|
//! | `epoch.rs` | epochs, and positions with their epochs |
//! | `member.rs` | handling of inputs, check of epochs, sending of messages |
//! | `role.rs`, `transitions.rs` | the roles of a member, and the transitions between them |
//! | `promotion.rs` | promotions |
//! | `restart.rs` | restarts of a primary |
//! | `outdated.rs` | a primary that restarts on an older disk |
//! | `handover.rs` | leadership transfers |
//! | `membership.rs` | changes of members |
//! | `primary.rs`, `peer.rs` | the primary: proposals, commits, progress of each backup |
//! | `backup.rs` | the backup |
//! | `reads.rs` | reads |
//! | `restore.rs`, `record.rs` | journal and snapshots |
//! | `surviving.rs` | what a damaged journal still shows |
//! | `message.rs` | messages, with a diagram |
//!
//! The log, the configurations in it and other parts that are shared with Raft are in `quorate_core::parts`.
//!
//! # Example: three members in memory
//!
//! ```
//! use std::collections::VecDeque;
//!
//! use quorate_primary_backup::{
//!     Batch, CommandId, Input, Instant, Mark, NodeId, Outbox, Output, PersistedState,
//!     PrimaryBackup, PrimaryBackupConfig, ReplicatedLog, Ticket, WriteAck,
//! };
//!
//! let ids = [NodeId(1), NodeId(2), NodeId(3)];
//! let mut members: Vec<PrimaryBackup> = ids
//!     .iter()
//!     .map(|id| {
//!         let memory = PersistedState {
//!             records: &mut std::iter::empty(),
//!             durable: Mark::ZERO,
//!             snapshot: None,
//!             configuration: None,
//!         };
//!         let mut config = PrimaryBackupConfig::new(*id, &ids);
//!         config.write_ack = WriteAck::All;
//!         PrimaryBackup::restore(config, Instant::ZERO, memory)
//!     })
//!     .collect::<Result<_, _>>()?;
//!
//! // Member 1 is the first primary: its first look at the clock begins its epoch.
//! let command = Batch::one(CommandId::default(), "hello".into());
//! let mut inputs = VecDeque::from([(0, Input::Tick)]);
//! let (mut outbox, mut proposed, mut committed) = (Outbox::new(), false, Vec::new());
//! while let Some((member, input)) = inputs.pop_front() {
//!     members[member].step(Instant::ZERO, input, &mut outbox);
//!     for output in outbox.drain() {
//!         match output {
//!             // This disk is quick: whatever is written is on it at once.
//!             Output::Persist { mark, .. } => {
//!                 inputs.push_back((member, Input::Durable { upto: mark }));
//!             }
//!             Output::Send { to, message } => {
//!                 let from = ids[member];
//!                 inputs.push_back((to.get() as usize - 1, Input::Receive { from, message }));
//!             }
//!             Output::Commit(run) if !run.batch.is_noop() => {
//!                 committed.push((member, run.batch.command(0).to_vec()));
//!             }
//!             _ => {}
//!         }
//!     }
//!     if inputs.is_empty() && !proposed {
//!         proposed = true;
//!         let (ticket, batch) = (Ticket(1), command.clone());
//!         inputs.push_back((0, Input::Propose { ticket, batch }));
//!     }
//! }
//! committed.sort();
//! let everywhere = [0, 1, 2].map(|member| (member, b"hello".to_vec()));
//! assert_eq!(committed, everywhere);
//! assert!(members[0].claim().contains("every member's disk"));
//! # Ok::<(), quorate_primary_backup::RestoreError>(())
//! ```
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod backup;
mod config;
mod configured;
mod epoch;
mod handover;
mod member;
mod membership;
mod message;
mod outdated;
mod peer;
mod primary;
mod promotion;
mod reads;
mod record;
mod restart;
mod restore;
mod role;
mod surviving;
mod transitions;

pub use config::{ConfigError, PrimaryBackupConfig};
pub use configured::Configured;
pub use epoch::{Named, Point, ROUND_MAX, STARTS, appoint, appointment};
pub use member::PrimaryBackup;
pub use message::{Append, Holding, Message, Missing, Run};
pub use record::{Record, Standing};

// The names that a driver needs, so that it can depend on this crate alone.
#[doc(no_inline)]
pub use quorate_core::{
    Batch, CommandId, Input, Instant, Mark, NodeId, Outbox, Output, PersistedState, ReplicatedLog,
    RestoreError, RoleKind, SnapshotMeta, Ticket, WriteAck, decode, encode,
};

// The example in the README runs as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
