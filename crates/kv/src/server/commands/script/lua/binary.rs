//! The libraries `bit` and `struct`.
#![allow(
    clippy::cast_sign_loss,
    clippy::cast_possible_wrap,
    reason = "numbers are bit patterns"
)]

use mlua::{Error, Lua, LuaString, Result, Table, Value, Variadic};

use super::limits::Limits;

/// Returns the lowest 32 bits of the nearest whole number.
fn bits(number: f64) -> i32 {
    (number.round_ties_even() % 4_294_967_296.0) as i64 as i32
}

fn bit_library(lua: &Lua) -> Result<Table> {
    type Operation = fn(i32, i32) -> i32;
    let bit = lua.create_table()?;
    // Name, number of arguments (zero for any), and what it does with the first and the next.
    let operations: [(&str, usize, Operation); 11] = [
        ("tobit", 1, |one, _| one),
        ("bnot", 1, |one, _| !one),
        ("bswap", 1, |one, _| one.swap_bytes()),
        ("band", 0, |one, other| one & other),
        ("bor", 0, |one, other| one | other),
        ("bxor", 0, |one, other| one ^ other),
        ("lshift", 2, |one, by| one.wrapping_shl(by as u32)),
        ("rshift", 2, |one, by| {
            (one as u32).wrapping_shr(by as u32) as i32
        }),
        ("arshift", 2, |one, by| one.wrapping_shr(by as u32)),
        ("rol", 2, |one, by| one.rotate_left(by as u32)),
        ("ror", 2, |one, by| one.rotate_right(by as u32)),
    ];
    for (name, count, operation) in operations {
        let function = move |_: &Lua, (first, rest): (f64, Variadic<f64>)| match (count, &rest[..])
        {
            (0, _) => Ok(rest.iter().copied().map(bits).fold(bits(first), operation)),
            (1, _) => Ok(operation(bits(first), 0)),
            (_, [second, ..]) => Ok(operation(bits(first), bits(*second))),
            (_, []) => Err(Error::runtime(format!(
                "bad argument #2 to '{name}' (number expected)"
            ))),
        };
        bit.set(name, lua.create_function(function)?)?;
    }
    let tohex = |_: &Lua, (number, digits): (f64, Option<f64>)| {
        let (all, digits) = (format!("{:08x}", bits(number)), digits.map_or(8, bits));
        let last = &all[8 - digits.unsigned_abs().min(8) as usize..];
        Ok(if digits < 0 {
            last.to_uppercase()
        } else {
            last.to_owned()
        })
    };
    bit.set("tohex", lua.create_function(tohex)?)?;
    Ok(bit)
}

pub(super) fn register(lua: &Lua, native: &Table, limits: &Limits) -> Result<()> {
    native.set("bit", bit_library(lua)?)?;
    let own = limits.clone();
    let packer = move |lua: &Lua, (format, values): (LuaString, Table)| {
        lua.create_string(pack(Format::new(&format.as_bytes(), &own), &values)?)
    };
    native.set("struct_pack", lua.create_function(packer)?)?;
    let own = limits.clone();
    let unpacker = move |lua: &Lua, (format, data, from): (LuaString, LuaString, Option<usize>)| {
        let at = from.unwrap_or(1).checked_sub(1);
        let at = at.ok_or_else(|| Error::runtime("offset must be 1 or greater"))?;
        unpack(
            lua,
            Format::new(&format.as_bytes(), &own),
            &data.as_bytes(),
            at,
        )
    };
    native.set("struct_unpack", lua.create_function(unpacker)?)?;
    let own = limits.clone();
    let size = move |_: &Lua, format: LuaString| {
        let (format, mut size) = (format.as_bytes(), 0);
        let mut format = Format::new(&format, &own);
        while let Some(field) = format.next(size)? {
            if field.size == 0 {
                return Err(Error::runtime("options 'c0' and 's' have undefined sizes"));
            }
            size += field.padding + field.size;
        }
        Ok(size)
    };
    native.set("struct_size", lua.create_function(size)?)
}

/// Reader of a format of `struct`.
struct Format<'a> {
    rest: &'a [u8],
    limits: &'a Limits,
    big_endian: bool,
    alignment: usize,
}

struct Field {
    letter: u8,
    /// Zero if the value decides.
    size: usize,
    /// Bytes before it, for its alignment.
    padding: usize,
}

impl<'a> Format<'a> {
    const fn new(rest: &'a [u8], limits: &'a Limits) -> Self {
        Self {
            rest,
            limits,
            big_endian: false,
            alignment: 1,
        }
    }

