//! Commands of a console that take next steps.

use std::collections::HashMap;
use std::fmt::Write;

use quorate_core::NodeId;
use serde::Serialize;

use super::finding::Reader;
use super::{Cause, Finding, Health, Level, Step, Subject};
use crate::{HostState, LogId};

/// Directory to which the lines save rescued logs. The operator's shell expands it.
const RESCUED: &str = "~/rescued";

/// Line for a shell that carries out a next step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CommandLine {
    /// The command, with the quotes that a POSIX shell needs.
    pub line: String,
    /// Host on whose machine it has to run. `None` if any will do.
    pub host: Option<NodeId>,
    /// Condition that has to hold first, such as "once host 1 is stopped".
    pub when: Option<String>,
}

impl CommandLine {
    const fn on(mut self, host: NodeId) -> Self {
        self.host = Some(host);
        self
    }

    fn once(mut self, what: &str) -> Self {
        self.when = Some(format!("once {what}"));
        self
    }
}

/// Maker of the lines for one health.
struct Lines<'a> {
    /// Start of each line.
    console: &'a str,
    names: HashMap<LogId, &'a str>,
    /// Latest log that needs a rescue. Its id never comes again, so no line reads an earlier rescue.
    last_lost: LogId,
}

impl Lines<'_> {
    fn line(&self, words: &str) -> CommandLine {
        CommandLine {
            line: format!("{} {words}", self.console),
            host: None,
            when: None,
        }
    }

    /// Returns `None` for the catalog, which no command takes.
    fn name(&self, log: LogId) -> Option<String> {
        self.names.get(&log).copied().map(argument)
    }

    /// Returns the lines for a step, in their order. `None` if no command can take it.
    fn of(&self, step: &Step) -> Option<Vec<CommandLine>> {
        let line = match step {
            Step::Restart(host) => self.line("ok-to-stop").on(*host),
            Step::Admit { host, address } => {
                self.line(&format!("add {host} {}", argument(address.as_ref()?)))
            }
            Step::Drain(host) => self.line(&format!("drain {host}")),
            Step::Undrain(host) => self.line(&format!("undrain {host}")),
            Step::Remove(host) => self.line(&format!("remove {host}")),
            Step::DropUnfinished(log) => self.line(&format!("drop {}", self.name(*log)?)),
            Step::RaiseCopies(logs) => {
                let names = logs.iter().filter_map(|log| self.name(*log));
                let lines = names.map(|name| self.line(&format!("copies {name} 3")));
                return Some(lines.collect());
            }
            Step::Promote { log, host } => {
                let words = format!("promote --host {host} {}", self.name(*log)?);
                self.line(&words).on(*host)
            }
            Step::Switch(kind) => self.line(&format!("switch {}", argument(kind))),
            Step::SkipFailing { log, .. } | Step::SkipHanging { log, .. } => {
                self.line(&format!("skip {}", self.name(*log)?))
            }
            Step::Verify => self.line("verify"),
            Step::Restore { log, .. } => self.line(&format!("restore {}", self.name(*log)?)),
            Step::Rescue { log, loss } => {
                let host = loss.best;
                let dir = format!("{RESCUED}-{}", self.last_lost);
                let rescue = self.line(&format!("rescue --to {dir}")).on(host);
                let restore = self.line(&format!("restore --from {dir} {}", self.name(*log)?));
                return Some(vec![
                    rescue.once(&format!("host {host} is stopped")),
                    restore.on(host).once(&format!("host {host} runs again")),
                ]);
            }
            Step::RescueAll(loss) => {
                let rescue = self.line(&format!("rescue --to {RESCUED}")).on(loss.best);
                let restore = self.line(&format!("restore --all --from {RESCUED}"));
                return Some(vec![
                    rescue.once("all hosts are stopped"),
                    restore
                        .on(loss.best)
                        .once("all hosts run on empty directories"),
                ]);
            }
            _ => return None,
        };
        Some(vec![line])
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
        let lost = self
            .findings
            .iter()
            .filter(|finding| finding.cause.needs_rescue());
        let lines = Lines {
            console,
            names: names.collect(),
            last_lost: lost.filter_map(Finding::log).max().unwrap_or_default(),
        };
        for finding in &mut self.findings {
            finding.reader = Reader::Console;
            let steps = finding.steps();
            let lines = steps.iter().filter_map(|step| lines.of(step));
            finding.commands = lines.flatten().collect();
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
        let drained = empty.filter(|host| host.state == HostState::Draining);
        let removals =
            drained.map(|host| note(Subject::Host(host.id), Cause::HostEmptied(host.id)));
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
