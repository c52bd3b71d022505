//! Depth-first search over all states.
//!
//! A state with more sent messages covers one with fewer: messages need not be delivered, so everything that can follow the
//! latter can follow the former. Likewise, a state with more crashes left covers one with fewer.

use std::collections::HashMap;
use std::rc::Rc;

use quorate_core::{NodeId, Position};
use quorate_replica::ReplicaMessage;

use super::cast::{Cast, Cause, Effect, holds};
use super::choice::{Choice, choose};
use super::fingerprint::print;
use super::sets::Sets;
use super::{Bound, Found, Model, Rule, Scenario, Seen, Vote};

/// State of the whole cluster, as numbers of stored items.
struct World {
    members: Rc<[u32]>,
    /// Set of all messages ever sent.
    sent: u32,
    /// Pending campaigns of the bound, as bits.
    bids: u32,
    proposals: u32,
    crashes: u32,
    /// `true` once a disk is lost or the change of members has begun. No bound has both.
    upset: bool,
    read: Read,
}

/// Progress of the one read of a bound.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Read {
    /// It has not begun. Some member has committed this log index.
    Ahead(Position),
    /// It has begun, and must see this log index.
    Open(Position),
    /// It is answered, or the bound has none.
    Over,
}

impl World {
    /// Hashes the members and the remaining events but crashes. Only such equal states can cover
    /// each other.
    fn place(&self) -> u128 {
        print(&(
            &self.members,
            self.bids,
            self.proposals,
            self.upset,
            self.read,
        ))
    }
}

/// A stored state.
struct Kept {
    origin: Option<Origin>,
    depth: u32,
    sent: u32,
    crashes: u32,
    /// Next state with the same hash, or the state itself at the end of the list.
    next: u32,
    /// `true` if a state found later covers this one.
    stale: bool,
}

/// Step that led to a state.
#[derive(Clone, Copy)]
struct Origin {
    from: u32,
    member: u8,
    cause: Cause,
}

struct Space<'a, M: Model> {
    scenario: &'a Scenario,
    bound: &'a Bound,
    cast: Cast<'a, M>,
    sets: Sets,
    kept: Vec<Kept>,
    /// Newest state for each hash.
    places: HashMap<u128, u32>,
    open: Vec<(u32, World)>,
    choices: HashMap<Vec<u32>, Result<Rc<Choice>, String>>,
    seen: Seen,
}

/// Explores all states within `bound` and calls `progress` from time to time.
///
/// # Errors
/// [`Found`] describes the first violation.
///
/// # Panics
/// If there are more than 31 bids.
pub fn explore<M: Model>(
    model: &M,
    bound: &Bound,
    progress: impl FnMut(&Seen),
) -> Result<Seen, Found> {
    search(model, &Scenario::plain(bound.clone()), progress).map(|(seen, _)| seen)
}

/// Explores all states of `scenario`. Also returns the number of those in which its rule acted.
pub(super) fn search<M: Model>(
    model: &M,
    scenario: &Scenario,
    mut progress: impl FnMut(&Seen),
) -> Result<(Seen, usize), Found> {
    let mut space = Space::new(model, scenario)?;
    let (mut looked_at, mut acted) = (0u64, 0);
    while let Some((number, world)) = space.open.pop() {
        if space.kept[number as usize].stale {
            continue;
        }
        let mut acts = false;
        for (member, cause) in space.causes(&world) {
            acts |= space.follow(number, &world, member, cause)?;
            if space.seen.cut {
                return Ok((space.seen(), acted));
            }
        }
        acted += usize::from(acts);
        looked_at += 1;
        if looked_at.is_multiple_of(1 << 20) {
            progress(&space.seen());
        }
    }
    Ok((space.seen(), acted))
}

