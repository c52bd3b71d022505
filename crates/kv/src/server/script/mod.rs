//! `EVAL`, `EVALSHA` and `SCRIPT`.
//!
//! A script runs once, on the member that has the client, on a copy of the state. Only its effect is proposed, so no other
//! member depends on it.

mod header;
#[cfg(feature = "scripts")]
mod lua;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::{Sizes, integer, is_one_of, wrong_number};
use crate::server::commands::multi::write;
use crate::server::commands::read::{Found, ask};
use crate::server::commands::table::find;
use crate::server::commands::{Alone, Request, Write, parse};
use crate::store::Trial;

/// Maximum number of scripts that run at the same time. Each has a thread.
const RUNNING_MAX: usize = 4;
/// Time limit of a script, and of a transaction that is executed on a copy of the state.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(1);
/// Answer to a script that exceeded the time limit.
pub(crate) const BUSY: &str =
    "BUSY the script or transaction took too long, or others run: nothing was applied";
/// Size of the scripts that are kept for `EVALSHA`, in bytes. The oldest are removed first, and clients then send them
/// again.
const CACHE_BYTES_MAX: usize = 16 << 20;

/// Scripts of a server.
#[derive(Debug)]
pub(crate) struct Scripts {
    cache: Mutex<Cache>,
    pub(crate) running: Arc<Semaphore>,
}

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

/// Script to run.
#[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "for scripts"))]
struct Script {
    text: Bytes,
    may_write: bool,
    /// Time at which the script is aborted.
    until: Instant,
}

/// Limits for commands that are executed on a copy of the state.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) sizes: Sizes,
    pub(crate) answer_bytes_max: usize,
}

impl Default for Scripts {
    fn default() -> Self {
        Self {
            cache: Mutex::default(),
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
        }
    }
}

impl Scripts {
    /// `SCRIPT LOAD`, `EXISTS` and `FLUSH`.
    pub(crate) fn order(&self, words: &[Bytes]) -> Answer {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
            (b"load", [script]) => Answer::text(cache.keep(script)),
            (b"exists", hashes @ [_, ..]) => {
                let known = |hash: &Bytes| cache.scripts.contains_key(&name(hash));
                let known = hashes
                    .iter()
                    .map(|hash| Answer::Integer(i64::from(known(hash))));
                Answer::Array(known.collect())
            }
            (b"flush", mode) if mode.iter().all(|mode| is_one_of(mode, &["async", "sync"])) => {
                *cache = Cache::default();
                Answer::OK
            }
            _ => Answer::err(
                "unknown subcommand or wrong number of arguments for 'script': LOAD, EXISTS and FLUSH are offered",
            ),
        }
    }

    fn find(&self, source: &Source) -> Option<Bytes> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        match source {
            Source::Hash(hash) => cache.scripts.get(hash).cloned(),
            Source::Text(script) => {
                cache.keep(script);
                Some(script.clone())
            }
        }
    }
}

impl Cache {
    /// Keeps a script and returns its name.
    fn keep(&mut self, script: &Bytes) -> String {
        let hash = sha1(script);
        if self.scripts.contains_key(&hash) || script.len() > CACHE_BYTES_MAX {
            return hash;
        }
        self.bytes += script.len();
        self.scripts
            .insert(hash.clone(), Bytes::copy_from_slice(script));
        self.order.push_back(hash.clone());
        while self.bytes > CACHE_BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            let removed = self.scripts.remove(&oldest);
            self.bytes -= removed.map_or(0, |script| script.len());
        }
        hash
    }
}

fn name(hash: &[u8]) -> String {
    String::from_utf8_lossy(hash).to_ascii_lowercase()
}

#[cfg(feature = "scripts")]
fn sha1(script: &[u8]) -> String {
    sha1_smol::Sha1::from(script).digest().to_string()
}

#[cfg(not(feature = "scripts"))]
fn sha1(_: &[u8]) -> String {
    String::new()
}

