//! Metrics of a host, and of all its copies.

use std::collections::HashSet;

use quorate_placement::metrics::{Form, Metrics, Scope};
use quorate_transport::LaneStatus;
#[cfg(feature = "tls")]
use quorate_transport::{Network, ServerTls};
use tokio::time::{Instant, timeout_at};

use super::ALIVE_MAX;
use super::copy::{write_links, write_queues, write_stages};
use crate::host::{Host, HostStatus};
use crate::log::sample::Sample;
use crate::log::stages::StageTimes;
use crate::runtime::tasks::spawn_blocking;

/// Facts of a host and of its copies, for one scrape.
///
/// Writing thousands of copies takes too long for a thread of the event loops.
pub struct HostSample {
    form: Form,
    status: HostStatus,
    shared_links: Vec<LaneStatus>,
    /// Times of all copies that the host has had since its start.
    stages: StageTimes,
    copies: Vec<Sampled>,
}

struct Sampled {
    /// `None` if the copy counts only in the sums of the host.
    scope: Option<Scope>,
    form: Form,
    sample: Sample,
}

impl Host {
    /// Returns the metrics of each log as [`Node::metrics`](crate::Node::metrics) does, with the
    /// label `log`, and those of the host. The shared links appear once, without that label.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn metrics(&self) -> String {
        let sample = HostSample::take(self, Form::Full, &|name| Some(Scope::of_log(name))).await;
        let text = spawn_blocking(move || {
            let mut metrics = Metrics::default();
            sample.write(&mut metrics);
            sample.write_shared_links(&mut metrics);
            metrics.into_text()
        });
        text.await.unwrap_or_default()
    }
}

impl HostSample {
    /// Gathers the facts. `scope_of` gets the name under which the host has opened a copy, and
    /// returns the marks of its series, or `None` to give it no series.
    ///
    /// The copy without a label is the first log or the catalog. It keeps all its gauges and
    /// counters in the compact form, which asks no other event loop.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn take(
        host: &Host,
        form: Form,
        scope_of: &(dyn Fn(&str) -> Option<Scope> + Sync),
    ) -> Self {
        let (logs, stages) = host.logs_and_former_times();
        let mut taken = HashSet::new();
        let mut asked = Vec::new();
        // A log that was founded again may have two copies here. The newer one sorts behind.
        for (name, log) in logs.into_iter().rev() {
            let scope = scope_of(&name).filter(|scope| taken.insert(scope.clone()));
            let is_first = scope.as_ref().is_some_and(|scope| scope.label.is_none());
            let form = if is_first { Form::Full } else { form };
            // All are asked at once, so that one that is stuck hides no other.
            let peers = (form == Form::Full).then(|| log.peers());
            let mut sample = log.sample();
            if name == Host::FIRST_LOG {
                sample.links = Some(log.run().connections.transport().links());
            }
            stages.add(&sample.stages);
            asked.push((
                Sampled {
                    scope,
                    form,
                    sample,
                },
                peers,
            ));
            tokio::task::coop::consume_budget().await;
        }
        let deadline = Instant::now() + ALIVE_MAX;
        let mut copies = Vec::new();
        for (mut copy, peers) in asked.into_iter().rev() {
            if let Some(peers) = peers {
                copy.sample.peers = timeout_at(deadline, peers).await.unwrap_or_default();
            }
            copies.push(copy);
        }
        Self {
            form,
            status: host.status(),
            shared_links: host.shared_links(),
            stages,
            copies,
        }
    }

    /// Adds the metrics of the host and of its copies.
    pub fn write(&self, metrics: &mut Metrics) {
        metrics.within(Scope::prefixed("host_"), |metrics| self.write_own(metrics));
        for copy in &self.copies {
            let Some(scope) = &copy.scope else { continue };
            metrics.within(scope.clone(), |metrics| {
                copy.sample.write(metrics, copy.form);
                if self.form == Form::Full {
                    write_stages(metrics, &copy.sample.stages);
                }
            });
        }
    }

    /// Adds the metrics of the links that all logs but the first share.
    pub fn write_shared_links(&self, metrics: &mut Metrics) {
        write_links(metrics, &self.shared_links);
    }

    fn write_own(&self, metrics: &mut Metrics) {
        let status = &self.status;
        metrics.put("logs", "Logs that run", status.logs);
        let help = "Entries and queues of all logs";
        metrics.put("memory_bytes", help, status.memory_bytes);
        let help = "Records in the shared journal that logs need";
        metrics.put("journal_needed_bytes", help, status.journal_needed_bytes);
        let help = "Records in the shared journal from the oldest needed one on";
        metrics.put("journal_held_bytes", help, status.journal_held_bytes);
        let help = "Frames for logs that were not open, had no room or could not decode them";
        metrics.put("frames_dropped_total", help, status.frames_dropped);
        let samples = self.copies.iter().map(|copy| &copy.sample);
        let running: Vec<_> = samples.filter(|copy| !copy.status.has_ended).collect();
        write_queues(metrics, &running);
        write_stages(metrics, &self.stages);
    }
}

/// Adds the expiries of the certificates of the ports for hosts and for clients, under the names
/// of the server's settings. Blocks on the disk.
#[cfg(feature = "tls")]
pub fn write_certificates(metrics: &mut Metrics, hosts: &Network, clients: Option<&ServerTls>) {
    let mut all = Vec::new();
    if let Some(expiry) = clients.map(ServerTls::expiry) {
        all.extend([("tls-cert", expiry.own), ("tls-ca", expiry.authorities)]);
    }
    if let Network::Tls(tls) = hosts {
        let expiry = tls.expiry();
        all.push(("peer-tls-cert", expiry.own));
        all.push(("peer-tls-ca", expiry.authorities));
    }
    let help = "First expiry among the certificates in use, in seconds since 1970";
    let mut family = metrics.family("certificate_expiry_timestamp_seconds", help);
    for (setting, expiry) in all {
        if let Some(expiry) = expiry {
            family.add(&[("setting", &setting)], expiry);
        }
    }
}
