//! The answer to "can this host stop now, without stopping a log?"

use quorate_core::{Durability, Instant, NodeId};

use super::Cause;
use super::health::{Health, HostHealth, LogHealth};
use super::service::needed;
use super::standing::CopyHealth;
use crate::report::Standing;
use crate::trouble::Trouble;

impl Health {
    /// Checks that each log in which `host` votes keeps enough live copies that hear each other.
    ///
    /// The answer is as old as this health. [`Keeper::ok_to_stop`](crate::Keeper::ok_to_stop)
    /// waits for newer reports first.
    ///
    /// # Errors
    /// A log that would stop, and the reason.
    #[doc(hidden)]
    pub fn ok_to_stop(&self, host: NodeId) -> Result<(), String> {
        self.can_spare(host, self.all())
    }

    /// Answers a question from the time `asked`. Logs that are founded later do not count, as they
    /// would not a moment after the answer. Otherwise steady sign-ups would forbid each stop.
    ///
    /// Returns `None` if it `may_wait`, and only logs in a usual transition need the host.
    pub(crate) fn answer_stop(
        &self,
        host: NodeId,
        asked: Instant,
        may_wait: bool,
    ) -> Option<Result<(), String>> {
        let logs = || self.all().filter(move |log| !log.is_founded_after(asked));
        let verdict = self.can_spare(host, logs());
        let lasting = || self.can_spare(host, logs().filter(|log| !log.is_settling()));
        (!may_wait || verdict.is_ok() || lasting().is_err()).then_some(verdict)
    }

    fn can_spare<'a>(
        &self,
        host: NodeId,
        logs: impl Iterator<Item = &'a LogHealth>,
    ) -> Result<(), String> {
        if self.has_expired_certificate(host) {
            return Err(format!(
                "host {host} could not start again, because its certificate has expired: renew it"
            ));
        }
        let mut refusals = logs.filter_map(|log| self.need_for(host, log));
        let Some(first) = refusals.next() else {
            return Ok(());
        };
        Err(match refusals.count() {
            0 => first,
            1 => format!("{first}. One more log needs this host"),
            more => format!("{first}. {more} more logs need this host"),
        })
    }

    fn has_expired_certificate(&self, host: NodeId) -> bool {
        let expired = Cause::Copy(host, Trouble::CertificateExpired);
        self.findings.iter().any(|finding| finding.cause == expired)
    }

    /// Returns the reason for which a log cannot do without `host`.
    fn need_for(&self, host: NodeId, log: &LogHealth) -> Option<String> {
        let has_fault = |copy: &CopyHealth| {
            log.shared_fault
                .as_ref()
                .zip(copy.trouble.as_ref())
                .is_some_and(|(fault, own)| own.is_like(fault))
        };
        // Only restarts can bring the program that mends a fault of the log.
        let awaits_mend = log.shared_fault.is_some();
        if awaits_mend && !log.serves && log.policy.durability != Durability::Memory {
            return None;
        }
        // The other faulty copies keep the data and the quorum, for a mended one that answers.
        let is_faulty = awaits_mend && log.copy_on(host).is_some_and(has_fault);
        let counts = |copy: &CopyHealth| {
            copy.standing == Standing::Live || (is_faulty && copy.stores && has_fault(copy))
        };
        let level = log.policy.write_ack;
        // The host may get its vote between this answer and its stop.
        let has_few_voters = |voters: &Vec<NodeId>| needed(level, voters.len()) >= voters.len();
        let becomes_vital = log.moving_to.contains(&host)
            && !log.hosts.contains(&host)
            && (has_few_voters(&log.moving_to) || has_few_voters(&log.hosts));
        if becomes_vital {
            return Some(format!("{} is moving to host {host}", log.title()));
        }
        let mut lists = log.voters.iter().filter(|voters| voters.contains(&host));
        let lacks_copies = lists.find_map(|voters| {
            let needed = needed(level, voters.len());
            let mut live = Vec::new();
            let mut reasons = Vec::new();
            for other in voters.iter().filter(|other| **other != host) {
                match self.live_host(*other, log, counts) {
                    Ok(other) => live.push(other),
                    Err(why) => reasons.push(why),
                }
            }
            // Any of them may become the leader, so each has to reach enough of the others.
            let reached =
                |one: &&HostHealth| live.iter().filter(|other| one.is_linked(other)).count();
            let connected = live.iter().map(reached).min().unwrap_or(0);
            if connected >= needed {
                return None;
            } else if connected < live.len() {
                reasons.push("some of its other hosts do not hear each other".to_owned());
            } else if reasons.is_empty() {
                reasons.push("it has no copy to spare".to_owned());
            }
            Some(format!(
                "{} needs {needed} live copies, and would have {connected} without host {host}: {}",
                log.title(),
                reasons.join(", ")
            ))
        });
        lacks_copies.or_else(|| self.need_for_primary(host, log))
    }

    /// Returns the reason for which `host` cannot pass on the lead of a log that gets no other
    /// primary by itself.
    fn need_for_primary(&self, host: NodeId, log: &LogHealth) -> Option<String> {
        if log.policy.keeps_acknowledged() || !log.serves || log.leader != Some(host) {
            return None;
        }
        let own = self.hosts.iter().find(|one| one.id == host)?;
        let mut others = self.hosts.iter().filter(|other| other.id != host);
        let why = if log.copy_on(host)?.trouble == Some(Trouble::DiskHangs) {
            "its disk hangs"
        } else if !others.any(|other| log.hosts.contains(&other.id) && own.is_linked(other)) {
            "it is cut off from the other copies"
        } else {
            return None;
        };
        Some(format!(
            "{} would have no primary, as host {host} cannot pass the lead on: {why}",
            log.title()
        ))
    }

    /// Returns a host on whose copy a log can rely, or the reason for which it cannot.
    fn live_host(
        &self,
        id: NodeId,
        log: &LogHealth,
        counts: impl Fn(&CopyHealth) -> bool,
    ) -> Result<&HostHealth, String> {
        let host = self.hosts.iter().find(|host| host.id == id);
        let copy = log.copies.iter().find(|copy| copy.host == id);
        match host.zip(copy) {
            None => Err(format!("nothing is known of the copy on host {id}")),
            Some((_, copy)) if !counts(copy) => Err(copy.why.clone()),
            Some((host, _)) if host.is_stopping => Err(format!("host {id} is stopping")),
            Some((host, _)) => Ok(host),
        }
    }
}

impl HostHealth {
    fn is_linked(&self, other: &Self) -> bool {
        self.id == other.id || (self.hears.contains(&other.id) && other.hears.contains(&self.id))
    }
}
