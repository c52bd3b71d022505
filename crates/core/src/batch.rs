//! Batches of commands: the unit that is proposed, sent, stored and applied.

mod builder;
mod hollow;
mod join;

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Configuration, Life, NodeId, Serial, Timestamp, fields};

pub use self::builder::BatchBuilder;
pub use self::hollow::BatchHeader;

/// Unique id of the first command of a batch, and the log time of the batch.
///
/// The other commands have consecutive numbers. `(origin, life, sequence)` is never used again, so members apply each
/// command at most once, and the origin finds the client that waits for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommandId {
    /// Member whose client sent the commands.
    pub origin: NodeId,
    /// Start number of that member.
    pub life: Life,
    /// Number of the first command. The next one has the next number.
    pub sequence: u64,
    /// Log time, set by the leader that proposed the batch. Zero until then.
    pub time: Timestamp,
}

/// A batch of commands: their bodies and a table of their lengths.
///
/// All clones and [slices](Self::slice) share the data, so each costs one reference count, whatever the batch holds. Each
/// command takes one [`Position`](crate::Position) of the log. A [no-op](Self::noop) takes one position and holds no
/// command.
#[derive(Clone)]
pub struct Batch {
    whole: Arc<Whole>,
    /// Index of the first command of this slice.
    first: u32,
    /// Number of positions in this slice.
    count: u32,
}

/// The shared part of a batch.
#[derive(Clone)]
struct Whole {
    label: CommandId,
    body: Bytes,
    /// Ends of the commands within the body. `None` if there is at most one command.
    ends: Option<Box<[u32]>>,
    kind: BatchKind,
    /// The batch was decoded from a header and has no body yet.
    hollow: bool,
}

/// Content of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BatchKind {
    /// No command.
    Noop,
    /// Commands for the state machine.
    #[default]
    Commands,
    /// Commands for the state machine, each behind a header with its session and number. The replica answers
    /// a repeated command without applying it again.
    Session,
    /// A [`Configuration`].
    Configuration,
}

impl Batch {
    /// Largest body of a batch, in bytes. Configured limits are far lower.
    pub const BYTES_MAX: usize = u32::MAX as usize;

    /// First number of no-ops that prove a readmission. Commands have lower numbers.
    #[doc(hidden)]
    pub const READMISSIONS: u64 = 1 << 62;
    /// First number of no-ops that record the version of commands that every member knows. Lower than the readmissions.
    const VERSIONS: u64 = 1 << 61;
    /// Number of the no-op that seals a generation.
    const SEAL: u64 = 1 << 60;
    /// Number of the no-op at which the hashes of the replies begin again.
    const RESTART_OF_HASHES: u64 = 1 << 59;

    /// Creates a batch without a command. Applying it advances log time to `time`.
    pub fn noop(time: Timestamp) -> Self {
        Self::noop_of(CommandId {
            time,
            ..CommandId::default()
        })
    }

    /// Creates a no-op that its origin can recognise.
    fn noop_of(label: CommandId) -> Self {
        Self::whole(
            Whole {
                label,
                body: Bytes::new(),
                ends: None,
                kind: BatchKind::Noop,
                hollow: false,
            },
            1,
        )
    }

    /// Creates a no-op that records the latest version of commands that every member knows.
    #[doc(hidden)]
    pub fn common_version(version: u16) -> Self {
        Self::noop_of(CommandId {
            sequence: Self::VERSIONS | u64::from(version),
            ..CommandId::default()
        })
    }

    /// Creates the no-op behind which the entries of a generation are void.
    #[doc(hidden)]
    pub fn seal() -> Self {
        Self::noop_of(CommandId {
            sequence: Self::SEAL,
            ..CommandId::default()
        })
    }

    /// Returns `true` for a seal.
    #[doc(hidden)]
    pub fn is_seal(&self) -> bool {
        self.is_noop() && self.label().sequence == Self::SEAL
    }

    /// Creates the no-op at which all members begin the hashes of their replies again.
    #[doc(hidden)]
    pub fn restart_of_hashes() -> Self {
        Self::noop_of(CommandId {
            sequence: Self::RESTART_OF_HASHES,
            ..CommandId::default()
        })
    }

