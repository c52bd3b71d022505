//! The way of an empty or repaired directory into a running history.

use quorate_core::{Founders, Instant, KnownMembers, Life, NodeId, Position};
use quorate_journal::{Disk, JournalError};

use super::ballots::Ballots;
use super::credentials::Founds;
use super::linking::describe;
use super::record::KnownDisk;
use super::{Admission, Credentials, Ending, FRESH, Standing};

/// Relation of the list of a blank member to a running cluster.
enum List {
    Fits,
    /// It names the present members. The log has to begin with these founders instead.
    Replace(Founders),
    Wrong,
}

/// Returns the list with which the log of member `id` begins in a cluster with these founders.
pub(super) fn first_list(founders: &Founders, id: NodeId) -> Founders {
    if founders.members().contains(&id) {
        founders.clone()
    } else {
        Founders::new(&founders.voters, &[id])
    }
}

/// Leaves out the members that another of them knows to be outdated. An empty directory would take
/// the start of such an older copy for the latest one, and teach it to those who know better.
fn without_outdated<'a>(members: &[&'a Credentials]) -> Vec<&'a Credentials> {
    let is_outdated = |one: &Credentials| {
        let mut peers = members.iter().filter(|other| one.shares_history(other));
        peers.any(|other| one.record.is_accused_by(&other.record))
    };
    let all = members.iter().copied();
    all.filter(|one| !is_outdated(one)).collect()
}

impl<D: Disk> Admission<D> {
    /// Joins or founds a history. Returns what the member waits for, if it does.
    pub(super) fn seek_admission(&mut self, now: Instant) -> Result<Option<String>, JournalError> {
        let running: Vec<_> = self.running(now).cloned().collect();
        let mut members = Vec::new();
        let mut holder = None;
        for theirs in &running {
            if self.concerns(theirs) {
                holder = Some(theirs.id());
                if theirs.record.standing == Standing::Admitted {
                    members.push(theirs);
                }
            }
        }
        let members = without_outdated(&members);
        for theirs in &members {
            if self.ending.is_none() && self.own.record.is_blank() {
                self.join(theirs)?;
            }
        }
        if self.ending.is_some() || self.own.record.standing == Standing::Admitted {
            return Ok(None);
        }
        if let Some(first) = members.first() {
            self.met_cluster = Some(first.record.cluster);
            return self.claim(now, &members, &running);
        }
        if let Some(holder) = holder {
            return Ok(Some(format!(
                "member {holder} has data, so this one founds no cluster. It waits for a quorum of \
                 members with their data"
            )));
        }
        if self.own.record.standing == Standing::Waiting || self.own.founds == Founds::Never {
            return Ok(Some("it waits for the members of its cluster".to_owned()));
        }
        Ok(self.found(now))
    }

    /// Returns `true` if the peer has data of a history that this member may belong to.
    pub(super) fn concerns(&mut self, theirs: &Credentials) -> bool {
        let (id, ours, other) = (theirs.id(), &self.own.record, &theirs.record);
        let may_learn =
            self.start.settings.learns_cluster && theirs.offers_cluster && ours.restored.is_none();
        let has_number = ours.cluster == other.cluster || may_learn;
        if other.is_blank() {
            return has_number && ours.restored.is_none() && other.restored.is_some();
        }
        // A member that has no leader may be a leftover, or know the members of an earlier time.
        let is_running = theirs.view.leader.is_some() && theirs.is_settled;
        let there = describe(other);
        let (text, ends) = if !ours.is_blank() {
            if self.own.shares_history(theirs) {
                return true;
            }
            let here = describe(ours);
            let text = format!(
                "member {id} belongs to {there}, this member to {here}: correct the address, or \
                 move the wrong directory away"
            );
            (text, false)
        } else if ours.restored.is_some() && (ours.restored != other.restored || !has_number) {
            let text = format!(
                "this directory was restored, but member {id} runs in {there}, which began from \
                 another state: stop the members of that cluster, or remove this directory to join it"
            );
            (text, is_running)
        } else if !has_number {
            let own = ours.cluster;
            let text =
                format!("member {id} belongs to {there}, but `NodeConfig::cluster` is {own} here");
            (text, false)
        } else if let (List::Wrong, Some(own)) = (self.judge_list(theirs), &self.own.founders) {
            let founders = theirs.cluster_founders();
            let text = format!(
                "this new member was started with {own}, but member {id} belongs to a cluster \
                 founded by {}: if its directory holds nothing of value, remove it and start with \
                 the founders or the present members (`voters` in the config of the log), or \
                 as one of the `learners`",
                founders.map_or_else(|| "others".to_owned(), ToString::to_string)
            );
            (text, is_running)
        } else {
            return true;
        };
        if ends {
            self.ending = Some(Ending::Misconfigured(text));
        } else {
            self.report(id, text);
        }
        false
    }

