//! Primary-backup for the simulator, whose operator promotes the leaders.
//!
//! If a quorum acknowledges and no promotion is forced, the rules for chained logs apply. An epoch names its primary, so a
//! member that agrees to it votes for it. A quorum must agree, durably, before a promoted or restarted member leads. As in
//! Raft's elections, the log of the new primary must be at least as up to date as those of the quorum.

use std::collections::BTreeMap;

use crate::rare::OLD_PRIMARY;
use crate::{
    Claim, Cluster, Guarantee, JOINT, Member, PROMOTIONS, Protocol, Remembered, Rules, Run,
};
use quorate_core::{Epoch, Limit, NodeId, Rng, WriteAck};
use quorate_primary_backup::{
    Message, PrimaryBackup, PrimaryBackupConfig, Record, STARTS, Standing, appointment,
};

/// Primary-backup with the limits drawn for a run.
#[derive(Clone, Copy, Debug)]
pub struct PrimaryBackupProtocol {
    /// `true` for all four levels, and forced promotions.
    levels: bool,
}

/// Variant with acknowledgement by a quorum and without forced promotions.
pub const PRIMARY_BACKUP: PrimaryBackupProtocol = PrimaryBackupProtocol { levels: false };
/// Variant with all four levels, forced promotions, and promotions of a given round.
pub const PRIMARY_BACKUP_LEVELS: PrimaryBackupProtocol = PrimaryBackupProtocol { levels: true };

impl PrimaryBackupProtocol {
    fn level(self, cluster: &Cluster) -> WriteAck {
        let drawn = Rng::new(cluster.seed ^ 0x6c65_7665_6c00).below(5);
        let whole = cluster.left == cluster.members.len();
        match drawn {
            _ if !self.levels => WriteAck::Quorum,
            0 => WriteAck::None,
            // With this level, writes stop as soon as one member is down. If members change, the
            // operator lowers it then.
            1 if whole || cluster.changes => WriteAck::All,
            1 | 2 => WriteAck::One,
            _ => WriteAck::Quorum,
        }
    }
}

impl Protocol for PrimaryBackupProtocol {
    type Log = PrimaryBackup;
    /// Member that has fenced the others, for each round.
    type Notes = BTreeMap<u64, NodeId>;

