//! Deterministic simulator for replicated logs.
//!
//! Networks, disks, clocks and processes fail, and independent checkers verify all invariants. The simulator runs the
//! production code: the [`Engine`](quorate_engine::Engine) with any [`ReplicatedLog`](quorate_core::ReplicatedLog), the journal
//! and the snapshot store of `quorate-journal` on a simulated [`Disk`](quorate_journal::Disk), and the codec for every
//! message and record. Time is virtual, and no threads, clocks or async runtimes are involved, so a seed gives the same run
//! everywhere.
//!
//! - [`ExtendedPlan::draw`] creates the plan of a seed: cluster, limits, workload and [faults](Fault);
//! - [`ExtendedPlan::run`] runs it, checks the invariants after every event, and returns a [`Report`];
//! - [`Campaign`] runs many seeds, [`shrink`] removes faults that a failure does not need, and [`space_time`] draws a trace;
//! - [`linearizability`] checks the histories of clients, and can be used on its own;
//! - [`differential`] runs one script on several protocols and compares the final states;
//! - [`explore`] explores every order of a few events;
//! - [`conformance`] provides test suites for any protocol, state machine or disk;
//! - [`mutants`] reintroduces known bugs and counts the seeds that it takes to find them.
//!
//! # Your own state machine or protocol
//!
//! [`conformance::replicated_machine`] runs your state machine on one of the [`protocols`]. To check the replies of your
//! machine as well, implement [`Workload`], as the built-in [`Ledger`] does. For a protocol, implement [`Protocol`].
//!
//! # A run
//!
//! ```text
//!   0 s                            faults begin and end                      heals       +10 election timeouts
//!   ├── clients write and read ──────────────────────────────────────────────┤── quiet ──┤ a leader ─┤ served ─┤ equal
//! ```
//! Safety is checked after every event. After the last fault, a leader must be found without new requests. Then every healed
//! member must serve writes and reads, all states must become equal, and the history must be linearizable.
//!
//! `docs/internals/testing.md` lists what is covered.
#![forbid(unsafe_code)]

mod agenda;
mod campaign;
mod checker;
mod client;
mod clock;
pub mod conformance;
mod diagram;
pub mod differential;
mod disk;
pub mod explore;
mod ledger;
pub mod linearizability;
mod machine;
pub mod mutants;
mod network;
mod plan;
mod protocol;
// The unit tests need no protocol, and compiling all of them again takes minutes.
#[cfg(all(feature = "protocols", not(test)))]
pub mod protocols;
mod rare;
mod run;
mod shrink;
mod tap;
mod trace;
mod workload;
mod world;

pub use agenda::Moment;
pub use campaign::{
    ACCEPTED_AGAIN, ACCEPTED_BEHIND_A_HOLE, CHANGES, CHOSEN_BEHIND_A_HOLE, Campaign, HANDOVERS,
    JOINT, PROMOTIONS, RARE, RETURNS, STOP_SIGNS, Summary,
};
pub use checker::Violation;
pub use diagram::space_time;
pub use disk::{Rot, Survival};
pub use ledger::{Entry, Key, Ledger, LedgerMachine, LedgerReply, LedgerSnapshot, Seen};
pub use plan::{
    Act, Around, Blow, Clients, ClusterFault, ExtendedPlan, ExtraFault, ExtraFaultKind, Fault,
    HISTORY_SEEDS, HOSTS_MAX, HistoryFault, HostFault, Loss, MEMBERS_MAX, NetworkMix, Options,
    Plan, Planned, Scene,
};
pub use protocol::{Claim, Cluster, Guarantee, Limits, Member, Protocol, Remembered, Rules, Run};
pub use run::{Report, run};
pub use shrink::shrink;
pub use trace::Line;
pub use workload::{Ended, Glimpse, Workload};
