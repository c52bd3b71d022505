//! Reads that are proposed to the log together with the writes around them.
//!
//! A read must see the earlier writes of its connection and no later ones. So alternating reads and writes would wait
//! for each other, for one sync of the disk each time. As entries of the log, they need not wait.

use std::time::Duration;

use bytes::Bytes;

use super::Connection;
use crate::server::commands::answer::Answer;
use crate::server::commands::multi::{TOO_OLD, answer_found};
use crate::server::commands::read::Read;
use crate::server::commands::{Alone, Request};
use crate::server::shard::Member;
use crate::store::{Outcomes, Raw, Reply, Step, Transaction};

/// Largest number of reads for each write at which reads are proposed. If there are more, waiting for the writes costs
/// less.
const READS_PER_WRITE_MAX: usize = 4;
/// Interval at which the server checks if all members know such reads.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Largest number of keys of such a read.
const KEYS_MAX: usize = 16;

/// Returns `true` if a read may be proposed.
pub(crate) fn fits(read: &Read) -> bool {
    (1..=KEYS_MAX).contains(&read.keys().len())
}

/// Returns `true` if it is faster to propose the reads among these requests. `queued` is `true` if the first requests
/// are queued for a transaction.
fn pays(requests: &[Request], mut queued: bool) -> bool {
    let (mut reads, mut writes) = (0, 0);
    for request in requests {
        match request {
            Request::Alone(Alone::Multi) => queued = true,
            Request::Alone(Alone::Exec | Alone::Discard | Alone::Reset) => queued = false,
            Request::Read(..) if !queued => reads += 1,
            Request::Write(_) if !queued => writes += 1,
            _ => {}
        }
    }
    reads > 0 && writes > 0 && reads <= READS_PER_WRITE_MAX * writes
}

/// Returns the command that reads these keys.
pub(crate) fn encode(read: &Read, answer_bytes_max: usize) -> Bytes {
    let keys = read.keys().iter().map(|key| Raw(key)).collect();
    Transaction::new(Vec::new(), vec![Step::Read(keys)], answer_bytes_max as u64).encode()
}

/// Returns the answer to a read for the store's reply to its command.
pub(crate) fn answer(read: &Read, reply: &Reply, answer_bytes_max: usize) -> Answer {
    match Outcomes::of(reply) {
        Some(Outcomes { time, mut steps }) => {
            answer_found(read, time, steps.pop(), answer_bytes_max)
        }
        None => Answer::err(TOO_OLD),
    }
}

impl<M: Member> Connection<M> {
    /// Returns `true` if the reads of this round are to be proposed.
    pub(crate) async fn reads_by_log(&mut self, requests: &[Request]) -> bool {
        if !pays(requests, self.multi.is_open()) {
            return false;
        }
        self.knows_transactions(ASK_EVERY).await.unwrap_or(false)
    }
}
