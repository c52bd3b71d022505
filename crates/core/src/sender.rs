//! Facts about the sender of a message, sent with it.
//!
//! Messages never change their format, so everything new that members tell each other is added here. On the wire, each fact is
//! one of the [`fields`] behind the message.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{Epoch, Life, NodeId, Position, StateDigest, Timestamp, fields};

/// Facts about a member at the moment it sends a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct SenderInfo {
    /// Wall clock.
    pub wall: Option<Timestamp>,
    /// Log time, if it leads.
    pub log_time: Option<Timestamp>,
    /// Time for which it withholds its vote from others after it has heard a leader, in microseconds.
    pub vote_hold: Option<Duration>,
    /// `true` if it lost data that it had confirmed and does not hold all of it again. Its promises do not count.
    pub returning: bool,
    /// Monotonic clock, in microseconds.
    pub sent: Option<Duration>,
    /// `sent` of the receiver's last message, plus the time since that arrived. The receiver subtracts it from its clock and
    /// gets the round trip.
    pub echo: Option<Duration>,
    /// Start number.
    pub life: Option<Life>,
    /// `true` if it has met the receiver with another disk since it started. Differs for each receiver.
    pub met_former: bool,
    /// The latest version of the command format that its state machine can apply, if that is later than 1.
    pub commands: Option<u16>,
    /// Last position up to which its disk holds everything. After a start it may leave out a snapshot that was fetched since.
    pub durable: Option<Position>,
    /// Digest of its state.
    pub state: Option<StateDigest>,
    /// Digest on which a majority agrees, if it leads.
    pub agreed: Option<StateDigest>,
    /// Log index at which the members' states differ without a majority, if it leads. A member that
    /// compares replies also tells its leader.
    pub disputed: Option<Position>,
    /// `true` if the disk of the receiver has lost entries that it had confirmed to the sender.
    pub disproves: bool,
    /// `true` if it asks for a snapshot, and can load one that comes with those that it continues.
    pub reads_joined: bool,
    /// `true` if its state is a copy of another member's, on which no majority has agreed.
    pub copied: bool,
    /// Last log index at which its state was that of a majority.
    pub confirmed: Option<Position>,
    /// `true` if a majority has overruled its state, and has not agreed with it since.
    pub overruled: bool,
    /// `true` if its disk is full.
    pub disk_full: bool,
    /// `true` if it leads, and the members whose disks are not full are no quorum.
    pub quorum_full: bool,
    /// Bytes of commands that add data which still fit once its disk is full, unless it leads.
    /// On a full disk, a log of a cluster tells the room for any command.
    pub disk_reserve: Option<u64>,
    /// Epoch in which it leads, and a result of [`stored_with`](crate::ReplicatedLog::stored_with)
    /// for the receiver. Entries of that epoch's log up to there are committed once the receiver
    /// has them on disk.
    pub stored: Option<(Epoch, Position)>,
    /// `true` if it understands `stored`, and read indexes that are not committed yet. Sent with
    /// heartbeats.
    pub commits_early: bool,
    /// Its epoch, if its votes count. Sent with questions about the read index.
    pub follows: Option<Epoch>,
    /// `true` if its log is quiet, and its next heartbeat may be 700 ms late. Sent with heartbeats.
    pub rests: bool,
    /// Bytes that its memory still has for data, if it has a limit and does not catch up. It is full at 0.
    pub memory_room: Option<u64>,
    /// `true` if it leads, and the memory of a member is full.
    pub voter_memory_full: bool,
    /// Bytes that it has received since a fetch was last complete, and the length of its present
    /// fetch, while it fetches or loads a snapshot.
    pub fetched: Option<(u64, u64)>,
    /// Number of the generation whose protocol it runs.
    #[doc(hidden)]
    pub generation: u32,
    /// Its relation to the receiver, if its host vouches for it.
    #[doc(hidden)]
    pub relation: Option<Relation>,
    /// `true` if it follows, has neither readers nor open commands, and lets its leader delay the news of a commit.
    #[doc(hidden)]
    pub can_wait: bool,
    /// `true` if its machine is typed, and it reads values that carry a hash.
    #[doc(hidden)]
    pub reads_hashes: bool,
    /// `true` if it stores such values, because all members have said that they read them.
    #[doc(hidden)]
    pub stores_hashes: bool,
    /// Digest of its replies.
    #[doc(hidden)]
    pub replies: Option<StateDigest>,
    /// Digest of the replies on which a majority agrees, if it leads.
    #[doc(hidden)]
    pub agreed_replies: Option<StateDigest>,
    /// Digest of the replies from before a start, which its replay has not reproduced.
    #[doc(hidden)]
    pub noted_replies: Option<StateDigest>,
    /// `true` if it takes loose digests of its state, because exact ones would differ in any case.
    #[doc(hidden)]
    pub compares_loosely: bool,
    /// Fingerprint of its program, if its machine is typed.
    #[doc(hidden)]
    pub program: Option<u64>,
}

