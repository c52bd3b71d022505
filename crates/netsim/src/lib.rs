//! Named networks and loads. The program of this crate simulates them, and `cargo xtask demo --network` runs real servers
//! under them.
#![forbid(unsafe_code)]

mod condition;

pub use self::condition::{Condition, Failure, PAYLOAD, QUEUE, ROOM, with_headers};
