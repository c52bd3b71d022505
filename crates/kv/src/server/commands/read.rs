//! Commands that read: parsing and answers.

use bytes::Bytes;
use quorate_core::Timestamp;
use smallvec::SmallVec;

use super::answer::Answer;
use super::arguments::{Arguments, detach, integer, syntax_error};
use super::keys::KeyTest;
use super::lcs::Lcs;
use super::level::Terms;
use super::range::Part;
use super::{Parsed, Request};
use crate::server::support::random;
use crate::store::{
    Entry, KeysError, KvStore, Lifetime, Matcher, parse_integer, scan_position, value_digest,
};

/// Read of the state.
#[derive(Clone, Debug)]
pub(crate) struct Read {
    /// Empty if the answer depends on which keys exist.
    keys: SmallVec<Bytes, 1>,
    query: Query,
}

/// Subject of a read.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    Get,
    Mget,
    Exists,
    Strlen,
    /// Time to live, in units of so many milliseconds.
    Ttl(u64),
    /// Expiry, in units of so many milliseconds.
    ExpireTime(u64),
    Type,
    Digest,
    Encoding,
    Part(Part),
    Lcs(Lcs),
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

/// Work that reads may still do, in bytes that could be copied in the same time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Work(usize);

impl Work {
    /// Work that the event loop does in one piece: about a millisecond.
    pub(crate) const QUICK: Self = Self(1 << 20);
    /// No limit, for other threads.
    pub(crate) const ANY: Self = Self(usize::MAX);
    /// Work of finding a key.
    const KEY: usize = 256;
    /// Steps after which a pattern is refused: about a second.
    const STEPS_MAX: usize = if cfg!(test) { 1 << 21 } else { 1 << 28 };

    /// Takes `bytes`. Returns `None` and takes nothing if less is left.
    pub(crate) fn spend(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.checked_sub(bytes)?;
        Some(())
    }

    /// Takes the work of returning `bytes` of a value, which is none if they can be shared.
    pub(super) fn copy(&mut self, entry: &Entry, bytes: usize) -> Option<()> {
        self.spend(if entry.is_split() { bytes } else { 0 })
    }
}

impl Arguments<'_> {
    /// Returns the request that reads the keys among these arguments.
    pub(super) fn read(&self, query: Query) -> Request {
        let keys = self.spec.keys.of(self).cloned().collect();
        Request::Read(Read { keys, query }, Terms::default())
    }
}

pub(super) fn object(a: &Arguments<'_>) -> Parsed {
    if !a[0].eq_ignore_ascii_case(b"encoding") || a.len() != 2 {
        return Err(Answer::err("only OBJECT ENCODING is offered"));
    }
    Ok(a.read(Query::Encoding))
}

#[allow(clippy::unnecessary_wraps, reason = "the result of a parser")]
pub(super) fn keys(a: &Arguments<'_>) -> Parsed {
    Ok(a.read(Query::Keys(a[0].clone())))
}

