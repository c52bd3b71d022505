//! Commands that read: parsing and answers.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::Timestamp;

use super::answer::Answer;
use super::arguments::{integer, syntax_error};
use super::range::Part;
use super::table::Verb;
use crate::store::{KvStore, Lifetime, View};

/// Read of the state.
#[derive(Clone, Debug)]
pub(crate) enum Read {
    Get(Bytes),
    Mget(Vec<Bytes>),
    Exists(Vec<Bytes>),
    Strlen(Bytes),
    Ttl {
        key: Bytes,
        in_millis: bool,
    },
    ExpireTime {
        key: Bytes,
        in_millis: bool,
    },
    Type(Bytes),
    Part(Part, Vec<Bytes>),
    Dbsize,
    Scan {
        cursor: u64,
        pattern: Option<Bytes>,
        count: usize,
    },
    Keys(Bytes),
    /// Random key, chosen by this number.
    Random(u64),
}

impl Read {
    /// Parses a command of this kind.
    pub(crate) fn parse(verb: Verb, a: &[Bytes]) -> Result<Self, Answer> {
        Ok(match verb {
            Verb::Get => Self::Get(a[0].clone()),
            Verb::Mget => Self::Mget(a.to_vec()),
            Verb::Exists | Verb::Touch => Self::Exists(a.to_vec()),
            Verb::Strlen => Self::Strlen(a[0].clone()),
            Verb::Ttl | Verb::Pttl => Self::Ttl {
                key: a[0].clone(),
                in_millis: verb == Verb::Pttl,
            },
            Verb::Expiretime | Verb::Pexpiretime => Self::ExpireTime {
                key: a[0].clone(),
                in_millis: verb == Verb::Pexpiretime,
            },
            Verb::Type => Self::Type(a[0].clone()),
            Verb::Dbsize => Self::Dbsize,
            Verb::Keys => Self::Keys(a[0].clone()),
            Verb::Randomkey => Self::Random(random()),
            Verb::Scan => return scan(a),
            _ => {
                let (part, keys) = Part::parse(verb, a)?;
                Self::Part(part, keys)
            }
        })
    }

    /// Returns the keys that it names.
    pub(crate) fn keys(&self) -> &[Bytes] {
        match self {
            Self::Mget(keys) | Self::Exists(keys) | Self::Part(_, keys) => keys,
            Self::Get(key)
            | Self::Strlen(key)
            | Self::Ttl { key, .. }
            | Self::ExpireTime { key, .. }
            | Self::Type(key) => std::slice::from_ref(key),
            Self::Dbsize | Self::Scan { .. } | Self::Keys(_) | Self::Random(_) => &[],
        }
    }

    /// Returns `true` if its answer depends only on the keys that it names.
    pub(crate) fn names_keys(&self) -> bool {
        !self.keys().is_empty()
    }

    /// Returns a copy that does not share the input buffer.
    pub(crate) fn detached(mut self) -> Self {
        let keys = match &mut self {
            Self::Mget(keys) | Self::Exists(keys) | Self::Part(_, keys) => &mut keys[..],
            Self::Get(key)
            | Self::Strlen(key)
            | Self::Ttl { key, .. }
            | Self::ExpireTime { key, .. }
            | Self::Type(key) => std::slice::from_mut(key),
            Self::Dbsize | Self::Scan { .. } | Self::Keys(_) | Self::Random(_) => &mut [],
        };
        for key in keys {
            *key = Bytes::copy_from_slice(key);
        }
        self
    }
}

/// Returns a random number: each hasher of the standard library has new keys.
fn random() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(0)
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
fn scan(a: &[Bytes]) -> Result<Read, Answer> {
    let cursor = std::str::from_utf8(&a[0])
        .ok()
        .and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or_else(|| Answer::err("invalid cursor"))?;
    let (mut pattern, mut count) = (None, 10);
    let mut options = a[1..].chunks_exact(2);
    for option in &mut options {
        if option[0].eq_ignore_ascii_case(b"match") {
            pattern = Some(option[1].clone());
        } else if option[0].eq_ignore_ascii_case(b"count") {
            let wanted = integer(&option[1])?;
            count = usize::try_from(wanted).unwrap_or(0);
            if count == 0 {
                return Err(syntax_error());
            }
        } else if option[0].eq_ignore_ascii_case(b"type") {
            if !option[1].eq_ignore_ascii_case(b"string") {
                // There are only strings, so this pattern matches no key.
                pattern = Some(Bytes::from_static(b"[]"));
            }
        } else {
            return Err(syntax_error());
        }
    }
    if !options.remainder().is_empty() {
        return Err(syntax_error());
    }
    Ok(Read::Scan {
        cursor,
        pattern,
        count,
    })
}

/// Result of a read on the state.
#[derive(Debug)]
pub(crate) enum Found {
    Answer(Answer),
    /// Keys that match the pattern. They are searched in this view on another thread, because all keys must be compared.
    Keys(View, Bytes),
}