/// Relation of a member to the receiver of its message. It lasts while the member's host is heard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The member leads.
    Leads = 1,
    /// It follows the receiver, and knows that the receiver's host vouches.
    Follows = 2,
    /// It does neither, or it ends.
    Neither = 3,
}

impl Relation {
    fn of(number: u64) -> Option<Self> {
        let mut all = [Self::Leads, Self::Follows, Self::Neither].into_iter();
        all.find(|relation| *relation as u64 == number)
    }
}

const WALL: u8 = 1;
const LOG_TIME: u8 = 2;
const VOTE_HOLD: u8 = 3;
const RETURNING: u8 = 4;
const SENT: u8 = 5;
const ECHO: u8 = 6;
const LIFE: u8 = 7;
const MET_FORMER: u8 = 8;
const COMMANDS: u8 = 9;
const DURABLE: u8 = 11;
const STATE: [u8; 3] = [12, 13, 14];
const AGREED: [u8; 3] = [15, 16, 17];
const DISPUTED: u8 = 18;
const DISPROVES: u8 = 19;
const READS_JOINED: u8 = 20;
const COPIED: u8 = 21;
const CONFIRMED: u8 = 22;
const OVERRULED: u8 = 23;
const DISK_FULL: u8 = 24;
const QUORUM_FULL: u8 = 25;
const DISK_RESERVE: u8 = 26;
const STORED: u8 = 27;
const STORED_IN: [u8; 2] = [28, 29];
const FOLLOWS: [u8; 2] = [30, 31];
const COMMITS_EARLY: u8 = 32;
const RESTS: u8 = 33;
const MEMORY_ROOM: u8 = 34;
const VOTER_MEMORY_FULL: u8 = 35;
const FETCHED: [u8; 2] = [36, 37];
const GENERATION: u8 = 38;
const RELATION: u8 = 39;
const CAN_WAIT: u8 = 40;
const READS_HASHES: u8 = 41;
const STORES_HASHES: u8 = 42;
const COMPARES_LOOSELY: u8 = 43;
const PROGRAM: u8 = 44;
const REPLIES: [u8; 3] = [45, 46, 47];
const AGREED_REPLIES: [u8; 3] = [48, 49, 50];
const NOTED_REPLIES: [u8; 3] = [51, 52, 53];

