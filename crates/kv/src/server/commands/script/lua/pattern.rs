//! Patterns of Lua's string library.
//!
//! Lua's own matcher cannot be interrupted, and recurses once for each item of a pattern. This one
//! looks at the clock and keeps its choices on the heap.

use mlua::{Error, Lua, LuaString, Result, Table, Value, Variadic};

use super::limits::Limits;

/// Longest pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 128 << 10;
/// Largest number of captures, as in Lua.
const CAPTURES_MAX: usize = 32;

/// Item of a pattern. A class is the text of a single character, of `%a`, or of `[…]`.
#[derive(Clone, Copy)]
enum Item<'p> {
    /// Class, and `?`, `*`, `+`, `-`, or zero for exactly one.
    Repeat(&'p [u8], u8),
    Open(usize),
    Close(usize),
    /// `%1` and the like.
    Same(usize),
    /// `%bxy`
    Balanced(u8, u8),
    /// `%f[…]`
    Frontier(&'p [u8]),
    End,
}

/// Start and end of a capture. One for a position has no end.
type Capture = (usize, Option<usize>);

/// Repetition that may end elsewhere if the rest does not match.
struct Choice {
    item: usize,
    /// Earliest end.
    least: usize,
    /// End that was tried last.
    end: usize,
}

struct Matcher<'a> {
    items: Vec<Item<'a>>,
    captures: Vec<Capture>,
    choices: Vec<Choice>,
    text: &'a [u8],
    limits: &'a Limits,
}

fn malformed(what: &str) -> Error {
    Error::runtime(format!("malformed pattern ({what})"))
}

/// Removes the class at the start of `pattern`.
fn take_class<'p>(pattern: &mut &'p [u8]) -> Result<&'p [u8]> {
    let len = match *pattern {
        [b'%'] => return Err(malformed("ends with '%'")),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            // The first member may be `]`.
            let mut at = 1 + usize::from(rest.first() == Some(&b'^'));
            loop {
                at += 1 + usize::from(pattern.get(at) == Some(&b'%'));
                if *pattern.get(at).ok_or_else(|| malformed("missing ']'"))? == b']' {
                    break at + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_off(..len).expect("it is that long"))
}

/// Returns `true` if `byte` belongs to the class `%letter`.
fn is_named(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member == letter.is_ascii_lowercase()
}

fn is_in(class: &[u8], byte: u8) -> bool {
    let (mut set, wanted) = match class {
        [b'%', letter] => return is_named(*letter, byte),
        [b'[', b'^', set @ .., _] => (set, false),
        [b'[', set @ .., _] => (set, true),
        _ => return class == b"." || class == [byte],
    };
    loop {
        let found;
        (found, set) = match set {
            [] => return !wanted,
            [b'%', letter, rest @ ..] => (is_named(*letter, byte), rest),
            [from, b'-', to, rest @ ..] => ((*from..=*to).contains(&byte), rest),
            [one, rest @ ..] => (*one == byte, rest),
        };
        if found {
            return wanted;
        }
    }
}

impl<'a> Matcher<'a> {
    fn new(mut pattern: &'a [u8], text: &'a [u8], limits: &'a Limits) -> Result<Self> {
        if pattern.len() > PATTERN_BYTES_MAX {
            let text = format!("pattern too complex: it has more than {PATTERN_BYTES_MAX} bytes");
            return Err(Error::runtime(text));
        }
        limits.step(pattern.len())?;
        let (mut items, mut open, mut count) = (Vec::new(), Vec::new(), 0);
        while !pattern.is_empty() {
            let item;
            (item, pattern) = match pattern {
                [b'(', ..] if count == CAPTURES_MAX => {
                    return Err(Error::runtime("too many captures"));
                }
                [b'(', rest @ ..] => {
                    let position = rest.strip_prefix(b")");
                    open.extend(position.is_none().then_some(count));
                    count += 1;
                    (Item::Open(count - 1), position.unwrap_or(rest))
                }
                [b')', rest @ ..] => {
                    let index = open
                        .pop()
                        .ok_or_else(|| Error::runtime("invalid pattern capture"))?;
                    (Item::Close(index), rest)
                }
                [b'$'] => (Item::End, &[][..]),
                [b'%', b'b', first, last, rest @ ..] => (Item::Balanced(*first, *last), rest),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let mut rest = &pattern[2..];
                    (Item::Frontier(take_class(&mut rest)?), rest)
                }
                [b'%', b'f', ..] => {
                    return Err(Error::runtime("missing '[' after '%f' in pattern"));
                }
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    let index = usize::from(digit - b'0').wrapping_sub(1);
                    if index >= count || open.contains(&index) {
                        return Err(Error::runtime("invalid capture index"));
                    }
                    (Item::Same(index), rest)
                }
                mut rest => match (take_class(&mut rest)?, rest) {
                    (class, [how @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        (Item::Repeat(class, *how), rest)
                    }
                    (class, rest) => (Item::Repeat(class, 0), rest),
                },
            };
            items.push(item);
        }
        if !open.is_empty() {
            return Err(Error::runtime("unfinished capture"));
        }
        let (captures, choices) = (vec![(0, None); count], Vec::new());
        Ok(Self {
            items,
            captures,
            choices,
            text,
            limits,
        })
    }

    fn has(&self, class: &[u8], at: usize) -> Result<bool> {
        self.limits.step(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| is_in(class, *byte)))
    }

    /// Returns the end of a match that begins `at` this position.
    fn run(&mut self, mut at: usize) -> Result<Option<usize>> {
        self.choices.clear();
        let mut item = 0;
        while item < self.items.len() {
            (item, at) = match self.advance(item, at)? {
                Some(end) => (item + 1, end),
                None => match self.retreat()? {
                    Some(next) => next,
                    None => return Ok(None),
                },
            };
        }
        Ok(Some(at))
    }

    /// Matches one item, and returns where it ends.
    ///
    /// No capture is optional, so each attempt sets them in the same order and none is undone.
    fn advance(&mut self, item: usize, at: usize) -> Result<Option<usize>> {
        let rest = &self.text[at..];
        self.limits.step(1)?;
        Ok(match self.items[item] {
            Item::Repeat(class, how) => {
                let least = at + usize::from(matches!(how, 0 | b'+'));
                let most = match how {
                    b'-' => at,
                    0 | b'?' => at + 1,
                    _ => usize::MAX,
                };
                let mut end = at;
                while end < most && self.has(class, end)? {
                    end += 1;
                }
                if end > least || how == b'-' {
                    self.choices.push(Choice { item, least, end });
                }
                (end >= least).then_some(end)
            }
            Item::Open(index) => {
                self.captures[index].0 = at;
                Some(at)
            }
            Item::Close(index) => {
                self.captures[index].1 = Some(at);
                Some(at)
            }
            Item::Same(index) => {
                let (start, end) = self.captures[index];
                let same = end.map(|end| &self.text[start..end]);
                self.limits.step(same.map_or(0, <[u8]>::len) / 16)?;
                same.filter(|same| rest.starts_with(same))
                    .map(|same| at + same.len())
            }
            Item::Balanced(first, last) if rest.first() == Some(&first) => {
                let mut depth = 1_usize;
                let end = rest[1..].iter().position(|byte| {
                    depth = if *byte == last {
                        depth - 1
                    } else {
                        depth + usize::from(*byte == first)
                    };
                    depth == 0
                });
                self.limits.step(end.unwrap_or(rest.len()))?;
                end.map(|end| at + end + 2)
            }
            Item::Balanced(..) => None,
            Item::Frontier(class) => {
                self.limits.step(class.len())?;
                let [before, next] =
                    [self.text[..at].last(), rest.first()].map(|it| it.map_or(0, |it| *it));
                (!is_in(class, before) && is_in(class, next)).then_some(at)
            }
            Item::End => rest.is_empty().then_some(at),
        })
    }

    /// Changes the latest choice. Returns the item and the position at which to go on.
    fn retreat(&mut self) -> Result<Option<(usize, usize)>> {
        while let Some(Choice { item, least, end }) = self.choices.pop() {
            let end = match self.items[item] {
                Item::Repeat(class, b'-') => self.has(class, end)?.then_some(end + 1),
                _ => (end > least).then(|| end - 1),
            };
            if let Some(end) = end {
                self.choices.push(Choice { item, least, end });
                return Ok(Some((item + 1, end)));
            }
        }
        Ok(None)
    }
}

