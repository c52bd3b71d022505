//! Reports of this host, and the arrival of those of others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Instant, NodeId, Position, Protocol, TypedStateMachine};

use super::Keeper;
use super::kept::Kept;
use super::round::Round;
use crate::catalog::{Catalog, CopyId, HostState};
use crate::driver::{Action, CopyState, Local};
use crate::report::{Condition, CopyReport, Details, Message, Report};

/// Longest time between two reports. One that differs from the last leaves sooner.
const REPORT_EVERY: Duration = Duration::from_millis(450);
/// Longest reason for a failure in a report, in characters. A host may have thousands.
const REASON_MAX: usize = 160;

/// Last report and addresses that have left this host.
#[derive(Debug)]
pub(super) struct Sent {
    run: u64,
    /// Number of the last report that was made. Not all are sent.
    number: u64,
    /// That report.
    made: Option<Arc<Report>>,
    last: Option<(Instant, Arc<Report>)>,
    /// Bytes of that one.
    encoded: Bytes,
    addresses: BTreeMap<NodeId, String>,
}

/// Last report of each member, with its bytes behind the number. An idle host repeats them.
pub(super) type Received = BTreeMap<NodeId, (Vec<u8>, Arc<Report>)>;

impl Sent {
    pub(super) const fn new(run: u64) -> Self {
        Self {
            run,
            number: 0,
            made: None,
            last: None,
            encoded: Bytes::new(),
            addresses: BTreeMap::new(),
        }
    }
}

impl Keeper {
    /// Takes a message from the keeper of another host. The next turn returns what follows from it.
    pub fn receive(&mut self, now: Instant, from: NodeId, message: &[u8]) {
        let message = self.decode(from, message);
        match message.filter(|message| !self.refuses(now, from, message)) {
            Some(Message::Report(_, theirs)) if theirs.is_too_old() => {
                self.refuse_old_host(now, from, &theirs);
            }
            Some(Message::Report(number, theirs)) if theirs.id == from => {
                if self.on_report(now, number, &theirs, true) {
                    self.relay(number, theirs);
                }
            }
            // An old host cuts short what it passes on, so this says nothing about the third host.
            Some(Message::Relay(number, theirs)) if !theirs.is_too_old() => {
                self.on_report(now, number, &theirs, false);
            }
            Some(Message::Call(call)) => self.on_call(from, call),
            Some(Message::Found(run, reserved)) if run == self.sent.run => {
                self.on_order_to_found(now, from, reserved);
            }
            Some(Message::Later(serial, copies)) => {
                let is_member = self
                    .heard
                    .report(from)
                    .is_some_and(|it| it.cluster.is_some());
                if is_member && self.later.as_ref().is_none_or(|it| it.0 < serial) {
                    self.later = Some((serial, copies));
                }
            }
            Some(
                Message::Report(..) | Message::Relay(..) | Message::Refusal(_) | Message::Found(..),
            )
            | None => {}
        }
    }

    fn decode(&mut self, from: NodeId, bytes: &[u8]) -> Option<Message> {
        let is_member = self.catalog.hosts.contains_key(&from);
        let Some((number, body)) = Message::split_report(bytes).filter(|_| is_member) else {
            return Message::decode(bytes);
        };
        if let Some((_, report)) = self.received.get(&from).filter(|known| known.0 == body) {
            return Some(Message::Report(number, Arc::clone(report)));
        }
        let message = Message::decode(bytes)?;
        if let Message::Report(_, report) = &message {
            (self.received).insert(from, (body.to_vec(), Arc::clone(report)));
        }
        Some(message)
    }

    /// Returns `true` if the report is that of a host of this cluster.
    fn on_report(
        &mut self,
        now: Instant,
        number: u64,
        theirs: &Arc<Report>,
        is_direct: bool,
    ) -> bool {
        if theirs.id == self.id() {
            return false;
        }
        self.joining.knows_of_a_cluster |= theirs.cluster.is_some();
        let state = self.catalog.hosts.get(&theirs.id).map(|it| it.state);
        let (is_empty, is_removed) = (theirs.cluster.is_none(), state == Some(HostState::Removed));
        if is_direct && (is_empty || is_removed) && self.cluster.is_some() {
            self.note_outsider(now, Arc::clone(theirs));
        } else if is_direct {
            // Its request to join must not outlast a removal that follows.
            self.joining.outsiders.remove(&theirs.id);
        }
        let may_be_member = self.cluster.is_none() || (state.is_some() && self.may_join(theirs));
        let counts = !is_removed && (!is_empty || may_be_member);
        if counts {
            self.heard.note(now, number, Arc::clone(theirs), is_direct);
        }
        counts
    }