impl SenderInfo {
    /// Appends the facts to `bytes`; nothing if there are none.
    pub(crate) fn append_to(&self, bytes: &mut Vec<u8>) {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let mut put = |tag, number: Option<u64>| {
            if let Some(number) = number {
                fields::push(bytes, tag, number);
            }
        };
        put(WALL, self.wall.map(Timestamp::as_millis));
        put(LOG_TIME, self.log_time.map(Timestamp::as_millis));
        put(VOTE_HOLD, self.vote_hold.map(micros));
        put(RETURNING, self.returning.then_some(1));
        put(SENT, self.sent.map(micros));
        put(ECHO, self.echo.map(micros));
        put(LIFE, self.life.map(Life::get));
        put(MET_FORMER, self.met_former.then_some(1));
        put(COMMANDS, self.commands.map(u64::from));
        put(DURABLE, self.durable.map(Position::get));
        put(DISPUTED, self.disputed.map(Position::get));
        put(DISPROVES, self.disproves.then_some(1));
        put(READS_JOINED, self.reads_joined.then_some(1));
        put(COPIED, self.copied.then_some(1));
        put(CONFIRMED, self.confirmed.map(Position::get));
        put(OVERRULED, self.overruled.then_some(1));
        put(DISK_FULL, self.disk_full.then_some(1));
        put(QUORUM_FULL, self.quorum_full.then_some(1));
        put(DISK_RESERVE, self.disk_reserve);
        put(STORED, self.stored.map(|(_, upto)| upto.get()));
        put(STORED_IN[0], self.stored.map(|(epoch, _)| epoch.round));
        put(STORED_IN[1], self.stored.map(|(epoch, _)| epoch.node.get()));
        put(FOLLOWS[0], self.follows.map(|epoch| epoch.round));
        put(FOLLOWS[1], self.follows.map(|epoch| epoch.node.get()));
        put(COMMITS_EARLY, self.commits_early.then_some(1));
        put(RESTS, self.rests.then_some(1));
        put(MEMORY_ROOM, self.memory_room);
        put(VOTER_MEMORY_FULL, self.voter_memory_full.then_some(1));
        put(FETCHED[0], self.fetched.map(|(received, _)| received));
        put(FETCHED[1], self.fetched.map(|(_, length)| length));
        put(
            GENERATION,
            (self.generation > 0).then_some(self.generation.into()),
        );
        put(RELATION, self.relation.map(|relation| relation as u64));
        put(CAN_WAIT, self.can_wait.then_some(1));
        put(READS_HASHES, self.reads_hashes.then_some(1));
        put(STORES_HASHES, self.stores_hashes.then_some(1));
        put(COMPARES_LOOSELY, self.compares_loosely.then_some(1));
        put(PROGRAM, self.program);
        for (tags, digest) in [
            (STATE, self.state),
            (AGREED, self.agreed),
            (REPLIES, self.replies),
            (AGREED_REPLIES, self.agreed_replies),
            (NOTED_REPLIES, self.noted_replies),
        ] {
            if let Some(StateDigest {
                at,
                version,
                digest,
            }) = digest
            {
                fields::push(bytes, tags[0], at.get());
                fields::push(bytes, tags[1], version);
                fields::push(bytes, tags[2], digest);
            }
        }
    }