    /// Returns `true` for that no-op.
    #[doc(hidden)]
    pub fn restarts_hashes(&self) -> bool {
        self.is_noop() && self.label().sequence == Self::RESTART_OF_HASHES
    }

    /// Returns the version in a no-op of [`Self::common_version`].
    #[doc(hidden)]
    #[inline]
    pub fn recorded_version(&self) -> Option<u16> {
        let number = self.label().sequence;
        let records = self.is_noop() && (Self::VERSIONS..Self::READMISSIONS).contains(&number);
        records.then(|| u16::try_from(number ^ Self::VERSIONS).unwrap_or(u16::MAX))
    }

    fn whole(whole: Whole, count: u32) -> Self {
        Self {
            whole: Arc::new(whole),
            first: 0,
            count,
        }
    }

    /// Creates a batch that sets the members from its position on.
    pub fn configuration(configuration: &Configuration) -> Self {
        let body = postcard::to_vec(configuration)
            .expect("a vector takes all, and these types serialize without failing");
        Self::one(CommandId::default(), body.into()).of_kind(BatchKind::Configuration)
    }

    /// Changes the kind of this batch, for example to commands of sessions.
    ///
    /// # Panics
    /// If the batch is a no-op or `kind` is [`BatchKind::Noop`].
    pub fn of_kind(mut self, kind: BatchKind) -> Self {
        assert!(
            !self.is_noop() && kind != BatchKind::Noop,
            "a no-op holds no command"
        );
        if self.kind() != kind {
            Arc::make_mut(&mut self.whole).kind = kind;
        }
        self
    }

    /// Creates the no-op with which `member` asks to be readmitted.
    #[doc(hidden)]
    pub fn readmission(member: NodeId, attempt: Serial) -> Self {
        Self::noop_of(CommandId {
            origin: member,
            life: attempt.life,
            sequence: Self::READMISSIONS | attempt.number,
            time: Timestamp::ZERO,
        })
    }

    /// Returns the member whose readmission this no-op proves, if it does.
    pub fn readmitted(&self) -> Option<NodeId> {
        let label = self.label();
        (self.is_noop() && label.sequence >= Self::READMISSIONS).then_some(label.origin)
    }

    /// Returns the kind of the batch.
    pub fn kind(&self) -> BatchKind {
        self.whole.kind
    }

    /// Returns the configuration in the batch, if it holds one.
    pub fn configured(&self) -> Option<Configuration> {
        if self.whole.kind != BatchKind::Configuration || self.whole.hollow {
            return None;
        }
        let body = self.body();
        let (configuration, rest) = postcard::take_from_bytes::<Configuration>(&body).ok()?;
        (fields::skip(rest).is_some() && configuration.is_sane()).then_some(configuration)
    }

    /// Creates a batch of one command without copying `body`.
    ///
    /// # Panics
    /// If `body` is longer than [`Self::BYTES_MAX`].
    pub fn one(label: CommandId, body: Bytes) -> Self {
        assert!(
            body.len() <= Self::BYTES_MAX,
            "a batch body is limited to 4 GiB"
        );
        Self::whole(
            Whole {
                label,
                body,
                ends: None,
                kind: BatchKind::Commands,
                hollow: false,
            },
            1,
        )
    }

    /// Returns the id of the first command of this slice.
    pub fn label(&self) -> CommandId {
        let whole = self.whole.label;
        CommandId {
            sequence: whole.sequence + u64::from(self.first),
            ..whole
        }
    }

    /// Sets the log time. Copies the table of lengths only if other clones exist, and never the bodies.
    pub fn stamped(mut self, time: Timestamp) -> Self {
        Arc::make_mut(&mut self.whole).label.time = time;
        self
    }

    /// Returns the number of positions, which is at least one.
    pub const fn len(&self) -> u64 {
        self.count as u64
    }

    /// Returns `false`, because a batch takes at least one position.
    pub const fn is_empty(&self) -> bool {
        false
    }

    /// Returns `true` for a no-op.
    pub fn is_noop(&self) -> bool {
        matches!(self.whole.kind, BatchKind::Noop)
    }

    /// Returns `true` if it has commands or calls of sessions.
    #[doc(hidden)]
    #[inline]
    pub fn is_of_clients(&self) -> bool {
        matches!(self.whole.kind, BatchKind::Commands | BatchKind::Session)
    }

