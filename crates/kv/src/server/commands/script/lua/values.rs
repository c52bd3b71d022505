//! Conversion between values of Lua and those of commands, by the rules of Redis.
//!
//! Lua holds a string once, however often a table names it. So every copy out of Lua is counted.

use bytes::Bytes;
use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::limits::Limits;
use crate::server::commands::answer::Answer;
use crate::server::commands::item::Exceeded;
use crate::server::commands::read::too_large;

/// Largest nesting of tables in an answer.
const DEPTH_MAX: usize = 64;
/// Bytes that count for a value in an answer besides its text.
const VALUE_BYTES: usize = 64;
/// Longest text of an error, in bytes.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Returns the arguments of `redis.call`, or `None` if one is neither a string nor a number.
pub(super) fn words(table: &Table, count: usize, limits: &Limits) -> Result<Option<Vec<Bytes>>> {
    let (mut words, mut bytes) = (Vec::with_capacity(count), 0);
    for index in 1..=count {
        words.push(match table.raw_get(index)? {
            Value::String(text) => {
                // The words are copied once more, into the command.
                bytes += 2 * text.as_bytes().len();
                limits.allow(bytes)?;
                Bytes::copy_from_slice(&text.as_bytes())
            }
            Value::Integer(number) => number.to_string().into(),
            Value::Number(number) => number.to_string().into(),
            _ => return Ok(None),
        });
    }
    Ok(Some(words))
}

/// Converts the answer to a command, as version 3 of the protocol has it if `resp3` is set.
pub(super) fn to_lua(lua: &Lua, answer: Answer, resp3: bool) -> Result<Value> {
    let named = |name, value| lua.create_table_from([(name, value)]).map(Value::Table);
    let string = |text: &[u8]| lua.create_string(text).map(Value::String);
    match answer {
        Answer::Simple(text) => named("ok", string(text.as_bytes())?),
        Answer::Status(text) => named("ok", string(text.as_bytes())?),
        Answer::Error(text) => named("err", string(text.as_bytes())?),
        Answer::Bulk(value) => string(&value),
        Answer::Nil | Answer::NilArray if resp3 => Ok(Value::Nil),
        Answer::Nil | Answer::NilArray => Ok(Value::Boolean(false)),
        Answer::Integer(number) => Ok(Value::Number(number as f64)),
        Answer::Double(number) => named("double", Value::Number(number)),
        Answer::Boolean(holds) => Ok(Value::Boolean(holds)),
        Answer::Array(answers) | Answer::Push(answers) => {
            let table = lua.create_table_with_capacity(answers.len(), 0)?;
            for (index, answer) in (1..).zip(answers) {
                table.raw_seti(index, to_lua(lua, answer, resp3)?)?;
            }
            Ok(Value::Table(table))
        }
        Answer::Map(pairs) if resp3 => {
            let table = lua.create_table()?;
            for (key, value) in pairs {
                table.raw_set(to_lua(lua, key, resp3)?, to_lua(lua, value, resp3)?)?;
            }
            named("map", Value::Table(table))
        }
        Answer::Map(pairs) => {
            let flat = pairs.into_iter().flat_map(|(key, value)| [key, value]);
            to_lua(lua, Answer::Array(flat.collect()), resp3)
        }
    }
}

/// Converts the result of a script to an answer of at most `bytes_max`.
pub(super) fn to_answer(
    value: &Value,
    resp3: bool,
    limits: &Limits,
    bytes_max: usize,
) -> Result<Answer> {
    Conversion {
        limits,
        resp3,
        bytes: 0,
        bytes_max,
    }
    .answer(value, 0)
}

struct Conversion<'a> {
    limits: &'a Limits,
    resp3: bool,
    bytes: usize,
    bytes_max: usize,
}

impl Conversion<'_> {
    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            return Err(self.limits.exceed(Exceeded(too_large(self.bytes_max))));
        }
        self.limits.allow(self.bytes)
    }

    fn bulk(&mut self, text: &LuaString) -> Result<Answer> {
        self.count(text.as_bytes().len())?;
        Ok(Answer::Bulk(Bytes::copy_from_slice(&text.as_bytes())))
    }

    fn answer(&mut self, value: &Value, depth: usize) -> Result<Answer> {
        self.count(VALUE_BYTES)?;
        Ok(match value {
            Value::String(text) => self.bulk(text)?,
            Value::Integer(number) => Answer::Integer(*number),
            // Redis cuts the fraction, too.
            Value::Number(number) => Answer::Integer(*number as i64),
            Value::Boolean(holds) if self.resp3 => Answer::Boolean(*holds),
            Value::Boolean(true) => Answer::Integer(1),
            Value::Table(_) if depth >= DEPTH_MAX => {
                let text = format!("the answer has more than {DEPTH_MAX} levels of tables");
                return Err(Error::runtime(text));
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => Answer::Nil,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Answer> {
        for (name, kind) in [("err", Answer::Error as fn(_) -> _), ("ok", Answer::Status)] {
            if let Value::String(text) = table.raw_get(name)? {
                let text = line(&text);
                self.count(text.len())?;
                return Ok(kind(text));
            }
        }
        match table.raw_get("double")? {
            Value::Integer(number) => return Ok(Answer::Double(number as f64)),
            Value::Number(number) => return Ok(Answer::Double(number)),
            _ => {}
        }
        let verbatim = table.raw_get::<Value>("verbatim_string")?;
        let text = match verbatim.as_table() {
            Some(verbatim) => verbatim.raw_get("string")?,
            None => table.raw_get("big_number")?,
        };
        if let Value::String(text) = text {
            return self.bulk(&text);
        }
        let mut answers = Vec::new();
        if let Value::Table(map) = table.raw_get("map")? {
            let mut pairs = Vec::new();
            map.for_each(|key: Value, value: Value| {
                if key.is_table() {
                    return Err(Error::runtime("a key of a map cannot be a table"));
                }
                pairs.push((self.answer(&key, depth)?, self.answer(&value, depth)?));
                Ok(())
            })?;
            return Ok(Answer::Map(pairs));
        } else if let Value::Table(set) = table.raw_get("set")? {
            set.for_each(|key: Value, _: Value| {
                self.answer(&key, depth).map(|it| answers.push(it))
            })?;
        } else {
            for value in table.sequence_values() {
                answers.push(self.answer(&value?, depth)?);
            }
        }
        Ok(Answer::Array(answers))
    }
}

fn line(text: &LuaString) -> String {
    let text = text.as_bytes();
    String::from_utf8_lossy(&text[..text.len().min(ERROR_BYTES_MAX)]).into_owned()
}

/// Returns the answer to a script that has raised `value`.
pub(super) fn to_error(value: &Value) -> Answer {
    match value {
        Value::Table(table) => match table.raw_get("err") {
            Ok(Value::String(text)) => Answer::Error(line(&text)),
            _ => Answer::err("unknown error"),
        },
        Value::String(text) => Answer::err(line(text)),
        other => Answer::err(other.to_string().unwrap_or_default()),
    }
}
