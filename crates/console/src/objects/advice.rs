//! The commands for the findings of a collection's logs.

use std::collections::HashMap;

use quorate::{CommandLine, Health};
use quorate_objects::next_steps;

use crate::advice::argument;

/// Adds the lines to paste, which begin with `console`.
pub(crate) fn add_commands(console: &str, health: &mut Health) {
    let kinds = health.logs.iter().map(|log| (log.id, log.kind.as_str()));
    let kinds: HashMap<_, _> = kinds.collect();
    for finding in &mut health.findings {
        let kind = finding.log().and_then(|log| kinds.get(&log));
        let Some(collection) = kind.filter(|_| finding.name() == "program_problem") else {
            continue;
        };
        let (command, when) = match finding.next_step().as_str() {
            next_steps::SET_ASIDE => ("set-aside", None),
            next_steps::UNCONVERTED => ("switch", None),
            next_steps::LOSSES => ("acknowledge-losses", Some("once the objects are right")),
            _ => continue,
        };
        finding.commands.push(CommandLine {
            line: format!("{console} {command} {}", argument(collection)),
            host: None,
            when: when.map(str::to_owned),
        });
    }
}
