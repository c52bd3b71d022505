//! Help texts of the subcommands, and outputs that cannot be written.

use std::io::{Write, pipe};
use std::process::{Command, Stdio};

use crate::process::{Member, NEW, succeed};

/// Returns a pipe that nobody reads.
fn closed() -> Stdio {
    pipe().unwrap().1.into()
}

#[test]
fn every_subcommand_explains_itself() {
    let help = succeed(&["--help"]);
    assert!(
        help.starts_with("A member of") && help.contains("Exit codes"),
        "{help}"
    );
    let names = help.split("Other commands: quorate-kv ").nth(1).unwrap();
    for name in names.split('.').next().unwrap().split(", ") {
        let help = succeed(&[name, "--help"]);
        assert!(help.contains(&format!("Usage: {name}")), "{help}");
        assert!(!help.starts_with("A member of"), "{help}");
    }
}

#[test]
fn a_closed_pipe_stops_no_command_and_no_member() {
    let dir = tempfile::tempdir().unwrap();
    let paths = ["old", "file", "new"].map(|name| dir.path().join(name));
    let [old, file, new] = [0, 1, 2].map(|at| paths[at].to_str().unwrap());
    let more = ["--peer-addr", "127.0.0.1:0"];
    let member = Member::start_with(1, old.as_ref(), &more, closed());
    member.until("SET a 1\n", "+OK\r\n");
    let run = |words: &[&str], output: Stdio| {
        let (input, mut password) = pipe().unwrap();
        writeln!(password, "secret").unwrap();
        let mut command = Command::new(NEW);
        command.args(words).env_clear().stdin(input).stdout(output);
        command.stderr(closed()).status().unwrap().code()
    };
    for words in [
        &["password"][..],
        &["status", &member.client],
        &["backup", &member.client, file],
        &["load", &member.client, file, "--database", "0"],
        &["restore", file, "--id", "1", "--data", new],
        &["recover", new],
        &["recover", "--help"],
    ] {
        assert_eq!(run(words, closed()), Some(0), "{words:?}");
    }
    if let Ok(full) = std::fs::File::options().write(true).open("/dev/full") {
        assert_eq!(run(&["password"], full.into()), Some(74));
    }
    member.stop();
}
