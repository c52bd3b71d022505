//! `EVAL`, `EVALSHA` and `SCRIPT`.
//!
//! A script runs once, on the member that has the client, on a copy of the state. Only its effect is proposed, so no other
//! member depends on it.

mod header;
#[cfg_attr(not(feature = "scripts"), path = "no_lua.rs")]
mod lua;

use std::collections::{HashMap, VecDeque};
use std::sync::Mutex;

use bytes::Bytes;

use self::lua::sha1;
use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::{Arguments, detach, integer, is_one_of};
use crate::server::commands::item::{Bounds, Exceeded, Item};
use crate::server::commands::{Parsed, Request};
use crate::server::support::lock;
use crate::store::Trial;

/// Size of the largest script that is hashed and compiled while others wait, in bytes.
const QUICK_BYTES_MAX: usize = 256 << 10;
/// Bytes that count for a kept script besides its text.
const SCRIPT_BYTES: usize = 256;
/// Size of the scripts that are kept for `EVALSHA`, in bytes. The oldest are removed first, and clients then send them
/// again.
const CACHE_BYTES_MAX: usize = 16 << 20;

/// Scripts of a server.
#[derive(Debug, Default)]
pub(crate) struct Scripts(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    scripts: HashMap<String, Bytes>,
    /// Hashes of the scripts, oldest first.
    order: VecDeque<String>,
    bytes: usize,
}

/// A call of a script.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    source: Source,
    keys: Vec<Bytes>,
    arguments: Vec<Bytes>,
    may_write: bool,
}

#[derive(Clone, Debug)]
enum Source {
    Text(Bytes),
    Hash(String),
}

/// Reason for which a script has ended early. Nothing of it is applied.
#[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "for scripts"))]
enum Failure {
    /// It has raised this error.
    Raised(Answer),
    Exceeded(Exceeded),
}

impl Scripts {
    /// `SCRIPT LOAD`, `EXISTS` and `FLUSH`. Loading may take long.
    pub(crate) fn order(&self, words: &[Bytes]) -> Answer {
        match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
            (b"load", [script]) => {
                let checked = header::split(script.clone()).and_then(|(text, _)| lua::check(&text));
                checked.map_or_else(|error| error, |()| Answer::text(self.keep(script)))
            }
            (b"exists", hashes @ [_, ..]) => {
                let known = |hash: &Bytes| lock(&self.0).scripts.contains_key(&name(hash));
                Answer::Array(
                    hashes
                        .iter()
                        .map(|it| Answer::Integer(known(it).into()))
                        .collect(),
                )
            }
            (b"flush", mode) if mode.iter().all(|mode| is_one_of(mode, &["async", "sync"])) => {
                *lock(&self.0) = Cache::default();
                Answer::OK
            }
            (b"kill", []) => Answer::Error("NOTBUSY No scripts in execution right now.".into()),
            _ => Answer::err(
                "unknown subcommand or wrong number of arguments for 'script': LOAD, EXISTS and FLUSH are offered",
            ),
        }
    }

    /// Keeps a script and returns its name.
    fn keep(&self, script: &Bytes) -> String {
        let hash = sha1(script);
        let cache = &mut *lock(&self.0);
        if cache.scripts.contains_key(&hash) {
            return hash;
        }
        cache.bytes += script.len() + SCRIPT_BYTES;
        while cache.bytes > CACHE_BYTES_MAX
            && let Some(oldest) = cache.order.pop_front()
        {
            let removed = cache.scripts.remove(&oldest);
            cache.bytes -= removed.map_or(0, |script| script.len() + SCRIPT_BYTES);
        }
        cache
            .scripts
            .insert(hash.clone(), Bytes::copy_from_slice(script));
        cache.order.push_back(hash.clone());
        hash
    }
}

/// Returns the name of the script with this hash. One that is too long is cut behind a byte more.
fn name(hash: &[u8]) -> String {
    String::from_utf8_lossy(&hash[..hash.len().min(41)]).to_ascii_lowercase()
}

/// `EVAL script count [key …] [argument …]`
pub(crate) fn eval(a: &Arguments<'_>, may_write: bool) -> Parsed {
    Call::parse(Source::Text(a[0].clone()), a, may_write)
}

/// `EVALSHA hash count [key …] [argument …]`
pub(crate) fn evalsha(a: &Arguments<'_>, may_write: bool) -> Parsed {
    Call::parse(Source::Hash(name(&a[0])), a, may_write)
}

impl Call {
    fn parse(source: Source, a: &[Bytes], may_write: bool) -> Parsed {
        let count = usize::try_from(integer(&a[1])?);
        let count = count.map_err(|_| Answer::err("Number of keys can't be negative"))?;
        let Some((keys, arguments)) = a[2..].split_at_checked(count) else {
            return Err(Answer::err(
                "Number of keys can't be greater than number of args",
            ));
        };
        let (keys, arguments) = (keys.to_vec(), arguments.to_vec());
        Ok(Request::Evaluate(Item::Call(Self {
            source,
            keys,
            arguments,
            may_write,
        })))
    }

    pub(crate) fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    pub(crate) fn bytes(&self) -> usize {
        let script = match &self.source {
            Source::Text(script) => script.len(),
            Source::Hash(hash) => hash.len(),
        };
        let words = self.keys.iter().chain(&self.arguments);
        script + words.map(|word| word.len() + 32).sum::<usize>()
    }

    pub(crate) fn detach(&mut self) {
        if let Source::Text(script) = &mut self.source {
            detach([script]);
        }
        detach(self.keys.iter_mut().chain(&mut self.arguments));
    }

    /// Runs the script in a trial.
    pub(crate) fn evaluate(&self, trial: &mut Trial, bounds: &Bounds) -> Result<Answer, Exceeded> {
        let script = match &self.source {
            Source::Text(script) => Some(script.clone()),
            Source::Hash(hash) => lock(&bounds.scripts.0).scripts.get(hash).cloned(),
        };
        let Some(script) = script else {
            return Ok(Answer::Error(
                "NOSCRIPT No matching script. Please use EVAL.".into(),
            ));
        };
        if bounds.quick && script.len() > QUICK_BYTES_MAX {
            return Err(Exceeded::time());
        }
        let name = match &self.source {
            Source::Text(script) => bounds.scripts.keep(script),
            Source::Hash(hash) => hash.clone(),
        };
        let (text, may_write) = match header::split(script) {
            Ok(split) => split,
            Err(refusal) => return Ok(refusal),
        };
        let script = Script {
            name,
            text,
            may_write: may_write && self.may_write,
        };
        // In Redis, changes before an error stay. Here a script is applied as a whole or not at all.
        match trial.all_or_nothing(|trial| lua::run(&script, self, trial, bounds)) {
            Ok(answer) | Err(Failure::Raised(answer)) => Ok(answer),
            Err(Failure::Exceeded(exceeded)) => Err(exceeded),
        }
    }
}

/// Script to run.
#[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "for scripts"))]
struct Script {
    name: String,
    text: Bytes,
    may_write: bool,
}
