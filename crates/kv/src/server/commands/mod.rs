//! Parsing of requests.

pub(crate) mod answer;
pub(crate) mod arguments;
pub(crate) mod change;
pub(crate) mod decimal;
pub(crate) mod lcs;
pub(crate) mod level;
pub(crate) mod multi;
pub(crate) mod range;
pub(crate) mod read;
pub(crate) mod session;
pub(crate) mod set;
pub(crate) mod subscription;
pub(crate) mod table;

use bytes::Bytes;
use quorate_core::SessionId;

use self::answer::{Answer, Shape, invalid_expire};
use self::arguments::{Sizes, integer, is_one_of, syntax_error, wrong_number};
use self::change::Change;
use self::level::Terms;
use self::read::Read;
use self::subscription::{NO_PUBLISH, Subscription};
use self::table::{Verb, find};
use crate::server::script::Call;
use crate::store::{Command, ExpireBase, ExpireCondition, Raw, SetCondition};

/// A parsed request.
#[derive(Debug)]
pub(crate) enum Request {
    /// A command for the log.
    Write(Write),
    /// A read of the state, with its consistency level.
    Read(Read, Terms),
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
    Change(Change),
    Call(Call),
    Script(Vec<Bytes>),
    Sentinel(Vec<Bytes>),
    Subscribe(Subscription),
    /// A line of an HTTP request.
    Http,
}

