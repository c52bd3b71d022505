//! Fingerprints, by which the explorer knows that it has seen a member or a message before.

use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_core::{Life, NodeId, VisitBatches};

/// Returns the no-ops that ask for a readmission, because `Debug` prints all no-ops alike.
pub(super) fn readmissions(holder: &impl VisitBatches) -> Vec<(NodeId, Life, u64)> {
    let mut all = Vec::new();
    holder.batches(&mut |batch| {
        let label = batch.label();
        all.extend(
            batch
                .readmitted()
                .map(|id| (id, label.life, label.sequence)),
        );
    });
    all
}

/// Returns two 64-bit hashes as one. Among a billion states, a collision is less likely than one in 10²⁰.
pub(super) fn print(value: &(impl Hash + ?Sized)) -> u128 {
    let half = |salt: u64| {
        let mut hasher = DefaultHasher::new();
        salt.hash(&mut hasher);
        value.hash(&mut hasher);
        u128::from(hasher.finish())
    };
    half(0x51) << 64 | half(0xa7)
}

/// Removes the fields called `names` from `Debug` output.
pub(super) fn without(text: &str, names: &[&str]) -> String {
    let mut left = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(colon) = rest.find(": ") {
        let (before, after) = rest.split_at(colon + 2);
        left.push_str(before);
        let name = before[..colon].rsplit([' ', '{', '(']).next();
        let skipped = name.is_some_and(|name| names.contains(&name));
        rest = &after[if skipped { value_end(after) } else { 0 }..];
    }
    left.write_str(rest).expect("a string takes anything");
    left
}

/// Replaces every number that follows `name` in `Debug` output.
pub(super) fn map_numbers(text: &str, name: &str, map: impl Fn(u64) -> u64) -> String {
    let mut parts = text.split(name);
    let mut left = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (number, rest) = part.split_once(')').expect("one number in parentheses");
        let number = map(number.parse().expect("one number in parentheses"));
        write!(left, "{name}{number}){rest}").expect("a string takes anything");
    }
    left
}

/// Returns the end of the first value in `text`.
fn value_end(text: &str) -> usize {
    let mut depth = 0u32;
    for (at, letter) in text.char_indices() {
        match letter {
            '{' | '(' | '[' => depth += 1,
            '}' | ')' | ']' if depth > 0 => depth -= 1,
            ',' | '}' | ')' | ']' if depth == 0 => return at,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_told_apart_only_where_they_matter() {
        let text = "Mark(3), [Mark(7), Position(7)] Mark(5)";
        assert_eq!(
            map_numbers(text, "Mark(", |mark| mark.saturating_sub(5)),
            "Mark(0), [Mark(2), Position(7)] Mark(0)"
        );
    }

    #[test]
    fn a_field_that_decides_nothing_is_left_out_with_all_it_holds() {
        let text = "A { rng: Rng { state: [1, 2] }, since: B(3), rngs: 4 }";
        assert_eq!(without(text, &["rng"]), "A { rng: , since: B(3), rngs: 4 }");
        assert_eq!(
            without(text, &["since", "rngs"]),
            "A { rng: Rng { state: [1, 2] }, since: , rngs: }"
        );
    }
}
