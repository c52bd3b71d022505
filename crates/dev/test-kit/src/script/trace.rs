//! Text form of members, messages and outputs.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::time::Duration;

use quorate_core::{
    Batch, Instant, Output, Position, Rejection, ReplicatedLog, RoleKind, SnapshotMeta,
};

use super::{Cluster, Dialect};
use crate::{Message, Out, Point};

/// Second words of the lines that `run` prints, although it hides the trace.
const ALWAYS_SHOWN: [&str; 4] = ["reports", "rejects", "installs", "takes"];

/// Facts that the trace has shown. It repeats them only when they change.
#[derive(Default)]
pub(super) struct Shown {
    summaries: BTreeMap<u64, String>,
    configurations: BTreeMap<u64, String>,
    /// Time, member and new summary of each change.
    changes: Vec<(Instant, u64, String)>,
}

impl<D: Dialect> Cluster<D> {
    pub(super) fn print(&mut self, line: impl Display) {
        writeln!(self.page, "{line}").unwrap();
    }

    pub(super) fn show_message(&mut self, link: impl Display, message: &Message<D>) {
        if !(self.quiet && D::kind(message) == "heartbeat") {
            self.print(format_args!("{link}: {message}"));
        }
    }

    pub(super) fn show_output(&mut self, id: u64, output: Out<D::Log>) {
        let line = match output {
            Output::Persist { mark, record } => format!("persist {mark}: {record}"),
            Output::Commit(run) => {
                let first = Self::point((run.first, run.epoch));
                format!("commit {first}: {}", commands(&run.batch))
            }
            Output::ReadReady { ticket, at } => format!("read {ticket} ready at {at}"),
            Output::Fetch { from, snapshot } => {
                format!("fetch {} from {from}", Self::end_of(snapshot))
            }
            Output::Reclaim { below } => format!("reclaim below {below}"),
            other => D::show_output(id, other),
        };
        self.print(format_args!("    {line}"));
    }

    /// Prints the configuration and the summary of a member, as far as they have changed.
    pub(super) fn show_changes(&mut self, id: u64) {
        if !D::SUMMARY_HAS_MEMBERS {
            let members = self.configuration(id);
            let before = self.shown.configurations.insert(id, members.clone());
            if before.unwrap_or_default() != members {
                let members = members.strip_prefix(", ").unwrap_or("members as founded");
                self.print(format_args!("    = {members}"));
            }
        }
        let summary = self.summary(id);
        if self.shown.summaries.get(&id) != Some(&summary) {
            self.show_summary(id);
            self.shown.changes.push((self.now, id, summary));
        }
    }

    pub(super) fn show_summary(&mut self, id: u64) {
        let summary = self.summary(id);
        self.print(format_args!("    = {summary}"));
        self.shown.summaries.insert(id, summary);
    }

    /// Replaces the trace of this command by its important lines and the summaries of all members.
    pub(super) fn summarize(&mut self) {
        for line in std::mem::take(&mut self.page).lines() {
            let verb = line.split_whitespace().nth(1).unwrap_or_default();
            if ALWAYS_SHOWN.contains(&verb) {
                self.print(line);
            }
        }
        for id in self.ids() {
            if self.members[&id].log.is_some() {
                self.print(format_args!("{id} {}", self.summary(id)));
            }
        }
    }

    /// Lets time pass, and prints each change of a summary with its time.
    pub(super) fn watch(&mut self, time: Duration) {
        let began = self.now;
        self.shown.changes.clear();
        self.pass(time);
        let end = std::mem::take(&mut self.page);
        for (at, id, summary) in std::mem::take(&mut self.shown.changes) {
            let after = at.since(began).as_millis();
            self.print(format_args!("{after:>5} ms  {id} {summary}"));
        }
        self.print(format_args!("after {} ms", time.as_millis()));
        self.page.push_str(&end);
    }

    pub(super) fn show_logs(&mut self) {
        for (id, member) in &self.members {
            let mut line = format!("{id} down");
            if let Some(log) = &member.log {
                let (committed, durable) = (log.status().committed, log.status().durable);
                let summary = self.summary(*id);
                line = format!("{id} {summary}, committed {committed}, durable {durable}");
                if !D::SUMMARY_HAS_MEMBERS {
                    line += &self.configuration(*id);
                }
            }
            let base = member.model.base;
            write!(line, ": ({})", Self::point(base)).unwrap();
            for (offset, epoch) in (1..).zip(&member.model.entries) {
                write!(line, " {}", Self::point((base.0.plus(offset), *epoch))).unwrap();
            }
            writeln!(self.page, "{line}").unwrap();
        }
    }

    pub(super) fn show_states(&mut self) {
        for (id, member) in &self.members {
            let (position, digest) = (member.state.position, member.state.digest as u16);
            writeln!(self.page, "{id} holds {position} ({digest:04x})").unwrap();
        }
    }

    pub(super) fn show_leases(&mut self) {
        for id in self.ids() {
            let log = self.members[&id].log.as_ref();
            match log.and_then(|log| log.lease(self.time(id))) {
                Some(at) => self.print(format_args!("{id} may read at {at}")),
                None => self.print(format_args!("{id} may not")),
            }
        }
    }

    fn summary(&self, id: u64) -> String {
        let status = self.members[&id].running().status();
        let led = match status.leader {
            Some(leader) if status.role != RoleKind::Leader => format!(" of {leader}"),
            _ => String::new(),
        };
        let epoch = D::show_epoch(status.epoch);
        let mut summary = format!("{}{led} in {}{epoch}", status.role, D::EPOCH_LETTER);
        if D::SUMMARY_HAS_MEMBERS {
            summary += &self.configuration(id);
        }
        summary
    }

    /// Returns the configuration of member `id` after a comma, or nothing if its log has none.
    fn configuration(&self, id: u64) -> String {
        let log = self.members[&id].running();
        match log.status().configured {
            Position::ZERO => String::new(),
            at => format!(", members {} at {at}", log.configuration()),
        }
    }

    pub(super) fn end_of(snapshot: SnapshotMeta) -> String {
        Self::point((snapshot.position, snapshot.epoch))
    }

    fn point((position, epoch): Point) -> String {
        format!("{position}@{}", D::show_epoch(epoch))
    }
}

fn commands(batch: &Batch) -> String {
    if batch.is_noop() {
        return "no-op".to_owned();
    }
    if let Some(configuration) = batch.configured() {
        return format!("members {configuration}");
    }
    let bodies = batch
        .commands()
        .map(|(_, body)| String::from_utf8_lossy(body));
    bodies.collect::<Vec<_>>().join(" ")
}

/// Returns the reason of a rejection as traces show it.
pub fn reason(why: Rejection) -> String {
    match why {
        Rejection::NotLeader {
            leader: Some(leader),
            ..
        } => format!("{leader} leads"),
        other => other.to_string(),
    }
}
