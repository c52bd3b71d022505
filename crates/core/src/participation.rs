//! Participation of a member that may have lost data.

/// The part of its confirmed data that a member still holds after a start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retention {
    /// Everything. Its disk keeps what it synced.
    #[default]
    Complete,
    /// Possibly less, because the host lost power and not everything was synced.
    Partial,
    /// Nothing. If another member has met it before, everything that it confirmed then is lost.
    Nothing,
    /// Nothing, and it may have confirmed entries although the members that it reaches have never met it. Unless it
    /// founds its cluster or is its [first primary](Participation::Unproven), it has to be readmitted.
    NothingUnlessFounder,
    /// Possibly nothing, although its disk should have kept everything: it was damaged, lost or put back to an earlier state.
    ///
    /// Unlike after [`Self::Partial`], the member waits until it has taken back what it had confirmed, or a quorum of the others has
    /// readmitted it, however long that takes. Otherwise a cluster could lose acknowledged writes without a decision of its operator.
    Repaired,
}

/// The part that a member takes in elections and quorums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Participation {
    /// It votes, campaigns and counts.
    #[default]
    Full,
    /// Like [`Self::Full`], but it campaigns only after the others had time to, because they may have lost less.
    LastResort,
    /// It stores what it receives, and gives no votes or answers that would count.
    Excluded,
    /// Like [`Self::Excluded`], for a first primary that cannot know if it has served before. It may begin once so many others
    /// have answered that the rest is no quorum: one of them would have met its earlier process.
    Unproven,
}