impl<'a, M: Model> Space<'a, M> {
    fn new(model: &'a M, scenario: &'a Scenario) -> Result<Self, Found> {
        let bound = &scenario.bound;
        assert!(bound.bids.len() < 32, "bids are few");
        let mut cast = Cast::new(model, scenario);
        let way = Vec::new();
        let members = cast.begin().map_err(|what| Found { what, way })?;
        let read = if scenario.readers.is_empty() {
            Read::Over
        } else {
            Read::Ahead(cast.members[members[0] as usize].told)
        };
        let mut sets = Sets::default();
        let world = World {
            members: members.into(),
            sent: sets.keep(&[]),
            bids: (1 << bound.bids.len()) - 1,
            proposals: 0,
            crashes: 0,
            upset: false,
            read,
        };
        let mut space = Self {
            scenario,
            bound,
            cast,
            sets,
            kept: Vec::new(),
            places: HashMap::new(),
            open: Vec::new(),
            choices: HashMap::new(),
            seen: Seen::default(),
        };
        space.keep(world, None, 0);
        Ok(space)
    }

    /// Returns all events that can happen next.
    fn causes(&self, world: &World) -> Vec<(usize, Cause)> {
        let mut causes = Vec::new();
        if world.read == Read::Over && !self.scenario.readers.is_empty() {
            // The bound is about the read, and the read is answered.
            return causes;
        }
        for (index, member) in world.members.iter().enumerate() {
            let member = &self.cast.members[*member as usize];
            if self.scenario.prompt_disks && member.synced < member.written() {
                return vec![(index, Cause::Sync(member.written()))];
            }
            if !member.leads() && self.bid(world, index).is_some() {
                causes.push((index, Cause::Bid));
            }
            let (scenario, id) = (self.scenario, member.id.get());
            let writes = scenario
                .writer
                .map_or(member.leads(), |writer| writer == id);
            if writes && world.proposals < self.bound.proposals {
                causes.push((index, Cause::Propose(world.proposals + 1)));
            }
            if matches!(world.read, Read::Ahead(_)) && scenario.readers.contains(&id) {
                causes.push((index, Cause::Read));
            }
            if !world.upset && scenario.losers.contains(&id) {
                causes.push((index, Cause::LoseDisk));
            }
            if !world.upset && !scenario.change.is_empty() && member.leads() {
                causes.push((index, Cause::Change));
            }
            let unsynced = member.synced + 1..=member.written();
            causes.extend(unsynced.map(|upto| (index, Cause::Sync(upto))));
            if world.crashes < self.bound.crashes {
                let kept = member.synced..=member.written();
                causes.extend(kept.map(|kept| (index, Cause::Crash(kept))));
            }
        }
        for flight in self.sets.get(world.sent) {
            let to = self.cast.flights[*flight as usize].to;
            causes.push((to.get() as usize - 1, Cause::Deliver(*flight)));
        }
        causes
    }

    /// Returns the first pending campaign of a member, as a bit.
    fn bid(&self, world: &World, index: usize) -> Option<u32> {
        let id = NodeId(index as u64 + 1);
        let bids = (0..).map(|bit| 1u32 << bit).zip(&self.bound.bids);
        let mut own = bids.filter(|(bit, bidder)| world.bids & bit != 0 && **bidder == id);
        own.next().map(|(bit, _)| bit)
    }

    /// Makes one step and stores the new state, unless a known one covers it. Returns `true` if the
    /// rule of the bound acted in the step.
    fn follow(
        &mut self,
        number: u32,
        world: &World,
        index: usize,
        cause: Cause,
    ) -> Result<bool, Found> {
        let origin = Origin {
            from: number,
            member: u8::try_from(index).expect("members are few"),
            cause,
        };
        let made = self.checked_step(world, index, cause);
        let made = made.map_err(|what| Found {
            what,
            way: self.way(origin),
        })?;
        let Some((next, acted)) = made else {
            return Ok(false);
        };
        self.seen.steps += 1;
        if !self.is_covered(&next) {
            let depth = self.kept[number as usize].depth + 1;
            self.keep(next, Some(origin), depth);
        }
        Ok(acted)
    }

