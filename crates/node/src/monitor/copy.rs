//! Metrics of one copy of a log.

use std::time::UNIX_EPOCH;

use quorate_core::{RoleKind, StateMachine};
use quorate_engine::CopyStatus;
use quorate_placement::metrics::{Form, Metrics, Value};
use quorate_transport::LaneStatus;
use tokio::time::timeout;

use super::ALIVE_MAX;
use crate::log::node::Node;
use crate::log::sample::Sample;
use crate::log::stages::StageTimes;

impl<S: StateMachine> Node<S> {
    /// Returns the metrics of this member in the text format of Prometheus.
    /// [`serve_metrics`](crate::serve_metrics) serves them over HTTP.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn metrics(&self) -> String {
        let peers = timeout(ALIVE_MAX, self.peers()).await;
        let sample = Sample {
            peers: peers.ok().and_then(Result::ok).unwrap_or_default(),
            links: Some(self.links()),
            ..self.sample()
        };
        let mut metrics = Metrics::default();
        sample.write(&mut metrics, Form::Full);
        write_stages(&mut metrics, &sample.stages);
        metrics.into_text()
    }
}

impl Sample {
    /// Adds the gauges and counters of this copy.
    pub(super) fn write(&self, metrics: &mut Metrics, form: Form) {
        self.write_essentials(metrics);
        self.write_troubles(metrics, form);
        if form == Form::Full {
            self.write_details(metrics);
            self.write_peers(metrics);
            write_queues(metrics, &[self]);
        }
        if let Some(links) = &self.links {
            write_links(metrics, links);
        }
    }

    /// Adds the series that each of thousands of logs may have.
    fn write_essentials(&self, metrics: &mut Metrics) {
        let status = &self.status;
        let leads = status.log.role == RoleKind::Leader;
        metrics.put("is_leader", "1 if this member leads", leads);
        let help = "Changes of role, term or leader";
        metrics.put("leader_changes_total", help, status.leader_changes);
        metrics.put("log_committed", "Commit index", status.log.committed.get());
        let help = "Last applied log index";
        metrics.put("log_applied", help, status.applied.get());
        // Damage may be mended between two scrapes, and an alert needs the 0 before it.
        let help = "Times that the state of this member was found to differ";
        metrics.put("state_differences_total", help, status.differences);
        let help = "Checks that have found a damaged file";
        metrics.put("file_checks_failed_total", help, self.file_checks_failed);
    }

    /// Adds the gauges that are 0 while all is well. The compact form leaves those zeros out.
    fn write_troubles(&self, metrics: &mut Metrics, form: Form) {
        let mut put = |name, help, value: u64| {
            if form == Form::Full || value > 0 {
                metrics.put(name, help, value);
            }
        };
        let status = &self.status;
        let help =
            "1 while the state of this member differs from that of the majority, or there is none";
        let differs = status.differs_since.or(status.undecided_since);
        put("state_differs", help, differs.is_some().into());
        let help = "1 while this member has no vote, because it lost confirmed data";
        put("returning", help, status.is_returning.into());
        let help = "1 if the disk is full";
        put("disk_full", help, status.is_disk_full.into());
        let help = "1 if the process has reached its memory limit";
        put("memory_full", help, status.is_memory_full.into());
        let help = "Bytes that are missing of the snapshot that this member fetches";
        let left = (status.fetch).map_or(0, |fetch| fetch.snapshot.bytes - fetch.stored);
        put("snapshot_fetch_left_bytes", help, left);
        let help = "1 if this leader slows the writes down, so that a member can catch up";
        let is_slowed = status.slows_writes_for.is_some();
        put("writes_slowed", help, is_slowed.into());
        let help = "Files that were damaged at the last check, until the member has replaced them";
        put("files_damaged", help, status.damaged_files.len() as u64);
    }

