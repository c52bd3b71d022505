//! The libraries `cjson` and `cmsgpack`.

use std::cell::Cell;
use std::fmt;

use mlua::{Error, Lua, LuaString, Result, Table, Value};
use rmp::encode as msgpack;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::limits::Limits;

/// Largest nesting of tables. It is also the limit of `serde_json`.
const DEPTH_MAX: usize = 127;
/// Nesting from which on `cmsgpack` writes nil, as in Redis.
const MSGPACK_DEPTH_MAX: usize = 16;
/// First of the characters that stand for bytes while a text that is no UTF-8 is parsed.
const RAW_BYTES: u32 = 0x10_fe00;

pub(super) fn register(lua: &Lua, native: &Table, limits: &Limits) -> Result<()> {
    native.set("null", Value::NULL)?;
    let own = limits.clone();
    let encode = move |lua: &Lua, value: Value| {
        let mut encoder = Encoder {
            lua,
            limits: &own,
            out: Vec::new(),
        };
        encoder.json(value, 0)?;
        lua.create_string(encoder.out)
    };
    native.set("json_encode", lua.create_function(encode)?)?;
    let own = limits.clone();
    let pack = move |lua: &Lua, (values, count): (Table, usize)| {
        let mut encoder = Encoder {
            lua,
            limits: &own,
            out: Vec::new(),
        };
        (1..=count).try_for_each(|index| encoder.msgpack(values.raw_get(index)?, 0))?;
        lua.create_string(encoder.out)
    };
    native.set("msgpack_pack", lua.create_function(pack)?)?;
    let own = limits.clone();
    let decode = move |lua: &Lua, text: LuaString| {
        let (text, mut mapped) = (text.as_bytes(), None);
        if str::from_utf8(&text).is_err() {
            own.allow(4 * text.len())?;
            let map =
                |byte: &u8| char::from_u32(u32::from(*byte) + u32::from(*byte > 127) * RAW_BYTES);
            mapped = text.iter().map(map).collect::<Option<String>>();
        }
        let mut json =
            serde_json::Deserializer::from_slice(mapped.as_ref().map_or(&text, String::as_bytes));
        let value = Decoder::new(lua, &own, Value::NULL, mapped.is_some()).decode(&mut json)?;
        json.end().map(|()| value).map_err(Error::runtime)
    };
    native.set("json_decode", lua.create_function(decode)?)?;
    let own = limits.clone();
    let unpack = move |lua: &Lua, bytes: LuaString| {
        let (bytes, values, mut count) = (bytes.as_bytes(), lua.create_table()?, 0);
        let (mut rest, decoder) = (&bytes[..], Decoder::new(lua, &own, Value::Nil, false));
        while !rest.is_empty() {
            count += 1;
            values.raw_seti(
                count,
                decoder.decode(&mut rmp_serde::Deserializer::new(&mut rest))?,
            )?;
        }
        Ok((values, 1, count))
    };
    native.set("msgpack_unpack", lua.create_function(unpack)?)
}

/// Writer of values. A table may be named many times, so the output is checked as it grows.
struct Encoder<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.limits.allow(self.out.len() + bytes.len())?;
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    /// Returns the number of keys, and the largest if all are whole numbers above zero.
    fn shape(&self, table: &Table) -> Result<(usize, Option<usize>)> {
        let (mut count, mut largest) = (0, Some(0));
        table.for_each(|key: Value, _: Value| {
            let index = key.as_usize().filter(|index| *index > 0);
            (count, largest) = (
                count + 1,
                largest.zip(index).map(|(one, other)| other.max(one)),
            );
            self.limits.step(16)
        })?;
        Ok((count, largest))
    }

    fn json(&mut self, value: Value, depth: usize) -> Result<()> {
        let refuse =
            |what: &str, why: &str| Err(Error::runtime(format!("Cannot serialise {what}: {why}")));
        match value {
            Value::Nil | Value::LightUserData(_) => self.put(b"null"),
            Value::Boolean(holds) => self.put(if holds { b"true" } else { b"false" }),
            Value::Number(number) if !number.is_finite() => {
                refuse("number", "must not be NaN or Inf")
            }
            Value::Integer(_) | Value::Number(_) => {
                let text = self.lua.coerce_string(value)?.expect("it is a number");
                self.put(&text.as_bytes())
            }
            Value::String(text) => self.json_string(&text.as_bytes()),
            Value::Table(_) if depth >= DEPTH_MAX => refuse("table", "excessive nesting"),
            Value::Table(table) => match self.shape(&table)? {
                (count, Some(largest)) if largest > 10 && largest > 2 * count => {
                    refuse("table", "excessively sparse array")
                }
                (_, Some(largest @ 1..)) => {
                    for index in 1..=largest {
                        self.put(if index == 1 { b"[" } else { b"," })?;
                        self.json(table.raw_get(index)?, depth + 1)?;
                    }
                    self.put(b"]")
                }
                _ => {
                    self.put(b"{")?;
                    let mut separator = &b""[..];
                    table.for_each(|key: Value, value: Value| {
                        let Some(key) = self.lua.coerce_string(key)? else {
                            return refuse("table", "table key must be a number or string");
                        };
                        self.put(std::mem::replace(&mut separator, b","))?;
                        self.json_string(&key.as_bytes())?;
                        self.put(b":")?;
                        self.json(value, depth + 1)
                    })?;
                    self.put(b"}")
                }
            },
            other => refuse(other.type_name(), "type not supported"),
        }
    }

    /// Writes a string as `cjson` does: it escapes `/`, and passes bytes that are no UTF-8.
    fn json_string(&mut self, text: &[u8]) -> Result<()> {
        let is_special = |byte: &u8| matches!(byte, 0..32 | b'"' | b'/' | b'\\' | 127);
        self.put(b"\"")?;
        for piece in text.split_inclusive(is_special) {
            let Some((last, plain)) = piece.split_last().filter(|(last, _)| is_special(last))
            else {
                self.put(piece)?;
                continue;
            };
            self.put(plain)?;
            match b"\"/\\\x08\x0c\n\r\t"
                .iter()
                .position(|short| short == last)
            {
                Some(index) => self.put(&[b'\\', b"\"/\\bfnrt"[index]])?,
                None => self.put(format!("\\u{last:04x}").as_bytes())?,
            }
        }
        self.put(b"\"")
    }

    fn msgpack(&mut self, value: Value, depth: usize) -> Result<()> {
        self.put(&[])?;
        let out = &mut self.out;
        match value {
            Value::Boolean(holds) => msgpack::write_bool(out, holds).map_err(Error::runtime),
            Value::Integer(number) => msgpack::write_sint(out, number)
                .map(drop)
                .map_err(Error::runtime),
            Value::Number(number) if f64::from(number as f32).to_bits() == number.to_bits() => {
                msgpack::write_f32(out, number as f32).map_err(Error::runtime)
            }
            Value::Number(number) => msgpack::write_f64(out, number).map_err(Error::runtime),
            Value::String(text) => {
                msgpack::write_str_len(out, text.as_bytes().len() as u32)
                    .map_err(Error::runtime)?;
                self.put(&text.as_bytes())
            }
            Value::Table(table) if depth < MSGPACK_DEPTH_MAX => {
                let (count, largest) = self.shape(&table)?;
                if largest == Some(count) {
                    msgpack::write_array_len(&mut self.out, count as u32)
                        .map_err(Error::runtime)?;
                    return (1..=count)
                        .try_for_each(|at| self.msgpack(table.raw_get(at)?, depth + 1));
                }
                msgpack::write_map_len(&mut self.out, count as u32).map_err(Error::runtime)?;
                table.for_each(|key: Value, value: Value| {
                    self.msgpack(key, depth + 1)?;
                    self.msgpack(value, depth + 1)
                })
            }
            _ => msgpack::write_nil(out).map_err(Error::runtime),
        }
    }
}

