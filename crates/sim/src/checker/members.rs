//! Checks configurations: the voters of each position, and the rules for changing them.
//!
//! Majorities are computed here from the member lists alone, independently of the code under test.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Configuration, Epoch, NodeId, Position, VotingRole};

use super::durable::Said;
use super::{Verdict, Violation};
use crate::Rules;
use crate::campaign::STOP_SIGNS;

/// Voters of a configuration, one bit for each host. A decision needs a majority of `incoming`, and one of `outgoing` unless
/// that is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Camp {
    incoming: u64,
    outgoing: u64,
    /// Learners that become voters automatically once they have caught up.
    coming: u64,
    /// Size of a quorum, if it is not the majority.
    size: Option<usize>,
}

/// A configuration in a log.
#[derive(Clone, Debug)]
struct Known {
    camp: Camp,
    all: Configuration,
}

pub(super) struct Members {
    chained: bool,
    founders: Camp,
    /// Voters named by the config of each host.
    founding: Vec<Camp>,
    /// Proposed configurations by position and epoch.
    proposed: BTreeMap<(Position, Epoch), Known>,
    chosen: BTreeMap<Position, Known>,
    /// Position and epoch of the configurations in each host's log.
    written: Vec<BTreeMap<Position, Epoch>>,
    /// Last position of each host's snapshot.
    base: Vec<Position>,
    /// Position of the configuration that each host uses, as it last reported.
    acting: Vec<Position>,
    /// All hosts that are voters in any configuration.
    voters: u64,
    /// If commits can be lost: the configuration that each host has last written or reported.
    ///
    /// A snapshot may then contain any configuration that was ever committed at a position.
    latest: Option<Vec<Option<(Position, Known)>>>,
    pub(super) marks: BTreeSet<&'static str>,
}

pub(super) fn bits(ids: &[NodeId]) -> u64 {
    ids.iter().fold(0, |bits, id| bits | 1 << (id.0 - 1))
}

const fn majority(of: u64, yes: u64) -> bool {
    2 * (of & yes).count_ones() > of.count_ones()
}

impl Camp {
    /// Returns a configuration of these voters, one bit each, with quorums of `size`.
    pub(super) const fn founders(voters: u64, size: usize) -> Self {
        Self {
            incoming: voters,
            outgoing: 0,
            coming: 0,
            size: Some(size),
        }
    }

    pub(super) fn of(configuration: &Configuration) -> Self {
        let members = configuration.members().iter();
        let voters = members.filter(|member| member.standing == VotingRole::Voter);
        let voters: Vec<NodeId> = voters.map(|member| member.id).collect();
        let members = configuration.members().iter();
        let coming = members.filter(|member| member.wish.is_some());
        let coming: Vec<NodeId> = coming.map(|member| member.id).collect();
        Self {
            incoming: bits(&voters),
            outgoing: bits(configuration.outgoing()),
            coming: bits(&coming),
            size: None,
        }
    }

    /// Returns `true` if the hosts in `yes` form a quorum.
    pub(super) fn decides(self, yes: u64) -> bool {
        match self.size {
            Some(size) => (self.incoming & yes).count_ones() as usize >= size,
            None => {
                majority(self.incoming, yes) && (self.outgoing == 0 || majority(self.outgoing, yes))
            }
        }
    }

    /// Returns `true` if `yes` includes all voters.
    pub(super) const fn is_unanimous(self, yes: u64) -> bool {
        (self.incoming | self.outgoing) & !yes == 0
    }

    /// Returns `true` if `host` is a voter, and the voters do not change.
    pub(super) const fn is_settled_voter(self, host: usize) -> bool {
        self.outgoing == 0 && self.incoming >> host & 1 == 1
    }

    /// Returns `true` if both have the same voters.
    pub(super) const fn has_the_voters_of(self, other: Self) -> bool {
        self.incoming == other.incoming
    }

    /// Returns this configuration with quorums of `size`, if it has a fixed size.
    pub(super) const fn sized(self, size: usize) -> Self {
        let size = if self.size.is_some() {
            Some(size)
        } else {
            None
        };
        Self { size, ..self }
    }
}

