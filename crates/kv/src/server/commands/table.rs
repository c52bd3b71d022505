//! The one description of each command: its arguments, its keys, its parser and its help.

use std::ops::RangeInclusive;

use bytes::Bytes;

use self::Access::{Data, Read, Server, Write};
use super::answer::Answer;
use super::arguments::{Arguments, integer};
use super::lcs::Lcs;
use super::read::Query;
use super::subscription::Topic::{Channel, Pattern};
use super::subscription::{subscribe, unsubscribe};
use super::{Alone, Parsed, Request, change, describe, range, read, script, set, write};
use crate::store::ExpireBase::{Epoch, Now};

/// Description of a command.
#[derive(Debug)]
pub(crate) struct CommandSpec {
    /// Name in lower case.
    pub(crate) name: &'static str,
    /// Number of arguments after the name.
    pub(crate) arguments: RangeInclusive<usize>,
    pub(crate) access: Access,
    pub(crate) keys: Keys,
    /// Gets a number of arguments that is in range.
    pub(crate) parse: fn(&Arguments<'_>) -> Parsed,
    /// Group and summary for `COMMAND DOCS`.
    pub(crate) group: &'static str,
    pub(crate) summary: &'static str,
}

/// Effect of a command on the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// It depends on the data in another way: scripts, watches and subscriptions.
    Data,
    /// It concerns the connection or the server, and is answered during an overload, too. That
    /// includes `EXEC`: a transaction is refused with its first command, and has to end.
    Server,
}

/// Positions of the keys among the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    None,
    First,
    Second,
    FirstTwo,
    All,
    EverySecond,
    /// As many as the second argument says, behind it.
    Counted,
}

impl Keys {
    /// Returns the first position, the last (-1 for the end) and the step, as `COMMAND` shows them.
    /// The name has position 0.
    pub(crate) const fn positions(self) -> [i64; 3] {
        match self {
            Self::None | Self::Counted => [0, 0, 0],
            Self::First => [1, 1, 1],
            Self::Second => [2, 2, 1],
            Self::FirstTwo => [1, 2, 1],
            Self::All => [1, -1, 1],
            Self::EverySecond => [1, -1, 2],
        }
    }

    /// Returns the keys among the words after the name.
    pub(crate) fn of(self, words: &[Bytes]) -> impl Iterator<Item = &Bytes> {
        let [first, last, step] = self
            .positions()
            .map(|at| usize::try_from(at).unwrap_or(MANY));
        let count = || usize::try_from(integer(words.get(1)?).ok()?).ok();
        let (first, last) = match (self == Self::Counted).then(count).flatten() {
            Some(count) => (3, count.saturating_add(2)),
            None => (first, last),
        };
        let words = words.iter().take(last).skip(first.saturating_sub(1));
        words.step_by(step.max(1))
    }
}

/// Maximum for commands with any number of arguments.
const MANY: usize = usize::MAX;

