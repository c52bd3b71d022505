//! `COMMAND` and `TIME`, which need no state.

use bytes::Bytes;

use super::answer::Answer;
use super::table::{Access, COMMANDS, Keys, find};

/// Largest number of words in `COMMAND` and `CONFIG`.
pub(crate) const NAMES_MAX: usize = 256;

pub(crate) fn too_many_names() -> Answer {
    Answer::err(format_args!(
        "this command takes at most {NAMES_MAX} arguments"
    ))
}

/// `COMMAND [COUNT | LIST | DOCS | INFO [name…] | GETKEYS command …]`
pub(crate) fn command(words: &[Bytes]) -> Answer {
    let infos =
        |names: &mut dyn Iterator<Item = &[u8]>| Answer::Array(names.map(command_info).collect());
    let Some(verb) = words.first() else {
        return infos(&mut COMMANDS.iter().map(|spec| spec.name.as_bytes()));
    };
    match &verb.to_ascii_lowercase()[..] {
        b"getkeys" if words.len() > 1 => keys(&words[1], &words[2..]),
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

/// Returns the keys among the arguments of a command. Cluster clients know these errors by their words.
fn keys(name: &[u8], arguments: &[Bytes]) -> Answer {
    let Some(spec) = find(name) else {
        return Answer::err("Invalid command specified");
    };
    if spec.keys == Keys::None {
        Answer::err("The command has no key arguments")
    } else if spec.arguments.contains(&arguments.len()) {
        Answer::Array(spec.keys.of(arguments).cloned().map(Answer::Bulk).collect())
    } else {
        Answer::err("Invalid number of arguments specified for command")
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
    let flags = [
        (spec.access == Access::Read || name.ends_with("_ro")).then_some("readonly"),
        (spec.access == Access::Write).then_some("write"),
        (spec.keys == Keys::Counted).then_some("movablekeys"),
    ];
    Answer::Array(vec![
        Answer::text(name),
        Answer::Integer(arity),
        Answer::Array(flags.into_iter().flatten().map(Answer::Simple).collect()),
        Answer::Integer(from),
        Answer::Integer(to),
        Answer::Integer(step),
        none(),
        Answer::Array(tips(name).iter().copied().map(Answer::text).collect()),
        none(),
        none(),
    ])
}

/// Returns the tips by which a cluster client chooses the hosts for a command, and joins their
/// answers. Without them it would ask one host for all keys.
fn tips(name: &str) -> &'static [&'static str] {
    const ALL: &str = "request_policy:all_shards";
    const SPLIT: &str = "request_policy:multi_shard";
    const SUM: &str = "response_policy:agg_sum";
    const SUCCEEDED: &str = "response_policy:all_succeeded";
    const SPECIAL: &str = "response_policy:special";
    const VARIES: &str = "nondeterministic_output";
    match name {
        "dbsize" => &[ALL, SUM],
        "flushall" | "flushdb" => &[ALL, SUCCEEDED],
        "keys" => &[ALL, "nondeterministic_output_order"],
        "randomkey" => &[ALL, SPECIAL, VARIES],
        "scan" => &[VARIES, "request_policy:special", SPECIAL],
        "del" | "exists" | "touch" | "unlink" => &[SPLIT, SUM],
        "mget" => &[SPLIT],
        "mset" => &[SPLIT, SUCCEEDED],
        _ => &[],
    }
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
