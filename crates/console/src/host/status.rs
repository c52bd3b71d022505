//! The command `status`: each problem once, with its next step and the lines to paste.

use std::collections::HashMap;
use std::fmt::Write;

use quorate::{Finding, FindingLevel, Health, LogId, NodeId};
use serde::Serialize;

use super::looks::hosts_table;
use super::session::Session;
use crate::Result;
use crate::failure::Failure;
use crate::link::lock;
use crate::output::{counted, escape, with_marks};

/// Number of the logs that are shown for one problem. One dead host gives thousands the same.
const SHOWN_MAX: usize = 3;

/// The JSON of the page, with the orders that are under way.
#[derive(Serialize)]
struct Status<'a> {
    host: NodeId,
    underway: &'a [String],
    #[serde(flatten)]
    health: &'a Health,
}

impl Session {
    pub(super) async fn status(&self, name: Option<&str>) -> Result {
        let chosen = match name {
            Some(name) => Some(self.log(name).await?),
            None => None,
        };
        let mut health = self.cluster().health().await;
        if let Some(log) = chosen {
            health.logs.retain(|other| other.id == log.id);
            health
                .findings
                .retain(|finding| match (finding.log(), finding.host()) {
                    (Some(id), _) => id == log.id,
                    (None, host) => host.is_some_and(|host| log.hosts.contains(&host)),
                });
        }
        let underway: Vec<_> = lock(&self.host.underway)
            .values()
            .map(ToString::to_string)
            .collect();
        let host = self.cluster().id();
        let mut findings = health.findings.iter();
        // A host that has ended knows no host.
        let is_well =
            !health.hosts.is_empty() && findings.all(|finding| finding.level == FindingLevel::Note);
        if self.is_json {
            let status = Status {
                host,
                underway: &underway,
                health: &health,
            };
            self.print_json(&status).await?;
        } else {
            let mut text = summary(&health, host, is_well);
            text += &hosts_table(&health);
            text += &findings_of(&health, host);
            for order in underway {
                let _ = writeln!(text, "\nunder way on this host: {order}");
            }
            self.print(&text).await?;
        }
        is_well.then_some(()).ok_or(Failure::refused(""))
    }
}

fn summary(health: &Health, own: NodeId, is_well: bool) -> String {
    let heard = health.hosts.iter().filter(|host| host.is_heard).count();
    let serving = health.logs.iter().filter(|log| log.serves).count();
    let verdict = if is_well {
        "ok"
    } else if health.is_down() || health.hosts.is_empty() {
        "down"
    } else {
        "degraded"
    };
    format!(
        "{verdict}, as host {own} sees it: {heard} of {} heard, {serving} of {} serving\n\n",
        counted(health.hosts.len(), "host"),
        counted(health.logs.len(), "log")
    )
}

fn findings_of(health: &Health, own: NodeId) -> String {
    let names = health.logs.iter().map(|log| (log.id, log.name.as_str()));
    let names: HashMap<_, _> = names.collect();
    let mut places = HashMap::new();
    let mut problems = Vec::<Vec<&Finding>>::new();
    for finding in &health.findings {
        // The catalog comes first, and has steps of its own.
        let is_of_log = finding.log().is_some_and(|log| log != LogId::CATALOG);
        let key = (finding.level, finding.name(), finding.host(), is_of_log);
        let place = *places.entry(key).or_insert(problems.len());
        if place == problems.len() {
            problems.push(Vec::new());
        }
        problems[place].push(finding);
    }
    let mut text = String::new();
    for findings in problems {
        let shown = if findings[0].log().is_some() {
            SHOWN_MAX
        } else {
            usize::MAX
        };
        for finding in findings.iter().take(shown) {
            text += &describe(finding, &names, own);
        }
        if findings.len() > shown {
            let _ = writeln!(
                text,
                "\n{}: likewise for {}. `logs --problems` lists them, and `status LOG` shows one",
                findings[0].level,
                counted(findings.len() - shown, "further log")
            );
        }
    }
    text
}

fn describe(finding: &Finding, names: &HashMap<LogId, &str>, own: NodeId) -> String {
    let subject = match finding.log().map(|log| names.get(&log)) {
        Some(Some(name)) => format!("log {name:?}: "),
        Some(None) => "the catalog: ".to_owned(),
        None => String::new(),
    };
    // A reason may quote a panic, whose lines must not pass for those of the status.
    let mut text = format!(
        "\n{}: {subject}{}\n  next step: {}\n",
        finding.level,
        escape(&finding.what(), false),
        escape(&finding.next_step(), false)
    );
    text = with_marks(&text);
    let mut place = own;
    for command in &finding.commands {
        let host = command.host.unwrap_or(place);
        if let Some(when) = &command.when {
            let _ = writeln!(text, "  {when}, on the machine of host {host}:");
        } else if host != place {
            let _ = writeln!(text, "  on the machine of host {host}:");
        }
        place = host;
        let _ = writeln!(text, "    {}", escape(&command.line, false));
    }
    text
}
