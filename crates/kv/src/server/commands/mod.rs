//! Commands: how they are parsed, and what they do with a state. [`table`] lists all of them.

pub(crate) mod answer;
pub(crate) mod arguments;
pub(crate) mod block;
pub(crate) mod change;
pub(crate) mod decimal;
pub(crate) mod describe;
pub(crate) mod item;
pub(crate) mod keys;
pub(crate) mod lcs;
pub(crate) mod level;
pub(crate) mod range;
pub(crate) mod read;
pub(crate) mod script;
pub(crate) mod session;
pub(crate) mod set;
pub(crate) mod simulated;
pub(crate) mod subscription;
pub(crate) mod table;
mod write;

use bytes::Bytes;
use quorate_core::SessionId;

use self::answer::{Answer, NO_DATABASE, Shape};
use self::arguments::{Arguments, Sizes, integer, wrong_number};
use self::item::Item;
use self::level::Terms;
use self::read::Read;
use self::subscription::{NO_PUBLISH, Subscription};
use self::table::{CommandSpec, find};
use crate::catalog::ShardId;

/// Result of a parser: the request, or the answer to an invalid one.
pub(crate) type Parsed = Result<Request, Answer>;

/// A parsed request.
#[derive(Debug)]
pub(crate) enum Request {
    /// A command for the log.
    Write(Write),
    /// A read of the state, with its consistency level.
    Read(Read, Terms),
    /// A script, or a write that depends on present values.
    Evaluate(Item),
    /// A request with an immediate answer.
    Ready(Answer),
    /// An unknown command, or one with a wrong number of arguments. A transaction that contains it is discarded.
    Unfit(Answer),
    /// A request that waits for all earlier ones of this connection.
    Alone(Alone),
}

/// Command for the log, and the conversion of its reply.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) command: Bytes,
    /// Session and number of the command, if it belongs to one.
    pub(crate) place: Option<(SessionId, u64)>,
    /// Shard of that session.
    pub(crate) session_shard: ShardId,
    pub(crate) shape: Shape,
    /// `true` if the reply can be as long as a value.
    pub(crate) answers_value: bool,
}

/// Request that is executed separately. The words are those after the name.
#[derive(Debug)]
pub(crate) enum Alone {
    Auth(Vec<Bytes>),
    Hello(Vec<Bytes>),
    Client(Vec<Bytes>),
    Config(Vec<Bytes>),
    Info(Vec<Bytes>),
    Cluster(Vec<Bytes>),
    Select(u16),
    Role,
    Wait,
    Quorate(Vec<Bytes>),
    Reset,
    Quit,
    Multi,
    Exec,
    Discard,
    Watch(Vec<Bytes>),
    Unwatch,
    Script(Vec<Bytes>),
    Sentinel(Vec<Bytes>),
    Subscribe(Subscription),
    /// A line of an HTTP request.
    Http,
}

/// Parses a request, whose first argument is the name. An invalid one is answered at once.
pub(crate) fn parse(arguments: &[Bytes], sizes: &Sizes) -> Request {
    parse_as(
        arguments.first().and_then(|name| find(name)),
        arguments,
        sizes,
    )
}

/// Parses a request whose name has been looked up.
pub(crate) fn parse_as(
    spec: Option<&'static CommandSpec>,
    arguments: &[Bytes],
    sizes: &Sizes,
) -> Request {
    let Some((name, rest)) = arguments.split_first() else {
        return Request::Ready(Answer::err("empty request"));
    };
    let Some(spec) = spec else {
        return Request::Unfit(unknown(name, rest));
    };
    if !spec.arguments.contains(&rest.len()) {
        return Request::Unfit(wrong_number(spec.name));
    }
    let words = rest;
    (spec.parse)(&Arguments { spec, words, sizes }).unwrap_or_else(Request::Ready)
}

fn unknown(name: &Bytes, rest: &[Bytes]) -> Answer {
    if name.eq_ignore_ascii_case(b"publish") {
        return Answer::err(NO_PUBLISH);
    }
    let shown = |bytes: &Bytes| bytes[..bytes.len().min(64)].escape_ascii().to_string();
    let words: Vec<_> = rest
        .iter()
        .take(4)
        .map(|word| format!("'{}'", shown(word)))
        .collect();
    let words = words.join(" ");
    Answer::err(format_args!(
        "unknown command '{}', with args beginning with: {words}",
        shown(name)
    ))
}

#[allow(clippy::unnecessary_wraps, reason = "the result of a parser")]
fn ping(a: &Arguments<'_>) -> Parsed {
    Ok(Request::Ready(match a.first() {
        None => Answer::Simple("PONG"),
        Some(text) => Answer::Bulk(text.clone()),
    }))
}

fn select(a: &Arguments<'_>) -> Parsed {
    let number = u16::try_from(integer(&a[0])?).map_err(|_| Answer::err(NO_DATABASE))?;
    Ok(Request::Alone(Alone::Select(number)))
}

fn quorate(a: &Arguments<'_>) -> Parsed {
    if session::holds_command(a) {
        in_session(a, a.sizes)
    } else if level::holds_command(a) {
        read_on_terms(a, a.sizes)
    } else {
        Ok(Request::Alone(Alone::Quorate(a.to_vec())))
    }
}

/// Parses `SESSION <id> <sequence> <command …>`.
fn in_session(words: &[Bytes], sizes: &Sizes) -> Result<Request, Answer> {
    let (session_shard, place, command) = session::place(words)?;
    match parse(command, sizes) {
        Request::Write(write) => Ok(Request::Write(Write {
            place: Some(place),
            session_shard,
            ..write
        })),
        Request::Unfit(refusal) | Request::Ready(refusal @ Answer::Error(_)) => Err(refusal),
        _ => Err(Answer::err(
            "only commands that write are numbered in a session",
        )),
    }
}

/// Parses a read with a level or a minimum position of its own.
fn read_on_terms(words: &[Bytes], sizes: &Sizes) -> Result<Request, Answer> {
    let (own, command) = level::terms(words)?;
    match parse(command, sizes) {
        Request::Read(read, terms) if terms.is_plain() => Ok(Request::Read(read, own)),
        Request::Unfit(refusal) | Request::Ready(refusal @ Answer::Error(_)) => Err(refusal),
        _ => Err(Answer::err("only commands that read have a level")),
    }
}