    /// Returns the bytes of all commands in this slice.
    pub fn bytes(&self) -> u64 {
        let (start, end) = self.span();
        (end - start) as u64
    }

    /// Returns the memory charged to budgets: the bytes, and a flat amount for each batch and command.
    pub fn weight(&self) -> u64 {
        self.bytes() + 64 + 4 * self.len()
    }

    /// Returns the concatenated commands of this slice, without copying them.
    pub fn body(&self) -> Bytes {
        let (start, end) = self.span();
        self.whole.body.slice(start..end)
    }

    /// Returns the command at `index` of this slice.
    ///
    /// # Panics
    /// If the batch is a no-op or `index` is not below [`Self::len`].
    #[inline]
    pub fn command(&self, index: u64) -> &[u8] {
        assert!(
            index < self.len(),
            "command {index} of a batch of {}",
            self.count
        );
        assert!(!self.is_noop(), "a no-op holds no command");
        let at = self.first + index as u32;
        &self.whole.body[self.whole.start_of(at)..self.whole.start_of(at + 1)]
    }

    /// Returns the commands with their numbers, in order.
    pub fn commands(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let count = if self.is_noop() { 0 } else { self.len() };
        let sequence = self.label().sequence;
        (0..count).map(move |index| (sequence + index, self.command(index)))
    }

    /// Returns the positions `from..to`, counted from the first one of this slice, without copying.
    ///
    /// # Panics
    /// If the range is empty or ends behind the slice.
    pub fn slice(&self, from: u64, to: u64) -> Self {
        assert!(
            from < to && to <= self.len(),
            "slice {from}..{to} of a batch of {}",
            self.count
        );
        let mut slice = self.clone();
        slice.first += from as u32;
        slice.count = (to - from) as u32;
        slice
    }

    /// Returns the end of the largest slice that starts at `from` and weighs at most `weight`. It has at least one command,
    /// so that callers make progress.
    pub fn fit(&self, from: u64, weight: u64) -> u64 {
        let whole = &self.whole;
        if whole.ends.is_none() {
            return self.len();
        }
        let base = whole.start_of(self.first + from as u32) as u64;
        let (mut low, mut high) = (from + 1, self.len());
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            let bytes = whole.start_of(self.first + middle as u32) as u64 - base;
            if bytes + 64 + 4 * (middle - from) <= weight {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        low
    }

    /// Returns the header of this batch, without the body.
    #[doc(hidden)]
    pub fn header(&self) -> BatchHeader {
        BatchHeader {
            label: self.label(),
            kind: self.kind(),
            lengths: self.lengths().collect(),
        }
    }

    /// Returns `true` if the body is still [missing](Self::attach).
    pub(crate) fn is_hollow(&self) -> bool {
        self.whole.hollow
    }

    /// Takes the body of this batch from the front of `rest`. Returns `false` if `rest` is too short, or the body does not
    /// match the kind of the batch.
    pub(crate) fn attach(&mut self, rest: &mut Bytes) -> bool {
        if !self.whole.hollow {
            return true;
        }
        let ends = self.whole.ends.as_ref();
        let length = ends
            .and_then(|ends| ends.last())
            .map_or(0, |end| *end as usize);
        if rest.len() < length {
            return false;
        }
        let whole = Arc::make_mut(&mut self.whole);
        whole.body = rest.split_to(length);
        whole.hollow = false;
        whole.ends.take_if(|ends| ends.len() == 1);
        self.kind() != BatchKind::Configuration || self.configured().is_some()
    }

    #[inline]
    fn span(&self) -> (usize, usize) {
        if self.is_noop() {
            return (0, 0);
        }
        (
            self.whole.start_of(self.first),
            self.whole.start_of(self.first + self.count),
        )
    }

    fn lengths(&self) -> impl Iterator<Item = u32> {
        let commands = if self.is_noop() { 0 } else { self.count };
        let mut start = self.whole.start_of(self.first);
        (self.first..self.first + commands).map(move |at| {
            let end = self.whole.start_of(at + 1);
            (end - core::mem::replace(&mut start, end)) as u32
        })
    }
}

impl Whole {
    /// Returns the start of the command at `index` within the body, or the end of the last one.
    #[inline]
    fn start_of(&self, index: u32) -> usize {
        match &self.ends {
            _ if index == 0 => 0,
            None => self.body.len(),
            Some(ends) => ends[index as usize - 1] as usize,
        }
    }
}

impl PartialEq for Batch {
    fn eq(&self, other: &Self) -> bool {
        self.label() == other.label()
            && self.kind() == other.kind()
            && self.count == other.count
            && self.lengths().eq(other.lengths())
            && self.body() == other.body()
    }
}

impl Eq for Batch {}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind() {
            BatchKind::Noop if self.is_seal() => return f.write_str("seal"),
            BatchKind::Noop => return f.write_str("noop"),
            BatchKind::Configuration => {
                return match self.configured() {
                    Some(configuration) => write!(f, "members {configuration}"),
                    None => f.write_str("members"),
                };
            }
            BatchKind::Commands => {}
            BatchKind::Session => f.write_str("session ")?,
        }
        let CommandId {
            origin,
            life,
            sequence,
            ..
        } = self.label();
        write!(
            f,
            "{origin}.{life}#{sequence}+{} ({} B)",
            self.count,
            self.bytes()
        )
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn batch(commands: &[&[u8]]) -> Batch {
        let mut builder = BatchBuilder::new();
        for command in commands {
            builder.push(command);
        }
        let label = CommandId {
            origin: NodeId(1),
            life: Life(2),
            sequence: 10,
            time: Timestamp(5),
        };
        builder.finish(label).expect("commands were pushed")
    }