    fn judge_list(&self, theirs: &Credentials) -> List {
        let (id, view) = (self.own.id(), &theirs.view);
        let Some(own) = &self.own.founders else {
            return List::Fits;
        };
        let is_joining = own.learners.contains(&id);
        let is_configured = view.configured > Position::ZERO;
        let Some(founders) = theirs.cluster_founders() else {
            // All founders are gone, so the log names the members, whichever list it begins with.
            let is_member = is_configured && view.configuration.contains(id);
            return if is_joining || is_member {
                List::Fits
            } else {
                List::Wrong
            };
        };
        let is_founder = founders.voters.contains(&id);
        let present = KnownMembers {
            id,
            recorded: None,
            in_force: is_configured.then_some(&view.configuration),
            met: &[],
        };
        if (is_joining && !is_founder) || own.voters == founders.voters {
            List::Fits
        } else if !is_joining && !self.start.settings.has_seeds && !present.is_in_force(own) {
            List::Wrong
        } else {
            List::Replace(first_list(founders, id))
        }
    }

    /// Lets a blank directory join the history of an admitted member, if that takes no quorum.
    fn join(&mut self, theirs: &Credentials) -> Result<(), JournalError> {
        let (by, ours) = (theirs.id(), &self.own.record);
        let known = theirs.record.peers.get(&ours.member).copied();
        let may_be_new = ours.standing == Standing::Empty && self.own.founds != Founds::Never;
        let is_trusting = may_be_new && !self.start.settings.repairs;
        let has_other_list = match (self.judge_list(theirs), &mut self.files) {
            (List::Replace(founders), Some(files)) => {
                // Excluded first: the next start must not count quorums with an empty log.
                files.exclude(ours)?;
                if !files.founders.record(&founders, false)? {
                    return Err(JournalError::NoRoom { bytes: 4096 });
                }
                true
            }
            _ => false,
        };
        let is_named = may_be_new && known == Some(KnownDisk::of_id(ours.disk));
        if is_trusting && known.is_some() && !is_named {
            self.adopt(theirs);
            self.retire(by);
        } else if has_other_list {
            tracing::info!("the list names the present members: starting again with the founders");
            self.ending = Some(Ending::Restart { by });
        } else if is_named || is_trusting {
            self.adopt(theirs);
            self.own.record.restored = theirs.record.restored;
            self.own.record.standing = Standing::Admitted;
            self.has_founded = self.files.is_some() || self.follow_founding(theirs);
        }
        Ok(())
    }

    /// Returns `true` if this process, which keeps no files, is a founder of the history of `theirs`.
    /// Any other may have had an earlier start in it, which that member need not have met.
    fn follow_founding(&mut self, theirs: &Credentials) -> bool {
        let record = &mut self.own.record;
        record.ballots.clone_from(&theirs.record.ballots);
        let accepted = record.ballots.accepted.as_ref();
        accepted.is_some_and(|(_, it)| it.disks.get(&record.member) == Some(&record.disk))
    }

    /// Takes the history of a member, and the start numbers that it knows of this id.
    fn adopt(&mut self, theirs: &Credentials) {
        let record = &mut self.own.record;
        if record.is_blank() {
            (record.cluster, record.ballots) = (theirs.record.cluster, Ballots::default());
        }
        let known = theirs.record.peers.get(&record.member);
        record.floor = record
            .floor
            .max(known.map_or(Life::ZERO, |one| one.highest));
        self.learn_from(&theirs.record);
    }

