//! Scripts in Lua 5.1.

use std::time::Instant;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic,
    VmState,
};

use super::{Bounds, Call, Script, carry_out, sha1};
use crate::server::commands::answer::Answer;
use crate::store::Trial;

/// Memory limit of a script, in bytes.
const MEMORY_MAX: usize = 64 << 20;
/// Number of instructions between checks of the time limit.
const CHECK_EVERY: u32 = 10_000;
/// Largest number of values in an answer.
const VALUES_MAX: usize = 1 << 20;
const DEPTH_MAX: usize = 32;

const PRELUDE: &str = include_str!("prelude.lua");

impl Call {
    /// Runs a script.
    ///
    /// # Errors
    /// The answer to a script that ended by an error. One that returns an error has not failed.
    pub(super) fn run(
        &self,
        script: &Script,
        trial: &mut Trial,
        bounds: &Bounds,
    ) -> Result<Answer, Answer> {
        let ended = self.try_run(script, trial, bounds);
        ended
            .unwrap_or_else(|error| Err(Answer::err(format_args!("Error running script: {error}"))))
    }

    fn try_run(
        &self,
        script: &Script,
        trial: &mut Trial,
        bounds: &Bounds,
    ) -> mlua::Result<Result<Answer, Answer>> {
        let Script {
            text,
            may_write,
            until,
        } = script;
        let (may_write, until) = (*may_write, *until);
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        lua.set_memory_limit(MEMORY_MAX)?;
        let triggers = HookTriggers::new().every_nth_instruction(CHECK_EVERY);
        lua.set_global_hook(triggers, move |_, _| {
            if Instant::now() < until {
                Ok(VmState::Continue)
            } else {
                Err(Error::runtime("the script took too long"))
            }
        })?;
        let script = lua
            .load(&text[..])
            .set_name("@user_script")
            .set_mode(ChunkMode::Text);
        let script = match script.into_function() {
            Ok(script) => script,
            Err(error) => {
                return Ok(Err(Answer::err(format_args!(
                    "Error compiling script: {error}"
                ))));
            }
        };
        lua.scope(|scope| {
            let call = scope.create_function_mut(|lua, words: Variadic<Value>| {
                let answer = match words.iter().map(word).collect::<Option<Vec<_>>>() {
                    Some(words) if words.is_empty() => Answer::err(
                        "Please specify at least one argument for this redis.call() call",
                    ),
                    Some(words) => carry_out(&words, may_write, trial, bounds),
                    None => {
                        Answer::err("Lua redis lib command arguments must be strings or integers")
                    }
                };
                to_lua(lua, answer)
            })?;
            let is_late = lua.create_function(move |_, ()| Ok(Instant::now() >= until))?;
            let sha1hex = lua.create_function(|_, text: LuaString| Ok(sha1(&text.as_bytes())))?;
            let prelude = lua.load(PRELUDE).set_name("=prelude");
            let run: Function = prelude.call((call, is_late, sha1hex))?;
            lua.globals().set("KEYS", strings(&lua, &self.keys)?)?;
            lua.globals().set("ARGV", strings(&lua, &self.arguments)?)?;
            let (returned, value): (bool, Value) = run.call(script)?;
            Ok(if returned {
                let mut left = VALUES_MAX;
                Ok(from_lua(&value, DEPTH_MAX, &mut left)?)
            } else {
                Err(raised(&value))
            })
        })
    }
}

fn strings(lua: &Lua, words: &[Bytes]) -> mlua::Result<Table> {
    let words = words.iter().map(|word| lua.create_string(word));
    lua.create_sequence_from(words.collect::<mlua::Result<Vec<_>>>()?)
}

/// Returns one argument of `redis.call`.
fn word(value: &Value) -> Option<Bytes> {
    match value {
        Value::String(text) => Some(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) => Some(number.to_string().into()),
        Value::Number(number) => Some(number.to_string().into()),
        _ => None,
    }
}

fn to_lua(lua: &Lua, answer: Answer) -> mlua::Result<Value> {
    let named = |name, text: &str| {
        let table = lua.create_table()?;
        table.set(name, text)?;
        Ok(Value::Table(table))
    };
    match answer {
        Answer::Simple(text) => named("ok", text),
        Answer::Status(text) => named("ok", &text),
        Answer::Error(text) => named("err", &text),
        Answer::Bulk(value) => lua.create_string(&value).map(Value::String),
        Answer::Nil | Answer::NilArray => Ok(Value::Boolean(false)),
        Answer::Integer(number) => Ok(Value::Number(number as f64)),
        Answer::Array(answers) | Answer::Push(answers) => {
            let values = answers.into_iter().map(|answer| to_lua(lua, answer));
            let values = values.collect::<mlua::Result<Vec<_>>>()?;
            lua.create_sequence_from(values).map(Value::Table)
        }
        Answer::Map(pairs) => {
            let flat = pairs.into_iter().flat_map(|(key, value)| [key, value]);
            to_lua(lua, Answer::Array(flat.collect()))
        }
    }
}

/// Converts the result of a script to an answer. `left` more values are allowed.
fn from_lua(value: &Value, depth: usize, left: &mut usize) -> mlua::Result<Answer> {
    *left = left
        .checked_sub(1)
        .filter(|_| depth > 0)
        .ok_or_else(|| Error::runtime("the script returned too many values"))?;
    Ok(match value {
        Value::String(text) => Answer::Bulk(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) => Answer::Integer(*number),
        #[allow(
            clippy::cast_possible_truncation,
            reason = "Redis cuts the fraction, too"
        )]
        Value::Number(number) => Answer::Integer(*number as i64),
        Value::Boolean(true) => Answer::Integer(1),
        Value::Table(table) => {
            let text = |name| table.raw_get::<Option<LuaString>>(name).ok().flatten();
            if let Some(text) = text("err") {
                return Ok(Answer::Error(text.to_string_lossy()));
            }
            if let Some(text) = text("ok") {
                return Ok(Answer::Status(text.to_string_lossy()));
            }
            let mut answers = Vec::new();
            for index in 1.. {
                match table.raw_get::<Value>(index)? {
                    Value::Nil => break,
                    value => answers.push(from_lua(&value, depth - 1, left)?),
                }
            }
            Answer::Array(answers)
        }
        _ => Answer::Nil,
    })
}

/// Returns the answer to a script that has ended by an error.
fn raised(value: &Value) -> Answer {
    match value {
        Value::Table(table) => match table.raw_get::<Option<LuaString>>("err") {
            Ok(Some(text)) => Answer::Error(text.to_string_lossy()),
            _ => Answer::err("the script raised a table without 'err'"),
        },
        Value::String(text) => Answer::err(text.to_string_lossy()),
        Value::Error(error) => Answer::err(error),
        _ => Answer::err("the script raised an error"),
    }
}
