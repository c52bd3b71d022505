//! Several versions of a source file in one, so that a single build serves all mutants.

use std::fmt::Write;

/// File in the copy with the number of the mutant that is switched on. A variable would not reach
/// the servers that tests start with an empty environment.
pub(super) const ACTIVE: &str = "crates/active-mutant";

/// Function that the copy of `quorate-core` gets. All other crates depend on that one.
pub(super) const FUNCTION: &str = r#"
#[doc(hidden)]
#[inline]
pub fn is_mutant(number: usize) -> bool {
    extern crate std;
    const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../active-mutant");
    static ON: std::sync::LazyLock<Option<usize>> =
        std::sync::LazyLock::new(|| std::fs::read_to_string(FILE).ok()?.parse().ok());
    *ON == Some(number)
}
"#;

/// Line by which the copy of `quorate` passes that function on.
pub(super) const EXPORT: &str = "pub use quorate_core::is_mutant;\n";

/// Splits formatted source into pieces. Each second one is the body of a function.
///
/// Some bodies count as other text: a `const fn` cannot ask the switch, and two bodies would return two types as `impl`.
fn split(source: &str) -> Vec<String> {
    let (mut pieces, mut lines) = (vec![String::new()], source.split_inclusive('\n'));
    let mut signature: Option<(String, String)> = None;
    while let Some(line) = lines.next() {
        pieces.last_mut().expect("there is one").push_str(line);
        let mut words = line.split_whitespace();
        // `pub(in crate::a)` is two words.
        let is_visibility = |it: &str| it.starts_with("pub") || it.starts_with("crate::");
        let first = words.find(|it| !is_visibility(it) && *it != "async");
        if first == Some("fn") {
            let indent = &line[..line.len() - line.trim_start().len()];
            signature = Some((String::new(), format!("{indent}}}")));
        }
        if let Some((text, _)) = &mut signature {
            text.push_str(line);
        }
        let ends = |_: &mut _| line.trim_end().ends_with(['{', '}', ';']);
        if let Some((signature, end)) = signature.take_if(ends)
            && signature.trim_end().ends_with('{')
            && !signature.contains("-> impl")
            && !signature.contains("-> Option<impl")
        {
            let body = lines.by_ref().take_while(|it| it.trim_end() != end);
            pieces.extend([body.collect(), end + "\n"]);
        }
    }
    pieces
}

/// Returns `true` if two sources differ only in bodies that can be switched.
pub(super) fn is_switchable(original: &str, changed: &str) -> bool {
    let rest = |source| split(source).into_iter().step_by(2);
    rest(original).eq(rest(changed))
}

/// Returns a source that asks `quorate-core`, by the path `core`, which of these numbered versions it is.
pub(super) fn combine(original: &str, versions: &[(usize, String)], core: &str) -> String {
    let versions: Vec<_> = versions.iter().map(|it| (it.0, split(&it.1))).collect();
    let mut source = String::new();
    for (at, piece) in split(original).iter().enumerate() {
        let mut branches = String::new();
        for (number, pieces) in versions.iter().filter(|it| it.1[at] != *piece) {
            let body = &pieces[at];
            let _ = write!(
                branches,
                "if {core}::is_mutant({number}) {{\n{body}}} else "
            );
        }
        if branches.is_empty() {
            source += piece;
        } else {
            let _ = write!(source, "{branches}{{\n{piece}}}\n");
        }
    }
    source
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str =
        "const fn a() {\n    1\n}\nimpl A {\n    pub fn b(\n    ) {\n        2\n    }\n}\n";

    #[test]
    fn only_the_bodies_of_plain_functions_are_switched() {
        let changed = |from, to| SOURCE.replace(from, to);
        assert!(is_switchable(SOURCE, &changed("2", "3")));
        assert!(!is_switchable(SOURCE, &changed("1", "3")));
        assert!(!is_switchable(SOURCE, &changed("b(", "c(")));
        let restricted = changed("pub", "pub(in crate::a) async");
        assert!(is_switchable(&restricted, &restricted.replace('2', "3")));
        let versions = [(7, changed("2", "3")), (8, changed("2", "4"))];
        let branches = "if c::is_mutant(7) {\n        3\n} else if c::is_mutant(8) {\n        4\n} else {\n        2\n}\n";
        assert_eq!(
            combine(SOURCE, &versions, "c"),
            changed("        2\n", branches)
        );
    }
}