/// Answers the first of these reads, all from the same state at log time `now`. Stops when the answers exceed
/// `weight_max`, but always answers at least one. A single answer may have up to `answer_bytes_max`.
pub(crate) fn ask_all(
    (store, now): (&KvStore, Timestamp),
    reads: &[Read],
    weight_max: usize,
    answer_bytes_max: usize,
) -> VecDeque<Found> {
    let mut found = VecDeque::with_capacity(reads.len());
    let mut weight = 0;
    for read in reads {
        if weight >= weight_max {
            break;
        }
        let one = ask((store, now), read, answer_bytes_max);
        if let Found::Answer(answer) = &one {
            weight += answer.weight();
        }
        found.push_back(one);
    }
    found
}

/// Answers a read from the state at log time `now`.
pub(crate) fn ask(
    (store, now): (&KvStore, Timestamp),
    read: &Read,
    answer_bytes_max: usize,
) -> Found {
    Found::Answer(match read {
        Read::Get(key) => value(store.get(key)),
        Read::Mget(keys) => mget(store, keys, answer_bytes_max),
        Read::Exists(keys) => {
            Answer::count(keys.iter().filter(|key| store.exists(key)).count() as u64)
        }
        Read::Strlen(key) => Answer::count(store.strlen(key)),
        Read::Ttl { key, in_millis } => {
            Answer::Integer(ttl(store.lifetime_at(key, now), *in_millis))
        }
        Read::ExpireTime { key, in_millis } => expire_time(store, key, *in_millis),
        Read::Type(key) if store.exists(key) => Answer::Simple("string"),
        Read::Type(_) => Answer::Simple("none"),
        Read::Part(part, keys) => part.of(store, keys),
        Read::Random(seed) => value(store.random_key(*seed)),
        Read::Dbsize => Answer::count(store.dbsize()),
        Read::Scan {
            cursor,
            pattern,
            count,
        } => {
            let page = store.scan(*cursor, pattern.as_deref(), *count);
            let keys = page.keys.into_iter().map(Answer::Bulk).collect();
            Answer::Array(vec![
                Answer::text(page.cursor.to_string()),
                Answer::Array(keys),
            ])
        }
        Read::Keys(pattern) => return Found::Keys(store.view(), pattern.clone()),
    })
}

fn value(value: Option<Bytes>) -> Answer {
    value.map_or(Answer::Nil, Answer::Bulk)
}

/// Answers `MGET`. Checks the total size before it copies anything, because a key may be named many times.
fn mget(store: &KvStore, keys: &[Bytes], answer_bytes_max: usize) -> Answer {
    let values = store.mget(keys.iter().map(|key| &key[..]));
    let answer = Answer::Array(values.into_iter().map(value).collect());
    if answer.weight() > answer_bytes_max {
        return Answer::err(format_args!(
            "the values take more than {answer_bytes_max} bytes"
        ));
    }
    answer
}

/// Answers `EXPIRETIME` and `PEXPIRETIME`: -2 without a key, -1 without an expiry.
fn expire_time(store: &KvStore, key: &Bytes, in_millis: bool) -> Answer {
    if !store.exists(key) {
        return Answer::Integer(-2);
    }
    match store.expiry(key) {
        None => Answer::Integer(-1),
        Some(end) if in_millis => Answer::count(end.as_millis()),
        Some(end) => Answer::count(end.as_millis().saturating_add(500) / 1000),
    }
}

/// Returns the answer to `TTL` and `PTTL`: -2 without a key, -1 without an expiry. Seconds are rounded to the nearest.
fn ttl(lifetime: Lifetime, in_millis: bool) -> i64 {
    match lifetime {
        Lifetime::Absent => -2,
        Lifetime::Forever => -1,
        Lifetime::Millis(millis) => {
            let left = if in_millis {
                millis
            } else {
                millis.saturating_add(500) / 1000
            };
            i64::try_from(left).unwrap_or(i64::MAX)
        }
    }
}

/// Answers `KEYS` on another thread, so that it delays no other task.
pub(crate) async fn keys(view: View, pattern: Bytes, answer_bytes_max: usize) -> Answer {
    let looked = tokio::task::spawn_blocking(move || view.keys(&pattern, answer_bytes_max));
    match looked.await {
        Ok(Ok(keys)) => Answer::Array(keys.into_iter().map(Answer::Bulk).collect()),
        Ok(Err(error)) => Answer::err(error),
        Err(_) => Answer::Error("STOPPED this member is stopping".into()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ApplyContext, Position, StateMachine};

    use super::*;
    use crate::Command;

    #[test]
    fn as_many_questions_are_answered_as_weigh_what_is_allowed_and_one_at_least() {
        let mut store = KvStore::new();
        let at = ApplyContext {
            position: Position(1),
            time: Timestamp(1),
        };
        store.apply(at, &Command::set(b"k", &[0; 1000]).encode());
        let reads: Vec<_> = (0..10)
            .map(|_| Read::Get(Bytes::from_static(b"k")))
            .collect();
        let answered = |weight_max| ask_all((&store, at.time), &reads, weight_max, 1 << 20).len();
        assert_eq!([1, 1000, 3000, 1 << 20].map(answered), [1, 1, 3, 10]);
    }

    #[test]
    fn the_time_left_is_rounded_as_redis_rounds_it() {
        let left = |millis, in_millis| ttl(Lifetime::Millis(millis), in_millis);
        assert_eq!(
            [left(499, false), left(500, false), left(1499, false)],
            [0, 1, 1]
        );
        assert_eq!(left(1499, true), 1499);
    }
}