/// Adds `search(text, pattern, from, plain)`, which returns what `string.find` does.
pub(super) fn register(lua: &Lua, native: &Table, limits: &Limits) -> Result<()> {
    let limits = limits.clone();
    let search =
        move |lua: &Lua,
              (text, pattern, from, plain): (LuaString, LuaString, Option<f64>, bool)| {
            let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
            let (from, len) = (from.unwrap_or(1.0).trunc(), text.len() as f64);
            #[allow(clippy::cast_sign_loss, reason = "it is clamped")]
            let from = (if from < 0.0 { from + len } else { from - 1.0 }).clamp(0.0, len) as usize;
            let number = |at: usize| Value::Number(at as f64);
            if plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
                let start = memchr::memmem::find(&text[from..], &pattern).map(|at| from + at);
                let range =
                    start.map(|start| vec![number(start + 1), number(start + pattern.len())]);
                return Ok(Variadic::from(range.unwrap_or(vec![Value::Nil])));
            }
            let anchored = pattern.strip_prefix(b"^");
            let mut matcher = Matcher::new(anchored.unwrap_or(&pattern), &text, &limits)?;
            for start in from..=if anchored.is_some() { from } else { text.len() } {
                if let Some(end) = matcher.run(start)? {
                    let captures = matcher.captures.iter().map(|capture| match *capture {
                        (start, Some(end)) => {
                            lua.create_string(&text[start..end]).map(Value::String)
                        }
                        (position, None) => Ok(number(position + 1)),
                    });
                    return [number(start + 1), number(end)]
                        .map(Ok)
                        .into_iter()
                        .chain(captures)
                        .collect();
                }
            }
            Ok(Variadic::from(vec![Value::Nil]))
        };
    native.set("search", lua.create_function(search)?)
}
