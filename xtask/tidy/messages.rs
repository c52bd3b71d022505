//! Rule for messages: the libraries name their own settings, and the server translates them.

use anyhow::Result;

use super::workspace::Workspace;

/// Crates that programs with other flags than the server's embed.
#[rustfmt::skip]
const LIBRARIES: [&str; 13] = [
    "core", "engine", "journal", "node", "paxos", "placement", "primary-backup", "quorate", "raft",
    "replica", "replication", "switch", "transport",
];
const TRANSLATIONS: &str = "crates/kv/src/config/flags.rs";
/// Flags of the compiler and of cargo, which the command that repeats a simulation has.
const BUILD_FLAGS: [&str; 2] = ["--cfg", "--release"];

/// Returns every word of the server in a library, and every translation that matches nothing.
pub(crate) fn check_flags(workspace: &Workspace) -> Result<Vec<String>> {
    let (mut broken, mut all) = (Vec::new(), String::new());
    let folders = LIBRARIES.map(|name| format!("crates/{name}/src"));
    let files = workspace.files_with("rs");
    for file in files.filter(|file| folders.iter().any(|folder| file.starts_with(folder))) {
        let code = code(&workspace.read(file)?);
        let words = server_words(&code).filter(|word| !BUILD_FLAGS.contains(word));
        broken.extend(words.map(|word| format!("{}: {word}: see {TRANSLATIONS}", file.display())));
        all.push_str(&code);
    }
    for line in workspace.read(TRANSLATIONS)?.lines() {
        let words = line.strip_prefix("    (\"");
        if let Some((words, _)) = words.and_then(|rest| rest.split_once('"'))
            && !all.contains(words)
        {
            broken.push(format!("{TRANSLATIONS}: no library says \"{words}\""));
        }
    }
    Ok(broken)
}

/// Returns the text without lines of comments, and with continued strings joined.
fn code(text: &str) -> String {
    let lines = text.lines().map(str::trim_start);
    let lines: Vec<_> = lines.filter(|line| !line.starts_with("//")).collect();
    lines.join("\n").replace("\\\n", "")
}

/// Returns the flags, the tools and the commands of the server in `code`.
fn server_words(code: &str) -> impl Iterator<Item = &str> {
    let words = code.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
    let flags = words.filter(|word| {
        let name = word.strip_prefix("--");
        name.is_some_and(|name| name.starts_with(char::is_alphabetic))
    });
    let others = ["quorate-kv", "QUORATE "].into_iter();
    flags.chain(others.filter(|word| code.contains(word)))
}

#[test]
fn flags_tools_and_commands_are_found_outside_of_comments() {
    let text = "/// --cfg\nf(\"it (--repair), \\\n    `quorate-kv recover` -- QUORATE FOUND\");";
    let code = code(text);
    assert!(code.contains("(--repair), `quorate-kv"), "{code}");
    assert!(server_words(&code).eq(["--repair", "quorate-kv", "QUORATE "]));
}