#[allow(clippy::unnecessary_wraps, reason = "the result of a parser")]
pub(super) fn randomkey(a: &Arguments<'_>) -> Parsed {
    Ok(a.read(Query::Random(random())))
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
pub(super) fn scan(a: &Arguments<'_>) -> Parsed {
    let cursor = str::from_utf8(&a[0])
        .ok()
        .and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or_else(|| Answer::err("invalid cursor"))?;
    let (mut pattern, mut count, mut strings) = (None, 10, true);
    let (options, []) = a[1..].as_chunks::<2>() else {
        return Err(syntax_error());
    };
    for [option, value] in options {
        match &option.to_ascii_lowercase()[..] {
            b"match" => pattern = Some(value.clone()),
            b"count" => count = usize::try_from(integer(value)?).unwrap_or(0),
            b"type" => strings = value.eq_ignore_ascii_case(b"string"),
            _ => return Err(syntax_error()),
        }
    }
    if count == 0 {
        return Err(syntax_error());
    }
    if !strings {
        // There are only strings, so this pattern matches no key.
        pattern = Some(Bytes::from_static(b"[]"));
    }
    Ok(a.read(Query::Scan {
        cursor,
        pattern,
        count,
    }))
}

impl Read {
    /// Returns the keys that it names.
    pub(crate) fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// Returns `true` if its answer depends only on the keys that it names.
    pub(crate) fn names_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Returns `true` if `test` holds for each key that it names.
    pub(crate) fn all_keys(&self, test: &mut KeyTest<'_>) -> bool {
        self.keys.iter().all(|key| test(Some(key))) && (self.names_keys() || test(None))
    }

    pub(crate) fn is_served(&self, store: &KvStore) -> bool {
        self.all_keys(&mut |key| store.ownership().serves(key))
    }

    /// Joins the answers of several shards to a read that names no keys. Also returns the cursor
    /// of a scan that has further pages.
    pub(crate) fn merge(&self, answers: Vec<Answer>, bytes_max: usize) -> (Answer, Option<u64>) {
        let (mut count, mut next, mut keys) = (0, None::<u64>, Vec::new());
        for answer in answers {
            match (answer, &self.query) {
                (Answer::Integer(more), _) => count += more,
                (Answer::Array(page), Query::Scan { .. }) => {
                    if let Ok([Answer::Bulk(cursor), Answer::Array(found)]) =
                        <[_; 2]>::try_from(page)
                    {
                        let cursor = parse_integer(&cursor).filter(|cursor| *cursor > 0);
                        next = cursor.map(i64::cast_unsigned).into_iter().chain(next).min();
                        keys.extend(found);
                    }
                }
                (Answer::Array(found), _) => keys.extend(found),
                (answer, _) => keys.extend(Some(answer).filter(|it| *it != Answer::Nil)),
            }
        }
        let answer = match self.query {
            Query::Scan { .. } => {
                // All shards scan in the same order, so the page ends where the shortest does.
                let is_before = |key: &[u8]| next.is_none_or(|next| scan_position(key) < next);
                keys.retain(|key| matches!(key, Answer::Bulk(key) if is_before(key)));
                Answer::Array(vec![
                    Answer::text(next.unwrap_or(0).to_string()),
                    Answer::Array(keys),
                ])
            }
            Query::Keys(_) if keys.iter().map(Answer::weight).sum::<usize>() > bytes_max => {
                Answer::err(KeysError { bytes_max })
            }
            Query::Keys(_) => Answer::Array(keys),
            Query::Random(_) if keys.is_empty() => Answer::Nil,
            Query::Random(seed) => keys.swap_remove(seed as usize % keys.len()),
            _ => Answer::Integer(count),
        };
        (answer, next)
    }

    /// Returns the cursor of a scan.
    pub(crate) const fn cursor(&mut self) -> Option<&mut u64> {
        match &mut self.query {
            Query::Scan { cursor, .. } => Some(cursor),
            _ => None,
        }
    }

    /// Returns `true` if it does no harm that several hosts answer with the same key.
    pub(crate) const fn may_repeat_keys(&self) -> bool {
        matches!(self.query, Query::Scan { .. } | Query::Random(_))
    }

    pub(crate) const fn is_dbsize(&self) -> bool {
        matches!(self.query, Query::Dbsize)
    }

    /// Returns the size of its keys and its pattern, with their overhead, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let pattern = match &self.query {
            Query::Keys(pattern)
            | Query::Scan {
                pattern: Some(pattern),
                ..
            } => Some(pattern),
            _ => None,
        };
        self.keys
            .iter()
            .chain(pattern)
            .map(|word| word.len() + 128)
            .sum()
    }

    pub(crate) fn detach(&mut self) {
        let pattern = match &mut self.query {
            Query::Keys(pattern)
            | Query::Scan {
                pattern: Some(pattern),
                ..
            } => Some(pattern),
            _ => None,
        };
        detach(self.keys.iter_mut().chain(pattern));
    }

    /// Answers from `store` at log time `now`, with at most `bytes_max` of values or keys.
    ///
    /// Returns `None` if that takes more than the `work` that is left.
    pub(crate) fn answer(
        &self,
        store: &KvStore,
        now: Timestamp,
        bytes_max: usize,
        work: &mut Work,
    ) -> Option<Answer> {
        let keys = &self.keys;
        work.spend(keys.iter().map(|key| Work::KEY + key.len()).sum())?;
        let first = || store.live(&keys[0]);
        let value = |entry: Option<&Entry>, work: &mut Work| match entry {
            Some(entry) => {
                (work.copy(entry, entry.len())).map(|()| Answer::Bulk(entry.shared_value()))
            }
            None => Some(Answer::Nil),
        };
        Some(match &self.query {
            Query::Get => value(first(), work)?,
            Query::Mget => {
                // A key may be named many times, so the size is checked before anything is copied.
                let entries: Vec<_> = keys.iter().map(|key| store.live(key)).collect();
                let bytes = entries.iter().map(|it| 16 + it.map_or(0, Entry::len));
                if bytes.sum::<usize>() + 16 > bytes_max {
                    return Some(too_large(bytes_max));
                }
                let values = entries.into_iter().map(|entry| value(entry, work));
                Answer::Array(values.collect::<Option<_>>()?)
            }
            Query::Exists => {
                Answer::count(keys.iter().filter(|key| store.exists(key)).count() as u64)
            }
            Query::Strlen => Answer::count(store.strlen(&keys[0])),
            Query::Ttl(unit) => in_units(store.lifetime_at(&keys[0], now), *unit),
            Query::ExpireTime(unit) => {
                let lifetime = match store.expiry(&keys[0]) {
                    Some(end) => Lifetime::Millis(end.as_millis()),
                    None => store.lifetime(&keys[0]),
                };
                in_units(lifetime, *unit)
            }
            Query::Type => Answer::Simple(first().map_or("none", |_| "string")),
            Query::Digest => {
                work.spend(first().map_or(0, Entry::len))?;
                first().map_or(Answer::Nil, |entry| Answer::text(value_digest(entry)))
            }
            Query::Encoding => first().map_or(Answer::Nil, |entry| Answer::text(encoding(entry))),
            Query::Part(part) => part.of(first(), work)?,
            Query::Lcs(options) => {
                let [one, other] = [0, 1].map(|at| store.strlen(&keys[at]) as usize + 1);
                work.spend(one.saturating_mul(other).min(1 << 30) * 4)?;
                let [one, other] = [0, 1].map(|at| store.get(&keys[at]).unwrap_or_default());
                options.of(&one, &other)
            }
            Query::Dbsize | Query::Random(_) | Query::Scan { .. } | Query::Keys(_) => {
                self.list(store, bytes_max, work)?
            }
        })
    }

    /// Answers a read that names no keys.
    fn list(&self, store: &KvStore, bytes_max: usize, work: &mut Work) -> Option<Answer> {
        let steps = work.0.min(Work::STEPS_MAX);
        let (mut matcher, mut fits) = (Matcher::new(steps as u64 + 1), true);
        let mut wanted = |pattern: Option<&Bytes>, key: &[u8], work: &mut Work| {
            fits = fits && work.spend(Work::KEY + 8 * key.len()).is_some();
            fits && pattern.is_none_or(|pattern| matcher.matches(pattern, key))
        };
        let array = |keys: Vec<Bytes>| Answer::Array(keys.into_iter().map(Answer::Bulk).collect());
        // Keys that have expired and are not removed yet have to be counted or skipped.
        let overdue = usize::from(store.has_overdue(store.time())) * Work::QUICK.0;
        let answer = match &self.query {
            Query::Scan {
                cursor,
                pattern,
                count,
            } => {
                let page =
                    store.scan_with(*cursor, *count, |key| wanted(pattern.as_ref(), key, work));
                Answer::Array(vec![
                    Answer::text(page.cursor.to_string()),
                    array(page.keys),
                ])
            }
            Query::Keys(pattern) => {
                let view = store.view();
                work.spend(view.len() * Work::KEY)?;
                let keys = view.keys_with(bytes_max, |key| wanted(Some(pattern), key, work));
                keys.map_or_else(Answer::err, array)
            }
            Query::Random(seed) => {
                work.spend(overdue * 2)?;
                store.random_key(*seed).map_or(Answer::Nil, Answer::Bulk)
            }
            // After a split, the store still has keys that the new shard counts.
            _ if store.ownership().purge_from.is_some() => {
                let view = store.view();
                work.spend(view.len() * Work::KEY)?;
                Answer::count(view.entries().count() as u64)
            }
            _ => {
                work.spend(overdue)?;
                Answer::count(store.dbsize())
            }
        };
        work.0 = work
            .0
            .saturating_sub(steps.saturating_sub(matcher.steps() as usize));
        if matcher.has_given_up() {
            let error = "the pattern takes too long to match: use a shorter one";
            return (steps == Work::STEPS_MAX).then(|| Answer::err(error));
        }
        fits.then_some(answer)
    }
}