impl Call {
    /// `EVAL script count [key …] [argument …]`; with `EVALSHA` the hash of the script stands in its place.
    pub(crate) fn parse(command: &str, a: &[Bytes]) -> Result<Self, Answer> {
        let count = integer(&a[1])?;
        let count =
            usize::try_from(count).map_err(|_| Answer::err("Number of keys can't be negative"))?;
        let Some((keys, arguments)) = a[2..].split_at_checked(count) else {
            let why = "Number of keys can't be greater than number of args";
            return Err(Answer::err(why));
        };
        let source = match command {
            "eval" | "eval_ro" => Source::Text(a[0].clone()),
            "evalsha" | "evalsha_ro" => Source::Hash(name(&a[0])),
            _ => return Err(wrong_number(command)),
        };
        Ok(Self {
            source,
            keys: keys.to_vec(),
            arguments: arguments.to_vec(),
            may_write: !command.ends_with("_ro"),
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        let script = match &self.source {
            Source::Text(script) => script.len(),
            Source::Hash(hash) => hash.len(),
        };
        let words = self.keys.iter().chain(&self.arguments);
        script + words.map(|word| word.len() + 32).sum::<usize>()
    }

    /// Returns a copy that does not share the input buffer.
    pub(crate) fn detached(mut self) -> Self {
        if let Source::Text(script) = &mut self.source {
            *script = Bytes::copy_from_slice(script);
        }
        for word in self.keys.iter_mut().chain(&mut self.arguments) {
            *word = Bytes::copy_from_slice(word);
        }
        self
    }

    /// Runs the script on a copy of the state. Takes up to [`TIME_MAX`].
    pub(crate) fn attempt(&self, trial: &mut Trial, bounds: &Bounds) -> Answer {
        let Some(script) = bounds.scripts.find(&self.source) else {
            return Answer::Error("NOSCRIPT No matching script. Please use EVAL.".into());
        };
        let (text, may_write) = match header::split(script) {
            Ok(split) => split,
            Err(refusal) => return refusal,
        };
        let script = Script {
            text,
            may_write: may_write && self.may_write,
            until: Instant::now() + TIME_MAX,
        };
        // In Redis, changes before an error stay. Here a script is applied as a whole or not at all.
        let answer = trial.all_or_nothing(|trial| self.run(&script, trial, bounds));
        answer.unwrap_or_else(|failure| failure)
    }

    #[cfg(not(feature = "scripts"))]
    #[allow(clippy::unused_self, reason = "the other version needs it")]
    fn run(&self, _: &Script, _: &mut Trial, _: &Bounds) -> Result<Answer, Answer> {
        Err(Answer::err(
            "this server was built without the feature 'scripts'",
        ))
    }
}

/// Executes a command of a script on a copy of the state.
#[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "for scripts"))]
fn carry_out(words: &[Bytes], may_write: bool, trial: &mut Trial, bounds: &Bounds) -> Answer {
    let Some((_, verb, least, most)) = find(&words[0]) else {
        return Answer::err("Unknown Redis command called from script");
    };
    if !(least..=most).contains(&(words.len() - 1)) {
        return Answer::err("Wrong number of args calling Redis command from script");
    }
    if !may_write && verb.keys().0 == Some("write") {
        return Answer::err("Write commands are not allowed from read-only scripts.");
    }
    match parse(words, &bounds.sizes) {
        Request::Ready(answer) | Request::Unfit(answer) => answer,
        Request::Write(Write {
            command,
            place: None,
            shape,
            ..
        }) => write(trial, &command, shape).unwrap_or_else(|refusal| refusal),
        Request::Read(read, terms) if terms.is_plain() && read.names_keys() => {
            let now = trial.time();
            let store = match trial.look(read.keys().iter().map(|key| &key[..])) {
                Ok(store) => store,
                Err(refusal) => return Answer::err(refusal),
            };
            match ask((store, now), &read, bounds.answer_bytes_max) {
                Found::Answer(answer) => answer,
                Found::Keys(..) => Answer::err("This Redis command is not allowed from script"),
            }
        }
        Request::Alone(Alone::Change(change)) => change.attempt(trial),
        Request::Write(_) | Request::Read(..) | Request::Alone(_) => {
            Answer::err("This Redis command is not allowed from script")
        }
    }
}