const fn spec(
    name: &'static str,
    arguments: RangeInclusive<usize>,
    access: Access,
    keys: Keys,
    parse: fn(&Arguments<'_>) -> Parsed,
    group: &'static str,
    summary: &'static str,
) -> CommandSpec {
    CommandSpec {
        name,
        arguments,
        access,
        keys,
        parse,
        group,
        summary,
    }
}

#[allow(clippy::unnecessary_wraps, reason = "the result of a parser")]
const fn alone(alone: Alone) -> Parsed {
    Ok(Request::Alone(alone))
}

#[allow(clippy::unnecessary_wraps, reason = "the result of a parser")]
const fn ready(answer: Answer) -> Parsed {
    Ok(Request::Ready(answer))
}

/// All commands, sorted by name.
#[rustfmt::skip]
pub(crate) static COMMANDS: [CommandSpec; 87] = [
    spec("append", 2..=2, Write, Keys::First, write::append,
        "string", "Appends bytes to the value of a key."),
    spec("asking", 0..=0, Server, Keys::None, |_| ready(Answer::OK),
        "cluster", "Has no effect: a slot moves at once."),
    spec("auth", 1..=2, Server, Keys::None, |a| alone(Alone::Auth(a.words.to_vec())),
        "connection", "Tells the password of a user."),
    spec("bitcount", 1..=4, Read, Keys::First, range::bitcount,
        "string", "Counts the bits that are set in a value."),
    spec("client", 1..=MANY, Server, Keys::None, |a| alone(Alone::Client(a.words.to_vec())),
        "connection", "Lists and ends connections, and names this one."),
    spec("cluster", 1..=MANY, Server, Keys::None, |a| alone(Alone::Cluster(a.words.to_vec())),
        "cluster", "Tells which hosts serve which hash slots."),
    spec("command", 0..=MANY, Server, Keys::None, |a| ready(describe::command(a)),
        "server", "Describes the commands of this server."),
    spec("config", 1..=MANY, Server, Keys::None, |a| alone(Alone::Config(a.words.to_vec())),
        "server", "Returns settings."),
    spec("copy", 2..=MANY, Write, Keys::FirstTwo, |a| Ok(a.change(change::copy)),
        "generic", "Copies the value and the expiry of a key to another."),
    spec("dbsize", 0..=0, Read, Keys::None, |a| Ok(a.read(Query::Dbsize)),
        "generic", "Returns the number of keys."),
    spec("decr", 1..=1, Write, Keys::First, |a| write::add(a, -1),
        "string", "Subtracts one from the number in a key."),
    spec("decrby", 2..=2, Write, Keys::First, write::decrby,
        "string", "Subtracts from the number in a key."),
    spec("del", 1..=MANY, Write, Keys::All, write::del,
        "generic", "Removes keys."),
    spec("delex", 1..=3, Write, Keys::First, |a| Ok(a.change(change::delex)),
        "string", "Removes a key if its value compares as asked."),
    spec("digest", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::Digest)),
        "string", "Returns the hash of a value."),
    spec("discard", 0..=0, Server, Keys::None, |_| alone(Alone::Discard),
        "transactions", "Forgets the queued commands."),
    spec("echo", 1..=1, Server, Keys::None, |a| ready(Answer::Bulk(a[0].clone())),
        "connection", "Returns its argument."),
    spec("eval", 2..=MANY, Data, Keys::Counted, |a| script::eval(a, true),
        "scripting", "Runs a script in Lua."),
    spec("eval_ro", 2..=MANY, Data, Keys::Counted, |a| script::eval(a, false),
        "scripting", "Runs a script that only reads."),
    spec("evalsha", 2..=MANY, Data, Keys::Counted, |a| script::evalsha(a, true),
        "scripting", "Runs a script that the member knows."),
    spec("evalsha_ro", 2..=MANY, Data, Keys::Counted, |a| script::evalsha(a, false),
        "scripting", "Runs a script that the member knows and that only reads."),
    spec("exec", 0..=0, Server, Keys::None, |_| alone(Alone::Exec),
        "transactions", "Carries out the queued commands as one."),
    spec("exists", 1..=MANY, Read, Keys::All, |a| Ok(a.read(Query::Exists)),
        "generic", "Counts which of these keys are there."),
    spec("expire", 2..=MANY, Write, Keys::First, |a| write::expire(a, Now, 1000),
        "generic", "Sets after how many seconds a key expires."),
    spec("expireat", 2..=MANY, Write, Keys::First, |a| write::expire(a, Epoch, 1000),
        "generic", "Sets at which second a key expires."),
    spec("expiretime", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::ExpireTime(1000))),
        "generic", "Returns the second at which a key expires."),
    spec("flushall", 0..=1, Write, Keys::None, write::flush,
        "generic", "Removes all keys."),
    spec("flushdb", 0..=1, Write, Keys::None, write::flush,
        "generic", "Removes all keys."),
    spec("get", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::Get)),
        "string", "Returns the value of a key."),
    spec("getbit", 2..=2, Read, Keys::First, range::getbit,
        "string", "Returns a bit of a value."),
    spec("getdel", 1..=1, Write, Keys::First, write::getdel,
        "string", "Returns the value of a key and removes the key."),
    spec("getex", 1..=MANY, Write, Keys::First, |a| Ok(a.change(change::getex)),
        "string", "Returns the value of a key and changes its expiry."),
    spec("getrange", 3..=3, Read, Keys::First, range::getrange,
        "string", "Returns a part of a value."),
    spec("getset", 2..=2, Write, Keys::First, set::getset,
        "string", "Sets a key and returns its former value."),
    spec("hello", 0..=MANY, Server, Keys::None, |a| alone(Alone::Hello(a.words.to_vec())),
        "connection", "Chooses the version of the protocol."),
    spec("host:", 0..=MANY, Server, Keys::None, |_| alone(Alone::Http),
        "connection", "Ends the connection: this is HTTP."),
    spec("incr", 1..=1, Write, Keys::First, |a| write::add(a, 1),
        "string", "Adds one to the number in a key."),
    spec("incrby", 2..=2, Write, Keys::First, |a| write::add(a, integer(&a[1])?),
        "string", "Adds to the number in a key."),
    spec("incrbyfloat", 2..=2, Write, Keys::First, |a| Ok(a.change(change::incrbyfloat)),
        "string", "Adds a decimal fraction to the number in a key."),
    spec("info", 0..=MANY, Server, Keys::None, |a| alone(Alone::Info(a.words.to_vec())),
        "server", "Returns the state of this member."),
    spec("keys", 1..=1, Read, Keys::None, read::keys,
        "generic", "Returns the keys that match a pattern."),
    spec("lcs", 2..=MANY, Read, Keys::FirstTwo, |a| Ok(a.read(Query::Lcs(Lcs::parse(&a[2..])?))),
        "string", "Finds the longest sequence that two values have in common."),
    spec("mget", 1..=MANY, Read, Keys::All, |a| Ok(a.read(Query::Mget)),
        "string", "Returns the values of several keys."),
    spec("mset", 2..=MANY, Write, Keys::EverySecond, write::mset,
        "string", "Sets several keys."),
    spec("msetnx", 2..=MANY, Write, Keys::EverySecond, |a| Ok(a.change(change::msetnx)),
        "string", "Sets several keys if none of them is there."),
    spec("multi", 0..=0, Server, Keys::None, |_| alone(Alone::Multi),
        "transactions", "Queues the commands that follow."),
    spec("object", 1..=MANY, Read, Keys::Second, read::object,
        "generic", "Returns the encoding that Redis would choose for a value."),
    spec("persist", 1..=1, Write, Keys::First, write::persist,
        "generic", "Removes the expiry of a key."),
    spec("pexpire", 2..=MANY, Write, Keys::First, |a| write::expire(a, Now, 1),
        "generic", "Sets after how many milliseconds a key expires."),
    spec("pexpireat", 2..=MANY, Write, Keys::First, |a| write::expire(a, Epoch, 1),
        "generic", "Sets at which millisecond a key expires."),
    spec("pexpiretime", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::ExpireTime(1))),
        "generic", "Returns the millisecond at which a key expires."),
    spec("ping", 0..=1, Server, Keys::None, super::ping,
        "connection", "Answers PONG."),
    spec("post", 0..=MANY, Server, Keys::None, |_| alone(Alone::Http),
        "connection", "Ends the connection: this is HTTP."),
    spec("psetex", 3..=3, Write, Keys::First, |a| set::setex(a, 1),
        "string", "Sets a key that expires after so many milliseconds."),
    spec("psubscribe", 1..=MANY, Data, Keys::None, |a| subscribe(a, Pattern),
        "pubsub", "Tells changes to keys on the channels that match a pattern."),
    spec("pttl", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::Ttl(1))),
        "generic", "Returns the milliseconds after which a key expires."),
    spec("punsubscribe", 0..=MANY, Server, Keys::None, |a| unsubscribe(a, Pattern),
        "pubsub", "Ends PSUBSCRIBE."),
    spec("quit", 0..=MANY, Server, Keys::None, |_| alone(Alone::Quit),
        "connection", "Ends the connection."),
    spec("quorate", 1..=MANY, Server, Keys::None, super::quorate,
        "server", "Controls this member and the cluster. QUORATE HELP lists the commands."),
    spec("randomkey", 0..=0, Read, Keys::None, read::randomkey,
        "generic", "Returns a key at random."),
    spec("readonly", 0..=0, Server, Keys::None, |_| ready(Answer::OK),
        "cluster", "Has no effect: every member takes reads."),
    spec("readwrite", 0..=0, Server, Keys::None, |_| ready(Answer::OK),
        "cluster", "Has no effect: every member takes writes."),
    spec("rename", 2..=2, Write, Keys::FirstTwo, |a| Ok(a.change(change::rename)),
        "generic", "Renames a key."),
    spec("renamenx", 2..=2, Write, Keys::FirstTwo, |a| Ok(a.change(change::renamenx)),
        "generic", "Renames a key if the new name is free."),
    spec("reset", 0..=0, Server, Keys::None, |_| alone(Alone::Reset),
        "connection", "Forgets all that the client has said on this connection."),
    spec("role", 0..=0, Server, Keys::None, |_| alone(Alone::Role),
        "server", "Returns the role of this member."),
    spec("scan", 1..=7, Read, Keys::None, read::scan,
        "generic", "Returns some of the keys, and where to go on."),
    spec("script", 1..=MANY, Server, Keys::None, |a| alone(Alone::Script(a.words.to_vec())),
        "scripting", "Stores and forgets scripts."),
    spec("select", 1..=1, Server, Keys::None, super::select,
        "connection", "Chooses a data set."),
    spec("sentinel", 1..=MANY, Server, Keys::None, |a| alone(Alone::Sentinel(a.words.to_vec())),
        "sentinel", "Returns the address of the primary of this data set."),
    spec("set", 2..=MANY, Write, Keys::First, set::set,
        "string", "Sets a key."),
    spec("setbit", 3..=3, Write, Keys::First, |a| Ok(a.change(change::setbit)),
        "string", "Sets a bit of a value."),
    spec("setex", 3..=3, Write, Keys::First, |a| set::setex(a, 1000),
        "string", "Sets a key that expires after so many seconds."),
    spec("setnx", 2..=2, Write, Keys::First, set::setnx,
        "string", "Sets a key if it is absent."),
    spec("setrange", 3..=3, Write, Keys::First, |a| Ok(a.change(change::setrange)),
        "string", "Replaces a part of a value."),
    spec("strlen", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::Strlen)),
        "string", "Returns the length of a value."),
    spec("subscribe", 1..=MANY, Data, Keys::None, |a| subscribe(a, Channel),
        "pubsub", "Tells changes to keys."),
    spec("substr", 3..=3, Read, Keys::First, range::getrange,
        "string", "Returns a part of a value."),
    spec("time", 0..=0, Server, Keys::None, |_| ready(describe::time()),
        "server", "Returns the clock of this member."),
    spec("touch", 1..=MANY, Read, Keys::All, |a| Ok(a.read(Query::Exists)),
        "generic", "Counts which of these keys are there."),
    spec("ttl", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::Ttl(1000))),
        "generic", "Returns the seconds after which a key expires."),
    spec("type", 1..=1, Read, Keys::First, |a| Ok(a.read(Query::Type)),
        "generic", "Returns the type of a value: string."),
    spec("unlink", 1..=MANY, Write, Keys::All, write::del,
        "generic", "Removes keys."),
    spec("unsubscribe", 0..=MANY, Server, Keys::None, |a| unsubscribe(a, Channel),
        "pubsub", "Ends SUBSCRIBE."),
    spec("unwatch", 0..=0, Server, Keys::None, |_| alone(Alone::Unwatch),
        "transactions", "Forgets the watched keys."),
    spec("wait", 2..=2, Server, Keys::None, |_| alone(Alone::Wait),
        "generic", "Returns how many other members have acknowledged each write."),
    spec("watch", 1..=MANY, Data, Keys::All, |a| alone(Alone::Watch(a.words.to_vec())),
        "transactions", "Lets EXEC do nothing if these keys change before."),
];

