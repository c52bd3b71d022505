//! Peers that run a release without history ids. They are known by their founders and disk ids.

use std::collections::BTreeMap;

use quorate_core::{Founders, Incarnation, NodeId, Retention};
use quorate_journal::{Disk, JournalError, PeerDiskCheck};

use super::ballots::Ballots;
use super::record::KnownDisk;
use super::sessions::TOO_OLD;
use super::{Admission, Ending, HEARD_MAX, Outcome, Standing};

/// Facts that members exchange in wire version 2.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OlderIntroduction {
    /// Voters that founded the cluster, ascending. Empty if unknown.
    pub founders: Vec<NodeId>,
    /// `true` if the member joined a running cluster. `founders` are then the voters of that time.
    pub joined: bool,
    /// `true` if the member has run for a while.
    pub settled: bool,
    /// Disk id that the member knows of the receiver.
    pub known: Option<Incarnation>,
    /// Disk ids that the member's present one replaces, followed by the present one.
    pub former: Vec<Incarnation>,
}

/// Statements of such peers about disk ids.
#[derive(Default)]
pub(super) struct Claims {
    /// Disk ids that each peer says its present one replaces, followed by that.
    theirs: BTreeMap<NodeId, Vec<Incarnation>>,
    /// Disk ids by which they know this member.
    ours: Vec<Incarnation>,
}

impl<D: Disk> Admission<D> {
    /// Returns the introduction for peer `id`.
    pub fn introduce_to_older(&self, id: NodeId) -> OlderIntroduction {
        let (record, founders) = (&self.own.record, self.own.founders.as_ref());
        let mut former = [&record.former[..], &self.older.ours].concat();
        if !former.is_empty() {
            former.push(record.disk);
        }
        OlderIntroduction {
            founders: founders.map_or_else(Vec::new, |all| all.voters.clone()),
            joined: founders.is_some_and(|all| all.learners.contains(&record.member)),
            settled: self.own.is_settled,
            known: record.peers.get(&id).map(|known| known.disk),
            former,
        }
    }

    /// Returns `true` if peer `id` has the same founders. Does not use the disk.
    pub fn hear_older(&mut self, id: NodeId, theirs: &OlderIntroduction) -> bool {
        let ours = self.introduce_to_older(id);
        let both_know = [&ours, theirs]
            .iter()
            .all(|one| !one.joined && !one.founders.is_empty());
        if both_know && ours.founders != theirs.founders {
            let [own, other] = [&ours, theirs].map(|one| Founders::new(&one.founders, &[]));
            let text = format!(
                "this member was started with {own}, but member {id} belongs to a cluster founded \
                 by {other}: if its directory holds nothing of value, remove it and start with the \
                 same founders (`voters` in the config of the log), or as one of the `learners`"
            );
            if !ours.settled && theirs.settled && self.own.record.peers.is_empty() {
                self.ending = Some(Ending::Misconfigured(text));
            } else {
                self.report(id, text);
            }
            return false;
        }
        // Two connections of a peer can be made at once, and one of them may say less.
        if !theirs.former.is_empty() && self.older.theirs.len() < HEARD_MAX {
            let said = self.older.theirs.entry(id).or_default();
            if said.last() != theirs.former.last() || said.len() < theirs.former.len() {
                said.clone_from(&theirs.former);
            }
        }
        // Later, a disk that the peer knows could belong to another process under this id.
        let replaces = self.own.view.is_excluded && self.retention() == Retention::Repaired;
        let known = theirs.known.filter(|known| {
            replaces && !self.own.record.had_disk(*known) && !self.older.ours.contains(known)
        });
        if self.older.ours.len() < HEARD_MAX {
            self.older.ours.extend(known);
        }
        true
    }

    /// Compares the disk id of peer `id` with the known one. Does not use the disk.
    ///
    /// Returns [`PeerDiskCheck::NoRoom`] until [`Self::meet_older`] has admitted this member, for an
    /// unknown peer of a history with an id, and once sessions on disk get random ids.
    pub fn recognise_older(&self, id: NodeId, disk: Incarnation) -> PeerDiskCheck {
        let said = self
            .older
            .theirs
            .get(&id)
            .filter(|said| said.last() == Some(&disk));
        let is_replaced = |known| said.is_some_and(|said| said.contains(known));
        match self.own.record.peers.get(&id) {
            Some(KnownDisk { disk: known, .. }) if *known != disk && !is_replaced(known) => {
                PeerDiskCheck::Other(*known)
            }
            known
                if self.is_closed_to_older()
                    && (known.is_none() || self.own.record.draws_sessions) =>
            {
                PeerDiskCheck::NoRoom
            }
            _ if self.ending.is_some() || self.own.record.standing != Standing::Admitted => {
                PeerDiskCheck::NoRoom
            }
            _ => PeerDiskCheck::Same,
        }
    }

    /// Returns `true` if only known disks are accepted: another one may be of another history.
    const fn is_closed_to_older(&self) -> bool {
        self.files.is_some() && self.own.record.history.is_some()
    }

    /// Accepts peer `id` if it has the known disk, or one that replaces it, and records that disk.
    ///
    /// Such a peer takes no part in a founding or in a quorum of answers, so an empty or repaired
    /// member takes its id at once.
    ///
    /// # Errors
    /// As [`Self::meet`].
    pub fn meet_older(&mut self, id: NodeId, disk: Incarnation) -> Result<Outcome, JournalError> {
        let is_other = matches!(self.recognise_older(id, disk), PeerDiskCheck::Other(_));
        if is_other || self.ending.is_some() {
            return Ok(Outcome::default());
        }
        if self.is_closed_to_older() && !self.own.record.peers.contains_key(&id) {
            let text = "it runs an older release, so nothing shows that its directory belongs to \
                        this history: update it";
            self.report(id, text.to_owned());
            return Ok(Outcome::default());
        }
        if self.is_closed_to_older() && self.own.record.draws_sessions {
            self.report(id, TOO_OLD.to_owned());
            return Ok(Outcome::default());
        }
        self.heard.remove(&id);
        let before = self.own.record.clone();
        let is_new_claim = !self.older.ours.is_empty();
        self.own.record.former.append(&mut self.older.ours);
        if before.standing != Standing::Admitted {
            (self.own.record.ballots, self.waiting) = (Ballots::default(), None);
            if self.own.view.is_excluded {
                self.begin_admission()?;
            }
            self.own.record.standing = Standing::Admitted;
        } else if let Some(files) = self.files.as_mut().filter(|_| is_new_claim) {
            files.replace_disks(&self.own.record)?;
        }
        if self.files.is_some() {
            self.own.record.set_disk(id, disk);
        }
        let wanted = self.own.record.clone();
        let mut outcome = self.commit(before)?;
        outcome.accepted = self.has_recorded(&wanted, id);
        Ok(outcome)
    }

    /// Handles the refusal of peer `by`, which knows this member with another disk.
    ///
    /// # Errors
    /// As [`Self::meet`].
    pub fn on_refused_by_older(&mut self, by: NodeId) -> Result<Outcome, JournalError> {
        if self.own.record.history.is_none() {
            return self.on_disproved(by);
        }
        // It cannot show that it belongs to this history.
        let text = "it runs an older release and knows another disk of this member: update it";
        self.report(by, text.to_owned());
        Ok(Outcome::default())
    }
}
