//! The server's flags and commands in the messages of the libraries.

/// Words of a library, and what an operator of the server reads instead. `cargo xtask tidy` checks
/// that the libraries still use them.
#[rustfmt::skip]
const WORDS: &[(&str, &str)] = &[
    ("`repair()`", "--repair"),
    ("`HostConfig::repair`", "--repair"),
    ("`NodeConfig::cluster`", "--cluster"),
    ("`NodeConfig::peers`", "--peers"),
    ("`voters` in the config of the log", "--peers"),
    ("start a new member with another id, as one of the `learners`", "start it without --require-data"),
    ("as one of the `learners`", "with --join"),
    ("set `election_timeout`", "set --election-timeout-ms"),
    ("or of another protocol", "or of another protocol (--protocol)"),
    ("`read_stopped_member`", "`quorate-kv recover`"),
    ("`Node::init`", "`quorate-kv init`"),
    ("`Node::found`", "QUORATE FOUND"),
    ("in the configuration of the cluster", "in QUORATE MEMBERS"),
];

/// Returns a message of a library with the server's flags and commands in place of its settings and
/// functions.
pub fn with_flags(message: &str) -> String {
    let replace = |text: String, (library, server): &(&str, &str)| text.replace(library, server);
    WORDS.iter().fold(message.to_owned(), replace)
}
