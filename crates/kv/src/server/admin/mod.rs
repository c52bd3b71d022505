//! Commands about the server and the connection.

pub(crate) mod backup;
pub(crate) mod fault;
pub(crate) mod health;
pub(crate) mod info;
pub(crate) mod member;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod order;
pub(crate) mod overview;
pub(crate) mod sentinel;
pub(crate) mod shards;
pub(crate) mod status;
pub(crate) mod users;

use bytes::Bytes;
use quorate_core::Durability;

use crate::server::commands::answer::{Answer, Protocol};
use crate::server::commands::arguments::{is_one_of, syntax_error};
use crate::server::commands::table::{Access, COMMANDS, find};
use crate::server::config::{Limits, ServerConfig};
use crate::server::connection::clients::Clients;
use crate::store::Matcher;

/// Largest number of words in `COMMAND` and `CONFIG`.
const NAMES_MAX: usize = 256;

fn too_many_names() -> Answer {
    Answer::err(format_args!(
        "this command takes at most {NAMES_MAX} arguments"
    ))
}

/// Name and protocol version of a connection.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) name: Bytes,
    pub(crate) protocol: Protocol,
    /// `None` until the client has told its password.
    pub(crate) user: Option<String>,
}

impl Caller {
    pub(crate) fn new(id: u64, address: String) -> Self {
        Self {
            id,
            address,
            name: Bytes::new(),
            protocol: Protocol::default(),
            user: None,
        }
    }

