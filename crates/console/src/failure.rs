//! The end of a command that has not succeeded, with the exit codes of the key-value server.

use std::fmt::Display;
use std::path::Path;

use quorate::archive::ArchiveError;
use quorate::{ClientError, ClusterError, ErrorKind, HostError};

/// The cluster is not well, or has refused the command.
pub(crate) const FAILED: u8 = 1;
pub(crate) const DAMAGED: u8 = 65;
/// No host answers, or a host cannot listen.
pub(crate) const UNAVAILABLE: u8 = 69;
pub(crate) const FILE: u8 = 74;
/// An order may take effect or not, or a wait has timed out.
pub(crate) const UNKNOWN: u8 = 75;
/// The host runs a release that does not know the command.
pub(crate) const VERSION: u8 = 76;
pub(crate) const SETTINGS: u8 = 78;

/// Names from the messages of the library, and what they are called on the command line.
const GLOSSARY: &[(&str, &str)] = &[
    ("`Archive::accept_other_results`", "--accept-other-results"),
    ("`Archive::keep`", "--archive-keep"),
    ("`Archive::of_cluster`", "--cluster ID"),
    ("`Archive::state`", "show --at"),
    ("`Archive::upload_every`", "--archive-every"),
    ("`Archive::verify`", "verify"),
    ("`Cluster::init_new`", "init --new"),
    ("`Cluster::restore_all`", "restore --all"),
    ("`Cluster::skip_command`", "skip LOG"),
    ("`ClusterConfig::address`", "--address"),
    ("`ClusterConfig::archive`", "run --archive"),
    ("`ClusterConfig::insecure`", "--insecure"),
    ("`ClusterConfig::listen_on`", "--listen-on"),
    ("`ClusterConfig::secret`", "--secret FILE"),
    ("`DropOptions::unarchived`", "drop --unarchived"),
    ("`ImportOptions::keeps_times`", "--keep-times"),
    ("`listen_on`", "--listen-on"),
    ("`Moment::before`", "--before INDEX@TIME"),
    ("`Offline::accept_damage`", "--accept-damage LOG:INDEX"),
    ("`Offline::skip_command`", "--skip LOG:INDEX"),
    ("`Secret::generate`", "secret > FILE"),
    ("`replacing`", "restore LOG"),
    ("`replacing_another_log`", "drop, and then restore --as"),
    ("`restore_from`", "restore --cluster ID LOG"),
    ("`skip_command`", "skip LOG"),
    ("`switch_version`", "switch"),
];

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    /// Empty if the output has said it all.
    pub(crate) why: String,
}

impl Failure {
    pub(crate) fn new(code: u8, why: impl Display) -> Self {
        let why = why.to_string();
        Self { code, why }
    }

    pub(crate) fn refused(why: impl Display) -> Self {
        Self::new(FAILED, why)
    }

    pub(crate) fn at(path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::new(FILE, format_args!("cannot use {}: {error}", path.display()))
    }

    /// Keeps the message of the library, because it may quote a user's text, and adds to it.
    pub(crate) fn of_library(code: u8, error: &dyn Display) -> Self {
        let mut why = error.to_string();
        for &(name, here) in GLOSSARY {
            if why.contains(name) {
                why = format!("{why}\nOn the command line, {name} is `{here}`.");
            }
        }
        Self { code, why }
    }
}

fn code_of(error: &ClusterError) -> u8 {
    match error {
        ClusterError::Host(HostError::Start(error)) => error.exit_code(),
        ClusterError::Host(HostError::Unrepaired(failure)) => failure.exit_code(),
        ClusterError::Config(_) | ClusterError::Host(_) => SETTINGS,
        ClusterError::Backup { .. } => FILE,
        _ => code_of_kind(error.kind()),
    }
}

fn code_of_kind(kind: ErrorKind) -> u8 {
    match kind {
        ErrorKind::Unknown | ErrorKind::Unavailable | ErrorKind::Stopped => UNKNOWN,
        _ => FAILED,
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        Self::of_library(code_of(&error), &error)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::of_library(code_of_kind(error.kind()), &error)
    }
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        let code = match &error {
            ArchiveError::Cluster(error) => code_of(error),
            ArchiveError::Damaged(_) => DAMAGED,
            ArchiveError::Store(_) | ArchiveError::TimedOut | ArchiveError::Io { .. } => FILE,
            _ => FAILED,
        };
        Self::of_library(code, &error)
    }
}
