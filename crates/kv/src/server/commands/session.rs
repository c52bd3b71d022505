//! `QUORATE SESSION OPEN [ttl in milliseconds]`, `QUORATE SESSION <id> <sequence> <command …>`,
//! `QUORATE SESSION CLOSE <id>`.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::SessionId;

use super::answer::Answer;
use super::arguments::integer;
use crate::catalog::ShardId;

/// Default time to live of a session without a command, in log time.
const TTL: Duration = Duration::from_secs(300);

/// Order for a whole session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionOrder {
    Open(Duration),
    Close(ShardId, SessionId),
}

/// Returns `true` if these words, after `QUORATE`, are a command of a session.
pub(crate) fn holds_command(words: &[Bytes]) -> bool {
    let digit = |word: &Bytes| word.first().is_some_and(u8::is_ascii_digit);
    words.len() > 3 && words[0].eq_ignore_ascii_case(b"session") && digit(&words[1])
}

/// Shard, session and number of a command, and the command.
type Placed<'a> = (ShardId, (SessionId, u64), &'a [Bytes]);

/// Parses the words after `QUORATE`.
pub(crate) fn place(words: &[Bytes]) -> Result<Placed<'_>, Answer> {
    let (shard, id) = named(&words[1])?;
    Ok((shard, (id, number(&words[2])?), &words[3..]))
}

/// Returns the id of a session for clients. Each log counts its own, so `<shard>-` comes before it, except in the first log.
pub(crate) fn name(shard: ShardId, id: SessionId) -> Answer {
    if shard == ShardId::FIRST {
        return Answer::count(id.0);
    }
    Answer::text(format!("{shard}-{}", id.0))
}

fn named(word: &Bytes) -> Result<(ShardId, SessionId), Answer> {
    let Some(at @ 1..) = word.iter().position(|byte| *byte == b'-') else {
        return Ok((ShardId::FIRST, SessionId(number(word)?)));
    };
    let shard = u32::try_from(number(&word.slice(..at))?).map_err(Answer::err)?;
    Ok((
        ShardId::new(shard),
        SessionId(number(&word.slice(at + 1..))?),
    ))
}

/// Parses the words after `SESSION`.
pub(crate) fn parse_order(words: &[Bytes]) -> Result<SessionOrder, Answer> {
    let is = |word: &Bytes, name: &[u8]| word.eq_ignore_ascii_case(name);
    match words {
        [open] if is(open, b"open") => Ok(SessionOrder::Open(TTL)),
        [open, ttl] if is(open, b"open") => {
            Ok(SessionOrder::Open(Duration::from_millis(number(ttl)?)))
        }
        [close, id] if is(close, b"close") => {
            named(id).map(|(shard, id)| SessionOrder::Close(shard, id))
        }
        _ => Err(Answer::err(
            "usage: QUORATE SESSION <OPEN [ttl ms] | <id> <sequence> <command …> | CLOSE <id>>",
        )),
    }
}

/// Parses a number above zero.
fn number(word: &Bytes) -> Result<u64, Answer> {
    let number = u64::try_from(integer(word)?).unwrap_or(0);
    if number == 0 {
        return Err(Answer::err("must be above zero"));
    }
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::commands::arguments::Sizes;
    use crate::server::commands::{Request, parse};

    fn words(text: &str) -> Vec<Bytes> {
        let words = text.split_whitespace();
        words.map(|word| Bytes::from(word.to_owned())).collect()
    }

    const SIZES: Sizes = Sizes {
        key_bytes_max: 100,
        value_bytes_max: 100,
    };

    #[test]
    fn a_command_that_writes_gets_its_place_in_the_session() {
        assert!(holds_command(&words("session 7 1 incr a")));
        assert!(!holds_command(&words("session open 1000 a")));
        let parse = |text: &str| parse(&words(&format!("quorate session {text}")), &SIZES);
        let Request::Write(write) = parse("7 1 incr a") else {
            panic!("a write")
        };
        assert_eq!(write.place, Some((SessionId(7), 1)));
        for bad in [
            "0 1 incr a",
            "7 0 incr a",
            "7 x incr a",
            "7 1 get a",
            "7 1 incr",
            "7 1 ping",
        ] {
            let refused = matches!(parse(bad), Request::Ready(Answer::Error(_)));
            assert!(refused, "{bad}");
        }
    }

    #[test]
    fn sessions_are_opened_for_a_time_and_closed_by_their_name() {
        let parse = |text| parse_order(&words(text));
        assert_eq!(parse("OPEN"), Ok(SessionOrder::Open(TTL)));
        let second = SessionOrder::Open(Duration::from_secs(1));
        assert_eq!(parse("open 1000"), Ok(second));
        assert_eq!(
            parse("close 9"),
            Ok(SessionOrder::Close(ShardId::FIRST, SessionId(9)))
        );
        for bad in [
            "",
            "open 0",
            "open x",
            "close",
            "close 0",
            "close 1 2",
            "7",
            "7 1",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
