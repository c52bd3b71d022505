//! Subcommands of the binary.

mod arguments;
mod backup;
mod client;
mod cluster;
mod file;
mod hosts;
mod load;
mod recover;
mod recover_shards;
mod restore;
mod restore_shard;
mod slots;
mod status;
mod status_shards;
mod stopped_host;

pub(crate) use client::Stream;

use crate::End;

/// Folder of a host with the logs of its shards.
pub(crate) const LOGS: &str = "logs";

/// Runs the subcommand on the command line. Returns `None` if there is none, so that the process becomes a member.
pub(crate) fn run() -> Option<Result<(), End>> {
    let name = std::env::args().nth(1)?;
    let words = || std::env::args().skip(1);
    Some(match name.as_str() {
        "backup" => backup::run(words()),
        "cluster" => cluster::run(words()),
        "restore" => restore::run(words()),
        "load" => load::run(words()),
        "password" => password(),
        "recover" => recover::run(words()),
        "status" => status::run(words()),
        _ => return None,
    })
}

/// Reads a password from standard input and prints its hash, for the file of `--users`.
fn password() -> Result<(), End> {
    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    read.map_err(|error| End::new(74, error))?;
    let password = line.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        return Err(End::new(78, "give the password on standard input"));
    }
    println!("{}", quorate_kv::server::hash_password(password.as_bytes()));
    Ok(())
}
