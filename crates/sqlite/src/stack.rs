//! The stack that SQLite needs for a statement.
//!
//! SQLite compiles nested queries, views, triggers and generated columns by recursion, deeper than
//! a thread's stack allows. An overflow would end all hosts of the log, and again at each start.

use std::iter::Sum;
use std::ops::Add;

use crate::tokens::{Token, mentions, tokens};

/// Enough for the recursion that SQLite limits to 1,000 levels or fewer: in an expression, in JSON,
/// in a query of FTS5, and in an R-tree.
const BASE_BYTES: usize = 1 << 20;
/// `LIKE` and `GLOB` recurse once for each wildcard, of which the longest pattern has 25,000.
/// Unoptimised, a level takes 128 bytes on x86-64.
const PATTERN_BYTES: usize = 25_000 * 512;

/// Stack that some SQL may need.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stack {
    /// Bytes for compiling it.
    nested_bytes: usize,
    /// `true` if it may match a pattern that comes from a parameter or a row. No thread has the
    /// stack for that, so other SQL is spared the cost of allocating one.
    matches_any_pattern: bool,
}

impl Stack {
    pub(crate) const fn of_bytes(nested_bytes: usize) -> Self {
        Self {
            nested_bytes,
            matches_any_pattern: false,
        }
    }

    /// Returns the stack to compile and run this SQL.
    ///
    /// A single sign can add a level to an expression. To count all bytes that high would let
    /// ordinary commands allocate a stack. Unoptimised, a level takes up to 770 bytes, also for
    /// `NOT` or `OR`.
    pub(crate) fn of(sql: &str) -> Self {
        let is_sign = |byte: &u8| {
            matches!(
                byte,
                b'%' | b'&' | b'(' | b'*' | b'+' | b'-' | b'/' | b'<'..=b'?' | b'|' | b'~'
            )
        };
        let signs = sql.bytes().filter(is_sign).count();
        Self::of_bytes(208 * sql.len() + 688 * signs) + Self::of_patterns(sql)
    }

    /// Returns the stack for the patterns in this SQL, other than texts that it spells out.
    pub(crate) fn of_patterns(sql: &str) -> Self {
        const OPERATORS: [&str; 2] = ["like", "glob"];
        let is_computed = |operator: Token<'_>| {
            let mut behind = tokens(&sql[operator.start + operator.text.len()..]);
            let is_text = behind.next().is_some_and(|next| next.string().is_some());
            // Only these operators bind more tightly, and can make a text longer.
            let goes_on = behind
                .next()
                .is_some_and(|next| next.names(&["|", "-", "collate"]));
            !is_text || goes_on
        };
        let matches_any_pattern = OPERATORS.iter().any(|word| mentions(sql, word))
            && tokens(sql)
                .filter(|token| token.names(&OPERATORS))
                .any(is_computed);
        Self {
            nested_bytes: 0,
            matches_any_pattern,
        }
    }

    /// Does `work` with at least this much stack.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let mut bytes = BASE_BYTES + self.nested_bytes;
        if self.matches_any_pattern {
            bytes += PATTERN_BYTES;
        }
        stacker::maybe_grow(bytes, bytes, work)
    }
}

impl Add for Stack {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            nested_bytes: self.nested_bytes + other.nested_bytes,
            matches_any_pattern: self.matches_any_pattern || other.matches_any_pattern,
        }
    }
}

impl Sum for Stack {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}