    /// Passes a report on to the hosts that do not hear its sender. So a host is silent only if no
    /// voter of the catalog hears it.
    ///
    /// All hosts do that for a sole voter, or one cut link would hide a host from the planner.
    fn relay(&mut self, number: u64, theirs: Arc<Report>) {
        let (own, sender) = (self.id(), theirs.id);
        let is_deaf = |it: &&Report| ![own, sender].contains(&it.id) && !it.hears.contains(&sender);
        let deaf = self
            .heard
            .reports()
            .filter(|it| it.cluster.is_some())
            .filter(is_deaf);
        let voters = self.configuration.voters();
        let is_due = |to: &NodeId| voters.contains(&own) || voters == [sender] || voters == [*to];
        let mut deaf = deaf.map(|it| it.id).filter(is_due).peekable();
        if deaf.peek().is_some() {
            let message = Message::Relay(number, theirs).encode();
            let sends = deaf.map(|to| Action::Send(to, message.clone()));
            self.actions.extend(sends);
        }
    }

    /// Makes the report of this turn, and sends it if that is due.
    pub(super) fn report(&mut self, round: &Round, local: &Local) {
        let (now, own) = (self.now(), self.own_report(round, local));
        self.sent.made = Some(Arc::clone(&own));
        self.sent.number += 1;
        self.heard
            .note(now, self.sent.number, Arc::clone(&own), true);
        if let Some((at, last)) = &self.sent.last {
            let has_news = *last != own;
            self.is_busy |= has_news;
            let pause = if has_news || self.is_founding_for_a_test() {
                self.busy_pause()
            } else {
                REPORT_EVERY
            };
            // A host that has ended takes no further turn.
            if now.since(*at) < pause && last.phase() == own.phase() {
                return;
            }
        }
        let last = self.sent.last.replace((now, Arc::clone(&own)));
        let (members, others) = self.receivers();
        self.connect(members.iter().chain(&others).copied());
        self.tell_those_behind();
        let is_same = last.is_some_and(|(_, last)| Arc::ptr_eq(&last, &own));
        let report = match Message::split_report(&self.sent.encoded) {
            Some((_, body)) if is_same => Message::join_report(self.sent.number, body),
            _ => Message::Report(self.sent.number, own).encode(),
        };
        self.sent.encoded = report.clone();
        let sends = members
            .into_iter()
            .map(|to| Action::Send(to, report.clone()));
        self.actions.extend(sends);
        for to in others {
            let call = self.call_for(to).map(|call| Message::Call(call).encode());
            self.actions.extend(call.map(|call| Action::Send(to, call)));
        }
    }

    /// Tells each host which copies it still has, if the log of the catalog does not.
    fn tell_those_behind(&mut self) {
        let (catalog, heard) = (&self.catalog, &self.heard);
        let older = heard
            .reports()
            .filter(|it| it.serial < catalog.serial && it.cluster.is_some());
        for theirs in older.filter(|it| !it.is_confirmed || heard.is_behind(it.id)) {
            let logs = catalog
                .all_logs()
                .filter(|(_, log)| catalog.is_on(log, theirs.id));
            let copies = logs.map(|(id, log)| CopyId::new(id, log.birth)).collect();
            let message = Message::Later(catalog.serial, copies).encode();
            self.actions.push(Action::Send(theirs.id, message));
        }
    }

