//! Tests of the journal.
#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    reason = "a test that cannot go on has failed; modules share their parts"
)]

mod common;
mod continued;
mod crash;
mod damage;
mod descriptors;
mod direct;
mod entries;
mod growth;
mod inline_commit;
mod inspect;
mod kill;
mod portable;
mod snapshots;
mod thread;
