//! Rare states that campaigns have to reach.

/// Rare states that every campaign of at least a thousand seeds must reach, with any protocol.
pub const RARE: &[&str] = &[
    "a client was refused: no leader",
    "a client was refused: overloaded",
    "a client was told that the outcome is unknown",
    "a disk is full",
    "a disk that decayed was refused",
    "a feed read entries from disk",
    "a full disk has room again",
    "a local read was answered without a leader",
    "a log rested",
    "a member started from a snapshot",
    "a member started from a snapshot and the entries behind it",
    "a member stopped because its disk failed",
    "a message of a former epoch was repeated",
    "a message of a past life arrived",
    "a client with a session asked twice at once",
    "a reply of a session was given again",
    "a session had expired",
    "a session was opened",
    "a snapshot was fetched",
    "a snapshot was fetched with those that it continues",
    "a snapshot was installed",
    "a snapshot was sought, and found with a follower",
    "a state that differed was rebuilt",
    "a torn tail was cut",
    "a wiped disk was refused",
    "another list of founders was refused",
    "fetched entries were applied to the state",
    "only the missing entries were fetched",
    "power was lost in a call",
    "power was lost in a recovery",
    "the disk of another member was refused",
    "what was under way was lost with its connection",
];

/// Rare states of protocols that decide positions one by one, for [`Protocol::rare`](crate::Protocol::rare).
pub const ACCEPTED_AGAIN: &str = "a position was accepted again in a later epoch";
/// Rare state, see [`ACCEPTED_AGAIN`].
pub const ACCEPTED_BEHIND_A_HOLE: &str = "a position was accepted behind a hole";
/// Rare state, see [`ACCEPTED_AGAIN`].
pub const CHOSEN_BEHIND_A_HOLE: &str = "a position was chosen behind a hole";

/// Rare states of protocols whose configurations come into force when they are chosen, for
/// [`Protocol::rare`](crate::Protocol::rare).
pub const STOP_SIGNS: &[&str] = &[
    "a member started with a stop-sign that it did not know to be chosen",
    "a stop-sign lost its position to another value",
    "a stop-sign was chosen in a later epoch than that which proposed it",
];

/// Rare states of protocols with appointed leaders, for [`Protocol::rare`](crate::Protocol::rare).
pub const PROMOTIONS: &[&str] = &[
    "a member was promoted",
    "a promotion was refused: another has more",
    "a promotion was refused: leads already, or is about to",
    "a promotion was refused: the round is over",
    "a promotion was refused: too few answered",
];

/// Rare states of protocols with membership changes ([`Protocol::changes_members`](crate::Protocol::changes_members)).
pub const CHANGES: &[&str] = &[
    "a change of members was left undecided",
    "a change of members was refused: another is under way",
    "a change of members was refused: it cannot be",
    "a change of members was refused: no leader",
    "a leader removed itself",
    "a learner was promoted by its wish",
    "members were changed",
];

/// Rare states of protocols with chained logs, whose configurations come into force before they are chosen, for
/// [`Protocol::rare`](crate::Protocol::rare).
pub const JOINT: &[&str] = &[
    "a change of members was refused: the leader is too new",
    "a configuration came with a snapshot",
    "a configuration that was not chosen went",
    "a damaged member took back its log",
    "a member started in a joint configuration",
    "another leader completed a change of members",
];

/// Rare states of protocols with leadership transfers ([`Protocol::transfers`](crate::Protocol::transfers)).
pub const HANDOVERS: &[&str] = &[
    "a hand-over was given up",
    "a hand-over was refused",
    "leadership was handed over",
];

/// Rare states of protocols that readmit members with lost data ([`Protocol::readmits`](crate::Protocol::readmits)).
pub const RETURNS: &[&str] = &[
    "a disk of an earlier state was refused",
    "a member was readmitted that had lost data",
    "a repaired member was readmitted",
];

/// Rare states of the runs in which a member can have several directories.
pub(crate) const HISTORIES: &[&str] = &[
    "a former directory was put back",
    "a second cluster was founded",
    "a retired or damaged directory was readmitted",
    "an empty directory ran for a while, and was then refused",
];

/// Rare state of Multi-Paxos.
pub(crate) const UNEQUAL_READMISSION: &str = "a new disk was readmitted by unequal quorums";

/// Rare state of primary-backup.
pub(crate) const OLD_PRIMARY: &str = "a backup took over from a primary on an unnoticed older disk";