    /// Adds the facts up to the end of `bytes`. Returns `None` if they are cut off, a known fact is no 64-bit number, or an unknown
    /// one must be understood.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Option<()> {
        // Messages with entries have none.
        if bytes.is_empty() {
            return Some(());
        }
        let mut parts = Parts::default();
        fields::read(bytes, |tag, value| {
            if tag > NOTED_REPLIES[2] {
                return Some(false);
            }
            self.set(tag, fields::number(value)?, &mut parts)?;
            Some(true)
        })?;
        let digest = |[at, version, digest]: [Option<u64>; 3]| {
            Some(StateDigest {
                at: Position(at?),
                version: version?,
                digest: digest?,
            })
        };
        let epoch = |[round, node]: [Option<u64>; 2]| {
            Some(Epoch {
                round: round?,
                node: NodeId(node?),
            })
        };
        self.state = digest(parts.state);
        self.agreed = digest(parts.agreed);
        self.replies = digest(parts.replies);
        self.agreed_replies = digest(parts.agreed_replies);
        self.noted_replies = digest(parts.noted_replies);
        self.stored = epoch(parts.stored_in).zip(parts.stored.map(Position));
        self.follows = epoch(parts.follows);
        self.fetched = parts.fetched[0].zip(parts.fetched[1]);
        Some(())
    }

    /// Sets the fact with this tag, or a part of one. Returns `None` if the number is too large.
    fn set(&mut self, tag: u8, number: u64, parts: &mut Parts) -> Option<()> {
        let holds = number != 0;
        let among = |tags: &[u8]| (tags[0]..=tags[tags.len() - 1]).contains(&tag);
        let part = |tags: &[u8]| usize::from(tag - tags[0]);
        match tag {
            WALL => self.wall = Some(Timestamp(number)),
            LOG_TIME => self.log_time = Some(Timestamp(number)),
            VOTE_HOLD => self.vote_hold = Some(Duration::from_micros(number)),
            RETURNING => self.returning = holds,
            SENT => self.sent = Some(Duration::from_micros(number)),
            ECHO => self.echo = Some(Duration::from_micros(number)),
            LIFE => self.life = Some(Life(number)),
            MET_FORMER => self.met_former = holds,
            // A version beyond the range is later than any that this program knows.
            COMMANDS => self.commands = Some(u16::try_from(number).unwrap_or(u16::MAX)),
            DURABLE => self.durable = Some(Position(number)),
            DISPUTED => self.disputed = Some(Position(number)),
            DISPROVES => self.disproves = holds,
            READS_JOINED => self.reads_joined = holds,
            COPIED => self.copied = holds,
            CONFIRMED => self.confirmed = Some(Position(number)),
            OVERRULED => self.overruled = holds,
            DISK_FULL => self.disk_full = holds,
            QUORUM_FULL => self.quorum_full = holds,
            DISK_RESERVE => self.disk_reserve = Some(number),
            STORED => parts.stored = Some(number),
            COMMITS_EARLY => self.commits_early = holds,
            RESTS => self.rests = holds,
            MEMORY_ROOM => self.memory_room = Some(number),
            VOTER_MEMORY_FULL => self.voter_memory_full = holds,
            GENERATION => self.generation = number.try_into().ok()?,
            RELATION => self.relation = Relation::of(number),
            CAN_WAIT => self.can_wait = holds,
            READS_HASHES => self.reads_hashes = holds,
            STORES_HASHES => self.stores_hashes = holds,
            COMPARES_LOOSELY => self.compares_loosely = holds,
            PROGRAM => self.program = Some(number),
            _ if among(&STATE) => parts.state[part(&STATE)] = Some(number),
            _ if among(&AGREED) => parts.agreed[part(&AGREED)] = Some(number),
            _ if among(&REPLIES) => parts.replies[part(&REPLIES)] = Some(number),
            _ if among(&AGREED_REPLIES) => {
                parts.agreed_replies[part(&AGREED_REPLIES)] = Some(number);
            }
            _ if among(&NOTED_REPLIES) => parts.noted_replies[part(&NOTED_REPLIES)] = Some(number),
            _ if among(&STORED_IN) => parts.stored_in[part(&STORED_IN)] = Some(number),
            _ if among(&FOLLOWS) => parts.follows[part(&FOLLOWS)] = Some(number),
            _ if among(&FETCHED) => parts.fetched[part(&FETCHED)] = Some(number),
            _ => {}
        }
        Some(())
    }
}