    /// Resets name, protocol version and user.
    pub(crate) fn reset(&mut self) {
        (self.name, self.protocol, self.user) = (Bytes::new(), Protocol::default(), None);
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`
    pub(crate) fn hello(&mut self, words: &[Bytes], is_cluster: bool) -> Answer {
        let (mut protocol, mut name) = (self.protocol, None);
        let mut words = words.iter();
        if let Some(version) = words.next() {
            protocol = match &version[..] {
                b"2" => Protocol::Resp2,
                b"3" => Protocol::Resp3,
                _ => return Answer::Error("NOPROTO unsupported protocol version".into()),
            };
        }
        while let Some(word) = words.next() {
            match words.next() {
                Some(value) if word.eq_ignore_ascii_case(b"setname") => name = Some(value),
                _ => return syntax_error(),
            }
        }
        if let Some(name) = name {
            match self.set_name(name) {
                Answer::Simple(_) => {}
                refusal => return refusal,
            }
        }
        self.protocol = protocol;
        Answer::Map(vec![
            (Answer::text("server"), Answer::text("quorate")),
            (
                Answer::text("version"),
                Answer::text(env!("CARGO_PKG_VERSION")),
            ),
            (Answer::text("proto"), Answer::Integer(protocol.number())),
            (Answer::text("id"), Answer::count(self.id)),
            (Answer::text("mode"), Answer::text(info::mode(is_cluster))),
            // Drivers read this to learn if they may write. Every member takes writes.
            (Answer::text("role"), Answer::text("master")),
            (Answer::text("modules"), Answer::Array(Vec::new())),
        ])
    }

    /// `CLIENT …`, as far as drivers need it.
    pub(crate) fn client(&mut self, words: &[Bytes], clients: &Clients) -> Answer {
        let verb = words[0].to_ascii_lowercase();
        match (&verb[..], &words[1..]) {
            (b"id", []) => Answer::count(self.id),
            (b"getname", []) if self.name.is_empty() => Answer::Nil,
            (b"getname", []) => Answer::Bulk(self.name.clone()),
            (b"setname", [name]) => self.set_name(name),
            (b"info", []) => clients.list(Some(self.id)),
            (b"list", _) => clients.list(None),
            (b"kill", words @ [_, ..]) => clients.kill(words, self.id),
            // Accepted without effect: nothing is evicted or tracked by name here.
            (b"setinfo", [_, _]) => Answer::OK,
            (b"no-evict" | b"no-touch", [mode]) if is_one_of(mode, &["on", "off"]) => Answer::OK,
            _ => Answer::err(format_args!(
                "unknown subcommand or wrong number of arguments for 'client {}'",
                verb[..verb.len().min(64)].escape_ascii()
            )),
        }
    }

    fn set_name(&mut self, name: &Bytes) -> Answer {
        if name.len() > 256 || name.iter().any(|byte| !(b'!'..=b'~').contains(byte)) {
            return Answer::err(
                "Client names cannot contain spaces, newlines or special characters.",
            );
        }
        self.name = Bytes::copy_from_slice(name);
        Answer::OK
    }
}

/// `COMMAND [COUNT | LIST | DOCS | INFO [name…]]`
pub(crate) fn command(words: &[Bytes]) -> Answer {
    let infos =
        |names: &mut dyn Iterator<Item = &[u8]>| Answer::Array(names.map(command_info).collect());
    let Some(verb) = words.first() else {
        return infos(&mut COMMANDS.iter().map(|spec| spec.name.as_bytes()));
    };
    match &verb.to_ascii_lowercase()[..] {
        _ if words.len() > NAMES_MAX => too_many_names(),
        b"count" => Answer::count(COMMANDS.len() as u64),
        b"list" => Answer::Array(
            COMMANDS
                .iter()
                .map(|spec| Answer::text(spec.name))
                .collect(),
        ),
        b"docs" if words.len() == 1 => Answer::Map(
            COMMANDS
                .iter()
                .filter_map(|spec| docs(spec.name.as_bytes()))
                .collect(),
        ),
        b"docs" => Answer::Map(words[1..].iter().filter_map(|name| docs(name)).collect()),
        b"info" if words.len() == 1 => infos(&mut COMMANDS.iter().map(|spec| spec.name.as_bytes())),
        b"info" => infos(&mut words[1..].iter().map(|name| &name[..])),
        _ => Answer::err("unknown subcommand of 'command'"),
    }
}

/// Returns the name and the description of a command.
fn docs(name: &[u8]) -> Option<(Answer, Answer)> {
    let spec = find(name)?;
    let (name, fields) = (
        spec.name,
        [("summary", spec.summary), ("group", spec.group)],
    );
    let fields = fields.map(|(name, text)| (Answer::text(name), Answer::text(text)));
    Some((Answer::text(name), Answer::Map(fields.into())))
}

/// Returns the name, arity, flags and key positions of a command. As in Redis, the arity includes the name and is
/// negative for "at least".
fn command_info(name: &[u8]) -> Answer {
    let Some(spec) = find(name) else {
        return Answer::Nil;
    };
    let (name, least, most) = (spec.name, *spec.arguments.start(), *spec.arguments.end());
    let least = i64::try_from(least).unwrap_or(i64::MAX) + 1;
    let exact = usize::try_from(least).is_ok_and(|least| least == most.saturating_add(1));
    let arity = if exact { least } else { -least };
    let none = || Answer::Array(Vec::new());
    let [from, to, step] = spec.keys.positions();
    let flag = match spec.access {
        Access::Read => Some("readonly"),
        Access::Write => Some("write"),
        Access::Data | Access::Server => None,
    };
    Answer::Array(vec![
        Answer::text(name),
        Answer::Integer(arity),
        Answer::Array(flag.map(Answer::Simple).into_iter().collect()),
        Answer::Integer(from),
        Answer::Integer(to),
        Answer::Integer(step),
        none(),
        none(),
        none(),
        none(),
    ])
}

/// Answers `TIME` with the clock of this member.
pub(crate) fn time() -> Answer {
    let now = std::time::SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default();
    Answer::Array(vec![
        Answer::text(now.as_secs().to_string()),
        Answer::text(now.subsec_micros().to_string()),
    ])
}

/// Answers `CONFIG GET pattern…` with the settings that tools read. Nothing can be set, and events for all keys are
/// always on.
pub(crate) fn config(words: &[Bytes], config: &ServerConfig) -> Answer {
    if let [set, name, _] = words
        && set.eq_ignore_ascii_case(b"set")
        && name.eq_ignore_ascii_case(b"notify-keyspace-events")
    {
        return Answer::OK;
    }
    if !words[0].eq_ignore_ascii_case(b"get") || words.len() < 2 {
        return Answer::err("only CONFIG GET is understood: the config is given at the start");
    }
    if words.len() > NAMES_MAX {
        return too_many_names();
    }
    let Limits {
        value_bytes_max,
        connections_max,
        ..
    } = config.limits;
    let parameters = [
        (
            "appendonly",
            if config.policy.durability == Durability::Fsync {
                "yes"
            } else {
                "no"
            }
            .into(),
        ),
        ("databases", "1".into()),
        ("maxclients", connections_max.to_string()),
        ("notify-keyspace-events", "AKE".into()),
        ("proto-max-bulk-len", value_bytes_max.to_string()),
        ("save", String::new()),
        ("timeout", "0".into()),
    ];
    let patterns: Vec<_> = words[1..]
        .iter()
        .map(|word| word.to_ascii_lowercase())
        .collect();
    let mut matcher = Matcher::new(1 << 20);
    let mut wanted = |name: &str| {
        patterns
            .iter()
            .any(|it| matcher.matches(it, name.as_bytes()))
    };
    let shown = parameters.into_iter().filter(|(name, _)| wanted(name));
    Answer::Map(
        shown
            .map(|(name, value)| (Answer::text(name), Answer::text(value)))
            .collect(),
    )
}

/// Returns names and values as an answer.
pub(crate) fn map(fields: status::Fields) -> Answer {
    let fields = fields.into_iter();
    Answer::Map(
        fields
            .map(|(name, value)| (Answer::text(name), Answer::text(value)))
            .collect(),
    )
}
