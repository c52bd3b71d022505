//! Metrics of all logs of a host, in the text format of Prometheus.

use std::fmt::Write;
use std::sync::Arc;

use quorate_core::parts::SharedSort;
use tokio::task::JoinSet;

use crate::host::Host;
use crate::metrics::Text;
use crate::runtime::park::lock;

impl Host {
    /// Returns the metrics of each log as [`Node::metrics`](crate::Node::metrics) does, with the label `log`, and those of the host.
    /// The shared links appear once, without that label.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn metrics(&self) -> String {
        let mut asked = JoinSet::new();
        for (name, log) in self.state.logs.all() {
            asked.spawn(async move {
                let text = log.metrics(name == Self::FIRST_LOG).await;
                (name, text)
            });
        }
        let mut texts = asked.join_all().await;
        texts.order();
        let (mut own, status) = (Text::default(), self.status());
        own.one("host_logs", "gauge", "Logs that run", status.logs);
        own.one(
            "host_memory_bytes",
            "gauge",
            "Entries and queues of all logs",
            status.memory_bytes,
        );
        let help = "Records in the shared journal that logs need";
        own.one(
            "host_journal_needed_bytes",
            "gauge",
            help,
            status.journal_needed_bytes,
        );
        let help = "Records in the shared journal from the oldest needed one on";
        own.one(
            "host_journal_held_bytes",
            "gauge",
            help,
            status.journal_held_bytes,
        );
        let help = "Frames for logs that were not open, had no room or could not decode them";
        own.one(
            "host_frames_dropped_total",
            "counter",
            help,
            status.frames_dropped,
        );
        let parts = lock(&self.state.shared).as_ref().map(Arc::clone);
        own.links(
            &parts
                .map(|parts| parts.transport.links())
                .unwrap_or_default(),
        );
        let logs = texts
            .iter()
            .map(|(name, text)| (Some(name.as_str()), text.as_str()));
        merge([(None, own.0.as_str())].into_iter().chain(logs))
    }
}

/// Joins the metrics of logs. The samples of a family have to stand together.
fn merge<'a>(texts: impl Iterator<Item = (Option<&'a str>, &'a str)>) -> String {
    let mut families: Vec<(&str, String)> = Vec::new();
    for (log, text) in texts {
        for family in text.split("# HELP ").skip(1) {
            let head = family.split_inclusive('\n').take(2).map(str::len).sum();
            let (head, samples) = family.split_at(head);
            let known = families.iter().position(|(known, _)| *known == head);
            let at = known.unwrap_or_else(|| {
                families.push((head, String::new()));
                families.len() - 1
            });
            let all = &mut families[at].1;
            for line in samples.lines() {
                // The name of a log needs no escaping.
                let _ = match (log, line.split_once('{'), line.split_once(' ')) {
                    (Some(log), Some((name, rest)), _) => {
                        writeln!(all, "{name}{{log=\"{log}\",{rest}")
                    }
                    (Some(log), _, Some((name, value))) => {
                        writeln!(all, "{name}{{log=\"{log}\"}} {value}")
                    }
                    _ => writeln!(all, "{line}"),
                };
            }
        }
    }
    families
        .into_iter()
        .flat_map(|(head, samples)| ["# HELP ".to_owned(), head.to_owned(), samples])
        .collect()
}