    fn write_details(&self, metrics: &mut Metrics) {
        let status = &self.status;
        let log = &status.log;
        let help = "1 if this member hears a leader";
        metrics.put("has_leader", help, log.leader.is_some());
        metrics.put("epoch", "Term, or round of the ballot", log.epoch.round);
        metrics.put("log_last", "Last log index", log.last.get());
        metrics.put("log_bytes", "Bytes of the log in memory", log.bytes);
        let help = "Size of the last snapshot, and of the entries that were applied since";
        metrics.put("log_stored_bytes", help, status.bytes);
        let help = "Log index of the newest snapshot";
        let snapshot = status.snapshot.map_or(0, |meta| meta.position.get());
        metrics.put("snapshot_position", help, snapshot);
        let help = "Recent time of a durable write";
        metrics.put("disk_seconds", help, status.measured.disk);
        let help = "Recent round trip to a quorum";
        metrics.put("link_seconds", help, status.measured.link);
        let help = "Automatic leadership transfers";
        metrics.put(
            "leadership_transfers_total",
            help,
            status.counters.transfers,
        );
        let help = "Messages that were dropped";
        metrics.put("messages_lost_total", help, status.counters.messages_lost);
        let help = "Time of the last complete check of all files, in seconds since 1970; \
                    0 if there was none yet";
        let checked = status.files_checked_at.unwrap_or(UNIX_EPOCH);
        let checked = checked.duration_since(UNIX_EPOCH).unwrap_or_default();
        metrics.put("files_checked_timestamp_seconds", help, checked.as_secs());
    }

    fn write_peers(&self, metrics: &mut Metrics) {
        let help = "On the leader: entries that a member does not have on disk yet";
        let mut lag = metrics.family("peer_lag_entries", help);
        let last = self.status.log.last.get();
        for peer in &self.peers {
            let behind = last.saturating_sub(peer.matched.get());
            lag.add(&[("peer", &peer.id)], behind);
        }
        let help = "On the leader: time since the last message of a member";
        let mut silence = metrics.family("peer_silence_seconds", help);
        for peer in &self.peers {
            silence.add(&[("peer", &peer.id)], Some(peer.silent_for));
        }
    }
}

/// Adds the sums of the queues of these copies.
pub(super) fn write_queues(metrics: &mut Metrics, copies: &[&Sample]) {
    let mut put = |name, help, value: fn(&CopyStatus) -> u64| {
        let sum: u64 = copies.iter().map(|copy| value(&copy.status)).sum();
        metrics.put(name, help, sum);
    };
    let help = "Client commands in progress";
    put("commands_open", help, |copy| copy.commands_open as u64);
    let help = "Size of the client commands in progress";
    put("command_bytes_open", help, |copy| copy.command_bytes_open);
    let help = "Reads in progress";
    put("reads_open", help, |copy| copy.reads_open as u64);
    let help = "Committed bytes to be applied";
    put("backlog_bytes", help, |copy| copy.backlog_bytes);
    let help = "Bytes that wait for the disk";
    put("journal_queue_bytes", help, |copy| {
        copy.journal.bytes_under_way
    });
}

pub(super) fn write_links(metrics: &mut Metrics, links: &[LaneStatus]) {
    let mut put = |name, help, value: fn(&LaneStatus) -> Value| {
        let mut family = metrics.family(name, help);
        for link in links {
            family.add(&[("peer", &link.peer), ("lane", &link.lane)], value(link));
        }
    };
    let help = "1 if the connection to a member is open";
    put("link_connected", help, |link| {
        link.outgoing.connected_for.is_some().into()
    });
    let help = "Bytes that wait for a member";
    put("link_queue_bytes", help, |link| link.bytes_waiting.into());
    let help = "Bytes sent to a member";
    put("link_sent_bytes_total", help, |link| link.bytes_sent.into());
    let help = "Messages sent to a member";
    put("link_sent_messages_total", help, |link| {
        link.frames_sent.into()
    });
    let help = "Bytes received from a member";
    put("link_received_bytes_total", help, |link| {
        link.bytes_received.into()
    });
}

pub(super) fn write_stages(metrics: &mut Metrics, times: &StageTimes) {
    let help = "Time that writes spend in each stage";
    for (stage, histogram) in times.named() {
        let (buckets, sum) = histogram.read();
        metrics.histogram("stage_seconds", help, &[("stage", &stage)], &buckets, sum);
    }
}
