//! Tests of primary-backup.
#![allow(
    clippy::unwrap_used,
    unreachable_pub,
    reason = "a test that cannot go on has failed; modules share their parts"
)]

mod hostile;
mod limits;
mod old_disk;
mod promotion;
mod restore;
mod scripts;
mod support;
