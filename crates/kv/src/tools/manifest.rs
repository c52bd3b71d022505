//! Table of contents of the backup of a whole cluster. `crates/journal/FORMAT.md` describes its text.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use quorate_core::{Policy, Position};
use quorate_kv::catalog::Catalog;
use quorate_kv::store::Slots;

use super::client::{Fields, get, printable};
use super::hosts::DataSet;
use super::slots::parse_slots;
use crate::End;

const NAME: &str = "manifest";
const MAGIC: &str = "quorate-kv-backup";
const VERSION: &str = "1";

/// Data sets of a cluster, and the files with their keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Manifest {
    /// `true` if a quorum has confirmed that these are all data sets.
    pub(super) is_confirmed: bool,
    pub(super) data_sets: BTreeMap<u16, DataSet>,
    /// They have each slot of each data set once.
    pub(super) parts: Vec<Part>,
}

/// Consecutive slots of a data set, from one moment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) database: u16,
    pub(super) slots: Slots,
    pub(super) state: State,
    /// Log index of its shard, as clients know it.
    pub(super) position: Position,
    /// Moment of the copy, in ms since 1970.
    pub(super) time: u64,
    pub(super) keys: u64,
    /// Digest of its keys, which tells its file from that of another backup.
    pub(super) digest: u64,
}

/// Completeness of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It has every write that was acknowledged before the backup.
    Current,
    /// No host served it, so it may lack some.
    Stale,
    /// No host had it, and it has no file.
    Lost,
}

impl State {
    const fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Stale => "stale",
            Self::Lost => "lost",
        }
    }
}

impl Part {
    pub(super) const fn lost(database: u16, slots: Slots) -> Self {
        Self {
            database,
            slots,
            state: State::Lost,
            position: Position::ZERO,
            time: 0,
            keys: 0,
            digest: 0,
        }
    }

    /// Returns its file in the directory of a backup.
    pub(super) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(format!("db{}-{}.backup", self.database, self.slots))
    }

    fn parse(line: &Fields) -> Option<Self> {
        let mut states = [State::Current, State::Stale, State::Lost].into_iter();
        Some(Self {
            database: get(line, "database").parse().ok()?,
            slots: parse_slots(get(line, "slots")).ok()?,
            state: states.find(|it| it.name() == get(line, "state"))?,
            position: Position(get(line, "position").parse().ok()?),
            time: get(line, "time").parse().ok()?,
            keys: get(line, "keys").parse().ok()?,
            digest: u64::from_str_radix(get(line, "digest"), 16).ok()?,
        })
    }
}

/// Leaves out the digest, which tells an operator nothing.
impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (database, slots, state) = (self.database, self.slots, self.state.name());
        write!(f, "database={database} slots={slots} state={state} ")?;
        let (position, time, keys) = (self.position, self.time, self.keys);
        write!(f, "position={position} time={time} keys={keys}")
    }
}

impl DataSet {
    fn parse(line: &Fields) -> Option<Self> {
        let count = |name, max| (get(line, name).parse().ok()).filter(|it| (1..=max).contains(it));
        let this = Self {
            policy: get(line, "policy").parse::<Policy>().ok()?.to_string(),
            shards: count("shards", Catalog::SHARDS_MAX)?.try_into().ok()?,
            copies: match get(line, "copies") {
                "first-log" => None,
                _ => Some(count("copies", Catalog::COPIES_MAX)?),
            },
            has_default_copies: get(line, "default_copies") == "yes",
            is_cluster: parse_yes_no(get(line, "cluster"))?,
            port_offset: get(line, "port_offset").parse().ok()?,
        };
        (this.is_cluster || this.shards == 1).then_some(this)
    }
}

impl fmt::Display for DataSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (policy, shards, offset) = (&self.policy, self.shards, self.port_offset);
        let copies = (self.copies).map_or_else(|| "first-log".to_owned(), |it| it.to_string());
        let cluster = yes_no(self.is_cluster);
        write!(f, "policy={policy} shards={shards} copies={copies} ")?;
        write!(f, "cluster={cluster} port_offset={offset}")?;
        if self.has_default_copies {
            f.write_str(" default_copies=yes")?;
        }
        Ok(())
    }
}

impl Manifest {
    /// Writes it into the directory of a backup, durably.
    pub(super) fn write(&self, dir: &Path) -> Result<(), End> {
        let (path, mut options) = (dir.join(NAME), File::options());
        let file = options.write(true).create_new(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| {
            file.write_all(self.to_string().as_bytes())?;
            file.sync_all()?;
            File::open(dir)?.sync_all()
        });
        written.map_err(|error| End::new(74, format_args!("{}: {error}", path.display())))
    }

