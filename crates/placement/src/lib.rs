//! Decisions of a cluster: its hosts, the hosts of each log, and the steps that keep both whole.
//!
//! This crate is internal to Quorate, and may change in any release. Programs use `quorate`.
//!
//! ```text
//! catalog   hosts, logs, goals                        a value that the entries of one log change
//! view      catalog + reports ─► verdicts             on every host; all others read it
//! planner   view ─► changes                           at the leader of that log
//! keeper    catalog + reports + own logs ─► actions   on every host
//! ```
//! This crate has no threads, sockets, files or clocks. A driver shows the [`Keeper`] the logs of
//! its host, and carries out the [`Action`]s that it returns. So `quorate-node` and the simulator
//! run the same code. `docs/library/cluster.md` says what a user sees of these rules.
//!
//! ```
//! use quorate_placement::{Catalog, HostRecord, LogSpec, Order};
//! use quorate_core::{NodeId, Timestamp};
//!
//! let mut catalog = Catalog::default();
//! let mut apply = |order| catalog.apply(Timestamp::ZERO, order);
//! let create = |spec| Order::create("acme", "ledger", spec);
//! apply(Order::Add(NodeId(1), HostRecord::at("10.0.0.1:7000")))?;
//! assert!(apply(create(LogSpec::default().copies(3))).is_err());
//! assert_eq!(apply(create(LogSpec::default())), Ok(1));
//! # Ok::<(), String>(())
//! ```
#![forbid(unsafe_code)]

mod backoff;
mod catalog;
mod downtime;
mod driver;
mod heard;
mod keeper;
pub mod metrics;
mod planner;
mod report;
mod settings;
mod trouble;
mod view;

pub use backoff::pause_after;
pub use catalog::{
    Ban, Catalog, Change, ChangeState, CopyId, HostEntry, HostRecord, HostState, Log, LogId,
    LogSpec, Order, Outcome, ReadCopies, Succession,
};
pub use driver::{Action, ArchiveContent, CopyState, Local, LogState, Opening, Peer, Task};
pub use keeper::{Founding, Keeper};
pub use planner::{Forecast, Goal, UnmetGoal};
pub use report::{Archived, Standing};
pub use settings::{ArchiveSettings, Settings, Timing};
pub use trouble::Trouble;
pub use view::{
    Availability, Cause, CommandLine, CopyHealth, CopyReadiness, Excuse, Finding, FirstLog,
    FirstLogTracker, Health, HostHealth, Hosts, KindHealth, Level, LocalLog, LogHealth, Loss,
    MemberReport, NONE_RUNS, Recovery, Remedy, Service, ServiceTracker, Step, Subject, Wording,
};