    #[test]
    fn a_slice_keeps_bodies_and_numbers() {
        let whole = batch(&[b"a", b"", b"ccc", b"dd"]);
        let slice = whole.slice(1, 3);
        let commands: Vec<_> = slice.commands().collect();
        assert_eq!(commands, [(11, &b""[..]), (12, &b"ccc"[..])]);
        assert_eq!(&slice.body()[..], b"ccc");
        assert_eq!(slice.slice(1, 2).command(0), b"ccc");
        assert_eq!(slice.slice(1, 2), whole.slice(2, 3));
        assert_eq!(slice.bytes(), 3);
    }

    #[test]
    fn a_fit_is_the_longest_prefix_within_the_weight() {
        let whole = batch(&[&[0; 100], &[0; 100], &[0; 100]]);
        assert_eq!(whole.fit(0, whole.weight()), 3);
        assert_eq!(whole.fit(0, whole.weight() - 1), 2);
        assert_eq!(whole.fit(0, 1), 1);
        assert_eq!(whole.fit(1, whole.slice(1, 3).weight()), 3);
        assert_eq!(whole.fit(2, 1), 3);
    }

    #[test]
    fn a_hollow_batch_takes_its_own_body_back_and_no_other_length() {
        for whole in [
            batch(&[b"a", b"", b"ccc", b"dd"]).slice(1, 4),
            batch(&[b"alone"]),
            Batch::noop(Timestamp(7)),
        ] {
            let hollow = whole.header();
            assert_eq!((hollow.len(), hollow.bytes()), (whole.len(), whole.bytes()));
            assert_eq!(hollow.label(), whole.label());
            assert_eq!(hollow.clone().with_body(whole.body()), Some(whole));
            assert_eq!(hollow.with_body(Bytes::from_static(b"nine byte")), None);
        }
    }

    #[test]
    fn a_configuration_takes_a_position_and_is_read_back() {
        let three = Configuration::founding(&[1, 2, 3].map(NodeId), &[]);
        let whole = Batch::configuration(&three);
        assert_eq!(whole.len(), 1);
        assert_eq!(whole.configured(), Some(three));
        let back = whole.header().with_body(whole.body());
        assert_eq!(back, Some(whole.clone()));
        let zeros = Bytes::from(alloc::vec![0; whole.bytes() as usize]);
        assert_eq!(whole.header().with_body(zeros), None);
        assert_eq!(batch(&[b"a"]).configured(), None);
    }

    #[test]
    fn a_noop_takes_a_position_and_holds_nothing() {
        let noop = Batch::noop(Timestamp(7));
        assert_eq!(
            (noop.len(), noop.bytes(), noop.commands().count()),
            (1, 0, 0)
        );
        assert_eq!(noop.label().time, Timestamp(7));
    }
}