/// Builder of values in Lua's own memory, for any format that describes itself.
struct Decoder<'a> {
    lua: &'a Lua,
    limits: &'a Limits,
    null: Value,
    /// `true` if characters from [`RAW_BYTES`] on stand for bytes.
    is_mapped: bool,
    depth: Cell<usize>,
    /// Error of Lua, which a parser could only pass on as a text.
    error: Cell<Option<Error>>,
}

impl<'a> Decoder<'a> {
    fn new(lua: &'a Lua, limits: &'a Limits, null: Value, is_mapped: bool) -> Self {
        Self {
            lua,
            limits,
            null,
            is_mapped,
            depth: 0.into(),
            error: None.into(),
        }
    }

    fn decode<'de>(&self, parser: impl Deserializer<'de>) -> Result<Value> {
        let value = self.deserialize(parser);
        value.map_err(|error| self.error.take().unwrap_or_else(|| Error::runtime(error)))
    }

    fn pass<T, E: de::Error>(&self, result: Result<T>) -> std::result::Result<T, E> {
        result.map_err(|error| {
            self.error.set(Some(error));
            E::custom("")
        })
    }
}

impl<'de> DeserializeSeed<'de> for &Decoder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> std::result::Result<Value, D::Error> {
        self.pass(self.limits.step(16))?;
        let depth = self.depth.get();
        if depth > DEPTH_MAX {
            return Err(de::Error::custom("Found too many nested data structures"));
        }
        self.depth.set(depth + 1);
        parser
            .deserialize_any(self)
            .inspect(|_| self.depth.set(depth))
    }
}

impl<'de> Visitor<'de> for &Decoder<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that Lua has")
    }

    fn visit_unit<E: de::Error>(self) -> std::result::Result<Value, E> {
        Ok(self.null.clone())
    }

    fn visit_bool<E: de::Error>(self, holds: bool) -> std::result::Result<Value, E> {
        Ok(Value::Boolean(holds))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> std::result::Result<Value, E> {
        self.visit_f64(number as f64)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> std::result::Result<Value, E> {
        self.visit_f64(number as f64)
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> std::result::Result<Value, E> {
        Ok(Value::Number(number))
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> std::result::Result<Value, E> {
        self.pass(self.lua.create_string(bytes).map(Value::String))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> std::result::Result<Value, E> {
        if !self.is_mapped {
            return self.visit_bytes(text.as_bytes());
        }
        let mut bytes = Vec::new();
        for letter in text.chars() {
            match u8::try_from(u32::from(letter).wrapping_sub(RAW_BYTES)) {
                Ok(byte) => bytes.push(byte),
                Err(_) => bytes.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        self.visit_bytes(&bytes)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> std::result::Result<Value, A::Error> {
        let (table, mut index) = (self.pass(self.lua.create_table())?, 0);
        while let Some(value) = values.next_element_seed(self)? {
            index += 1;
            self.pass(table.raw_seti(index, value))?;
        }
        Ok(Value::Table(table))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> std::result::Result<Value, A::Error> {
        let table = self.pass(self.lua.create_table())?;
        while let Some((key, value)) = pairs.next_entry_seed(self, self)? {
            self.pass(table.raw_set(key, value))?;
        }
        Ok(Value::Table(table))
    }
}