    /// Returns the state after a step, and whether the rule acted in it. `None` if nothing changes.
    fn checked_step(
        &mut self,
        world: &World,
        index: usize,
        cause: Cause,
    ) -> Result<Option<(World, bool)>, String> {
        let effect = self.cast.step(world.members[index], cause)?;
        if let (Read::Ahead(committed) | Read::Open(committed), Some(seen)) =
            (world.read, effect.read)
            && seen < committed
        {
            return Err(format!(
                "a read sees {seen}, but {committed} was committed before it began"
            ));
        }
        let next = self.after(world, index, cause, &effect);
        let idle = next.members == world.members && next.sent == world.sent;
        if idle && next.bids == world.bids {
            return Ok(None);
        }
        let choice = self.choice(&next.members)?;
        check(&choice, &effect, u64::from(next.proposals))?;
        self.check_leader(&effect, &choice)?;
        let acted = self.has_acted(world, cause, &effect, &choice);
        Ok(Some((next, acted)))
    }

    /// Checks that a leader has all that earlier epochs have chosen. This shows a wrong election
    /// without a further command, which the bound of a rule cannot afford.
    fn check_leader(&self, effect: &Effect, choice: &Choice) -> Result<(), String> {
        let member = &self.cast.members[effect.member as usize];
        // A leader of Multi-Paxos looks for nothing behind an open change of members.
        if self.scenario.rule.is_none_or(|rule| rule == Rule::Members) || !member.leads() {
            return Ok(());
        }
        let (id, epoch) = (member.id, member.status().epoch);
        let lacks = |vote: &&Vote| vote.epoch < epoch && !holds(&member.log, vote);
        match choice.quorums.iter().find(lacks) {
            Some(Vote { position, .. }) => Err(format!(
                "{id} leads without the value that is chosen at {position}"
            )),
            None => Ok(()),
        }
    }

    /// Returns `true` if this step from `world` is one that only the rule of the bound allows.
    fn has_acted(&self, world: &World, cause: Cause, effect: &Effect, choice: &Choice) -> bool {
        let Some(rule) = self.scenario.rule else {
            return false;
        };
        let member = &self.cast.members[effect.member as usize];
        let flight = |number: u32| &self.cast.flights[number as usize];
        let all = world.members.iter();
        let all = all.map(|other| &self.cast.members[*other as usize]);
        let epoch = member.status().epoch;
        let peers = all.filter(|other| other.id != member.id && other.status().epoch >= epoch);
        let mut commits = effect.handed_out.iter();
        match rule {
            // After a restart, a member commits again what it had known.
            Rule::EarlyCommit if world.crashes > 0 => false,
            Rule::EarlyCommit => commits.any(|(position, _)| {
                let leader = peers.clone().find(|peer| peer.leads());
                leader.is_some_and(|it| it.status().epoch == epoch && it.told < *position)
            }),
            Rule::FollowerReads => {
                let answers = |sent: &u32| {
                    let message = &flight(*sent).message;
                    matches!(message, ReplicaMessage::ReadFrom { answer: Ok(_), .. })
                };
                matches!(cause, Cause::Deliver(asked) if flight(asked).is_question())
                    && effect.sent.iter().any(answers)
            }
            Rule::Readmission => effect.readmitted.is_some(),
            Rule::Members => {
                commits.any(|(_, value)| value.voters().is_some() && !value.is_joint())
            }
            Rule::UnequalQuorums => {
                let promised = peers.count() + 1;
                commits.len() > 0 && choice.by_minority
                    || member.leads() && promised * 2 <= world.members.len()
            }
        }
    }

    fn after(&mut self, world: &World, index: usize, cause: Cause, effect: &Effect) -> World {
        let mut members = Rc::clone(&world.members);
        if members[index] != effect.member {
            Rc::make_mut(&mut members)[index] = effect.member;
        }
        let mut next = World {
            members,
            sent: self.sets.with(world.sent, &effect.sent),
            ..*world
        };
        match cause {
            Cause::Bid => next.bids &= !self.bid(world, index).expect("a bid was to come"),
            Cause::Propose(number) => next.proposals = number,
            Cause::Crash(_) => next.crashes += 1,
            Cause::LoseDisk | Cause::Change => next.upset = true,
            Cause::Sync(_) | Cause::Deliver(_) | Cause::Read => {}
        }
        let committed = self.cast.members[effect.member as usize].told;
        next.read = match world.read {
            _ if effect.read.is_some() => Read::Over,
            Read::Ahead(before) if cause == Cause::Read => Read::Open(before),
            Read::Ahead(before) => Read::Ahead(before.max(committed)),
            read => read,
        };
        next
    }

