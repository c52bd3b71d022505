//! Troubles of one copy, and the one function that finds them in its record.

use std::time::Duration;

use quorate_core::{Halted, NodeId, Position};
use quorate_engine::{ArchiveStatus, CopyStatus, Unsaved};
use serde::{Deserialize, Serialize};

use crate::LogState;

/// Number of days before the expiry of a certificate from which on the health names it.
const CERTIFICATE_NOTICE_DAYS: u64 = 14;

/// Trouble of one copy. `view/words.rs` says what each means.
///
/// Reports carry them, so new variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(
    missing_docs,
    reason = "the table in `view/words.rs` has the words for each"
)]
pub enum Trouble {
    /// Stands for any variant of a later release.
    Unknown,
    Halted {
        index: Position,
        why: String,
    },
    Hangs,
    StateDiffers,
    StateDisputed {
        since: Position,
    },
    Undecodable,
    SnapshotFailed,
    DiskExhausted,
    DiskFull,
    MemoryFull,
    QuorumFull,
    MemberMemoryFull,
    FilesDamaged,
    CannotCatchUp,
    SlowsWrites {
        laggard: NodeId,
    },
    Waiting(String),
    Fetching {
        percent: u8,
        mebibytes: u64,
    },
    Returning,
    Silent,
    CrashLoop,
    Failed(String),
    Held(String),
    Stalled(String),
    Opening,
    Behind,
    GetsNoData,
    CutOff {
        leader: NodeId,
    },
    NoRoomToFetch,
    BuildUnconfirmed {
        former: String,
        present: String,
    },
    BuildChanged {
        former: String,
        present: String,
    },
    Slow {
        kind: String,
    },
    ArchiveBehind {
        seconds: u64,
        why: String,
    },
    ArchiveGap {
        after: Position,
        before: Position,
    },
    NoArchive,
    ArchiveGrows(String),
    ArchiveConflict(String),
    ArchiveDamaged(String),
    LogTimeAhead {
        minutes: u64,
    },
    StoreBehind {
        seconds: u64,
        why: String,
    },
    DiskHangs,
    Deaf,
    Overloaded,
    Outpaces {
        laggard: NodeId,
    },
    WakeupStuck,
    CertificateExpires {
        days: u64,
    },
    CertificateExpired,
    OtherResults {
        index: Position,
        program: String,
    },
    CopiesDiffer {
        since: Position,
    },
    OfProgram {
        what: String,
        next_step: String,
        is_note: bool,
    },
}

impl Trouble {
    /// Returns the troubles that the record of a copy shows, the most urgent first.
    pub fn all_of(state: &LogState) -> Vec<Self> {
        let copy = &state.copy;
        let halted = copy.halted.as_ref().filter(|halted| !halted.differs);
        // An idle log gets no further digests, so its leader does not wait for them.
        let undecided = copy.undecided_since.filter(|_| state.leads());
        let waits_for = copy
            .history
            .as_ref()
            .and_then(|history| history.waits_for.clone());
        let is_unsaved = |reason| copy.unsaved == Some(reason);
        let mut all = Vec::new();
        all.extend(halted.map(Self::halted));
        all.extend(state.hangs().then_some(Self::Hangs));
        all.extend(copy.differs_since.map(|_| Self::StateDiffers));
        all.extend(copy.other_results_at.map(|index| Self::OtherResults {
            index,
            program: copy.program.clone().unwrap_or_default(),
        }));
        let held = copy.undecided_since.filter(|_| copy.is_held_by_dispute);
        all.extend(held.map(|since| Self::CopiesDiffer { since }));
        all.extend(Self::of_builds(copy).filter(|_| copy.is_unconfirmed));
        all.extend(state.is_exhausted.then_some(Self::DiskExhausted));
        let is_undecodable = is_unsaved(Unsaved::Undecodable) || copy.is_unstorable;
        all.extend(is_undecodable.then_some(Self::Undecodable));
        all.extend((copy.is_disk_full && !state.is_exhausted).then_some(Self::DiskFull));
        let has_failed = is_unsaved(Unsaved::NoRoom) && !copy.is_disk_full;
        all.extend(has_failed.then_some(Self::SnapshotFailed));
        all.extend(copy.is_memory_full.then_some(Self::MemoryFull));
        all.extend((!copy.damaged_files.is_empty()).then_some(Self::FilesDamaged));
        all.extend(Self::of_builds(copy).filter(|_| !copy.is_unconfirmed));
        all.extend(waits_for.map(Self::Waiting));
        if let Some(fetch) = state.fetch {
            all.extend((fetch.attempt > 1).then_some(Self::CannotCatchUp));
            all.push(Self::fetching(fetch.stored, fetch.snapshot.bytes));
        }
        all.extend(state.is_returning.then_some(Self::Returning));
        let disputed = undecided.or(copy.disputed_since).filter(|_| held.is_none());
        all.extend(disputed.map(|since| Self::StateDisputed { since }));
        all.extend(copy.is_quorum_full.then_some(Self::QuorumFull));
        all.extend(copy.is_member_memory_full.then_some(Self::MemberMemoryFull));
        all.extend((copy.slows_writes_for).map(|laggard| Self::SlowsWrites { laggard }));
        all.extend(copy.outpaced.map(|laggard| Self::Outpaces { laggard }));
        all.extend(copy.is_host_overloaded.then_some(Self::Overloaded));
        all.extend(copy.slow_kind.clone().map(|kind| Self::Slow { kind }));
        all.extend(copy.has_stuck_wakeup.then_some(Self::WakeupStuck));
        all.extend(copy.certificate_valid_for.and_then(Self::of_certificate));
        if let Some(archive) = copy.archive.as_deref() {
            all.extend(Self::of_archive(archive).into_iter().flatten());
        }
        all.extend(copy.program_findings.iter().map(|finding| Self::OfProgram {
            what: finding.what.clone(),
            next_step: finding.next_step.clone(),
            is_note: finding.is_note,
        }));
        all
    }