impl Members {
    /// Creates the state for `hosts` hosts. `founders` has a bit for each voter at the start.
    pub(super) fn new(hosts: usize, founders: u64, rules: Rules, is_lossy: bool) -> Self {
        let founders = Camp::founders(founders, rules.electing);
        Self {
            chained: rules.chained,
            founders,
            founding: vec![founders; hosts],
            proposed: BTreeMap::new(),
            chosen: BTreeMap::new(),
            written: vec![BTreeMap::new(); hosts],
            base: vec![Position::ZERO; hosts],
            acting: vec![Position::ZERO; hosts],
            voters: founders.incoming,
            latest: is_lossy.then(|| vec![None; hosts]),
            marks: BTreeSet::new(),
        }
    }

    pub(super) fn add_host(&mut self) {
        self.founding.push(self.founders);
        self.written.push(BTreeMap::new());
        self.base.push(Position::ZERO);
        self.acting.push(Position::ZERO);
    }

    /// Records the voters that the config of a new host names.
    pub(super) fn on_founded(&mut self, host: usize, voters: &[NodeId]) {
        self.founding[host] = Camp {
            incoming: bits(voters),
            ..Camp::default()
        };
    }

    /// Returns `true` if a host may campaign and vote for itself.
    ///
    /// It must be a voter in some configuration. If positions are decided one by one, any host that has seen a chosen
    /// configuration may campaign, because its voters may not know of it yet. Only votes of voters count.
    pub(super) fn may_lead(&self, host: usize, member: usize) -> bool {
        let knows = !self.chained && self.acting[host] > Position::ZERO;
        knows || self.voters >> member & 1 == 1
    }

    pub(super) const fn allow_to_lead(&mut self, host: usize) {
        self.voters |= 1 << host;
    }

    /// Returns the configuration in force for a host: the last in its log, its snapshot or its config.
    ///
    /// If positions are decided one by one, it is the last that the host has seen chosen.
    pub(super) fn in_force(&self, host: usize) -> Camp {
        if !self.chained {
            let acting = self.chosen.get(&self.acting[host]);
            return acting.map_or(self.founding[host], |known| known.camp);
        }
        self.last_of(host)
            .map_or(self.founding[host], |(_, known)| known.camp)
    }

    fn last_of(&self, host: usize) -> Option<(Position, &Known)> {
        if let Some(latest) = &self.latest {
            return latest[host].as_ref().map(|(at, known)| (*at, known));
        }
        let written = self.written[host].last_key_value();
        let written = written.and_then(|(at, epoch)| {
            let known = self.proposed.get(&(*at, *epoch))?;
            Some((*at, known))
        });
        let below = self.chosen.range(..=self.base[host]).next_back();
        let below = below.map(|(at, known)| (*at, known));
        match (written, below) {
            (Some(written), Some(below)) if below.0 > written.0 => Some(below),
            (Some(written), _) => Some(written),
            (None, below) => below,
        }
    }

    /// Checks and records configurations that a host is about to write.
    ///
    /// `own` returns `true` if an entry of that epoch is chosen. `committed` is the end of the committed prefix.
    pub(super) fn on_persist(
        &mut self,
        host: usize,
        said: &Said,
        own: impl Fn(Epoch) -> bool,
        committed: Position,
    ) -> Verdict {
        if let Said::Accepted { configured, .. } = said {
            for (at, epoch, all) in configured {
                if !self.proposed.contains_key(&(*at, *epoch)) {
                    self.follows(host, (*at, *epoch), all, (own(*epoch), committed))?;
                }
            }
        }
        self.on_said(host, said);
        Ok(())
    }

