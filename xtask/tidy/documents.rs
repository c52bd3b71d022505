//! Rules for documents: their links, and the tests, functions and files that they name.

use std::collections::HashSet;
use std::path::Path;

use anyhow::Result;

use super::workspace::Workspace;

const SCENARIOS: &str = "crates/sim/SCENARIOS.md";
const CODE_MAP: &str = "crates/README.md";
/// The letters of `crates/sim/SCENARIOS.md`, each with its highest number.
#[rustfmt::skip]
const LETTERS: [(char, u32); 12] = [
    ('D', 6), ('E', 4), ('C', 12), ('T', 3), ('A', 11), ('R', 30),
    ('P', 20), ('X', 14), ('S', 7), ('W', 7), ('N', 4), ('L', 10),
];
/// Numbers that are not used.
const UNUSED: [&str; 2] = ["C10", "X2"];

/// Returns the texts in backticks.
fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns every letter without a row, every row that names nothing, and every named test, script or invariant that does not
/// exist.
pub(crate) fn check_scenarios(workspace: &Workspace) -> Result<Vec<String>> {
    let page = workspace.read(SCENARIOS)?;
    let known = known_names(workspace)?;
    let rows: Vec<_> = page.lines().filter_map(row).collect();
    let mut broken = Vec::new();
    for (letter, highest) in LETTERS {
        for letter in (1..=highest).map(|number| format!("{letter}{number}")) {
            let has_row = rows
                .iter()
                .any(|(letters, _)| letters.split(' ').any(|one| one == letter));
            if !has_row && !UNUSED.contains(&letter.as_str()) {
                broken.push(format!("{SCENARIOS}: no row for {letter}"));
            }
        }
    }
    for (letters, held_by) in rows {
        // Otherwise it has to say why.
        if names(held_by).next().is_none() && !held_by.starts_with("not ") {
            broken.push(format!("{SCENARIOS}: {letters} names nothing"));
        }
        let invented = names(held_by).filter(|name| !known.contains(*name));
        broken.extend(invented.map(|name| format!("{SCENARIOS}: {letters}: {name}")));
    }
    Ok(broken)
}

/// Returns the letters of a row, and the tests that hold them.
fn row(line: &str) -> Option<(&str, &str)> {
    let mut cells = line.strip_prefix('|')?.strip_suffix('|')?.split('|');
    let (letters, held_by) = (cells.next()?.trim(), cells.nth(1)?.trim());
    let numbered = letters.contains(|c: char| c.is_ascii_digit());
    numbered.then_some((letters, held_by))
}

/// Returns the names of all tests, scripts and invariants.
fn known_names(workspace: &Workspace) -> Result<HashSet<String>> {
    let mut known = HashSet::new();
    let scripts = workspace.files.iter().filter(|file| {
        let played = file
            .extension()
            .is_some_and(|kind| kind == "txt" || kind == "script");
        played && file.iter().any(|part| part == "tests")
    });
    let scripts = scripts.filter_map(|file| file.file_name());
    known.extend(scripts.map(|name| name.to_string_lossy().into_owned()));
    for file in workspace.files_with("rs") {
        let text = workspace.read(file)?;
        known.extend(tests(&text).map(str::to_owned));
        if file.starts_with("crates/sim/src") || file.starts_with("crates/dev/shard-sim/src") {
            known.extend(strings(&text).map(str::to_owned));
        }
    }
    Ok(known)
}

/// Returns the functions that the test harness runs, and those that a macro of `quorate-replication` makes tests of.
fn tests(text: &str) -> impl Iterator<Item = &str> {
    let mut attribute = false;
    let tests = text.lines().filter_map(move |line| {
        let line = line.trim_start();
        attribute |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
        let name = line
            .strip_prefix("async ")
            .unwrap_or(line)
            .strip_prefix("fn ")?;
        std::mem::take(&mut attribute).then(|| name.split(['(', '<']).next())?
    });
    let listed = text.split("over_every_log! {").skip(1);
    let listed = listed.filter_map(|rest| rest.split('}').next());
    tests.chain(listed.flat_map(str::split_whitespace))
}

/// Returns the strings of a checker, without the letters after the name of an invariant.
fn strings(text: &str) -> impl Iterator<Item = &str> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let strings = lines.flat_map(|line| line.split('"').skip(1).step_by(2));
    strings.filter_map(|string| string.split(" (").next())
}

