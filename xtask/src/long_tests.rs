//! `cargo xtask long-tests`: the tests that take too long for `cargo test`, but run in its build.
//!
//! `--ignored` alone would also select the tests that need optimisation, old releases or gigabytes.
//! Naming packages would not help, and cargo would build them again with other features. So this
//! command finds its tests by the reason that they give for being ignored.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::run;
use crate::workspace::root;

/// The end of the attribute `#[ignore = "long: …"]` of such a test.
const MARK: &str = "`cargo xtask long-tests` runs it\"]";

/// Runs the long tests whose file or name contains `filter`. Returns `true` if all pass.
pub(crate) fn run(filter: &str) -> Result<bool> {
    let mut names = find(Path::new("crates"), filter)?;
    names.extend(find(Path::new("benches"), filter)?);
    ensure!(
        !names.is_empty(),
        "no long test has '{filter}' in its name or in the path of its file"
    );
    let names = names.join(" ");
    // Unlike the quick tests, each of these can keep a core busy.
    let cores = std::thread::available_parallelism()?;
    run::run(&format!(
        "test --tests --no-fail-fast -- --ignored --test-threads {cores} {names}"
    ))
}

/// Returns the names of the matching long tests below a folder of the workspace.
fn find(folder: &Path, filter: &str) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join(folder))? {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() && !path.ends_with("target") {
            found.extend(find(&path, filter)?);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let file = path.to_string_lossy();
            let source = fs::read_to_string(entry.path())?;
            let mut names = marked_names(&source)
                .with_context(|| format!("{file}: write out the name of each long test"))?;
            names.retain(|name| file.contains(filter) || name.contains(filter));
            found.extend(names.into_iter().map(str::to_owned));
        }
    }
    Ok(found)
}

/// Returns the names of the long tests in a file, or `None` if a macro makes one of the names.
fn marked_names(source: &str) -> Option<Vec<&str>> {
    let names = source.split(MARK).skip(1).map(|item| {
        let (name, _) = item.split_once("fn ")?.1.split_once('(')?;
        (!name.contains('$')).then_some(name)
    });
    names.collect()
}

#[test]
fn only_tests_that_name_this_command_are_found() {
    let long = format!("#[ignore = \"long: {MARK}");
    let source = format!("fn a() {{}} {long} async fn b() {{}} #[ignore] fn c() {{}}");
    assert_eq!(marked_names(&source), Some(vec!["b"]));
    assert_eq!(marked_names(&format!("{long} fn $name() {{}}")), None);
}

#[test]
fn a_filter_that_matches_nothing_is_refused() {
    let error = run("no such test").expect_err("it would run every ignored test");
    assert!(error.to_string().starts_with("no long test"), "{error}");
}
