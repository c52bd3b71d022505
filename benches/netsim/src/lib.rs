//! Named networks and loads, and a model that measures policies under them in virtual time.
//!
//! Members run the production code, the engine over `Linked` over a protocol, with the server's
//! default settings. The model has a rate and a queue for each link, a round trip for each pair of
//! hosts, and a duration for each sync. Processors take no time. The same condition always gives
//! the same figures.
//!
//! The program of this crate and `cargo bench` use the model. `cargo xtask compare --networks`
//! measures real servers under the same conditions.
//!
//! | file | content |
//! |---|---|
//! | `condition.rs`, `policies.rs` | networks and loads, and the policies that are compared |
//! | `link.rs`, `stream.rs`, `cluster.rs`, `member.rs`, `machine.rs` | the model |
//! | `run.rs` | one log with its clients and faults |
//! | `promotion.rs` | the replacement of a failed primary |
//! | `measure.rs` | one measurement of such a log, and many at once |
//! | `live.rs` | such a log step by step, for somebody who watches it |
//! | `growth.rs` | one data set on more and more hosts |
#![forbid(unsafe_code)]
#![cfg_attr(
    not(feature = "program"),
    allow(dead_code, reason = "only `live` restarts members and changes links")
)]

#[cfg(feature = "model")]
mod cluster;
mod condition;
#[cfg(feature = "program")]
pub mod growth;
#[cfg(feature = "model")]
mod link;
#[cfg(feature = "play")]
pub mod live;
#[cfg(feature = "model")]
mod machine;
#[cfg(feature = "model")]
mod measure;
#[cfg(feature = "model")]
mod member;
mod policies;
#[cfg(feature = "model")]
mod promotion;
#[cfg(feature = "model")]
mod run;
#[cfg(feature = "model")]
mod stream;

pub use self::condition::{
    Condition, FALLING_BEHIND, Failure, MEASURED, OUTAGE_MAX, PAYLOAD, QUEUE, RETRY, ROOM, WARM_UP,
    with_headers,
};
#[cfg(feature = "model")]
pub use self::measure::{Figures, Row, measure, measure_all};
pub use self::policies::{safe_policies, short_name};
