//! Scripts in Lua 5.1.
//!
//! Each thread keeps an interpreter with the scripts that it has compiled, because a new one costs
//! as much as twenty small scripts. Scripts cannot change what the next one sees.

mod binary;
mod encodings;
mod limits;
mod pattern;
mod values;

use std::cell::Cell;
use std::time::Instant;

use bytes::Bytes;
use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, LuaString, Result, StdLib, Table, Value,
    VmState,
};

use self::limits::{Limits, MEMORY_MAX, NO_MEMORY};
use super::{Call, Failure, Script};
use crate::server::commands::answer::Answer;
use crate::server::commands::item::{Bounds, Exceeded, Item, TIME_MAX};
use crate::server::commands::table::{Access, find};
use crate::server::commands::{Alone, Request, parse};
use crate::store::Trial;

/// Memory limit while others wait, in bytes. It also keeps each instruction short.
const QUICK_MEMORY_MAX: usize = 4 << 20;
/// Memory of an interpreter above which it is not kept, in bytes.
const KEPT_BYTES_MAX: usize = 2 << 20;
/// Number of instructions between checks of the time limit. One may copy all memory of a script.
const CHECK_EVERY: u32 = 64;
/// Bytes of a script that are compiled between checks of the time limit.
const PIECE_BYTES: usize = 256;

thread_local! {
    static KEPT: Cell<Option<Interpreter>> = const { Cell::new(None) };
}

struct Interpreter {
    limits: Limits,
    /// Runs a script: see the end of the prelude.
    run: Function,
    /// Functions by the names of their scripts.
    compiled: Table,
    lua: Lua,
}

pub(super) fn sha1(script: &[u8]) -> String {
    sha1_smol::Sha1::from(script).digest().to_string()
}

/// Checks that a script compiles.
pub(super) fn check(text: &[u8]) -> std::result::Result<(), Answer> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::default()).map_err(Answer::err)?;
    lua.set_memory_limit(MEMORY_MAX).map_err(Answer::err)?;
    let limits = Limits::new(Instant::now() + TIME_MAX);
    let compiled = compile(&lua, text, &limits);
    match limits.end() {
        Some(Exceeded(answer)) => Err(answer),
        None => compiled
            .map(drop)
            .map_err(|error| Answer::err(message(&error))),
    }
}

/// Compiles a script piece by piece, because some texts take a time that grows with the square of
/// their length.
fn compile(lua: &Lua, text: &[u8], limits: &Limits) -> Result<Function> {
    let refuse = |message| Error::SyntaxError {
        message,
        incomplete_input: false,
    };
    // Lua does not check bytecode, which begins with this byte.
    if text.starts_with(b"\x1b") {
        return Err(refuse("attempt to load a binary chunk".into()));
    }
    let (load, mut pieces) = (
        lua.globals().raw_get::<Function>("load")?,
        text.chunks(PIECE_BYTES),
    );
    let (function, error): (Option<Function>, Value) = lua.scope(|scope| {
        let next = scope.create_function_mut(|lua, ()| {
            limits.check()?;
            pieces
                .next()
                .map(|piece| lua.create_string(piece))
                .transpose()
        })?;
        load.call((next, "@user_script"))
    })?;
    match (function, error) {
        (Some(function), _) => Ok(function),
        (None, Value::Error(error)) => Err(*error),
        (None, error) => Err(match error.to_string()? {
            text if text == NO_MEMORY => Error::MemoryError(text),
            text => refuse(text),
        }),
    }
}

/// Returns the text of an error, as Lua would have it.
fn message(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => message(cause),
        Error::MemoryError(_) => NO_MEMORY.into(),
        Error::RuntimeError(text) => text.clone(),
        Error::SyntaxError { message, .. } => {
            format!("Error compiling script (new function): {message}")
        }
        other => other.to_string(),
    }
}

/// Runs a script. One that returns an error has not failed.
pub(super) fn run(
    script: &Script,
    call: &Call,
    trial: &mut Trial,
    bounds: &Bounds,
) -> std::result::Result<Answer, Failure> {
    let begun = Instant::now();
    let interpreter = KEPT.take().map_or_else(Interpreter::new, Ok);
    let interpreter = interpreter.map_err(|error| Failure::Raised(Answer::err(message(&error))))?;
    let (limits, until) = (interpreter.limits.clone(), bounds.until + begun.elapsed());
    let bounds = &Bounds {
        until,
        ..bounds.clone()
    };
    let (outcome, is_clean) =
        interpreter
            .run(script, call, trial, bounds)
            .unwrap_or_else(|error| {
                let text = message(&error);
                if text == NO_MEMORY {
                    limits.exceed_memory();
                }
                (Err(Answer::err(text)), false)
            });
    if is_clean && interpreter.lua.used_memory() <= KEPT_BYTES_MAX {
        KEPT.set(Some(interpreter));
    }
    match limits.end() {
        Some(exceeded) => Err(Failure::Exceeded(exceeded)),
        None => outcome.map_err(Failure::Raised),
    }
}

