//! Next steps that a command of a console can take, and the lines for them.

use std::collections::HashMap;
use std::fmt::Write;

use quorate_core::NodeId;
use serde::Serialize;

use super::finding::Reader;
use super::{Cause, Finding, Health, Level, LogHealth, Remedy, Subject, Trouble};
use crate::{HostState, LogId};

/// Directory to which the lines save rescued logs. The operator's shell expands it.
const RESCUED: &str = "~/rescued";
/// Number of the logs with a single copy that get a line.
const SINGLE_MAX: usize = 3;

/// Line for a shell that carries out a next step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CommandLine {
    /// The command, with the quotes that a POSIX shell needs.
    pub line: String,
    /// Host on whose machine it has to run. `None` if any will do.
    pub host: Option<NodeId>,
    /// What has to be done first, such as "once host 1 is stopped".
    pub when: Option<String>,
}

enum Step<'a> {
    OkToStop(NodeId),
    Add(NodeId, &'a str),
    Drain(NodeId),
    Undrain(NodeId),
    Remove(NodeId),
    Drop(LogId),
    ThreeCopies(LogId),
    Promote(LogId, NodeId),
    Switch(&'a str),
    Skip(LogId),
    Verify,
    Restore(LogId),
    /// Rescues single logs, into a directory that is named after this one.
    Rescue(NodeId, LogId),
    RestoreRescued(LogId, NodeId, LogId),
    RescueAll(NodeId),
    RestoreAllRescued(NodeId),
}

impl Finding {
    /// Returns the steps in the order in which its words name them. `last_lost` is the latest log
    /// that needs a rescue. Its id never comes again, so no line reads an earlier rescue.
    fn steps(&self, logs: &[LogHealth], last_lost: LogId) -> Vec<Step<'_>> {
        let log = self.log().unwrap_or(LogId::CATALOG);
        match (&self.cause, self.remedy) {
            (_, Some(Remedy::Unmanaged(host) | Remedy::Braked(host))) => vec![Step::Drain(host)],
            (&Cause::NoPrimary { best: Some(host) }, _) | (_, Some(Remedy::Promotion(host))) => {
                vec![Step::Promote(log, host)]
            }
            (Cause::Shared(_, Trouble::Halted { .. } | Trouble::Hangs), _) => vec![Step::Skip(log)],
            (Cause::Copy(_, Trouble::ArchiveDamaged(_)), _) => vec![Step::Verify],
            (Cause::RestorerSilent(_), _) => vec![Step::Drop(log)],
            (Cause::QuorumLost { kept, .. }, _) => {
                let steps = |&host| {
                    vec![
                        Step::Rescue(host, last_lost),
                        Step::RestoreRescued(log, host, last_lost),
                    ]
                };
                kept.0.first().map(steps).unwrap_or_default()
            }
            (Cause::CatalogLost { kept, .. }, _) => {
                let steps = |&host| vec![Step::RescueAll(host), Step::RestoreAllRescued(host)];
                kept.0.first().map(steps).unwrap_or_default()
            }
            (Cause::AllCopiesLost { .. }, _) => vec![Step::Restore(log)],
            (
                Cause::NotAdded {
                    host,
                    address: Some(address),
                    ..
                },
                _,
            ) => vec![Step::Add(*host, address)],
            (Cause::DroppedLogHangs(host), _) => vec![Step::OkToStop(*host)],
            (Cause::CannotTake(host) | Cause::HostGone(host), _) => vec![Step::Remove(*host)],
            (Cause::HostEmptied(host), _) => vec![Step::Remove(*host), Step::Undrain(*host)],
            (Cause::SwitchDue { kind, .. }, _) => vec![Step::Switch(kind)],
            (Cause::SingleCopies { .. }, _) => {
                let single = logs.iter().filter(|log| log.wanted_copies == 1);
                let steps = single.map(|log| Step::ThreeCopies(log.id));
                steps.take(SINGLE_MAX).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl Step<'_> {
    /// Returns `None` for the catalog, which no command takes.
    fn line(&self, console: &str, names: &HashMap<LogId, &str>) -> Option<CommandLine> {
        let name = |log| names.get(&log).copied().map(argument);
        let (words, host) = match *self {
            Self::OkToStop(host) => ("ok-to-stop".to_owned(), Some(host)),
            Self::Add(host, address) => (format!("add {host} {}", argument(address)), None),
            Self::Drain(host) => (format!("drain {host}"), None),
            Self::Undrain(host) => (format!("undrain {host}"), None),
            Self::Remove(host) => (format!("remove {host}"), None),
            Self::Drop(log) => (format!("drop {}", name(log)?), None),
            Self::ThreeCopies(log) => (format!("copies {} 3", name(log)?), None),
            Self::Promote(log, host) => {
                (format!("promote --host {host} {}", name(log)?), Some(host))
            }
            Self::Switch(kind) => (format!("switch {}", argument(kind)), None),
            Self::Skip(log) => (format!("skip {}", name(log)?), None),
            Self::Verify => ("verify".to_owned(), None),
            Self::Restore(log) => (format!("restore {}", name(log)?), None),
            Self::Rescue(host, last) => (format!("rescue --to {RESCUED}-{last}"), Some(host)),
            Self::RestoreRescued(log, host, last) => {
                let words = format!("restore --from {RESCUED}-{last} {}", name(log)?);
                (words, Some(host))
            }
            Self::RescueAll(host) => (format!("rescue --to {RESCUED}"), Some(host)),
            Self::RestoreAllRescued(host) => {
                (format!("restore --all --from {RESCUED}"), Some(host))
            }
        };
        let line = format!("{console} {words}");
        let when = self.when();
        Some(CommandLine { line, host, when })
    }

    fn when(&self) -> Option<String> {
        Some(match self {
            Self::Rescue(host, _) => format!("once host {host} is stopped"),
            Self::RestoreRescued(_, host, _) => format!("once host {host} runs again"),
            Self::RescueAll(_) => "once all hosts are stopped".to_owned(),
            Self::RestoreAllRescued(_) => "once all hosts run on empty directories".to_owned(),
            _ => return None,
        })
    }
}

/// Returns a user's text as one positional argument, which neither the shell nor the console takes
/// for anything else.
fn argument(text: &str) -> String {
    let end_of_flags = if text.starts_with('-') { "-- " } else { "" };
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_./:@+".contains(char);
    if text.chars().all(is_plain) {
        return format!("{end_of_flags}{text}");
    }
    let mut quoted = format!("{end_of_flags}'");
    for char in text.chars() {
        if char == '\'' {
            quoted.push_str(r"'\''");
        } else if char.is_control() || char.escape_debug().len() > 2 {
            // It cannot be seen, and may turn the rest of the line around.
            quoted.push_str("'\"$(printf '");
            for byte in char.to_string().bytes() {
                let _ = write!(quoted, "\\{byte:03o}");
            }
            quoted.push_str("')\"'");
        } else {
            quoted.push(char);
        }
    }
    quoted + "'"
}

impl Health {
    /// Words the next steps for the console that `console` starts, and gives them their lines.
    #[doc(hidden)]
    pub fn word_for_console(&mut self, console: &str) {
        let notes = self.open_duties();
        self.findings.extend(notes);
        let names = self.logs.iter().map(|log| (log.id, log.name.as_str()));
        let names: HashMap<_, _> = names.collect();
        let lost = self
            .findings
            .iter()
            .filter(|finding| finding.cause.needs_rescue());
        let last_lost = lost.filter_map(Finding::log).max().unwrap_or_default();
        for finding in &mut self.findings {
            let steps = finding.steps(&self.logs, last_lost);
            let lines = steps.iter().filter_map(|step| step.line(console, &names));
            finding.commands = lines.collect();
            finding.reader = Reader::Console;
        }
        for log in [&mut self.catalog].into_iter().chain(&mut self.logs) {
            for finding in &mut log.findings {
                finding.reader = Reader::Console;
            }
            log.unmet.clear();
            log.fill_sentences();
        }
        self.fill_sentences();
    }

    /// Returns a note for each duty whose last command is missing. A program without a console
    /// makes those calls at a time of its own choice, so it gets no such notes.
    fn open_duties(&self) -> Vec<Finding> {
        // A catalog without a quorum takes no order, and may not know where the copies are.
        if !self.catalog.serves {
            return Vec::new();
        }
        let note = |about, cause| Finding::of_server(about, cause, Level::Note);
        let switches = self.kinds.iter().filter_map(|kind| {
            let cause = Cause::SwitchDue {
                kind: kind.name.clone(),
                version: kind.switch_due?,
            };
            Some(note(Subject::Cluster, cause))
        });
        let hosts = self.hosts.iter();
        let empty = hosts.filter(|host| host.copies == 0 && !self.catalog.hosts.contains(&host.id));
        let removals = empty.filter_map(|host| {
            let cause = match host.state {
                HostState::Draining => Cause::HostEmptied(host.id),
                HostState::Active if !host.is_heard => Cause::HostGone(host.id),
                _ => return None,
            };
            Some(note(Subject::Host(host.id), cause))
        });
        switches.chain(removals).collect()
    }
}

#[test]
fn a_name_is_one_argument_whatever_it_holds() {
    assert_eq!(argument("acme-1"), "acme-1");
    assert_eq!(argument("--all"), "-- --all");
    assert_eq!(argument("o'neil; $(id)"), r"'o'\''neil; $(id)'");
    assert_eq!(argument("é\u{202e}"), r#"'é'"$(printf '\342\200\256')"''"#);
}
