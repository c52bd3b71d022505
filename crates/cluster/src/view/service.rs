//! The one verdict on whether a log takes writes.

use quorate_core::{NodeId, WriteAck};

use super::View;
use super::standing::{CopyHealth, Standing};
use crate::catalog::{CopyId, Log};
use crate::planner::Plan;
use crate::report::{Condition, CopyReport, Lead};

/// Reason for which a log takes no writes.
pub(super) struct Outage {
    pub(super) why: String,
    /// `true` if so many copies have lost their data that only a rescue helps.
    pub(super) needs_rescue: bool,
}

impl Outage {
    fn new(why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            needs_rescue: false,
        }
    }
}

/// Returns the number of so many `voters` that a write needs.
pub(super) const fn needed(level: WriteAck, voters: usize) -> usize {
    match level {
        WriteAck::None | WriteAck::One => 1,
        WriteAck::Quorum => voters / 2 + 1,
        WriteAck::All => voters,
    }
}

impl View<'_> {
    /// Returns the host that leads a log, also if its copy has failed and does none of the duties
    /// of a leader. An older host tells nothing further about its lead.
    pub(crate) fn lead(&self, copy: CopyId, log: &Log) -> Option<(NodeId, Option<&Lead>)> {
        let leading = self.hosts_of(log).filter_map(|host| {
            let report = self.heard.copy(host, copy)?;
            (report.leads || report.lead().is_some()).then(|| (host, report.lead()))
        });
        leading.max_by_key(|(_, lead)| lead.map(|lead| lead.epoch))
    }

    /// Returns the voters of a log, and during a joint change also the former ones. A write needs
    /// enough of each list. Around a move, only the copies know them: the leader, or else the voter
    /// with the latest configuration.
    pub(super) fn voters(&self, copy: CopyId, log: &Log) -> Vec<Vec<NodeId>> {
        let witness = match self.lead(copy, log) {
            Some((leader, _)) => self.heard.copy(leader, copy),
            None => log
                .hosts
                .iter()
                .filter_map(|host| self.heard.copy(*host, copy))
                .filter(|report| report.stores() && report.votes_at > log.settled)
                .max_by_key(|report| report.votes_at),
        };
        match witness.and_then(|report| report.progress.as_ref()) {
            Some(progress) if !progress.voters.is_empty() => progress.voters.clone(),
            _ => vec![log.hosts.clone()],
        }
    }

    /// Returns the reason for which a log takes no writes. A log that only refuses them for a full
    /// disk or memory has none: its clients are told that, and can delete.
    pub(super) fn outage(
        &self,
        plan: &Plan<'_>,
        copy: CopyId,
        log: &Log,
        copies: &[CopyHealth],
    ) -> Option<Outage> {
        if let Err(why) = self.check_replacement(copy.log, log) {
            return Some(Outage::new(why));
        } else if log.is_restoring {
            let why = "it begins from a backup, and serves once a majority of its hosts has that";
            return Some(Outage::new(why));
        } else if log.history.is_none() {
            let founders = self.founders(log, plan, &[].into()).err();
            return Some(Outage::new(
                founders.as_deref().unwrap_or("it is being founded"),
            ));
        }
        let stalled = copies.iter().find(|one| one.standing == Standing::Stalled);
        let mut outage = self
            .missing_quorum(copy, log)
            .or_else(|| self.missing_leader(copy, log))
            .or_else(|| self.lasting_seal(copy, log))
            .or_else(|| {
                let answers = copies.iter().any(|one| one.serves && one.applies);
                (!answers).then(|| Outage::new(self.explain_refusal(copy, copies)))
            })?;
        // It may wait for something that only an operator can bring about.
        if let Some((first, rest)) = stalled.and_then(|one| one.why.split_at_checked(1)) {
            outage.why = format!("{}. {}{rest}", outage.why, first.to_uppercase());
        }
        Some(outage)
    }

    /// Returns the reason for which a log stays sealed. A short seal only delays its requests.
    fn lasting_seal(&self, copy: CopyId, log: &Log) -> Option<Outage> {
        if !self.is_long_sealed(copy, log) {
            return None;
        }
        let is_agreed = !self.catalog.is_sealing(log) || self.succession(copy, log).is_some();
        let stored = self.stored_seals(copy, log);
        let needs_rescue = !is_agreed && stored.iter().any(|(_, one)| one.seal != stored[0].1.seal);
        let reason = if is_agreed {
            "waits for a quorum of the catalog"
        } else if needs_rescue {
            "rival primaries have sealed it differently: start all its hosts, and if that \
             does not help, rescue the log"
        } else {
            "waits until a majority of its hosts has stored that"
        };
        Some(Outage {
            why: format!("it is sealed for another policy, and {reason}"),
            needs_rescue,
        })
    }

    /// Returns the reason for which no copy answers, although the log has a leader and a quorum.
    fn explain_refusal(&self, copy: CopyId, copies: &[CopyHealth]) -> &'static str {
        if !copies.iter().any(|one| one.applies) {
            "no copy has applied its commands yet"
        } else if self
            .catalog
            .all_logs()
            .any(|(_, log)| log.replaces == Some(copy.log))
        {
            "it is being replaced, and its hosts hear no quorum of the catalog"
        } else {
            "its hosts wait for the catalog of their cluster"
        }
    }

    fn missing_quorum(&self, copy: CopyId, log: &Log) -> Option<Outage> {
        let lead = self.lead(copy, log);
        let is_moving = log.change.is_some() || !log.leaving.is_empty();
        // An older leader does not say that it has swapped a voter.
        let unknown = usize::from(is_moving && matches!(lead, Some((_, None))));
        let follows = |host: &&NodeId| {
            let report = self.heard.copy(**host, copy);
            report.is_some_and(|report| {
                report.stores() && (lead.is_none() || report.orphan.is_none())
            })
        };
        let is_empty = |host: &&NodeId| {
            let report = self.heard.copy(**host, copy);
            report.is_some_and(|report| report.condition == Condition::CatchingUp)
        };
        let is_silent_newcomer =
            |host: &&NodeId| !log.hosts.contains(host) && self.heard.report(**host).is_none();
        self.voters(copy, log).iter().find_map(|voters| {
            let needed = needed(log.policy.write_ack, voters.len());
            let present = voters.iter().filter(follows).count();
            if present + unknown >= needed {
                return None;
            }
            let mut why = format!("it needs {needed} live copies, and has {present}");
            let with_data = voters.len() - voters.iter().filter(is_empty).count();
            // A primary goes on leading without a quorum, but cannot readmit anybody. At the other
            // levels, primary-backup goes on from a single copy.
            let is_stuck = if log.policy.protocol.is_consensus() {
                lead.is_none()
            } else {
                let is_alone = lead.is_none() || !is_moving;
                with_data == 0 || (is_alone && log.policy.write_ack == WriteAck::Quorum)
            };
            // At `all`, a copy that has lost its data counts again only once there is a primary.
            let lacks_primary =
                lead.is_none() && present > 0 && log.policy.write_ack == WriteAck::All;
            let needs_rescue = is_stuck && !log.is_in_memory() && with_data < needed;
            if needs_rescue {
                why += ". Too many copies have lost data to catch up: if that stays so, \
                        rescue the log";
            } else if let Some(host) = voters.iter().find(is_silent_newcomer) {
                why = format!(
                    "{why}. Host {host} has got a vote in a move, and is silent: start it, or \
                     rescue the log"
                );
            } else if lacks_primary && !self.needs_no_operator(copy, log) {
                why = format!("{why}. It {}", self.advise_promotion(copy, log));
            }
            Some(Outage { why, needs_rescue })
        })
    }

    /// Returns `true` if a log has its quorum only with copies that take no entries for lack of room.
    /// Those do not lead, and tell clients that the disk is full.
    fn lacks_only_room(&self, copy: CopyId, log: &Log) -> bool {
        let (working, others): (Vec<_>, Vec<_>) = log
            .hosts
            .iter()
            .copied()
            .partition(|host| self.heard.counts(*host, copy));
        working.len() < needed(log.policy.write_ack, log.hosts.len())
            && others.into_iter().any(|host| self.is_full(host))
    }

    fn missing_leader(&self, copy: CopyId, log: &Log) -> Option<Outage> {
        let is_full = |host| self.is_full(host);
        let why = match self.lead(copy, log) {
            Some((host, Some(lead))) if lead.is_blocked && !self.hosts_of(log).any(is_full) => {
                format!("host {host} leads it, but too few copies store its entries")
            }
            Some(_) => return None,
            None if self.lacks_only_room(copy, log) => return None,
            None if self.needs_no_operator(copy, log) => {
                "it has no leader, and is about to get one".to_owned()
            }
            None => format!("it {}", self.advise_promotion(copy, log)),
        };
        Some(Outage::new(why))
    }

    /// Returns `true` if a log that has the copies for a write also gets a leader by itself, or if
    /// the keepers can promote a backup at the level `all`.
    fn needs_no_operator(&self, copy: CopyId, log: &Log) -> bool {
        let stores = |host: &&NodeId| {
            let report = self.heard.copy(**host, copy);
            report.is_some_and(CopyReport::stores)
        };
        let has_majority =
            |voters: &Vec<NodeId>| voters.iter().filter(stores).count() > voters.len() / 2;
        let is_safe = match log.policy.write_ack {
            WriteAck::None | WriteAck::One => false,
            WriteAck::Quorum => true,
            WriteAck::All => self.voters(copy, log).iter().all(has_majority),
        };
        log.policy.protocol.is_consensus() || (is_safe && self.catalog.is_managed)
    }

    /// Returns the advice for a log without a primary, as a sentence without its subject.
    fn advise_promotion(&self, copy: CopyId, log: &Log) -> String {
        let last = |host: &NodeId| Some((self.heard.copy(*host, copy)?.orphan?, *host));
        match log.hosts.iter().filter_map(last).max() {
            Some((_, host)) => {
                format!("has no primary: start that, or promote the copy on host {host}")
            }
            None => "has no primary".to_owned(),
        }
    }
}