    /// Reads that of the backup in a directory.
    pub(super) fn read(dir: &Path) -> Result<Self, End> {
        let text = fs::read_to_string(dir.join(NAME)).map_err(|error| error.to_string());
        text.and_then(|text| Self::parse(&text)).map_err(|why| {
            let dir = dir.display();
            let why = format!("{dir} is no backup of `quorate-kv backup --all`: its {NAME}: {why}");
            End::new(65, why)
        })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut lines = text.lines().map(split);
        let head = lines.next().filter(|(kind, _)| *kind == MAGIC);
        let (_, head) = head.ok_or_else(|| format!("it does not begin with {MAGIC}"))?;
        let version = get(&head, "version");
        if version != VERSION {
            return Err(format!(
                "it has version {version}: install a later version of quorate-kv"
            ));
        } else if lines.next_back().is_none_or(|(kind, _)| kind != "end") {
            return Err("its last line is missing".to_owned());
        }
        let mut this = Self {
            is_confirmed: parse_yes_no(get(&head, "confirmed")).ok_or("line 1 is invalid")?,
            ..Self::default()
        };
        for (number, (kind, line)) in (2..).zip(lines) {
            (this.add(kind, &line)).ok_or_else(|| format!("line {number} is invalid"))?;
        }
        for database in this.data_sets.keys() {
            let mut all: Vec<_> = this.parts_of(*database).map(|part| part.slots).collect();
            all.sort_by_key(|slots| slots.start());
            let follows = |end, slots: &Slots| (slots.start() == end).then(|| slots.end());
            if all.iter().try_fold(0, follows) != Some(Slots::COUNT) {
                return Err(format!("database {database} does not have each slot once"));
            }
        }
        Ok(this)
    }

    /// Adds a line. Returns `None` if it is invalid.
    fn add(&mut self, kind: &str, line: &Fields) -> Option<()> {
        let database = get(line, "database").parse().ok()?;
        match (kind, self.data_sets.contains_key(&database)) {
            ("data-set", false) => drop(self.data_sets.insert(database, DataSet::parse(line)?)),
            ("part", true) => self.parts.push(Part::parse(line)?),
            _ => return None,
        }
        Some(())
    }

    pub(super) fn parts_of(&self, database: u16) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(move |it| it.database == database)
    }

    /// Describes the parts that lack acknowledged writes, or may. Returns `None` if there are none.
    pub(super) fn gaps(&self) -> Option<String> {
        let describe = |part: &Part| {
            let lack = match part.state {
                State::Current => return None,
                State::Stale => "may lack their last writes",
                State::Lost => "are missing",
            };
            let (slots, database) = (part.slots, part.database);
            Some(format!("the slots {slots} of database {database} {lack}"))
        };
        let gaps: Vec<_> = self.parts.iter().filter_map(describe).collect();
        (!gaps.is_empty()).then(|| gaps.join(", "))
    }

    /// Prints what even a complete backup does not promise.
    pub(super) fn tell_limits(&self) {
        let saved = self.parts.iter().filter(|it| it.state != State::Lost);
        let mut times: Vec<_> = saved.map(|it| it.time).collect();
        times.sort_unstable();
        if let [first, .., last] = times[..] {
            say!(
                "the shards were cut at different moments, within {} ms: of two writes to different \
                 shards in that time, the backup may have only the later one",
                last - first
            );
        }
        if !self.is_confirmed {
            say!(
                "the catalog had no quorum: the backup has the data sets and policies that the most \
                 up-to-date host knew"
            );
        }
    }
}

impl fmt::Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let confirmed = yes_no(self.is_confirmed);
        writeln!(f, "{MAGIC} version={VERSION} confirmed={confirmed}")?;
        for (database, data_set) in &self.data_sets {
            writeln!(f, "data-set database={database} {data_set}")?;
            for part in self.parts_of(*database) {
                writeln!(f, "part {part} digest={:016x}", part.digest)?;
            }
        }
        writeln!(f, "end")
    }
}

/// Splits a line into its first word, and its names and values.
fn split(line: &str) -> (&str, Fields) {
    let mut words = line.split_whitespace();
    let kind = words.next().unwrap_or_default();
    let pairs = words.filter_map(|word| word.split_once('='));
    let pairs = pairs.map(|(name, value)| (name.to_owned(), printable(value)));
    (kind, pairs.collect())
}

const fn yes_no(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

fn parse_yes_no(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|it| yes_no(*it) == text)
}