impl Interpreter {
    fn new() -> Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        let (limits, native) = (Limits::new(Instant::now() + TIME_MAX), lua.create_table()?);
        pattern::register(&lua, &native, &limits)?;
        encodings::register(&lua, &native, &limits)?;
        binary::register(&lua, &native, &limits)?;
        let sha1hex = |_: &Lua, text: LuaString| Ok(sha1(&text.as_bytes()));
        native.set("sha1hex", lua.create_function(sha1hex)?)?;
        let own = limits.clone();
        let load = move |lua: &Lua, text: LuaString| compile(lua, &text.as_bytes(), &own);
        native.set("compile", lua.create_function(load)?)?;
        let begun = Instant::now();
        let clock = move |_: &Lua, ()| Ok(begun.elapsed().as_secs_f64());
        native.set("clock", lua.create_function(clock)?)?;
        let own = limits.clone();
        let caught = move |lua: &Lua, error: Value| {
            let error = match error {
                Value::Error(error) => Value::String(lua.create_string(message(&error))?),
                other => other,
            };
            if error.as_string().is_some_and(|text| *text == NO_MEMORY) {
                own.exceed_memory();
            }
            own.check().map(|()| error)
        };
        native.set("caught", lua.create_function(caught)?)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let run = prelude.call(native)?;
        let (own, every) = (
            limits.clone(),
            HookTriggers::new().every_nth_instruction(CHECK_EVERY),
        );
        lua.set_global_hook(every, move |_, _| own.check().map(|()| VmState::Continue))?;
        let compiled = lua.create_table()?;
        Ok(Self {
            limits,
            run,
            compiled,
            lua,
        })
    }

    /// Returns the answer or the error of a script, and `true` if the next one may run here.
    fn run(
        &self,
        script: &Script,
        call: &Call,
        trial: &mut Trial,
        bounds: &Bounds,
    ) -> Result<(std::result::Result<Answer, Answer>, bool)> {
        let Self { lua, limits, .. } = self;
        let bytes_max = if bounds.quick {
            QUICK_MEMORY_MAX
        } else {
            MEMORY_MAX
        };
        limits.begin(bounds.until, bytes_max);
        lua.set_memory_limit(lua.used_memory() + bytes_max)?;
        let function = if let Some(function) = self.compiled.raw_get(&*script.name)? {
            function
        } else {
            let function = compile(lua, &script.text, limits)?;
            self.compiled.raw_set(&*script.name, &function)?;
            function
        };
        let strings = |words: &[Bytes]| {
            let table = lua.create_table_with_capacity(words.len(), 0)?;
            words
                .iter()
                .try_for_each(|word| table.raw_push(lua.create_string(word)?))?;
            Ok::<_, Error>(table)
        };
        let (keys, arguments) = (strings(&call.keys)?, strings(&call.arguments)?);
        let (returned, value, resp3, is_clean) = lua.scope(|scope| {
            let command =
                scope.create_function_mut(|lua, (words, count, resp3): (Table, usize, bool)| {
                    let answer = match values::words(&words, count, limits)? {
                        Some(words) => execute(&words, script.may_write, trial, bounds),
                        None => Ok(Answer::err(
                            "Lua redis lib command arguments must be strings or integers",
                        )),
                    };
                    values::to_lua(lua, answer.map_err(|it| limits.exceed(it))?, resp3)
                })?;
            self.run
                .call::<(bool, Value, bool, bool)>((function, keys, arguments, command))
        })?;
        let outcome = if returned {
            Ok(values::to_answer(
                &value,
                resp3,
                limits,
                bounds.answer_bytes_max,
            )?)
        } else {
            Err(values::to_error(&value))
        };
        Ok((outcome, is_clean))
    }
}

/// Executes a command of a script.
fn execute(
    words: &[Bytes],
    may_write: bool,
    trial: &mut Trial,
    bounds: &Bounds,
) -> std::result::Result<Answer, Exceeded> {
    let refusal = match words.first().map(|name| find(name)) {
        None => "Please specify at least one argument for this redis lib call",
        Some(None) => "Unknown Redis command called from script",
        Some(Some(spec)) if !spec.arguments.contains(&(words.len() - 1)) => {
            "Wrong number of args calling Redis command from script"
        }
        Some(Some(spec)) if !may_write && spec.access == Access::Write => {
            "Write commands are not allowed from read-only scripts."
        }
        Some(Some(_)) => match Item::of(parse(words, &bounds.sizes)) {
            Err(Request::Unfit(answer)) => return Ok(answer),
            Err(Request::Alone(Alone::Select(it))) if it == trial.database => {
                return Ok(Answer::OK);
            }
            Ok(Item::Call(_)) | Err(_) => "This Redis command is not allowed from script",
            Ok(item) => return item.evaluate(trial, bounds),
        },
    };
    Ok(Answer::err(refusal))
}
