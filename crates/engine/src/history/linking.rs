//! Decision whether two members exchange messages. Both sides reach the same one.

use quorate_core::Life;
use quorate_journal::Disk;

use super::ballots::Ballots;
use super::record::{KnownDisk, Record};
use super::{Admission, Credentials, Ending, Standing};

/// Largest number of ids whose disks a member records. Further ones are refused.
const PEERS_MAX: usize = 4096;

impl<D: Disk> Admission<D> {
    /// Returns `true` if the peer is accepted, and records its start and what it knows of others.
    pub(super) fn link(&mut self, theirs: &Credentials, answering: Option<Life>) -> bool {
        let (id, other) = (theirs.id(), &theirs.record);
        if self.own.record.standing != Standing::Admitted || other.is_blank() {
            return false;
        }
        if !self.own.shares_history(theirs) {
            self.on_other_history(theirs);
            return false;
        }
        if other.standing != Standing::Admitted {
            return false;
        }
        let record = &self.own.record;
        if let Some(known) = other.peers.get(&record.member) {
            if record.is_outdated_by(known) {
                self.own.record.floor = record.floor.max(known.highest);
                self.retire(id);
                return false;
            }
            if known.highest > self.own.life {
                self.restart_above(known.highest, id);
                return false;
            }
        }
        let known = record.peers.get(&id).copied();
        if known.is_some_and(|known| other.is_outdated_by(&known)) {
            let text =
                "its directory is a lost, retired or older one: it needs a repair (`repair()`)";
            self.report(id, text.to_owned());
            return false;
        }
        // Once a quorum has readmitted a later directory, the process that answers is the retired one.
        let is_later =
            other.admission > known.unwrap_or_default().admission && !theirs.view.is_excluded;
        if answering.is_some_and(|life| life != theirs.life) && !is_later {
            let text = "another process still answers under its id: stop one of them";
            self.report(id, text.to_owned());
            return false;
        }
        if known.is_some_and(|known| known.highest > theirs.life)
            || record.peers.len() + usize::from(known.is_none()) > PEERS_MAX
        {
            return false;
        }
        self.own.record.forget_starts();
        self.learn_from(other);
        true
    }

    /// Records the history of an admitted member, its start, and what it knows of third members.
    pub(super) fn learn_from(&mut self, other: &Record) {
        let record = &mut self.own.record;
        if record.history.is_none() && other.history.is_some() {
            record.history.clone_from(&other.history);
            (record.cluster, record.ballots) = (other.cluster, Ballots::default());
        }
        // A member without files cannot tell its peers' disks apart, nor they its own.
        if self.files.is_none() {
            return;
        }
        let known = record.peers.entry(other.member).or_default();
        if !other.is_outdated_by(known) || *known == KnownDisk::default() {
            *known = KnownDisk {
                disk: other.disk,
                admission: other.admission.max(known.admission),
                start: other.last_start(),
                highest: known.highest.max(other.last_start()),
            };
        }
        if record.peers.len() + other.peers.len() <= 2 * PEERS_MAX {
            record.merge_peers(other);
        }
    }

    fn on_other_history(&mut self, theirs: &Credentials) {
        let (id, ours) = (theirs.id(), &self.own.record);
        let (here, there) = (describe(ours), describe(&theirs.record));
        let is_new = !self.own.is_settled && ours.is_sole_voter && ours.peers.is_empty();
        let is_expected = theirs.view.configuration.contains(ours.member);
        if is_new && is_expected && ours.cluster == theirs.record.cluster {
            self.ending = Some(Ending::Misconfigured(format!(
                "this new member has founded a cluster alone, but member {id} expects it in \
                 {there}{}: if its directory holds nothing of value, remove it, and start with the \
                 same members (`voters` in the config of the log)",
                theirs
                    .cluster_founders()
                    .map_or_else(String::new, |all| format!(", founded by {all}")),
            )));
            return;
        }
        let text = format!(
            "it belongs to {there}, this member to {here}. One of the two has a directory or an \
             address of another cluster: correct that, or move the wrong directory away and start \
             its member on an empty one"
        );
        self.report(id, text);
    }
}

/// Names the history of a directory for an operator.
pub(super) fn describe(record: &Record) -> String {
    let cluster = record.cluster;
    record.history.as_ref().map_or_else(
        || format!("a history of cluster {cluster} that has no id yet"),
        |history| format!("history {} of cluster {cluster}", history.id),
    )
}