/// Returns the command with this name, in any case.
pub(crate) fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    index_of(name).map(|index| &COMMANDS[index])
}

/// Returns the index of that command in [`COMMANDS`].
pub(crate) fn index_of(name: &[u8]) -> Option<usize> {
    let mut lower = [0; 16];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    // Most names differ in the first byte, which is not worth a call of `memcmp`.
    let found = COMMANDS.binary_search_by(|spec| spec.name.bytes().cmp(lower.iter().copied()));
    found.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_lists_these_commands_and_no_others() {
        let page = include_str!("../../../../../docs/server/redis.md");
        let section = page.split("## ").nth(1).expect("the commands come first");
        let quoted = section.split('`').skip(1).step_by(2);
        let listed: Vec<_> = quoted
            .filter_map(|words| words.split(' ').next())
            .filter(|word| !word.starts_with("IF"))
            .map(str::to_lowercase)
            .collect();
        for spec in &COMMANDS {
            assert!(listed.iter().any(|name| name == spec.name), "{}", spec.name);
        }
        for name in &listed {
            assert!(find(name.as_bytes()).is_some(), "{name}");
        }
    }

    #[test]
    fn every_command_is_found_by_its_name() {
        assert!(COMMANDS.is_sorted_by(|one, other| one.name < other.name));
        for spec in &COMMANDS {
            let found = find(spec.name.to_uppercase().as_bytes());
            assert_eq!(found.map(|found| found.name), Some(spec.name));
            assert!(spec.summary.ends_with('.'));
        }
        for name in ["", "ge", "gett", "a name longer than any", "\u{130}"] {
            assert!(find(name.as_bytes()).is_none());
        }
    }
}
