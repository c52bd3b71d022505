//! Arguments and settings of the subcommands.

use std::ffi::OsString;
use std::path::Path;

use quorate_core::{Policy, Protocol};
use quorate_journal::{FileDisk, inspect_remains};
use quorate_kv::config::{ConfigError, Options, Settings};

use crate::End;

/// Parses the words behind `quorate-kv`. Ends the process if they ask for help or are invalid.
pub(super) fn parse<T: clap::Parser>(words: impl Iterator<Item = OsString>) -> T {
    T::try_parse_from(words).unwrap_or_else(|error| {
        let _ = error.print();
        std::process::exit(if error.use_stderr() { 78 } else { 0 })
    })
}

pub(super) fn settings(options: &Options) -> Result<Settings, End> {
    Settings::new(options).map_err(invalid)
}

/// Returns the protocol that these options name, if they name a valid one.
pub(super) fn protocol(options: &Options) -> Option<Protocol> {
    let policy = || Some(options.policy.as_ref()?.parse::<Policy>().ok()?.protocol);
    options
        .protocol
        .as_ref()
        .map_or_else(policy, |name| name.parse().ok())
}

/// Returns the settings of the stopped member that owns `dir`.
pub(super) fn settings_of(dir: &Path, options: &Options) -> Result<Settings, End> {
    let owner = inspect_remains(FileDisk::read_only(dir)).map_err(|error| {
        End::new(
            error.exit_code(),
            format_args!("{}: {error}", dir.display()),
        )
    })?;
    settings(&Options {
        id: Some(owner.member.get()),
        data: Some(dir.to_owned()),
        cluster: Some(owner.cluster.get()),
        peers: None,
        join: None,
        ..options.clone()
    })
}

pub(super) fn invalid(error: ConfigError) -> End {
    End::new(78, error)
}

/// Runs `$call` with the log `$log` of these settings and its config.
macro_rules! with_log {
    ($config:expr, $log:ident, $inner:ident => $call:expr) => {
        match $config {
            quorate_kv::config::LogConfig::Raft($inner) => {
                type $log = quorate_raft::Raft;
                $call
            }
            quorate_kv::config::LogConfig::Paxos($inner) => {
                type $log = quorate_paxos::Paxos;
                $call
            }
            quorate_kv::config::LogConfig::PrimaryBackup($inner) => {
                type $log = quorate_primary_backup::PrimaryBackup;
                $call
            }
        }
    };
}
pub(super) use with_log;
