//! Rules for files: their sizes, words and places.

use std::path::Path;

use anyhow::{Context, Result};

use super::workspace::Workspace;

const FUNCTION_LINES: usize = 70;

/// Returns every function that is too long.
pub(crate) fn check_sizes(workspace: &Workspace) -> Result<Vec<String>> {
    let mut broken = Vec::new();
    for file in workspace.files_with("rs") {
        broken.extend(check_file(file, &workspace.read(file)?));
    }
    Ok(broken)
}

fn check_file(file: &Path, text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let file_name = file.display();
    let mut broken = Vec::new();
    // A test may tell a long story in one piece.
    if file.iter().any(|part| part == "tests") {
        return broken;
    }
    for (start, line) in lines.iter().enumerate() {
        if let Some(name) = function(line) {
            let length = length(&lines[start..]);
            if length > FUNCTION_LINES {
                broken.push(format!("{file_name}: {name} has {length} lines"));
            }
        }
    }
    broken
}

/// Returns the name of the function whose signature begins in this line.
fn function(line: &str) -> Option<&str> {
    let (before, rest) = line.split_once("fn ")?;
    let mut before = before.split_whitespace();
    let defines = before.all(|word| {
        let modifiers = ["const", "async", "unsafe", "extern"];
        word.starts_with("pub") || word.starts_with('"') || modifiers.contains(&word)
    });
    defines.then(|| rest.split(['(', '<']).next())?
}

/// Returns the number of lines from the signature to the closing brace.
///
/// The source is formatted, so the end is the first line with the indentation of the signature that ends a block or statement.
fn length(lines: &[&str]) -> usize {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let outside = |line: &&str| indentation(line) == indentation(lines[0]);
    let end = lines
        .iter()
        .position(|line| outside(line) && line.ends_with(['}', ';']));
    end.map_or(0, |last| last + 1)
}

/// Marks of unfinished work, and paths that exist on one host only. They are in pieces, so that this file passes, too.
const FORBIDDEN: [&str; 7] = [
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("XX", "X"),
    concat!("unimplemented", "!("),
    concat!("/wo", "rk/"),
    concat!("/ro", "ot/"),
    concat!("/tmp/", "helpers"),
];
const EXAMPLE: &str = "crates/quorate/examples/counter.rs";

/// Returns every line with a forbidden word.
pub(crate) fn check_words(workspace: &Workspace) -> Result<Vec<String>> {
    let mut broken = Vec::new();
    for file in &workspace.files {
        // Files that are no text hold no words.
        let text = workspace.read(file).unwrap_or_default();
        for (number, word) in forbidden(&text) {
            broken.push(format!("{}:{number}: {word}", file.display()));
        }
    }
    Ok(broken)
}

fn forbidden(text: &str) -> impl Iterator<Item = (usize, &'static str)> {
    (1..).zip(text.lines()).flat_map(|(number, line)| {
        let words = FORBIDDEN.into_iter().filter(|word| line.contains(word));
        words.map(move |word| (number, word))
    })
}

/// Checks that the first Rust block of the README is an example, without the documentation at its head.
pub(crate) fn check_readme(workspace: &Workspace) -> Result<Vec<String>> {
    let (readme, example) = (workspace.read("README.md")?, workspace.read(EXAMPLE)?);
    let shown = readme.split("```rust\n").nth(1);
    let shown = shown.and_then(|rest| rest.split("```\n").next());
    let shown = shown.context("README.md shows no Rust code")?;
    let code = example.lines().skip_while(|line| line.starts_with("//!"));
    if shown.trim() == code.collect::<Vec<_>>().join("\n").trim() {
        return Ok(Vec::new());
    }
    Ok(vec![format!("the code in README.md is not {EXAMPLE}")])
}

/// Returns every file in a directory for builds.
pub(crate) fn check_built(workspace: &Workspace) -> Result<Vec<String>> {
    let built = workspace.files.iter().filter(|file| is_built(file));
    Ok(built.map(|file| file.display().to_string()).collect())
}

fn is_built(file: &Path) -> bool {
    file.iter().rev().skip(1).any(|folder| folder == "target")
}

#[test]
fn a_function_at_its_limit_passes_and_one_more_line_does_not() {
    let method = |lines: usize| {
        let body = "        f();\n".repeat(lines - 4);
        format!(
            "impl X {{\n    /// Text.\n    pub(crate) async fn long(\n        x: X,\n    ) {{\n{body}    }}\n}}\n"
        )
    };
    let signatures = format!(
        "trait X {{\n    fn a();\n    fn b() {{}}\n{}}}",
        "    // x\n".repeat(80)
    );
    for (file, text, broken) in [
        ("x.rs", method(70), &[][..]),
        ("x.rs", method(71), &["x.rs: long has 71 lines"]),
        ("crates/x/tests/y.rs", method(71), &[]),
        ("x.rs", signatures, &[]),
        ("x.rs", "\n".repeat(5000), &[]),
    ] {
        assert_eq!(check_file(Path::new(file), &text), broken);
    }
}

#[test]
fn a_mark_of_unfinished_work_is_found_with_its_line() {
    let text = format!("fine\n// {}: later\n", FORBIDDEN[0]);
    assert!(forbidden(&text).eq([(2, FORBIDDEN[0])]));
    assert_eq!(forbidden("network/ routes, to do or not to do").count(), 0);
}

#[test]
fn a_file_below_a_folder_named_target_is_built() {
    assert!(is_built(Path::new("benches/target/criterion/b.json")));
    assert!(!is_built(Path::new("docs/target")));
    assert!(!is_built(Path::new("docs/targets/a.md")));
}