    /// Checks that a configuration may follow the one in force for its proposer (Ongaro and Ousterhout 2014, extended
    /// version, section 6; Ongaro on raft-dev, 2015).
    fn follows(
        &mut self,
        host: usize,
        (at, epoch): (Position, Epoch),
        all: &Configuration,
        (own, committed): (bool, Position),
    ) -> Verdict {
        if !self.chained {
            return Ok(());
        }
        let (before, old) = self.last_of(host).map_or_else(
            || (Position::ZERO, self.founding[host]),
            |(at, known)| (at, known.camp),
        );
        let wrong = |name, what: &str| {
            let what = format!(
                "member {} writes {all} at {at} in {epoch}: {what}",
                host + 1
            );
            Err(Violation::new(name, what))
        };
        if before > committed {
            let what = format!("the one at {before} is not chosen");
            return wrong("one change of members at a time (R19, B19)", &what);
        }
        if !own {
            return wrong(
                "no change of members before the leader's own (R19, B19)",
                "nothing of that epoch is chosen",
            );
        }
        let new = Camp::of(all);
        let fits = match (old.outgoing, new.outgoing) {
            (0, 0) => new.incoming == old.incoming,
            (0, outgoing) => outgoing == old.incoming,
            (_, 0) => new.incoming == old.incoming,
            _ => false,
        };
        if !fits {
            let what = format!("before it {old:?} decide");
            return wrong("voters change by a joint configuration (R19, B20)", &what);
        }
        let begun = self.written[host].get(&before).copied();
        if old.outgoing != 0 && begun != Some(epoch) {
            self.marks
                .insert("another leader completed a change of members");
        }
        Ok(())
    }

    fn on_said(&mut self, host: usize, said: &Said) {
        match said {
            Said::Accepted {
                first,
                values,
                cuts,
                configured,
            } => {
                let end = first.plus(values.len() as u64);
                let log = &mut self.written[host];
                let replaced = log.split_off(first);
                if !replaced.is_empty() {
                    let kept = replaced.range(end..).filter(|_| !cuts);
                    log.extend(kept.map(|(at, epoch)| (*at, *epoch)));
                }
                for (at, epoch, all) in configured {
                    log.insert(*at, *epoch);
                    let known = || Known {
                        camp: Camp::of(all),
                        all: all.clone(),
                    };
                    let camp = self
                        .proposed
                        .entry((*at, *epoch))
                        .or_insert_with(known)
                        .camp;
                    self.voters |= camp.incoming | camp.outgoing;
                    if let Some(latest) = &mut self.latest {
                        latest[host] = Some((*at, known()));
                    }
                }
                if replaced
                    .iter()
                    .any(|(at, epoch)| log.get(at) != Some(epoch))
                {
                    self.marks
                        .insert("a configuration that was not chosen went");
                }
            }
            Said::Base { upto, keeps } => {
                if !keeps {
                    self.written[host].clear();
                    if self.chosen.range(..=*upto).next().is_some() {
                        self.marks.insert("a configuration came with a snapshot");
                    }
                }
                self.base[host] = self.base[host].max(*upto);
            }
            Said::Promise { .. } | Said::Learned { .. } | Said::Chosen { .. } => {}
        }
    }

