//! Commands of the server, and their number of arguments.

/// Command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Append,
    Auth,
    Bitcount,
    Client,
    Command,
    Config,
    Copy,
    Dbsize,
    Decr,
    Decrby,
    Del,
    Delex,
    Digest,
    Discard,
    Echo,
    Eval,
    Evalsha,
    Exec,
    Exists,
    Expire,
    Expireat,
    Expiretime,
    Flush,
    Get,
    Getbit,
    Getdel,
    Getex,
    Getrange,
    Getset,
    Hello,
    Http,
    Incr,
    Incrby,
    Incrbyfloat,
    Info,
    Keys,
    Lcs,
    Mget,
    Mset,
    Msetnx,
    Multi,
    Object,
    Persist,
    Pexpire,
    Pexpireat,
    Pexpiretime,
    Ping,
    Psetex,
    Pttl,
    Quit,
    Quorate,
    Randomkey,
    Rename,
    Renamenx,
    Reset,
    Role,
    Scan,
    Script,
    Select,
    Sentinel,
    Set,
    Setbit,
    Setex,
    Setnx,
    Setrange,
    Strlen,
    Subscribe,
    Time,
    Touch,
    Ttl,
    Type,
    Unsubscribe,
    Unwatch,
    Wait,
    Watch,
}

impl Verb {
    /// Returns the access of the command to its keys, and their positions: the first, the last (counted from the end if
    /// negative), and the step. Clients use them to spread keys over servers.
    pub(crate) const fn keys(self) -> (Option<&'static str>, [i64; 3]) {
        let (read, write) = (Some("readonly"), Some("write"));
        match self {
            Self::Append
            | Self::Decr
            | Self::Decrby
            | Self::Delex
            | Self::Expire
            | Self::Expireat
            | Self::Getdel
            | Self::Getex
            | Self::Getset
            | Self::Incr
            | Self::Incrby
            | Self::Incrbyfloat
            | Self::Persist
            | Self::Pexpire
            | Self::Pexpireat
            | Self::Psetex
            | Self::Set
            | Self::Setbit
            | Self::Setex
            | Self::Setnx
            | Self::Setrange => (write, [1, 1, 1]),
            Self::Del => (write, [1, -1, 1]),
            Self::Mset | Self::Msetnx => (write, [1, -1, 2]),
            Self::Copy | Self::Rename | Self::Renamenx => (write, [1, 2, 1]),
            Self::Flush => (write, [0, 0, 0]),
            Self::Bitcount
            | Self::Digest
            | Self::Expiretime
            | Self::Get
            | Self::Getbit
            | Self::Getrange
            | Self::Pexpiretime
            | Self::Pttl
            | Self::Strlen
            | Self::Ttl
            | Self::Type => (read, [1, 1, 1]),
            Self::Exists | Self::Mget | Self::Touch => (read, [1, -1, 1]),
            Self::Lcs => (read, [1, 2, 1]),
            Self::Object => (read, [2, 2, 1]),
            Self::Dbsize | Self::Keys | Self::Randomkey | Self::Scan => (read, [0, 0, 0]),
            Self::Watch => (None, [1, -1, 1]),
            _ => (None, [0, 0, 0]),
        }
    }
}

/// Maximum for commands with any number of arguments.
const MANY: usize = usize::MAX;