/// Returns the error for an answer with too many bytes of values.
pub(crate) fn too_large(bytes_max: usize) -> Answer {
    Answer::err(format_args!("the values take more than {bytes_max} bytes"))
}

/// Returns the encoding that Redis would choose for a value that is set as a whole.
fn encoding(entry: &Entry) -> &'static str {
    match entry.len() {
        _ if entry.integer().is_some() => "int",
        0..=44 => "embstr",
        _ => "raw",
    }
}

/// Returns a time, rounded to the nearest unit: -2 without a key, -1 without an expiry.
fn in_units(time: Lifetime, unit_millis: u64) -> Answer {
    match time {
        Lifetime::Absent => Answer::Integer(-2),
        Lifetime::Forever => Answer::Integer(-1),
        Lifetime::Millis(millis) => {
            Answer::count(millis.saturating_add(unit_millis / 2) / unit_millis)
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ApplyContext, Position, StateMachine};

    use super::*;
    use crate::Command;
    use crate::server::Limits;
    use crate::server::commands::arguments::Sizes;
    use crate::server::commands::parse;

    #[test]
    fn only_reads_that_cost_little_are_answered_on_the_event_loop() {
        let mut store = KvStore::new();
        let at = ApplyContext {
            position: Position(1),
            time: Timestamp(1),
        };
        store.apply(at, &Command::set(b"whole", &vec![1; 2 << 20]).encode());
        store.apply(at, &Command::set(b"split", &vec![1; 2 << 20]).encode());
        store.apply(at, &Command::set(&vec![b'a'; 9000], b"").encode());
        let append = Command::Append {
            key: crate::store::Raw(b"split"),
            value: crate::store::Raw(b"x"),
            bytes_max: u64::MAX,
        };
        store.apply(at, &append.encode());
        let answer = |text: &str, mut work| {
            let words: Vec<_> = text.split(' ').map(|word| word.to_owned().into()).collect();
            let Request::Read(read, _) = parse(&words, &Sizes::new(&Limits::default())) else {
                panic!("{text} is no read")
            };
            read.answer(&store, at.time, 1 << 26, &mut work)
        };
        let quick = "get whole,strlen split,getbit split 9,getrange split 5 99,bitcount split 0 99,\
                     ttl split,type split,object encoding split,exists split,dbsize,scan 0,keys *";
        for text in quick.split(',') {
            assert!(answer(text, Work::QUICK).is_some(), "{text}");
        }
        let many = format!("exists{}", " key".repeat(5000));
        let pattern = format!("*{}b", "a".repeat(200));
        let slow = format!(
            "get split,mget whole split,getrange split 0 -1,bitcount whole,digest whole,\
             lcs whole none,{many},keys {pattern},scan 0 match {pattern}"
        );
        for text in slow.split(',') {
            assert_eq!(answer(text, Work::QUICK), None, "{text:.30}");
            assert!(
                !matches!(answer(text, Work::ANY), None | Some(Answer::Error(_))),
                "{text:.30}"
            );
        }
        let endless = answer(&format!("keys *{}b", "a".repeat(4000)), Work::ANY);
        assert!(matches!(endless, Some(Answer::Error(_))), "{endless:?}");
    }

    #[test]
    fn the_time_left_is_rounded_as_redis_rounds_it() {
        let left = [(499, 1000), (500, 1000), (1499, 1000), (1499, 1)];
        let left = left.map(|(millis, unit)| in_units(Lifetime::Millis(millis), unit));
        assert_eq!(left, [0, 1, 1, 1499].map(Answer::Integer));
    }
}
