//! Splits SQL into tokens and statements, as SQLite does.
//!
//! Stored migrations are split by this code, so its results must never change.

#[cfg(test)]
mod tests;

/// Word, quoted text, parameter, or single other character.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'a> {
    pub(crate) text: &'a str,
    /// Offset in the SQL, in bytes.
    pub(crate) start: usize,
}

impl<'a> Token<'a> {
    /// Returns its text without the quotes around it.
    pub(crate) fn bare(&self) -> &'a str {
        self.text.trim_matches(['"', '\'', '`', '[', ']'])
    }

    /// Returns `true` if it is this keyword or sign.
    pub(crate) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    /// Returns `true` if it is one of these words, with or without quotes.
    pub(crate) fn names(&self, words: &[&str]) -> bool {
        let bare = self.bare();
        words.iter().any(|word| bare.eq_ignore_ascii_case(word))
    }

    /// Returns the contents of a text in single quotes.
    pub(crate) fn string(&self) -> Option<String> {
        let inner = self.text.strip_prefix('\'')?.strip_suffix('\'')?;
        Some(inner.replace("''", "'"))
    }
}

const fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

/// Returns the tokens of `sql`, without white space and comments.
pub(crate) fn tokens(sql: &str) -> impl Iterator<Item = Token<'_>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        loop {
            let start = end;
            let rest = &sql[start..];
            let through = |from: usize, mark: &str| {
                rest[from..]
                    .find(mark)
                    .map_or(rest.len(), |at| from + at + mark.len())
            };
            let run = |has: fn(u8) -> bool| {
                1 + rest.bytes().skip(1).take_while(|byte| has(*byte)).count()
            };
            let (length, is_token) = match *rest.as_bytes() {
                [] => return None,
                [b'-', b'-', ..] => (through(2, "\n"), false),
                [b'/', b'*', ..] => (through(2, "*/"), false),
                // The byte order mark, with which some editors begin a file.
                [0xef, 0xbb, 0xbf, ..] => (3, false),
                [b' ' | b'\t'..=b'\r', ..] => (1, false),
                [b'[', ..] => (through(1, "]"), true),
                [b'\'' | b'"' | b'`', ..] => {
                    let quote = &rest[..1];
                    let mut length = 0;
                    while rest[length..].starts_with(quote) {
                        length = through(length + 1, quote);
                    }
                    (length, true)
                }
                [b'?', ..] => (run(|byte| byte.is_ascii_digit()), true),
                [first, ..] if is_in_word(first) || matches!(first, b':' | b'@') => {
                    (run(is_in_word), true)
                }
                _ => (1, true),
            };
            end += length;
            if is_token {
                return Some(Token {
                    text: &rest[..length],
                    start,
                });
            }
        }
    })
}

/// Returns `true` if `sql` has these letters anywhere. That is quicker than a search for tokens.
pub(crate) fn mentions(sql: impl AsRef<[u8]>, word: &str) -> bool {
    sql.as_ref()
        .windows(word.len())
        .any(|letters| letters.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns `true` if `sql` begins with the tokens of `pattern`.
pub(crate) fn starts_like(sql: &str, pattern: &str) -> bool {
    let mut own = tokens(sql);
    tokens(pattern).all(|wanted| own.next().is_some_and(|token| token.is(wanted.text)))
}

/// Returns the statements of a script, each behind its offset.
pub(crate) fn statements(script: &str) -> impl Iterator<Item = (usize, &str)> {
    const TRIGGERS: [&str; 3] = [
        "CREATE TRIGGER",
        "CREATE TEMP TRIGGER",
        "CREATE TEMPORARY TRIGGER",
    ];
    let mut rest = tokens(script);
    std::iter::from_fn(move || {
        let first = rest.find(|token| !token.is(";"))?;
        let is_trigger = TRIGGERS
            .iter()
            .any(|start| starts_like(&script[first.start..], start));
        let mut before = [first; 2];
        let last = rest.find(|token| {
            let is_outside = !is_trigger || (before[0].is(";") && before[1].is("end"));
            before = [before[1], *token];
            is_outside && token.is(";")
        });
        let end = last.map_or(script.len(), |token| token.start + 1);
        Some((first.start, &script[first.start..end]))
    })
}

/// Returns `true` if `sql` calls one of these functions without an argument.
pub(crate) fn calls_without_arguments(sql: &str, functions: &[&str]) -> bool {
    tokens(sql)
        .filter(|token| token.names(functions))
        .any(|name| {
            let behind = &sql[name.start + name.text.len()..];
            // SQLite takes each of these for an empty list.
            ["()", "(*", "(ALL", "(DISTINCT", "(ORDER"]
                .iter()
                .any(|list| starts_like(behind, list))
        })
}

/// Returns the SQL within the parentheses behind each of these words.
pub(crate) fn arguments_of<'a>(sql: &'a str, words: &[&str]) -> impl Iterator<Item = &'a str> {
    tokens(sql)
        .filter(|token| token.names(words))
        .filter_map(move |word| {
            let behind = &sql[word.start + word.text.len()..];
            let mut rest = tokens(behind);
            let open = rest.next().filter(|token| token.is("("))?;
            let mut depth = 1;
            let close = rest.find(|token| {
                depth += i32::from(token.is("(")) - i32::from(token.is(")"));
                depth == 0
            })?;
            Some(&behind[open.start + 1..close.start])
        })
}