    /// Returns the known states with this hash.
    fn at(&self, place: u128) -> impl Iterator<Item = u32> {
        let first = self.places.get(&place).copied();
        std::iter::successors(first, |number| {
            let next = self.kept[*number as usize].next;
            (next != *number).then_some(next)
        })
    }

    /// Returns `true` if a known state covers this one.
    fn is_covered(&self, world: &World) -> bool {
        let mut known = self.at(world.place());
        known.any(|number| {
            let kept = &self.kept[number as usize];
            kept.crashes <= world.crashes && self.sets.includes(kept.sent, world.sent)
        })
    }

    /// Stores a state and marks those that it covers.
    fn keep(&mut self, world: World, origin: Option<Origin>, depth: u32) {
        if self.kept.len() >= self.bound.states {
            self.seen.cut = true;
            return;
        }
        let number = u32::try_from(self.kept.len()).expect("memory ends before that");
        let place = world.place();
        let known: Vec<u32> = self.at(place).collect();
        let mut next = number;
        for other in known.into_iter().rev() {
            let kept = &mut self.kept[other as usize];
            kept.stale |=
                world.crashes <= kept.crashes && self.sets.includes(world.sent, kept.sent);
            if !kept.stale {
                kept.next = if next == number { other } else { next };
                next = other;
            }
        }
        self.places.insert(place, number);
        self.kept.push(Kept {
            origin,
            depth,
            sent: world.sent,
            crashes: world.crashes,
            next,
            stale: false,
        });
        self.note(&world, depth);
        self.open.push((number, world));
    }

    fn note(&mut self, world: &World, depth: u32) {
        self.seen.depth = self.seen.depth.max(depth as usize);
        if let Ok(choice) = self.choice(&world.members) {
            self.seen.chosen += usize::from(!choice.chosen.is_empty());
            self.seen.carried += usize::from(choice.carried);
        }
        let told = |member: &u32| self.cast.members[*member as usize].told > Position::ZERO;
        self.seen.handed_out += usize::from(world.members.iter().any(told));
    }

    /// Returns the values that the disks of these members have chosen.
    fn choice(&mut self, members: &[u32]) -> Result<Rc<Choice>, String> {
        let votes = |member: &u32| self.cast.members[*member as usize].votes;
        let key: Vec<u32> = members.iter().map(votes).collect();
        if let Some(known) = self.choices.get(&key) {
            return known.clone();
        }
        let disk = |votes: &u32| &self.cast.votes[*votes as usize][..];
        let disks: Vec<_> = key.iter().map(disk).collect();
        let made = choose(self.scenario, &disks).map(Rc::new);
        self.choices.insert(key, made.clone());
        made
    }

    /// Returns the steps that lead to a violation.
    fn way(&self, last: Origin) -> Vec<String> {
        let origin = |origin: &Origin| self.kept[origin.from as usize].origin;
        let origins = std::iter::successors(Some(last), origin);
        let line = |origin: Origin| {
            let id = NodeId(u64::from(origin.member) + 1);
            self.cast.describe(id, origin.cause)
        };
        let mut way: Vec<String> = origins.map(line).collect();
        way.reverse();
        way
    }

    fn seen(&self) -> Seen {
        Seen {
            states: self.kept.len(),
            open: self.open.len(),
            members: self.cast.members.len(),
            messages: self.cast.flights.len(),
            ..self.seen
        }
    }
}

/// Checks that committed values are chosen and were proposed, and that a readmitted member has the
/// chosen values of its lost disk again.
fn check(choice: &Choice, effect: &Effect, proposals: u64) -> Result<(), String> {
    for Vote {
        position, value, ..
    } in effect.readmitted.iter().flatten()
    {
        if choice.chosen.get(position) == Some(value) {
            return Err(format!(
                "a member is readmitted without the chosen {value:?} at {position}"
            ));
        }
    }
    for (position, value) in &effect.handed_out {
        if choice.chosen.get(position) != Some(value) {
            return Err(format!(
                "{value:?} is committed at {position}, but not chosen"
            ));
        }
        if value.voters().is_none() && value.proposal > proposals {
            return Err(format!("{value:?} at {position} was never proposed"));
        }
    }
    Ok(())
}