    fn name(&self) -> &'static str {
        if self.levels {
            "primary-backup-levels"
        } else {
            "primary-backup"
        }
    }

    fn config(&self, member: &Member) -> PrimaryBackupConfig {
        let Cluster {
            members,
            learners,
            limits,
            ..
        } = &member.cluster;
        PrimaryBackupConfig {
            primary: members[member.cluster.first_primary()],
            heartbeat_interval: limits.heartbeat_interval,
            patience: limits.election_timeout,
            window: Limit {
                bytes: limits.window_bytes,
                messages: limits.window_messages,
            },
            gather: limits.gather,
            append_bytes_max: limits.message_bytes,
            uncommitted_bytes_max: limits.uncommitted_bytes,
            log_bytes_max: limits.log_bytes,
            reads_max: limits.reads,
            learners: learners.clone(),
            write_ack: self.level(&member.cluster),
            ..PrimaryBackupConfig::new(member.id, members)
        }
    }

    fn rules(&self, cluster: &Cluster) -> Rules {
        let majorities = Rules::majorities(cluster.members.len(), true);
        match self.level(cluster) {
            // A forced promotion needs no other member.
            WriteAck::All if !cluster.changes => Rules {
                electing: 1,
                choosing: cluster.members.len(),
                ..majorities
            },
            _ => majorities,
        }
    }

    fn guarantee(&self, cluster: &Cluster) -> Guarantee {
        match self.level(cluster) {
            WriteAck::None => Guarantee::LostByRestart,
            WriteAck::One => Guarantee::LostByPromotion,
            WriteAck::Quorum if self.levels => Guarantee::LostByForce,
            WriteAck::Quorum => Guarantee::Kept,
            WriteAck::All if cluster.changes => Guarantee::LostByForceInChange,
            WriteAck::All => Guarantee::KeptByForce,
        }
    }

    fn weaken(&self, config: &mut PrimaryBackupConfig) {
        config.write_ack = WriteAck::One;
    }

    fn appointment(&self, epoch: Epoch) -> u64 {
        appointment(epoch)
    }

    fn anomalies(&self, log: &PrimaryBackup) -> u64 {
        // A member that returns with less than it had confirmed is no correct member.
        if self.readmits() { 0 } else { log.anomalies() }
    }

    fn is_appointed(&self) -> bool {
        true
    }

    fn has_learners(&self) -> bool {
        true
    }

    fn changes_members(&self) -> bool {
        true
    }

    fn transfers(&self) -> bool {
        true
    }

    fn readmits(&self) -> bool {
        !self.levels
    }

    fn remembered(&self, record: &Record) -> Vec<Remembered> {
        match record {
            Record::Epoch(standing) => vec![promise(standing)],
            Record::Append { prev, runs } => vec![Remembered::Accepted {
                first: prev.position.next(),
                runs: runs
                    .iter()
                    .map(|run| Run {
                        accepted: run.epoch,
                        born: run.epoch,
                        batch: run.batch.clone(),
                    })
                    .collect(),
                cuts: true,
            }],
            Record::Compacted { standing, base, .. } => vec![
                promise(standing),
                Remembered::Base {
                    upto: base.position,
                    keeps: true,
                },
            ],
            Record::Installed { standing, base, .. } => vec![
                promise(standing),
                Remembered::Base {
                    upto: base.position,
                    keeps: false,
                },
            ],
        }
    }

    fn claims(&self, from: NodeId, to: NodeId, message: &Message) -> Vec<Claim> {
        let epoch = message.epoch();
        let claims = |more: &[Claim]| [&[Claim::Epoch(epoch)], more].concat();
        match message {
            // The epoch in this message is only requested, and no member has agreed to it.
            Message::Inquire { .. } => Vec::new(),
            Message::Fence { .. } => {
                claims(&[Claim::Vote { epoch, vote: from }, Claim::Seeks(epoch)])
            }
            Message::Position { asked, .. } if *asked == epoch => {
                claims(&[Claim::Vote { epoch, vote: to }])
            }
            Message::Handover { last, .. } if last.epoch == epoch => claims(&[Claim::Leads(epoch)]),
            // A restarted primary hands over without having led its epoch.
            Message::Handover { .. }
            | Message::Position { .. }
            | Message::Missing(_)
            | Message::NewEpoch { .. } => claims(&[]),
            Message::Accepted { holding, .. } | Message::HeartbeatReply { holding, .. } => {
                let upto = holding.matched;
                claims(&[Claim::Holds { upto }])
            }
            Message::Append(append) => {
                let upto = append.commit;
                claims(&[Claim::Leads(epoch), Claim::Chosen { upto }])
            }
            Message::Heartbeat { commit, .. } | Message::Commit { commit, .. } => {
                let upto = *commit;
                claims(&[Claim::Leads(epoch), Claim::Chosen { upto }])
            }
            Message::Snapshot { meta, .. } => {
                let upto = meta.position;
                claims(&[Claim::Leads(epoch), Claim::Covers { upto }])
            }
        }
    }

    fn mark_message(
        &self,
        fenced: &mut BTreeMap<u64, NodeId>,
        from: NodeId,
        _: NodeId,
        message: &Message,
    ) -> Option<&'static str> {
        match message {
            Message::Fence { epoch } => {
                let first = *fenced.entry(appointment(*epoch)).or_insert(from);
                (first != from).then_some(TWO)
            }
            Message::Handover { epoch, last } if last.epoch < *epoch => Some(BEHIND),
            Message::Missing(_) => Some(MISSING),
            Message::Snapshot { .. } => Some(OFFERED),
            Message::NewEpoch { .. } => Some(FENCED),
            _ => None,
        }
    }

    fn mark_record(
        &self,
        _: &mut BTreeMap<u64, NodeId>,
        _: NodeId,
        record: &Record,
    ) -> Option<&'static str> {
        let Record::Epoch(Standing { epoch, appointed }) = record else {
            return None;
        };
        (*appointed && epoch.round % STARTS > 0).then_some(AGAIN)
    }

    fn rare(&self) -> Vec<&'static str> {
        let own = [TWO, MISSING, OFFERED, FENCED, AGAIN, BEHIND];
        let levels = [
            "a member reported that committed entries are lost",
            "a member was promoted by force",
            "a member without a vote was promoted by force",
            "the operator lowered the level",
            "a configuration that was not chosen went",
            "a configuration came with a snapshot",
            "another leader completed a change of members",
        ];
        let more: &[_] = if self.levels { &levels } else { JOINT };
        let disks: &[_] = if self.levels { &[] } else { &[OLD_PRIMARY] };
        [&own, PROMOTIONS, more, disks].concat()
    }

    fn describe(&self, message: &Message) -> String {
        message.to_string()
    }
}

const TWO: &str = "primary-backup: two sought the same round";
const MISSING: &str = "primary-backup: a log did not fit";
const OFFERED: &str = "primary-backup: a snapshot was offered";
const FENCED: &str = "primary-backup: a fenced primary was told so";
const BEHIND: &str = "primary-backup: a restarted primary was behind a backup";
const AGAIN: &str = "primary-backup: a primary went on after a start";

/// Converts an epoch to a vote for its primary.
fn promise(standing: &Standing) -> Remembered {
    let epoch = standing.epoch;
    Remembered::Promise {
        epoch,
        vote: (epoch != Epoch::default()).then_some(epoch.node),
    }
}