/// Returns every file of the code map that does not exist, and every function that none of the files in its row defines.
pub(crate) fn check_code_map(workspace: &Workspace) -> Result<Vec<String>> {
    let mut broken = Vec::new();
    for row in workspace
        .read(CODE_MAP)?
        .lines()
        .filter(|line| line.starts_with('|'))
    {
        let files = files(row);
        let mut code = String::new();
        for file in &files {
            match workspace.read(Path::new("crates").join(file)) {
                Ok(text) => code += &text,
                Err(_) => broken.push(format!("{CODE_MAP} names {file}, which is not there")),
            }
        }
        for name in names(row).filter(|name| !files.is_empty() && !name.contains(".rs")) {
            let function = name.rsplit("::").next().unwrap_or(name);
            let named = function.chars().all(|c| c.is_ascii_lowercase() || c == '_');
            let defined = |end| code.contains(&format!("fn {function}{end}"));
            if named && !defined('(') && !defined('<') {
                broken.push(format!(
                    "{CODE_MAP} names {name}, which none of {files:?} defines"
                ));
            }
        }
    }
    Ok(broken)
}

/// Returns the files of a row. One without a directory lies beside the one before it.
fn files(row: &str) -> Vec<String> {
    let mut files: Vec<String> = Vec::new();
    for name in names(row).filter(|name| name.contains(".rs")) {
        let folder = files.last().and_then(|last| last.rsplit_once('/'));
        files.push(match folder {
            Some((folder, _)) if !name.contains('/') => format!("{folder}/{name}"),
            _ => name.to_owned(),
        });
    }
    files
}

/// Returns every relative link in a Markdown file that leads to no file, or to no heading of it.
pub(crate) fn check_links(workspace: &Workspace) -> Result<Vec<String>> {
    let mut broken = Vec::new();
    for file in workspace.files_with("md") {
        for target in links(&workspace.read(file)?) {
            let (path, heading) = target.split_once('#').unwrap_or((target, ""));
            let path = if path.is_empty() {
                file.to_path_buf()
            } else {
                file.with_file_name(path)
            };
            let text = workspace.read(&path).unwrap_or_default();
            let mut headings = outside_code(&text).filter(|line| line.starts_with('#'));
            let leads = workspace.has(&path)
                && (heading.is_empty() || headings.any(|line| anchor(line) == heading));
            if !leads {
                broken.push(format!("{}: {target}", file.display()));
            }
        }
    }
    Ok(broken)
}

/// Returns a heading as its link is written.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().chars();
    let kept = kept.filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>()
        .replace(' ', "-")
        .to_ascii_lowercase()
}

/// Returns the targets of all links that stay inside the repository.
fn links(text: &str) -> Vec<&str> {
    let rests = outside_code(text).flat_map(|line| line.split("](").skip(1));
    let targets = rests.filter_map(|rest| Some(rest.split_once(')')?.0));
    let outside = |target: &&str| target.contains("://") || target.starts_with("mailto:");
    targets.filter(|target| !outside(target)).collect()
}

fn outside_code(text: &str) -> impl Iterator<Item = &str> {
    let mut code = false;
    text.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        code ^= fence;
        !code && !fence
    })
}

#[test]
fn names_are_found_in_documents_and_source() {
    let row_of = |line| row(line).map(|(letters, held_by)| (letters, names(held_by).collect()));
    let found = row_of("| R1 R22 | what `it` is | simulator: `one leader`; `a_b` |");
    assert_eq!(found, Some(("R1 R22", vec!["one leader", "a_b"])));
    assert_eq!(row("| letter | what | held by |"), None);
    let text = "#[test]\n#[cfg(unix)]\nasync fn a() {}\nfn other<T>() {}\n#[tokio::test(x)]\n  fn b<T>() {}";
    assert!(tests(text).eq(["a", "b"]));
    assert!(tests("over_every_log! {\n  a\n  b\n}\nfn c() {}").eq(["a", "b"]));
    let text = "new(\"one leader a term (R1, B6)\", what)\n// \"no more\"\n\"a run ends\"";
    assert!(strings(text).eq(["one leader a term", "a run ends"]));
    let row = "| 1. Read | `A::b` | `a/src/b.rs`, `c.rs`, `d/e.rs` |";
    assert_eq!(files(row), ["a/src/b.rs", "a/src/c.rs", "d/e.rs"]);
}

#[test]
fn only_links_outside_code_that_stay_inside_count() {
    let text = "[a](docs/a.md) and [b](https://b.c) [c](#here)\n```\n[d](e)\n```\n[f](g.md#h)";
    assert_eq!(links(text), ["docs/a.md", "#here", "g.md#h"]);
    assert_eq!(anchor("## The file, byte by byte"), "the-file-byte-by-byte");
}
