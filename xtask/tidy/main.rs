//! `cargo xtask tidy`: the repository's own rules. A test checks those that need no network.

#![allow(clippy::unnecessary_wraps, reason = "all rules have one type")]

mod crates;
mod documents;
mod folders;
mod messages;
mod source;
mod workspace;

use std::io::{IsTerminal, stdout};
use std::process::ExitCode;

use anyhow::Result;

use self::workspace::Workspace;

/// A rule: its name, and a function that returns every violation.
type Rule = (&'static str, fn(&Workspace) -> Result<Vec<String>>);

#[rustfmt::skip]
const RULES: [Rule; 14] = [
    ("the arrows between crates point where the architecture says", crates::check_arrows),
    ("folders import in one direction", folders::check_directions),
    ("no two folders of a crate differ only by a plural", folders::check_plurals),
    ("the pure crates are no_std and forbid unsafe code", crates::check_pure),
    ("every crate has a front page with a code example", crates::check_examples),
    ("functions have at most 70 lines", source::check_sizes),
    ("no package needs a later Rust than the README says", crates::check_rust_versions),
    ("no word stands in a file that must not", source::check_words),
    ("the libraries name no flag of the server", messages::check_flags),
    ("every relative link in the documentation leads somewhere", documents::check_links),
    ("the code in the README is an example that is compiled", source::check_readme),
    ("crates/sim/SCENARIOS.md has every letter, and what it names exists", documents::check_scenarios),
    ("what crates/README.md names exists", documents::check_code_map),
    ("no file below a target folder is under version control", source::check_built),
];

/// The rule that is only about dependencies, which cargo may have to download.
const LICENCES: Rule = (
    "every dependency has a licence that is allowed",
    crates::check_licences,
);

/// Checks all rules and prints the violations.
fn main() -> Result<ExitCode> {
    let colours = stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let workspace = Workspace::load()?;
    let mut code = ExitCode::SUCCESS;
    for (name, check) in RULES.into_iter().chain([LICENCES]) {
        let broken = check(&workspace)?;
        let (mark, colour) = if broken.is_empty() {
            ("✓", "32")
        } else {
            code = ExitCode::FAILURE;
            ("✗", "31;1")
        };
        if colours {
            println!("\x1b[{colour}m{mark}\x1b[0m {name}");
        } else {
            println!("{mark} {name}");
        }
        for line in broken {
            println!("    {line}");
        }
    }
    Ok(code)
}

#[test]
fn the_repository_keeps_every_rule() -> Result<()> {
    let workspace = Workspace::load_members()?;
    for (name, check) in RULES {
        let broken = check(&workspace)?;
        assert!(broken.is_empty(), "{name}:\n{}", broken.join("\n"));
    }
    Ok(())
}