    /// Asks for the id once a quorum answers, none of which hears another process under it.
    ///
    /// From then on, the peers refuse the former directory. Waiting for a quorum keeps that one
    /// usable as long as this one could not be readmitted anyway.
    fn claim(
        &mut self,
        now: Instant,
        members: &[&Credentials],
        running: &[Credentials],
    ) -> Result<Option<String>, JournalError> {
        let mut waits_for = None;
        for one in members {
            let same = members.iter().copied();
            let same: Vec<_> = same.filter(|other| one.shares_history(other)).collect();
            match self.lacks(now, &same, running) {
                Some(text) => waits_for = Some(text),
                None => return self.take_id(&same).map(|()| None),
            }
        }
        Ok(waits_for)
    }

    /// Returns what keeps these members of one history from readmitting this one.
    fn lacks(
        &self,
        now: Instant,
        members: &[&Credentials],
        running: &[Credentials],
    ) -> Option<String> {
        let id = self.own.id();
        if let Some(witness) = members.iter().find(|one| one.answering.is_some()) {
            return Some(format!(
                "member {} still hears another process under this id: stop one of them",
                witness.id()
            ));
        }
        let newest = members
            .iter()
            .max_by_key(|one| (one.view.configured, one.view.configuration.votes(one.id())));
        let configuration = &newest?.view.configuration;
        let counts = |voter| {
            members
                .iter()
                .any(|one| one.id() == voter && !one.view.is_excluded)
        };
        let has_quorum = configuration
            .quorum()
            .is_ok_and(|quorum| quorum.reached(counts));
        let others = configuration
            .voters()
            .into_iter()
            .filter(|voter| *voter != id);
        let others: Vec<NodeId> = others.collect();
        // A primary also commits an entry that all members have, excluded or not.
        let has_primary = !self.start.elects
            && members.iter().any(|one| one.view.leader == Some(one.id()))
            && others
                .iter()
                .all(|voter| running.iter().any(|one| one.id() == *voter));
        if has_quorum || has_primary {
            // Nobody dials a member that was not added yet, but it retires no disk.
            let is_known = members.iter().any(|one| one.record.peers.contains_key(&id));
            let reaches = |voter| {
                self.dialled
                    .get(&voter)
                    .is_some_and(|at| now.since(*at) < FRESH)
            };
            let leader = members
                .iter()
                .find_map(|one| one.view.leader)
                .filter(|_| has_primary);
            let quorum = configuration.quorum();
            let is_reached =
                quorum.is_ok_and(|quorum| quorum.reached(reaches)) || leader.is_some_and(reaches);
            let text = "it waits until the others reach it: check its address in their \
                        `NodeConfig::peers`, and in the configuration of the cluster";
            return (is_known && !is_reached).then(|| text.to_owned());
        }
        let missing: Vec<_> = others.into_iter().filter(|voter| !counts(*voter)).collect();
        let advice = "If their data is lost, save the rest with `read_stopped_member`";
        Some(if missing.is_empty() {
            format!("the other voters are no quorum that could readmit it. {advice}")
        } else {
            let missing = Founders::new(&missing, &[]);
            format!("it waits for a quorum to readmit it, which lacks {missing}. {advice}")
        })
    }

    fn take_id(&mut self, members: &[&Credentials]) -> Result<(), JournalError> {
        let (by, was_empty) = (members[0].id(), self.own.record.standing == Standing::Empty);
        for theirs in members {
            self.adopt(theirs);
        }
        if (was_empty && self.start.is_used) || !self.own.view.is_excluded {
            // It has written entries on its own, or an operator has forced it to lead.
            self.retire(by);
            return Ok(());
        }
        let record = &mut self.own.record;
        record.restored = members[0].record.restored;
        for known in members
            .iter()
            .filter_map(|one| one.record.peers.get(&record.member))
        {
            if !record.had_disk(known.disk) {
                record.former.push(known.disk);
            }
        }
        let floor = record.floor;
        if floor >= self.own.life {
            // Excluded first: without `history`, its peers would pass for those of an older release.
            if let Some(files) = &mut self.files {
                files.exclude(record)?;
            }
            record.standing = Standing::Waiting;
            self.restart_above(floor, by);
            return Ok(());
        }
        self.begin_admission()
    }

    /// Makes this start the latest admission of its id. The replica stays excluded until the log
    /// has readmitted it.
    fn begin_admission(&mut self) -> Result<(), JournalError> {
        let record = &mut self.own.record;
        if let Some(files) = &mut self.files {
            files.exclude(record)?;
        }
        (record.standing, record.admission) = (Standing::Admitted, self.own.life);
        Ok(())
    }
}
