//! The request that asks which of many queries have another answer than their watches know.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::parts::without_hash;
use quorate_core::{RequestError, StateMachine};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::machine::{Codec, Query, Started};

/// Number of the queries in one visit to the event loop, and the time after which that ends anyway.
/// Commands wait meanwhile.
const VISIT_QUERIES: usize = 128;
const VISIT_TIME: Duration = Duration::from_micros(250);
/// Time after which a request is answered for the queries that have run by then.
pub(super) const REQUEST_TIME: Duration = Duration::from_millis(100);

/// A query, and the digest of the answer that its watch knows.
pub(crate) type Known = (Bytes, u64);

/// Byte of the answer for one query.
#[derive(Clone, Copy)]
pub(super) enum Verdict {
    Same = 0,
    /// It has another answer, or fails.
    Differs = 1,
    /// It has not run, because it may be slow.
    NeedsView = 2,
}

pub(super) fn digest_of(answer: &[u8]) -> u64 {
    // During an update, only some members send a hash.
    xxh3_64(without_hash(answer))
}

/// Encodes the body of a request.
pub(crate) fn write<'a>(list: impl Iterator<Item = (&'a Bytes, u64)>) -> Bytes {
    let body = list.fold(Vec::new(), |body, (query, digest)| {
        let body = postcard::serialize_with_flavor(&(digest.to_le_bytes(), query.len()), body);
        let mut body = body.expect("numbers always serialize");
        body.extend_from_slice(query);
        body
    });
    body.into()
}

/// Decodes it, without copying the queries.
pub(crate) fn read(body: &Bytes) -> Option<Vec<Known>> {
    let mut list = Vec::new();
    let mut rest = &body[..];
    while !rest.is_empty() {
        let (digest, query);
        ((digest, query), rest) = postcard::take_from_bytes(rest).ok()?;
        list.push((body.slice_ref(query), u64::from_le_bytes(digest)));
    }
    Some(list)
}

/// Returns one query whose answer has the verdicts of the first ones in `list`, at least of one.
pub(super) fn visit<M: StateMachine>(codec: &Codec<M>, list: &[Known]) -> Query<M> {
    let decode = |(query, digest): &Known| (codec.decode_query(query), *digest);
    let decoded: Vec<_> = list.iter().take(VISIT_QUERIES).map(decode).collect();
    Box::new(move |machine| {
        let began = Instant::now();
        let mut all = Vec::with_capacity(decoded.len());
        for (query, digest) in decoded {
            // A view is dropped at once, because a copy may have only a few.
            all.push(match query.map(|query| query(machine)) {
                Ok(started) if started.has_view => Err(Verdict::NeedsView),
                Ok(started) => Ok((started, digest)),
                Err(_) => Err(Verdict::Differs),
            });
            if began.elapsed() >= VISIT_TIME {
                break;
            }
        }
        let verdicts = all.into_iter().map(|one| match one {
            Ok((started, digest)) => judge(&(started.finish)(), digest) as u8,
            Err(verdict) => verdict as u8,
        });
        Started {
            finish: Box::new(|| Ok(verdicts.collect())),
            has_view: false,
        }
    })
}

fn judge(answer: &Result<Bytes, RequestError>, known: u64) -> Verdict {
    match answer {
        Ok(answer) if digest_of(answer) == known => Verdict::Same,
        _ => Verdict::Differs,
    }
}

/// Clients and members of all later versions must agree on these.
#[test]
fn a_request_has_these_bytes() {
    let list = vec![(Bytes::from("ab"), 7), (Bytes::new(), 1 << 56)];
    let body = write(list.iter().map(|(query, digest)| (query, *digest)));
    assert_eq!(body, "\x07\0\0\0\0\0\0\0\x02ab\0\0\0\0\0\0\0\x01\0");
    assert_eq!(read(&body), Some(list));
    assert_eq!(read(&body.slice(..10)), None);
    assert_eq!(digest_of(b""), 0x2d06_8005_38d3_94c2);
}