/// Parses a request, whose first argument is the name. An invalid one is answered at once.
pub(crate) fn parse(arguments: &[Bytes], sizes: &Sizes) -> Request {
    let Some((name, rest)) = arguments.split_first() else {
        return Request::Ready(Answer::err("empty request"));
    };
    let Some((name, verb, least, most)) = find(name) else {
        return Request::Unfit(unknown(name, rest));
    };
    if !(least..=most).contains(&rest.len()) {
        return Request::Unfit(wrong_number(name));
    }
    request(name, verb, rest, sizes).unwrap_or_else(Request::Ready)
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

fn request(name: &'static str, verb: Verb, a: &[Bytes], sizes: &Sizes) -> Result<Request, Answer> {
    match verb {
        Verb::Ping => Ok(Request::Ready(match a.first() {
            None => Answer::Simple("PONG"),
            Some(text) => Answer::Bulk(text.clone()),
        })),
        Verb::Echo => Ok(Request::Ready(Answer::Bulk(a[0].clone()))),
        Verb::Command => Ok(Request::Ready(crate::server::admin::command(a))),
        Verb::Time => Ok(Request::Ready(crate::server::admin::time())),
        Verb::Select => match integer(&a[0])? {
            0 => Ok(Request::Ready(Answer::OK)),
            _ => Err(Answer::err("DB index is out of range")),
        },
        Verb::Quorate if session::holds_command(a) => in_session(a, sizes),
        Verb::Quorate if level::holds_command(a) => read_on_terms(a, sizes),
        Verb::Copy
        | Verb::Delex
        | Verb::Getex
        | Verb::Incrbyfloat
        | Verb::Msetnx
        | Verb::Rename
        | Verb::Renamenx
        | Verb::Setbit
        | Verb::Setrange => {
            let change = Change::new(name, verb, a, sizes);
            Ok(Request::Alone(Alone::Change(change)))
        }
        _ => match verb.keys().0 {
            Some("readonly") => {
                let read = Read::parse(verb, a)?;
                Ok(Request::Read(read, Terms::default()))
            }
            Some(_) => write(name, verb, a, sizes),
            None => alone(name, verb, a).map(Request::Alone),
        },
    }
}

/// Parses `SESSION <id> <sequence> <command …>`.
fn in_session(words: &[Bytes], sizes: &Sizes) -> Result<Request, Answer> {
    let (place, command) = session::place(words)?;
    match parse(command, sizes) {
        Request::Write(write) => Ok(Request::Write(Write {
            place: Some(place),
            ..write
        })),
        Request::Unfit(refusal) | Request::Ready(refusal @ Answer::Error(_)) => Err(refusal),
        Request::Ready(_) | Request::Read(..) | Request::Alone(_) => Err(Answer::err(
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
        Request::Ready(_) | Request::Read(..) | Request::Write(_) | Request::Alone(_) => {
            Err(Answer::err("only commands that read have a level"))
        }
    }
}

/// Parses a request that is executed separately.
fn alone(name: &'static str, verb: Verb, a: &[Bytes]) -> Result<Alone, Answer> {
    Ok(match verb {
        Verb::Auth => Alone::Auth(a.to_vec()),
        Verb::Hello => Alone::Hello(a.to_vec()),
        Verb::Client => Alone::Client(a.to_vec()),
        Verb::Config => Alone::Config(a.to_vec()),
        Verb::Quorate => Alone::Quorate(a.to_vec()),
        Verb::Info => Alone::Info(a.to_vec()),
        Verb::Role => Alone::Role,
        Verb::Wait => Alone::Wait,
        Verb::Reset => Alone::Reset,
        Verb::Quit => Alone::Quit,
        Verb::Multi => Alone::Multi,
        Verb::Exec => Alone::Exec,
        Verb::Discard => Alone::Discard,
        Verb::Watch => Alone::Watch(a.to_vec()),
        Verb::Unwatch => Alone::Unwatch,
        Verb::Eval | Verb::Evalsha => Alone::Call(Call::parse(name, a)?),
        Verb::Script => Alone::Script(a.to_vec()),
        Verb::Sentinel => Alone::Sentinel(a.to_vec()),
        Verb::Subscribe | Verb::Unsubscribe => Alone::Subscribe(Subscription::new(name, a)),
        Verb::Http => Alone::Http,
        _ => return Err(Answer::err("not a command that stands alone")),
    })
}

fn write(name: &'static str, verb: Verb, a: &[Bytes], sizes: &Sizes) -> Result<Request, Answer> {
    let key = || sizes.key(&a[0]);
    let command = match verb {
        Verb::Set => {
            let Some(command) = set::parse(a, sizes)? else {
                let change = Change::new(name, verb, a, sizes);
                return Ok(Request::Alone(Alone::Change(change)));
            };
            command
        }
        Verb::Setex => set::setex(name, a, 1000, sizes)?,
        Verb::Psetex => set::setex(name, a, 1, sizes)?,
        Verb::Setnx => set::plain(key()?, sizes.value(&a[1])?, SetCondition::Absent, false),
        Verb::Getset => set::plain(key()?, sizes.value(&a[1])?, SetCondition::Always, true),
        Verb::Mset => mset(a, sizes)?,
        Verb::Del => Command::Delete {
            keys: a
                .iter()
                .map(|key| sizes.key(key))
                .collect::<Result<_, _>>()?,
        },
        Verb::Getdel => Command::Take { key: key()? },
        Verb::Incr => add(key()?, 1),
        Verb::Decr => add(key()?, -1),
        Verb::Incrby => add(key()?, integer(&a[1])?),
        Verb::Decrby => match integer(&a[1])?.checked_neg() {
            Some(delta) => add(key()?, delta),
            None => return Err(Answer::err("decrement would overflow")),
        },
        Verb::Append => Command::Append {
            key: key()?,
            value: sizes.value(&a[1])?,
            bytes_max: sizes.value_bytes_max as u64,
        },
        Verb::Expire | Verb::Pexpire | Verb::Expireat | Verb::Pexpireat => {
            let Some(only) = expire_options(&a[2..])? else {
                let change = Change::new(name, verb, a, sizes);
                return Ok(Request::Alone(Alone::Change(change)));
            };
            let since = match verb {
                Verb::Expire | Verb::Pexpire => ExpireBase::Now,
                _ => ExpireBase::Epoch,
            };
            let unit_millis = match verb {
                Verb::Expire | Verb::Expireat => 1000,
                _ => 1,
            };
            expire(name, a, (since, unit_millis, only), sizes)?
        }
        Verb::Persist => Command::Persist { key: key()? },
        Verb::Flush => match a.first() {
            Some(mode) if !is_one_of(mode, &["async", "sync"]) => return Err(syntax_error()),
            _ => Command::Clear,
        },
        _ => return Err(Answer::err("not a write")),
    };
    let answers_value = match command {
        Command::Set { get, .. } => get,
        _ => verb == Verb::Getdel,
    };
    Ok(Request::Write(Write {
        command: command.encode(),
        place: None,
        shape: match verb {
            Verb::Setnx => Shape::DoneOrNot,
            _ => Shape::Plain(name),
        },
        answers_value,
    }))
}

const fn add(key: Raw<'_>, delta: i64) -> Command<'_> {
    Command::Add { key, delta }
}

fn mset<'a>(a: &'a [Bytes], sizes: &Sizes) -> Result<Command<'a>, Answer> {
    if !a.len().is_multiple_of(2) {
        return Err(wrong_number("mset"));
    }
    let pairs = a
        .chunks_exact(2)
        .map(|pair| Ok((sizes.key(&pair[0])?, sizes.value(&pair[1])?)));
    let pairs = pairs.collect::<Result<_, _>>()?;
    Ok(Command::SetMany { pairs })
}

/// `EXPIRE key time` and the like.
fn expire<'a>(
    name: &str,
    a: &'a [Bytes],
    (since, unit_millis, only): (ExpireBase, i64, ExpireCondition),
    sizes: &Sizes,
) -> Result<Command<'a>, Answer> {
    let time = integer(&a[1])?;
    let millis = time
        .checked_mul(unit_millis)
        .ok_or_else(|| invalid_expire(name))?;
    Ok(Command::Expire {
        key: sizes.key(&a[0])?,
        millis,
        since,
        only,
    })
}

/// Parses `[NX | XX | GT | LT]`. `XX` may stand beside `GT` or `LT`. Returns `None` for `XX LT`, which no condition of
/// the log expresses.
fn expire_options(words: &[Bytes]) -> Result<Option<ExpireCondition>, Answer> {
    let [mut nx, mut xx, mut gt, mut lt] = [false; 4];
    for word in words {
        match &word.to_ascii_lowercase()[..] {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => {
                let option = word[..word.len().min(64)].escape_ascii();
                return Err(Answer::err(format_args!("Unsupported option {option}")));
            }
        }
    }
    match (nx, xx, gt, lt) {
        (true, false, false, false) => Ok(Some(ExpireCondition::None)),
        (true, ..) => Err(Answer::err(
            "NX and XX, GT or LT options at the same time are not compatible",
        )),
        (_, _, true, true) => Err(Answer::err(
            "GT and LT options at the same time are not compatible",
        )),
        // A key without an expiry expires after all others.
        (_, _, true, false) => Ok(Some(ExpireCondition::Later)),
        (_, false, false, true) => Ok(Some(ExpireCondition::Earlier)),
        (_, true, false, true) => Ok(None),
        (_, true, false, false) => Ok(Some(ExpireCondition::Some)),
        (false, false, false, false) => Ok(Some(ExpireCondition::Always)),
    }
}