    /// Handles a restart of a host from a snapshot and records.
    pub(super) fn on_recovered<'a>(
        &mut self,
        host: usize,
        snapshot: Position,
        said: impl Iterator<Item = &'a Said>,
    ) {
        self.written[host].clear();
        self.base[host] = snapshot;
        let mut chosen = snapshot;
        for said in said {
            self.on_said(host, said);
            if let Said::Chosen { upto } = said {
                chosen = chosen.max(*upto);
            }
        }
        let last = self.written[host].last_key_value();
        if !self.chained && last.is_some_and(|(at, _)| *at > chosen) {
            self.marks.insert(STOP_SIGNS[0]);
        }
        if self.in_force(host).outgoing != 0 {
            self.marks
                .insert("a member started in a joint configuration");
        }
    }

    pub(super) fn on_snapshot(&mut self, host: usize, upto: Position) {
        self.base[host] = self.base[host].max(upto);
    }

    /// Handles a host that joins this generation with an empty log behind a snapshot.
    pub(super) fn on_entered(&mut self, host: usize, snapshot: Position) {
        self.on_recovered(host, snapshot, std::iter::empty());
        let last = self.chosen.range(..=snapshot).next_back();
        self.acting[host] = last.map_or(Position::ZERO, |(at, _)| *at);
    }

    /// Records a chosen configuration.
    pub(super) fn on_chosen(&mut self, at: Position, all: &Configuration) {
        if self.latest.is_some() && !all.is_joint() {
            // It may replace one that was lost.
            self.chosen.remove(&at);
        }
        self.chosen.entry(at).or_insert_with(|| Known {
            camp: Camp::of(all),
            all: all.clone(),
        });
    }

    /// Checks the configuration that a host uses. It must be at that position in the host's log, or be chosen if positions
    /// are decided one by one.
    pub(super) fn on_configured(
        &mut self,
        host: usize,
        at: Position,
        shown: &Configuration,
    ) -> Verdict {
        let written = self.written[host].get(&at);
        let written = written.and_then(|epoch| self.proposed.get(&(at, *epoch)));
        let written = written.filter(|_| self.chained);
        let chosen = self.chosen.get(&at);
        let known = written.or(chosen.filter(|_| !self.chained || at <= self.base[host]));
        let known = match &self.latest {
            Some(_) => self.proposed_at(at).find(|known| known.all == *shown),
            None => known,
        };
        let fits = match known {
            Some(known) => known.all == *shown,
            None => {
                at == Position::ZERO && Camp::of(shown).incoming == self.founding[host].incoming
            }
        };
        if fits {
            let known = known.filter(|_| self.latest.is_some()).cloned();
            if let Some(latest) = &mut self.latest {
                latest[host] = known.map(|known| (at, known));
            }
            self.acting[host] = at;
            return Ok(());
        }
        let what = format!(
            "member {} acts by {shown} of {at}, there is {known:?}",
            host + 1
        );
        Err(Violation::new(
            "equal configurations at equal positions",
            what,
        ))
    }

    fn proposed_at(&self, at: Position) -> impl Iterator<Item = &Known> {
        let all = (at, Epoch::default())..(at.next(), Epoch::default());
        self.proposed.range(all).map(|(_, known)| known)
    }

    /// Checks that a change which was reported as complete is chosen.
    pub(super) fn on_reconfigured(&self, host: usize, at: Position) -> Verdict {
        let known = self.chosen.get(&at);
        if known.is_some_and(|known| known.camp.outgoing == 0) {
            return Ok(());
        }
        let what = format!("member {} says so of {at}, there is {known:?}", host + 1);
        Err(Violation::new("a change that is done is chosen", what))
    }

    /// Returns `true` if the hosts in `with` form a quorum of every configuration that can be in force, now or after
    /// automatic promotions.
    ///
    /// If positions are decided one by one, a member that knows only an earlier configuration asks the voters of that one. A
    /// member that is down may know less after its start than it has shown.
    pub(super) fn can_decide(&self, with: u64, running: u64) -> bool {
        let is_quorum = |camp: Camp| camp.decides(with) && camp.coming & !with == 0;
        if self.latest.is_some() {
            // A promotion can bring back any configuration.
            let proposed = self.proposed.values().map(|known| known.camp);
            return proposed.chain([self.founders]).all(is_quorum);
        }
        let stays = |host: &usize| (with & running) >> host & 1 == 1;
        let staying = (0..self.acting.len()).filter(stays);
        let known = staying.map(|host| self.acting[host]).max();
        let last = self.chosen.last_key_value().map(|(at, _)| *at);
        let last = last.unwrap_or_default();
        let from = if self.chained {
            last
        } else {
            last.min(known.unwrap_or_default())
        };
        let founders = (from == Position::ZERO).then_some(self.founders);
        let chosen = self.chosen.range(from..).map(|(_, known)| known.camp);
        let written = self.written.iter().flatten();
        let later = written.filter(|(at, _)| **at > last);
        let later = later.filter_map(|(at, epoch)| self.proposed.get(&(*at, *epoch)));
        let later = later.map(|known| known.camp);
        later.chain(chosen).chain(founders).all(is_quorum)
    }
}
