//! Checks of the seals between the generations of a log. Within each generation, the other checks
//! apply with the rules of its protocol.

use std::ops::{Index, IndexMut};

use quorate_core::{Generation, Mark, Position, Protocol};

use super::choices::Choices;
use super::durable::DiskView;
use super::members::{Camp, Members};
use super::{Checkers, Shown, Verdict, Violation};
use crate::Rules;

/// All that the protocol of one generation has done.
pub(super) struct GenerationView {
    pub(super) rules: Rules,
    pub(super) members: Members,
    pub(super) disks: Vec<DiskView>,
    pub(super) choices: Choices,
    /// Position of the first seal that it has committed.
    pub(super) seal: Option<Position>,
    /// Members that have stored a snapshot of that seal, one bit each.
    sealed: u64,
}

impl GenerationView {
    /// Creates the view of hosts that have these `members`.
    pub(super) fn new(members: &[usize], founders: u64, rules: Rules, is_lossy: bool) -> Self {
        Self {
            rules,
            members: Members::new(members.len(), founders, rules, is_lossy),
            disks: members
                .iter()
                .map(|member| DiskView::new(*member, rules.chained))
                .collect(),
            choices: Choices::new(rules, Camp::founders(founders, rules.choosing)),
            seal: None,
            sealed: 0,
        }
    }

    /// Returns the last committed position that is not void.
    pub(super) fn committed(&self) -> Position {
        self.seal.unwrap_or(self.choices.committed())
    }

    pub(super) fn note_snapshot(&mut self, host: usize, upto: Position) {
        self.sealed |= u64::from(self.seal == Some(upto)) << self.disks[host].member;
    }
}

/// Views of all generations. The index of a host gives that of the protocol which it runs.
pub(super) struct Views {
    pub(super) all: Vec<GenerationView>,
    of_host: Vec<usize>,
}

impl Views {
    pub(super) fn new(first: GenerationView) -> Self {
        Self {
            of_host: vec![0; first.disks.len()],
            all: vec![first],
        }
    }

    pub(super) fn add_host(&mut self, member: usize) {
        self.of_host.push(0);
        for view in &mut self.all {
            view.disks.push(DiskView::new(member, view.rules.chained));
            view.members.add_host();
        }
    }

    pub(super) fn latest(&self) -> &GenerationView {
        self.all.last().expect("the first is always there")
    }
}

impl Index<usize> for Views {
    type Output = GenerationView;

    fn index(&self, host: usize) -> &GenerationView {
        &self.all[self.of_host[host]]
    }
}

impl IndexMut<usize> for Views {
    fn index_mut(&mut self, host: usize) -> &mut GenerationView {
        &mut self.all[self.of_host[host]]
    }
}

impl Checkers {
    /// Checks the catalog's decision on the next generation. Returns the rules of that.
    pub(crate) fn on_succeeded(&mut self, next: &Generation) -> Result<Rules, Violation> {
        let former = self.views.latest();
        let wrong = |invariant| {
            let what = format!(
                "{next:?} follows {:?}, stored by {:#b}",
                former.seal, former.sealed
            );
            Err(Violation::new(invariant, what))
        };
        let voters = Camp::of(&next.members);
        if next.number as usize != self.views.all.len() || former.seal != Some(next.seal.at) {
            return wrong("a generation has one successor, behind its first seal (V1)");
        } else if !voters.decides(former.sealed) {
            return wrong("a majority has stored a seal before it is decided (V2)");
        } else if Some(next.epoch) <= self.states.last_led() {
            return wrong("epochs rise from one generation to the next (V3)");
        }
        let rules = Rules::majorities(
            next.members.voters().len(),
            next.policy.protocol != Protocol::Paxos,
        );
        let members: Vec<_> = former.disks.iter().map(|disk| disk.member).collect();
        let founders = super::members::bits(&next.members.voters());
        let mut view = GenerationView::new(&members, founders, rules, false);
        view.members.on_chosen(next.seal.at.next(), &next.members);
        view.choices.begin_behind(next.seal.at.next());
        self.views.all.push(view);
        Ok(rules)
    }

    /// Checks that a host starts or goes on in a generation, with a snapshot up to `snapshot`.
    pub(crate) fn on_generation(
        &mut self,
        host: usize,
        number: u32,
        snapshot: Position,
    ) -> Verdict {
        let number = number as usize;
        let has_seal = |former: &GenerationView| former.seal.is_some_and(|seal| seal < snapshot);
        if number >= self.views.all.len() || !self.views.all[..number].iter().all(has_seal) {
            let what = format!(
                "member {} runs generation {number} with a snapshot of {snapshot}",
                host + 1
            );
            return Err(Violation::new(
                "only a disk that has the seal takes part behind it (V4)",
                what,
            ));
        }
        self.views.of_host[host] = number;
        Ok(())
    }

    /// Checks a running host that is about to write its `first` record of a generation.
    pub(crate) fn on_entered(&mut self, host: usize, number: u32, first: Mark) -> Verdict {
        let former = self.views[host].disks[host].clone();
        self.on_generation(host, number, former.snapshot())?;
        let view = &mut self.views[host];
        view.disks[host].continue_from(&former, first);
        view.members.on_entered(host, former.snapshot());
        self.states.on_entered(host);
        self.opinions.on_restart(host);
        Ok(())
    }

    /// Checks the state of a host whose log does nothing. That state may be of a later generation.
    pub(crate) fn on_retired(&mut self, host: usize, shown: &Shown) -> Verdict {
        self.states.on_digest(host, shown)
    }

    /// Checks that no read relies on the leader of a sealed generation. Stale answers would be rare,
    /// because they need a lease that outlasts the start of the next one.
    pub(crate) fn on_linearizable_read(&self, host: usize, applied: Position) -> Verdict {
        let ends_at = |at| self.views.all.iter().any(|view| view.seal == Some(at));
        // The leader of a chained log confirms a read only behind an entry of its own.
        let is_early =
            self.views[host].rules.chained && applied > Position::ZERO && ends_at(applied.prev());
        if ends_at(applied) || is_early {
            let what = format!("member {} reads at {applied}", host + 1);
            return Err(Violation::new(
                "behind a seal, only the next leader confirms a read (V7)",
                what,
            ));
        }
        Ok(())
    }

    /// Returns `true` if a position lies behind the seal of the generation that a host runs.
    pub(crate) fn is_void(&self, host: usize, at: Position) -> bool {
        self.views[host].seal.is_some_and(|seal| seal < at)
    }

    /// Returns `true` if a seal is committed that has no successor yet.
    pub(crate) fn is_sealed(&self) -> bool {
        self.views.latest().seal.is_some()
    }

    /// Returns the rules of the protocol that a host runs.
    pub(crate) fn rules_of(&self, host: usize) -> Rules {
        self.views[host].rules
    }
}
