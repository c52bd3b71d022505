//! Rules for folders: the direction of their imports, and their names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;

use super::workspace::Workspace;

/// Modules whose folders import in one direction.
const LAYERED: [&str; 3] = [
    "crates/kv/src/server",
    "crates/node/src",
    "crates/quorate/src",
];

/// Returns every import that is part of a circle through two folders or more.
pub(crate) fn check_directions(workspace: &Workspace) -> Result<Vec<String>> {
    let mut broken = Vec::new();
    for root in LAYERED {
        let mut files = Vec::new();
        for file in workspace.files_with("rs").filter(|it| it.starts_with(root)) {
            files.push((file, workspace.read(file)?));
        }
        broken.extend(circles(Path::new(root), &files));
    }
    Ok(broken)
}

/// Does the same for the `files` below `root`. A circle may also lead through files beside the folders.
fn circles(root: &Path, files: &[(&Path, String)]) -> Vec<String> {
    let (base, mut folders) = (module(root), BTreeSet::new());
    // Part of the root that each of its names comes from, and a file for each import between parts.
    let (mut origins, mut imports) = (BTreeMap::new(), BTreeMap::new());
    for (file, text) in files {
        let own = module(file);
        if let Some(part) = own.get(base.len()) {
            origins.insert(*part, *part);
            folders.extend((file.parent() != Some(root)).then_some(*part));
        } else {
            let exports = paths(text, "pub use ").into_iter();
            origins.extend(exports.filter_map(|path| Some((*path.last()?, *path.first()?))));
        }
    }
    for (file, text) in files {
        let own = module(file);
        let Some(from) = own.get(base.len()).filter(|_| !own.contains(&"tests")) else {
            continue;
        };
        for path in absolute_paths(&own, text) {
            let name = path.strip_prefix(&base[..]).and_then(<[_]>::first);
            if let Some(to) = name.and_then(|it| origins.get(it)).filter(|to| *to != from) {
                imports.entry((*from, *to)).or_insert(*file);
            }
        }
    }
    let reaches = |from: &str, to: &str| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(part) = next.pop() {
            if seen.insert(part) {
                next.extend(imports.keys().filter(|it| it.0 == part).map(|it| it.1));
            }
        }
        seen.contains(to)
    };
    let mut broken = Vec::new();
    for ((from, to), file) in &imports {
        let around = |folder: &&&str| reaches(to, folder) && reaches(folder, from);
        if folders.iter().filter(around).count() > 1 {
            let file = file.display();
            broken.push(format!("{file}: {from} imports {to}, which leads back"));
        }
    }
    broken
}

/// Returns the path of the module in a file or a folder, from the root of its crate.
fn module(file: &Path) -> Vec<&str> {
    let names = file.iter().filter_map(|name| name.to_str());
    let names = names.skip_while(|name| *name != "src").skip(1);
    let names = names.filter(|name| !["mod.rs", "lib.rs"].contains(name));
    names.map(|name| name.trim_end_matches(".rs")).collect()
}

/// Returns the paths into its own crate that module `own` names, from the root of the crate.
fn absolute_paths<'a>(own: &[&'a str], text: &'a str) -> Vec<Vec<&'a str>> {
    let mut all = paths(text, "crate::");
    for path in paths(text, "super::") {
        let ups = path.iter().take_while(|name| **name == "super").count();
        all.push([&own[..own.len().saturating_sub(ups + 1)], &path[ups..]].concat());
    }
    all
}

/// Returns the paths that follow `lead` in the code, apart from comments and the tests at its end.
fn paths<'a>(text: &'a str, lead: &str) -> Vec<Vec<&'a str>> {
    let code = text
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or(text);
    let mut all = Vec::new();
    for (at, _) in code.match_indices(lead) {
        let before = code[..at].rsplit('\n').next().unwrap_or_default();
        if !before.contains("//") && !before.ends_with(|it| it == ':' || is_in_name(it)) {
            expand(&code[at + lead.len()..], Vec::new(), &mut all);
        }
    }
    all
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Adds the paths of a tree such as `a::{b, c::D}` behind `path` to `all`. Returns the text behind it.
fn expand<'a>(text: &'a str, mut path: Vec<&'a str>, all: &mut Vec<Vec<&'a str>>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = expand(rest.trim_start(), path.clone(), all);
            match rest.find([',', '}']).map(|at| rest.split_at(at + 1)) {
                Some((skipped, next)) if skipped.ends_with(',') => rest = next,
                end => return end.map_or("", |(_, next)| next),
            }
        }
    }
    let (name, rest) = text.split_at(text.find(|it| !is_in_name(it)).unwrap_or(text.len()));
    path.push(name);
    if let Some(rest) = rest.strip_prefix("::") {
        return expand(rest, path, all);
    }
    all.push(path);
    rest
}

/// Returns every pair of folders in the source of a crate whose names differ only by a plural.
pub(crate) fn check_plurals(workspace: &Workspace) -> Result<Vec<String>> {
    Ok(plurals(workspace.files_with("rs")))
}

fn plurals<'a>(files: impl Iterator<Item = &'a Path>) -> Vec<String> {
    let mut folders = BTreeMap::new();
    for folder in files.flat_map(|file| file.ancestors().skip(1)) {
        if let Some(source) = folder.ancestors().find(|it| it.ends_with("src"))
            && let Some(name) = folder.file_name().and_then(|name| name.to_str())
        {
            folders.insert((source, name.to_owned()), folder.display());
        }
    }
    let mut broken = Vec::new();
    for ((source, name), folder) in &folders {
        let stem = name.trim_end_matches('y');
        for plural in [
            format!("{name}s"),
            format!("{name}es"),
            format!("{stem}ies"),
        ] {
            if let Some(other) = folders.get(&(*source, plural)) {
                broken.push(format!("{folder} and {other}"));
            }
        }
    }
    broken
}

#[test]
fn a_circle_between_folders_is_found_however_it_is_imported() {
    let found = |back: &str| {
        let files = [
            ("x/src/lib.rs", "pub use high::{inner::Thing, other};"),
            ("x/src/high/inner.rs", "use crate::low::Part;"),
            ("x/src/low/mod.rs", back),
            ("x/src/beside.rs", "use crate::high;"),
            ("x/src/leaf.rs", "use crate::low;"),
        ];
        let files = files.map(|(file, text)| (Path::new(file), text.to_owned()));
        circles(Path::new("x/src"), &files).len()
    };
    for (back, imports) in [
        ("use crate::high::inner;", 2),
        ("fn f() { super::high::f() }", 2),
        ("use crate::{\n    low::{a, b as c},\n    Thing,\n};", 2),
        ("use crate::beside::f;", 3),
        ("use crate::leaf::f;", 0),
        ("/// See [`crate::high`].\nuse other_crate::high;", 0),
        ("#[cfg(test)]\nmod tests {\n    use crate::high;\n}", 0),
    ] {
        assert_eq!(found(back), imports, "{back}");
    }
}

#[test]
fn folders_of_one_crate_that_differ_by_a_plural_are_found() {
    let found = |other| plurals(["x/src/a/shard/mod.rs", other].map(Path::new).into_iter());
    assert_eq!(
        found("x/src/shards/b/c.rs"),
        ["x/src/a/shard and x/src/shards"]
    );
    for other in [
        "y/src/shards/mod.rs",
        "x/src/shards.rs",
        "x/tests/shards/a.rs",
    ] {
        assert!(found(other).is_empty(), "{other}");
    }
}
