//! The health of a cluster as metrics.

use std::collections::BTreeMap;

use super::{Form, Metrics, Scope, Value};
use crate::{Health, HostHealth, HostState, LogHealth};

impl Health {
    /// Returns the health in the text format of Prometheus.
    pub fn metrics(&self) -> String {
        let mut metrics = Metrics::default();
        metrics.health(self, Form::Full);
        metrics.into_text()
    }
}

impl Metrics {
    /// Adds the health of a cluster.
    pub fn health(&mut self, health: &Health, form: Form) {
        self.put("cluster_ok", "1 if all goals are met", health.is_ok());
        let help = "Troubles of no single log";
        self.put("cluster_problems", help, health.problems.len());
        self.within(Scope::prefixed("cluster_catalog_"), |metrics| {
            metrics.log(Some(&health.catalog), Form::Full);
        });
        let of_logs = Scope::prefixed("cluster_log_");
        self.within(of_logs.clone(), |metrics| metrics.log(None, form));
        for log in &health.logs {
            let scope = of_logs.clone().labelled("log", &log.name);
            self.within(scope, |metrics| metrics.log(Some(log), form));
        }
        self.hosts(&health.hosts);
        self.findings(health);
    }

    /// Adds only the numbers of the findings, which a cluster without a catalog has, too.
    pub fn findings(&mut self, health: &Health) {
        let mut counts = BTreeMap::new();
        for finding in &health.findings {
            let kind = (finding.cause.name(), finding.level);
            *counts.entry(kind).or_insert(0_usize) += 1;
        }
        let help = "Problems and notes, which the page lists with their next steps";
        let mut family = self.family("cluster_findings", help);
        for ((cause, level), count) in counts {
            family.add(&[("cause", &cause), ("level", &level)], count);
        }
    }

    /// Adds the samples of a log. Without one, it only describes the families.
    fn log(&mut self, log: Option<&LogHealth>, form: Form) {
        let mut put = |name, help, value: fn(&LogHealth) -> Value| {
            let mut family = self.family(name, help);
            if let Some(log) = log {
                family.add(&[], value(log));
            }
        };
        put("serves", "1 if it takes writes", |log| log.serves.into());
        let help = "Copies that apply what is committed";
        put("live_copies", help, |log| log.live_copies.into());
        let help = "Wanted copies";
        put("wanted_copies", help, |log| log.wanted_copies.into());
        let help = "Size of the largest copy, with the entries behind its last snapshot";
        put("bytes", help, |log| log.bytes.into());
        let help = "Recent rate of commands";
        put("commands_per_second", help, |log| {
            log.commands_per_second.into()
        });
        if form == Form::Full {
            put("zones", "Zones with a live copy", |log| log.zones.into());
            let help = "Goals that are not met";
            put("unmet_goals", help, |log| log.unmet.len().into());
        }
        if let Some(archived) = log.and_then(|log| log.archived) {
            let help = "Age of the oldest write that is not in the archive";
            let mut family = self.family("archive_behind_seconds", help);
            family.add(&[], archived.behind.as_secs());
        }
        let mut family = self.family("unmet_goal", "1 for each goal that is not met");
        let mut written = Vec::new();
        for unmet in log.iter().flat_map(|log| &log.unmet) {
            // A goal may be unmet for several reasons.
            if !written.contains(&unmet.goal) {
                written.push(unmet.goal);
                family.add(&[("goal", &unmet.goal)], true);
            }
        }
    }

    fn hosts(&mut self, hosts: &[HostHealth]) {
        let mut put = |name, help, value: fn(&HostHealth) -> Value| {
            let mut family = self.family(name, help);
            for host in hosts {
                family.add(&[("host", &host.id), ("zone", &host.zone)], value(host));
            }
        };
        let help = "1 unless a host is silent";
        put("cluster_host_heard", help, |host| host.is_heard.into());
        let help = "1 unless a host is drained";
        put("cluster_host_active", help, |host| {
            (host.state == HostState::Active).into()
        });
        let help = "Logs that a host serves";
        put("cluster_host_copies", help, |host| host.copies.into());
    }
}