/// Fields of the facts that consist of several, under consecutive tags. Such a fact counts only if
/// all of them have arrived.
#[derive(Default)]
struct Parts {
    state: [Option<u64>; 3],
    agreed: [Option<u64>; 3],
    replies: [Option<u64>; 3],
    agreed_replies: [Option<u64>; 3],
    noted_replies: [Option<u64>; 3],
    stored: Option<u64>,
    stored_in: [Option<u64>; 2],
    follows: [Option<u64>; 2],
    fetched: [Option<u64>; 2],
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> SenderInfo {
        let epoch = |round, node| Epoch {
            round,
            node: NodeId(node),
        };
        let digest = |at| StateDigest {
            at: Position(at),
            version: 4,
            digest: 5,
        };
        SenderInfo {
            replies: Some(digest(1)),
            agreed_replies: Some(digest(2)),
            noted_replies: Some(digest(3)),
            wall: Some(Timestamp(1_700_000_000_000)),
            log_time: Some(Timestamp::ZERO),
            vote_hold: Some(Duration::from_millis(300)),
            returning: true,
            sent: Some(Duration::from_micros(7)),
            echo: Some(Duration::from_micros(256)),
            life: Some(Life(258)),
            met_former: true,
            commands: Some(2),
            durable: Some(Position(1025)),
            state: Some(StateDigest {
                at: Position(9),
                version: 1,
                digest: 513,
            }),
            agreed: Some(StateDigest {
                at: Position(8),
                version: 2,
                digest: 0,
            }),
            disputed: Some(Position(7)),
            disproves: true,
            reads_joined: true,
            copied: true,
            confirmed: Some(Position(6)),
            overruled: true,
            disk_full: true,
            quorum_full: true,
            disk_reserve: Some(4096),
            stored: Some((epoch(3, 2), Position(5))),
            commits_early: true,
            follows: Some(epoch(4, 0)),
            rests: true,
            memory_room: Some(0),
            voter_memory_full: true,
            fetched: Some((5, 256)),
            generation: 3,
            relation: Some(Relation::Follows),
            can_wait: true,
            reads_hashes: true,
            stores_hashes: true,
            compares_loosely: true,
            program: Some(9),
        }
    }

    fn bytes(info: &SenderInfo) -> Vec<u8> {
        let mut bytes = Vec::new();
        info.append_to(&mut bytes);
        bytes
    }

    fn read(bytes: &[u8]) -> Option<SenderInfo> {
        let mut info = SenderInfo::default();
        info.read(bytes).map(|()| info)
    }

    #[test]
    fn facts_have_these_bytes() {
        assert_eq!(bytes(&SenderInfo::default()), []);
        let golden = [
            &[1, 6, 0x00, 0x68, 0xe5, 0xcf, 0x8b, 0x01][..],
            &[2, 0],
            &[3, 3, 0xe0, 0x93, 0x04],
            &[4, 1, 1],
            &[5, 1, 7],
            &[6, 2, 0, 1],
            &[7, 2, 2, 1],
            &[8, 1, 1],
            &[9, 1, 2],
            &[11, 2, 1, 4],
            &[18, 1, 7],
            &[19, 1, 1],
            &[20, 1, 1],
            &[21, 1, 1],
            &[22, 1, 6],
            &[23, 1, 1],
            &[24, 1, 1, 25, 1, 1],
            &[26, 2, 0, 16],
            &[27, 1, 5, 28, 1, 3, 29, 1, 2],
            &[30, 1, 4, 31, 0],
            &[32, 1, 1, 33, 1, 1],
            &[34, 0, 35, 1, 1],
            &[36, 1, 5, 37, 2, 0, 1],
            &[38, 1, 3, 39, 1, 2, 40, 1, 1],
            &[41, 1, 1, 42, 1, 1],
            &[43, 1, 1, 44, 1, 9],
            &[12, 1, 9, 13, 1, 1, 14, 2, 1, 2],
            &[15, 1, 8, 16, 1, 2, 17, 0],
            &[45, 1, 1, 46, 1, 4, 47, 1, 5],
            &[48, 1, 2, 49, 1, 4, 50, 1, 5],
            &[51, 1, 3, 52, 1, 4, 53, 1, 5],
        ];
        assert_eq!(bytes(&all()), golden.concat());
    }

    #[test]
    fn facts_are_read_back_and_unknown_ones_skipped() {
        let mut known = bytes(&all());
        assert_eq!(read(&known), Some(all()));
        known.splice(0..0, [99, 3, 7, 7, 7]);
        assert_eq!(read(&known), Some(all()));
        known.splice(0..0, [fields::REQUIRED, 1, 7]);
        assert_eq!(read(&known), None);
    }

    #[test]
    fn malformed_facts_are_refused() {
        let whole = bytes(&all());
        assert_eq!(read(&whole[..whole.len() - 1]), None);
        assert_eq!(read(&[WALL]), None);
        assert_eq!(read(&[WALL, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0]), None);
    }
}