    pub(crate) fn halted(halted: &Halted) -> Self {
        Self::Halted {
            index: halted.position,
            why: halted.to_string(),
        }
    }

    fn of_archive(archive: &ArchiveStatus) -> [Option<Self>; 7] {
        // Each other number lets all hosts compute their views again.
        let rounded = |number: u64| number - number % 10_u64.pow(number.max(1).ilog10());
        let seconds = rounded(archive.behind.as_secs());
        [
            archive.conflict.clone().map(Self::ArchiveConflict),
            archive
                .delay
                .clone()
                .map(|why| Self::ArchiveBehind { seconds, why }),
            archive
                .store_delay
                .clone()
                .map(|(behind, why)| Self::StoreBehind {
                    seconds: rounded(behind.as_secs()),
                    why,
                }),
            archive
                .gap
                .map(|(after, before)| Self::ArchiveGap { after, before }),
            archive.growth.clone().map(Self::ArchiveGrows),
            archive.damage.clone().map(Self::ArchiveDamaged),
            archive.time_ahead.map(|ahead| Self::LogTimeAhead {
                minutes: rounded(ahead.as_secs() / 60),
            }),
        ]
    }

    pub(crate) fn of_certificate(valid_for: Duration) -> Option<Self> {
        match valid_for.as_secs().div_ceil(24 * 3600) {
            0 => Some(Self::CertificateExpired),
            days @ ..=CERTIFICATE_NOTICE_DAYS => Some(Self::CertificateExpires { days }),
            _ => None,
        }
    }

    fn of_builds(copy: &CopyStatus) -> Option<Self> {
        let present = copy.build.clone()?;
        let former = copy
            .former_build
            .as_deref()
            .unwrap_or("another build")
            .to_owned();
        Some(if copy.is_unconfirmed {
            Self::BuildUnconfirmed { former, present }
        } else {
            Self::BuildChanged { former, present }
        })
    }

    pub(crate) fn fetching(stored: u64, size: u64) -> Self {
        let percent = u128::from(stored) * 100 / u128::from(size).max(1);
        Self::Fetching {
            percent: percent.min(100) as u8,
            mebibytes: size.div_ceil(1 << 20),
        }
    }

    /// Returns `true` if it is a usual step into a log, which the condition in a report shows.
    pub(crate) const fn is_step(&self) -> bool {
        matches!(
            self,
            Self::Waiting(_) | Self::Fetching { .. } | Self::Returning
        )
    }

    /// Returns `true` if it puts no data and no service at risk.
    pub(crate) const fn is_note(&self) -> bool {
        matches!(
            self,
            Self::Slow { .. }
                | Self::WakeupStuck
                | Self::OfProgram { is_note: true, .. }
                | Self::CertificateExpires { .. }
                // It is usual while the hosts get an archive one after the other.
                | Self::NoArchive
                | Self::ArchiveGap { .. }
                | Self::ArchiveGrows(_)
                | Self::ArchiveDamaged(_)
                | Self::LogTimeAhead { .. }
        )
    }

    /// Returns `true` if all copies on the host have it.
    pub(crate) const fn is_of_host(&self) -> bool {
        self.lacks_room()
            || matches!(
                self,
                Self::Silent
                    | Self::CrashLoop
                    | Self::CertificateExpires { .. }
                    | Self::CertificateExpired
                    | Self::StoreBehind { .. }
                    | Self::DiskHangs
                    | Self::Deaf
                    | Self::Overloaded
            )
    }

    pub(crate) const fn lacks_room(&self) -> bool {
        matches!(
            self,
            Self::DiskExhausted | Self::DiskFull | Self::MemoryFull
        )
    }

    /// Returns `true` if the commands or the state of a log can bring it about on all its copies.
    pub(crate) const fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::Halted { .. }
                | Self::Hangs
                | Self::Undecodable
                | Self::Failed(_)
                | Self::CopiesDiffer { .. }
        )
    }

    /// Compares two troubles without their messages, which may name a host or its files.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Halted { index, .. }, Self::Halted { index: other, .. }) => index == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

/// Troubles in a report. Each has its length, so that a host can skip one of a later release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Vec<u8>>", into = "Vec<Vec<u8>>")]
pub(crate) struct Troubles(pub(crate) Vec<Trouble>);

impl Troubles {
    /// Cuts their messages down to so many bytes.
    pub(crate) fn shorten(&mut self, bytes_max: usize) {
        for trouble in &mut self.0 {
            if let Trouble::Halted { why, .. } = trouble {
                let end = (0..=bytes_max).rfind(|end| why.is_char_boundary(*end));
                why.truncate(end.unwrap_or(0));
            }
        }
    }
}

impl From<Vec<Vec<u8>>> for Troubles {
    fn from(all: Vec<Vec<u8>>) -> Self {
        let decode = |bytes: &Vec<u8>| postcard::from_bytes(bytes).unwrap_or(Trouble::Unknown);
        Self(all.iter().map(decode).collect())
    }
}

impl From<Troubles> for Vec<Vec<u8>> {
    fn from(all: Troubles) -> Self {
        let encode = |trouble| postcard::to_vec(trouble).unwrap_or_default();
        all.0.iter().map(encode).collect()
    }
}