    fn number(&mut self, default: usize) -> Result<usize> {
        let count = self
            .rest
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        let digits = self.rest.split_off(..count).unwrap_or_default();
        match String::from_utf8_lossy(digits).parse::<u32>() {
            Ok(number) => Ok(number as usize),
            Err(_) if count == 0 => Ok(default),
            Err(_) => Err(Error::runtime("integral size overflow")),
        }
    }

    /// Returns the next field, which follows `offset` bytes.
    fn next(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&letter) = self.rest.split_off_first() {
            self.limits.step(16)?;
            let size = match letter {
                b'x' | b'b' | b'B' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'i' | b'I' => Some(self.number(4)?)
                    .filter(|size| (1..=16).contains(size))
                    .ok_or_else(|| Error::runtime("integral size is not from 1 to 16"))?,
                b'c' => self.number(1)?,
                b's' => 0,
                _ => {
                    match letter {
                        b'<' | b'>' => self.big_endian = letter == b'>',
                        b'!' => self.alignment = self.number(8)?,
                        b' ' => {}
                        _ => {
                            return Err(Error::runtime(format!(
                                "invalid format option '{}'",
                                letter as char
                            )));
                        }
                    }
                    continue;
                }
            };
            let unit = if letter == b'c' {
                1
            } else {
                size.min(self.alignment).max(1)
            };
            return Ok(Some(Field {
                letter,
                size,
                padding: (unit - offset % unit) % unit,
            }));
        }
        Ok(None)
    }
}

fn pack(mut format: Format<'_>, values: &Table) -> Result<Vec<u8>> {
    let (mut out, mut index) = (Vec::new(), 0);
    while let Some(Field {
        letter,
        size,
        padding,
    }) = format.next(out.len())?
    {
        out.resize(out.len() + padding + usize::from(letter == b'x'), 0);
        index += usize::from(letter != b'x');
        match letter {
            b'x' => {}
            b'c' | b's' => {
                let text = values.raw_get::<LuaString>(index)?.as_bytes();
                let text = if size == 0 {
                    Some(&text[..])
                } else {
                    text.get(..size)
                };
                let text = text.ok_or_else(|| Error::runtime("string too short"))?;
                format.limits.allow(out.len() + text.len())?;
                out.extend_from_slice(text);
                out.extend((letter == b's').then_some(0));
            }
            _ => {
                let (number, start): (f64, _) = (values.raw_get(index)?, out.len());
                let pattern = match letter {
                    b'f' => (number as f32).to_bits().into(),
                    b'd' => number.to_bits().into(),
                    _ => number as i128,
                };
                out.extend_from_slice(&pattern.to_le_bytes()[..size]);
                if format.big_endian {
                    out[start..].reverse();
                }
            }
        }
    }
    Ok(out)
}

/// Returns the arguments of Lua's `unpack` for the values and the position behind them.
fn unpack(
    lua: &Lua,
    mut format: Format<'_>,
    data: &[u8],
    mut at: usize,
) -> Result<(Table, u8, usize)> {
    let (values, too_short) = (lua.create_table()?, || {
        Error::runtime("data string too short")
    });
    while let Some(Field {
        letter,
        mut size,
        padding,
    }) = format.next(at)?
    {
        let rest = data
            .get(at.saturating_add(padding)..)
            .ok_or_else(too_short)?;
        if letter == b's' {
            size = memchr::memchr(0, rest)
                .ok_or_else(|| Error::runtime("unfinished string in data"))?;
        } else if size == 0 {
            size = values
                .raw_pop()
                .map_err(|_| Error::runtime("format 'c0' needs a previous size"))?;
        }
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        at += padding + size + usize::from(letter == b's');
        let pattern = || {
            let byte = |index| {
                u128::from(
                    bytes[if format.big_endian {
                        index
                    } else {
                        size - 1 - index
                    }],
                )
            };
            (0..size).fold(0, |pattern, index| pattern << 8 | byte(index))
        };
        let unused = 128_usize.saturating_sub(8 * size);
        values.raw_push(match letter {
            b'x' => continue,
            b'c' | b's' => Value::String(lua.create_string(bytes)?),
            b'f' => Value::Number(f32::from_bits(pattern() as u32).into()),
            b'd' => Value::Number(f64::from_bits(pattern() as u64)),
            b'a'..=b'z' => Value::Number(((pattern() << unused) as i128 >> unused) as f64),
            _ => Value::Number(pattern() as f64),
        })?;
    }
    values.raw_push(at.saturating_add(1))?;
    let count = values.raw_len();
    Ok((values, 1, count))
}