    /// Returns the hosts that get reports, and those that get calls.
    ///
    /// A cluster that manages itself calls its seeds for ever, so that they found no second cluster if they come back empty.
    fn receivers(&self) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let seeds = self.settings.seeds.keys().copied();
        let logged = self.configuration.members().iter().map(|it| it.id);
        let logged = logged.filter(|id| !self.catalog.hosts.contains_key(id));
        // This host may be empty, or its catalog too old to have those that it hears.
        let heard = self.heard.reports().map(|it| it.id);
        let heard = heard.filter(|id| !self.catalog.hosts.contains_key(id));
        let known = self.catalog.members().map(|it| it.0);
        let mut members: BTreeSet<_> = known.chain(logged).chain(heard).collect();
        let called = seeds.clone().filter(|id| !members.contains(id));
        let called = called.filter(|_| self.catalog.is_managed);
        let mut others: BTreeSet<_> = called
            .chain(self.joining.outsiders.keys().copied())
            .collect();
        if !self.is_confirmed() {
            // All hosts that it knows may have been replaced since it has last run.
            let voters = self.joining.invitation.iter().flat_map(BTreeMap::keys);
            members.extend(seeds.chain(voters.copied()).chain(self.joining.caller));
        }
        // A refused host under the id of a member gets no report either.
        let is_refused = |id: &NodeId| {
            let theirs = self.joining.outsiders.get(id);
            theirs.is_some_and(|(_, it)| !self.may_join(it))
        };
        members.retain(|id| *id != self.id() && !is_refused(id));
        others.remove(&self.id());
        (members, others)
    }

    /// Tells the driver the addresses of these hosts. What a host says itself counts most.
    fn connect(&mut self, hosts: impl Iterator<Item = NodeId>) {
        let address = |id: NodeId| {
            let outsider = self.joining.outsiders.get(&id).map(|(_, it)| &**it);
            let reported = self.heard.report(id).or(outsider).map(|it| &it.record);
            let record = reported.or_else(|| Some(&self.catalog.hosts.get(&id)?.record));
            let invited = self.joining.invitation.as_ref().and_then(|it| it.get(&id));
            let address = record.map(|it| &it.address).or(invited);
            let address = address.or(self.settings.seeds.get(&id));
            (id, address.cloned().unwrap_or_default())
        };
        let addresses: BTreeMap<_, _> = hosts.map(address).collect();
        if addresses != self.sent.addresses {
            self.sent.addresses.clone_from(&addresses);
            self.actions.push(Action::Connect(addresses));
        }
    }

    /// Returns the report of this turn. That is the last one, unless anything has changed.
    fn own_report(&self, round: &Round, local: &Local) -> Arc<Report> {
        let mut report = self.report_without_copies(round, local);
        let entries = (round.copies.iter()).map(|id| (*id, self.entry_in_report(*id, local)));
        let Some(last) = self.sent.made.as_ref().filter(|_| !round.is_full) else {
            report.copies = entries.filter_map(|(id, it)| Some((id, it?))).collect();
            return Arc::new(report);
        };
        let mut changed = entries.filter(|(id, entry)| match (entry, last.copies.get(id)) {
            (Some(entry), Some(last)) => entry != last || !entry.has_figures_of(last),
            (entry, last) => entry.is_some() || last.is_some(),
        });
        let first = changed.next();
        if first.is_none() && report.has_host_facts_of(last) {
            return Arc::clone(last);
        }
        report.copies.clone_from(&last.copies);
        for (id, entry) in first.into_iter().chain(changed) {
            match entry {
                Some(entry) => report.copies.insert(id, entry),
                None => report.copies.remove(&id),
            };
        }
        Arc::new(report)
    }

    pub(super) fn entry_in_report(&self, id: CopyId, local: &Local) -> Option<CopyReport> {
        let kept = self.copies.get(&id)?;
        match local.copies.get(&id) {
            Some(copy) => Some(self.copy_report(id, kept, copy)),
            None => (kept.held.as_ref()).map(|_| self.copy_report(id, kept, &CopyState::default())),
        }
    }

    fn report_without_copies(&self, round: &Round, local: &Local) -> Report {
        let outsiders = self.joining.outsiders.iter();
        let outsiders = outsiders.filter(|(_, (_, it))| it.cluster.is_none());
        let waiting = outsiders.filter_map(|(id, (_, it))| Some((*id, self.refusal(it)?)));
        // A copy that is full, or has a hint, is in each round.
        let copies = round.copies.iter();
        let copies = copies.filter_map(|id| local.copies.get_key_value(id));
        let open = copies.clone().map(|it| it.1).filter(|it| it.is_open);
        let hints = copies.filter_map(|(id, copy)| Some((*id, copy.log.as_ref()?.hint?)));
        Report {
            id: self.id(),
            run: self.sent.run,
            record: self.settings.record.clone(),
            cluster_name: self.settings.cluster_name.clone(),
            cluster: self.cluster,
            founders: self.founders(),
            serial: self.catalog.serial,
            obeys: self.obeys(),
            is_confirmed: self.is_confirmed(),
            hears: self.heard.direct(),
            waiting: waiting.collect(),
            is_full: open
                .filter_map(|it| it.log.as_ref())
                .any(|it| it.is_full || it.is_exhausted),
            kinds: self.settings.kinds.clone(),
            copies: BTreeMap::new(),
            details: Details {
                phase: self.phase,
                hints: hints.collect(),
                noted_stops: self.noted_stops(),
                reuses_id: self.reuses_id(),
                refusals: self.reported_refusals(local),
                versions: self.settings.versions.clone(),
                timing: self.settings.timing,
                last_log: self.catalog.last_log,
                catalog_version: Catalog::VERSION,
                archive: self.settings.archive,
                release: self.settings.release.clone(),
            },
        }
    }

    fn copy_report(&self, id: CopyId, kept: &Kept, copy: &CopyState) -> CopyReport {
        let short = |why: &str| why.chars().take(REASON_MAX).collect();
        let state = copy.log.as_ref().filter(|_| copy.is_open);
        let failed_for = kept.failed_since.map(|since| self.now().since(since));
        let condition = match (copy.problem(), &kept.held, state) {
            (Some(why), ..) => Condition::Failed {
                why: short(why),
                is_lasting: failed_for >= Some(self.settings.replace_after),
            },
            (_, Some(why), _) => Condition::Held(short(why)),
            (.., None) => Condition::Closed,
            (.., Some(state)) => match state.fetch {
                Some(fetch) => Condition::Fetching {
                    stored: fetch.stored,
                    size: fetch.snapshot.bytes,
                    attempt: fetch.attempt,
                },
                None if kept.is_whole => Condition::Whole,
                None if !kept.is_of_history && state.history.is_some() && !state.is_returning => {
                    Condition::Founded
                }
                None => Condition::CatchingUp,
            },
        };
        let votes_at = state.filter(|_| kept.is_of_history).filter(|state| {
            let (members, own) = (&state.configuration, self.id());
            members.votes(own) && (!members.is_joint() || members.outgoing().contains(&own))
        });
        let log = self.catalog.log_of(id);
        let is_in_memory = log.is_some_and(crate::Log::is_in_memory);
        let quorum = state
            .filter(|_| is_in_memory && kept.is_whole)
            .and_then(|it| it.configuration.quorum().ok());
        // A stranded copy cannot lead, and gives no vote to one that lacks its configuration.
        // Under Multi-Paxos, the entry is not enough: a copy must know that it is chosen.
        let is_paxos = log.is_some_and(|log| log.policy.protocol == Protocol::Paxos);
        let known = match state {
            Some(state) if is_paxos => state.status.configured,
            Some(state) => state.status.last,
            None => Position::ZERO,
        };
        let refuses = |it: &CopyReport| it.stranded_at > Some(known);
        let helps = |host| {
            !self.heard.is_empty(host, id) && !self.heard.copy(host, id).is_some_and(refuses)
        };
        let is_stranded = quorum.is_some_and(|it| !it.reached(helps));
        let mut notes = kept.noted.notes.clone();
        // The condition of a failed copy has the message already.
        notes
            .troubles
            .shorten(copy.problem().map_or(REASON_MAX, |_| 0));
        CopyReport {
            notes,
            stranded_at: state.filter(|_| is_stranded).map(|it| it.status.configured),
            condition,
            leads: kept.is_whole && state.is_some_and(crate::driver::LogState::leads),
            votes_at: votes_at.map_or(Position::ZERO, |it| it.status.configured),
            mebibytes: state.map_or(0, |it| it.snapshot_bytes >> 20),
            orphan: state
                .filter(|_| kept.is_orphan(self.now()))
                .map(|it| it.status.last),
            progress: kept.progress.clone(),
        }
    }
}