/// Name, command, and smallest and largest number of arguments after the name. Sorted by name.
pub(crate) const VERBS: [(&str, Verb, usize, usize); 83] = [
    ("append", Verb::Append, 2, 2),
    ("auth", Verb::Auth, 1, 2),
    ("bitcount", Verb::Bitcount, 1, 4),
    ("client", Verb::Client, 1, MANY),
    ("command", Verb::Command, 0, MANY),
    ("config", Verb::Config, 1, MANY),
    ("copy", Verb::Copy, 2, MANY),
    ("dbsize", Verb::Dbsize, 0, 0),
    ("decr", Verb::Decr, 1, 1),
    ("decrby", Verb::Decrby, 2, 2),
    ("del", Verb::Del, 1, MANY),
    ("delex", Verb::Delex, 1, 3),
    ("digest", Verb::Digest, 1, 1),
    ("discard", Verb::Discard, 0, 0),
    ("echo", Verb::Echo, 1, 1),
    ("eval", Verb::Eval, 2, MANY),
    ("eval_ro", Verb::Eval, 2, MANY),
    ("evalsha", Verb::Evalsha, 2, MANY),
    ("evalsha_ro", Verb::Evalsha, 2, MANY),
    ("exec", Verb::Exec, 0, 0),
    ("exists", Verb::Exists, 1, MANY),
    ("expire", Verb::Expire, 2, MANY),
    ("expireat", Verb::Expireat, 2, MANY),
    ("expiretime", Verb::Expiretime, 1, 1),
    ("flushall", Verb::Flush, 0, 1),
    ("flushdb", Verb::Flush, 0, 1),
    ("get", Verb::Get, 1, 1),
    ("getbit", Verb::Getbit, 2, 2),
    ("getdel", Verb::Getdel, 1, 1),
    ("getex", Verb::Getex, 1, MANY),
    ("getrange", Verb::Getrange, 3, 3),
    ("getset", Verb::Getset, 2, 2),
    ("hello", Verb::Hello, 0, MANY),
    ("host:", Verb::Http, 0, MANY),
    ("incr", Verb::Incr, 1, 1),
    ("incrby", Verb::Incrby, 2, 2),
    ("incrbyfloat", Verb::Incrbyfloat, 2, 2),
    ("info", Verb::Info, 0, MANY),
    ("keys", Verb::Keys, 1, 1),
    ("lcs", Verb::Lcs, 2, MANY),
    ("mget", Verb::Mget, 1, MANY),
    ("mset", Verb::Mset, 2, MANY),
    ("msetnx", Verb::Msetnx, 2, MANY),
    ("multi", Verb::Multi, 0, 0),
    ("object", Verb::Object, 1, MANY),
    ("persist", Verb::Persist, 1, 1),
    ("pexpire", Verb::Pexpire, 2, MANY),
    ("pexpireat", Verb::Pexpireat, 2, MANY),
    ("pexpiretime", Verb::Pexpiretime, 1, 1),
    ("ping", Verb::Ping, 0, 1),
    ("post", Verb::Http, 0, MANY),
    ("psetex", Verb::Psetex, 3, 3),
    ("psubscribe", Verb::Subscribe, 1, MANY),
    ("pttl", Verb::Pttl, 1, 1),
    ("punsubscribe", Verb::Unsubscribe, 0, MANY),
    ("quit", Verb::Quit, 0, MANY),
    ("quorate", Verb::Quorate, 1, MANY),
    ("randomkey", Verb::Randomkey, 0, 0),
    ("rename", Verb::Rename, 2, 2),
    ("renamenx", Verb::Renamenx, 2, 2),
    ("reset", Verb::Reset, 0, 0),
    ("role", Verb::Role, 0, 0),
    ("scan", Verb::Scan, 1, 7),
    ("script", Verb::Script, 1, MANY),
    ("select", Verb::Select, 1, 1),
    ("sentinel", Verb::Sentinel, 1, MANY),
    ("set", Verb::Set, 2, MANY),
    ("setbit", Verb::Setbit, 3, 3),
    ("setex", Verb::Setex, 3, 3),
    ("setnx", Verb::Setnx, 2, 2),
    ("setrange", Verb::Setrange, 3, 3),
    ("strlen", Verb::Strlen, 1, 1),
    ("subscribe", Verb::Subscribe, 1, MANY),
    ("substr", Verb::Getrange, 3, 3),
    ("time", Verb::Time, 0, 0),
    ("touch", Verb::Touch, 1, MANY),
    ("ttl", Verb::Ttl, 1, 1),
    ("type", Verb::Type, 1, 1),
    ("unlink", Verb::Del, 1, MANY),
    ("unsubscribe", Verb::Unsubscribe, 0, MANY),
    ("unwatch", Verb::Unwatch, 0, 0),
    ("wait", Verb::Wait, 2, 2),
    ("watch", Verb::Watch, 1, MANY),
];

/// Group and summary of each command, in the same order.
const SUMMARIES: &str = include_str!("commands.txt");

/// Returns the group and the summary of a command.
pub(crate) fn summary(name: &str) -> Option<(&'static str, &'static str)> {
    let lines = SUMMARIES.lines().map(|line| line.split_once(' '));
    let (_, rest) = lines.flatten().find(|(found, _)| *found == name)?;
    rest.split_once(' ')
}

/// Returns the command with this name, in any case, and its number of arguments.
pub(crate) fn find(name: &[u8]) -> Option<(&'static str, Verb, usize, usize)> {
    let mut lower = [0; 16];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    // Most names differ in the first byte, which is not worth a call of `memcmp`.
    let found = VERBS.binary_search_by(|verb| verb.0.bytes().cmp(lower.iter().copied()));
    found.ok().map(|index| VERBS[index])
}

/// Returns `true` if the command reads or writes keys, so that it costs the member something.
///
/// `EXEC` does not count: a transaction is refused with its first command, and has to end.
pub(crate) fn asks_for_data(name: &[u8]) -> bool {
    let Some((_, verb, ..)) = find(name) else {
        return false;
    };
    !matches!(
        verb,
        Verb::Auth
            | Verb::Client
            | Verb::Command
            | Verb::Config
            | Verb::Discard
            | Verb::Echo
            | Verb::Exec
            | Verb::Hello
            | Verb::Http
            | Verb::Info
            | Verb::Multi
            | Verb::Ping
            | Verb::Quit
            | Verb::Quorate
            | Verb::Reset
            | Verb::Role
            | Verb::Script
            | Verb::Select
            | Verb::Sentinel
            | Verb::Time
            | Verb::Unsubscribe
            | Verb::Unwatch
            | Verb::Wait
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_lists_these_commands_and_no_others() {
        let page = include_str!("../../../../../docs/redis.md");
        let section = page.split("## ").nth(1).expect("the commands come first");
        let quoted = section.split('`').skip(1).step_by(2);
        let listed: Vec<_> = quoted
            .filter_map(|words| words.split(' ').next())
            .filter(|word| !word.starts_with("IF"))
            .map(str::to_lowercase)
            .collect();
        for verb in VERBS {
            assert!(listed.iter().any(|name| name == verb.0), "{}", verb.0);
        }
        for name in &listed {
            assert!(find(name.as_bytes()).is_some(), "{name}");
        }
    }

    #[test]
    fn every_command_is_found_by_its_name() {
        assert!(VERBS.is_sorted_by(|one, other| one.0 < other.0));
        for verb in VERBS {
            assert_eq!(find(verb.0.to_uppercase().as_bytes()), Some(verb));
            assert!(summary(verb.0).is_some_and(|(_, text)| text.ends_with('.')));
        }
        for name in ["", "ge", "gett", "a name longer than any", "\u{130}"] {
            assert_eq!(find(name.as_bytes()), None);
        }
    }
}
