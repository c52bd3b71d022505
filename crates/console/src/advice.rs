//! The console's words for next steps, and the lines for a shell that take them.

use std::collections::HashMap;
use std::fmt::Write;

use quorate::{CommandLine, Finding, Health, LogId, NodeId, Step, Wording};

/// Directory to which the lines save rescued logs. The operator's shell expands it.
const RESCUED: &str = "~/rescued";

/// Advice that names the commands of a console.
#[derive(Debug)]
pub(crate) struct Advice {
    /// Start of each line, such as `shop --dir /srv/shop`.
    pub(crate) console: String,
}

impl Wording for Advice {
    fn step(&self, step: &Step) -> Option<String> {
        let plain = step.plain_words();
        Some(match step {
            Step::Admit { host, .. } => format!(
                "if host {host} belongs to this cluster, admit it as the status of each member \
                 shows. Otherwise stop it"
            ),
            Step::Init => format!("{plain} with `init`"),
            Step::RestoreAll => format!("{plain}. To begin without them, run `init --new`"),
            Step::Verify => {
                format!("{plain}. Verify the archive to see the moments that are left")
            }
            Step::SkipFailing { .. } => {
                format!("skip the command, which first shows it. Or {plain}")
            }
            Step::SkipHanging { hosts, .. } => format!(
                "{plain}. Otherwise skip it, which first shows it. Or \
                 kill and restart {hosts} with a corrected release, never two at once"
            ),
            Step::Rescue { loss, .. } => format!(
                "{plain}: stop host {best}, rescue its logs, start it again, and restore this log. That \
                 discards the writes that only the lost copies had. The rescue fails for other logs \
                 that have no copy there",
                best = loss.best
            ),
            Step::RescueAll(_) => format!(
                "{plain}: stop all hosts, rescue the logs, move the directories of all hosts aside, \
                 start the hosts, and restore all logs. That discards the writes that only the lost \
                 copies had"
            ),
            Step::Restore { empty, .. } => format!(
                "unless {empty} can get the former disks back, restore the log. That discards the \
                 writes that were not archived"
            ),
            Step::SetArchive(hosts) => format!("restart {hosts} with the setting archive"),
            Step::ConfirmBuild { present, .. } => format!(
                "{plain}. Or accept that old writes may have other results, with the setting \
                 accept-build = {present:?}"
            ),
            Step::GoBack { program, .. } => format!(
                "{plain}. Or accept that acknowledged writes have other results, with the setting \
                 accept-build = {program:?} on all hosts"
            ),
            Step::KeepCopy(_) => format!("{plain}, with keep-copy LOG --host HOST"),
            _ => return None,
        })
    }

    fn add_commands(&self, health: &mut Health) {
        let names = health.logs.iter().map(|log| (log.id, log.name.as_str()));
        let lost = health
            .findings
            .iter()
            .filter(|finding| finding.needs_rescue());
        let lines = Lines {
            console: &self.console,
            names: names.collect(),
            last_lost: lost.filter_map(Finding::log).max().unwrap_or_default(),
        };
        for finding in &mut health.findings {
            let steps = finding.steps();
            let commands = steps.iter().filter_map(|step| lines.of(step));
            finding.commands = commands.flatten().collect();
        }
        crate::objects::advice::add_commands(&self.console, health);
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

    /// Returns a line that has to run on the machine of `host`.
    fn line_on(&self, host: NodeId, words: &str) -> CommandLine {
        CommandLine {
            host: Some(host),
            ..self.line(words)
        }
    }

    /// Returns `None` for the catalog, which no command takes.
    fn name(&self, log: LogId) -> Option<String> {
        self.names.get(&log).copied().map(argument)
    }

    /// Returns the lines for a step, in their order. `None` if no command can take it.
    fn of(&self, step: &Step) -> Option<Vec<CommandLine>> {
        let line = match step {
            Step::Restart(host) => self.line_on(*host, "ok-to-stop"),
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
                self.line_on(*host, &words)
            }
            Step::Switch(kind) => self.line(&format!("switch {}", argument(kind))),
            Step::SkipFailing { log, .. } | Step::SkipHanging { log, .. } => {
                self.line(&format!("skip {}", self.name(*log)?))
            }
            Step::Init => once(self.line("init"), "you know that the cluster is new"),
            Step::RestoreAll => once(self.line("restore --all"), "you know that no old host runs"),
            Step::Retry(log) => self.line(&format!("retry {}", self.name(*log)?)),
            Step::Verify => self.line("verify"),
            Step::Restore { log, .. } => self.line(&format!("restore {}", self.name(*log)?)),
            Step::Rescue { log, loss } => {
                let host = loss.best;
                let dir = format!("{RESCUED}-{}", self.last_lost);
                let rescue = self.line_on(host, &format!("rescue --to {dir}"));
                let restore =
                    self.line_on(host, &format!("restore --from {dir} {}", self.name(*log)?));
                return Some(vec![
                    once(rescue, &format!("host {host} is stopped")),
                    once(restore, &format!("host {host} runs again")),
                ]);
            }
            Step::RescueAll(loss) => {
                let rescue = self.line_on(loss.best, &format!("rescue --to {RESCUED}"));
                let restore = self.line_on(loss.best, &format!("restore --all --from {RESCUED}"));
                return Some(vec![
                    once(rescue, "all hosts are stopped"),
                    once(restore, "all hosts run on empty directories"),
                ]);
            }
            _ => return None,
        };
        Some(vec![line])
    }
}

/// Returns the line with the condition that has to hold first.
fn once(line: CommandLine, condition: &str) -> CommandLine {
    CommandLine {
        when: Some(format!("once {condition}")),
        ..line
    }
}

/// Returns a user's text as one positional argument, which neither the shell nor the console takes
/// for anything else.
pub(crate) fn argument(text: &str) -> String {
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

#[test]
fn a_name_is_one_argument_whatever_it_holds() {
    assert_eq!(argument("acme-1"), "acme-1");
    assert_eq!(argument("--all"), "-- --all");
    assert_eq!(argument("o'neil; $(id)"), r"'o'\''neil; $(id)'");
    assert_eq!(argument("é\u{202e}"), r#"'é'"$(printf '\342\200\256')"''"#);
}
