//! `quorate-kv recover`: saves what is left after the disks of a majority are lost.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::Parser;
use quorate_core::{NodeId, Policy, Position, Protocol, WriteAck};
use quorate_journal::{Disk, FileDisk};
use quorate_kv::KvStore;
use quorate_kv::config::{Options, ProcessOptions};
use quorate_kv::store::Slots;
use quorate_node::{StoppedMember, read_set_aside, read_stopped_member};

use super::arguments::{invalid, parse, protocol, settings_of, with_log};
use super::hosts::no_database;
use super::recover_shards::gather;
use super::slots::{parse_slots, tell_scope};
use super::{LOGS, file};
use crate::End;

pub(super) type Member = StoppedMember<KvStore>;

/// Inspect the directories that are left after the loss of a quorum, and save the most complete state to a backup.
///
/// The first run only prints what each directory has, and which acknowledged writes may be missing. It changes nothing. To accept
/// that, repeat the command with --accept and --to, then make a new cluster with `quorate-kv restore`. Stop all remaining members
/// before.
#[derive(Parser)]
#[command(name = "recover")]
struct Arguments {
    /// Directories of stopped members
    #[arg(value_name = "DIR", required = true)]
    dirs: Vec<PathBuf>,
    /// Accept that the state ends at this log index, which the first run prints
    #[arg(long, value_name = "POSITION", requires = "to")]
    accept: Option<u64>,
    /// New file for the state
    #[arg(long, value_name = "FILE", requires = "accept")]
    to: Option<PathBuf>,
    /// Data set to save. Without this, database 0 is saved, and the exit code is 1 if there are others
    #[arg(long, value_name = "NUMBER")]
    database: Option<u16>,
    /// Save only the keys of these slots, in a cluster with a catalog
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_slots)]
    slots: Option<Slots>,
    /// Accept that all keys of some slots are missing
    #[arg(long, requires = "accept")]
    incomplete: bool,
    #[command(flatten)]
    member: ProcessOptions,
}

pub(super) fn run(words: impl Iterator<Item = OsString>) -> Result<(), End> {
    let arguments: Arguments = parse(words);
    let options = arguments.member.clone().complete().map_err(invalid)?.member;
    let mut found = Vec::new();
    for dir in &arguments.dirs {
        read(dir, &options, &mut found)?;
    }
    sort(&mut found)?;
    if found.is_empty() {
        return Err(End::new(65, "none of these directories has any data"));
    }
    let policy = options.policy.as_deref().and_then(|text| text.parse().ok());
    let has_shards = arguments.dirs.iter().any(|dir| dir.join(LOGS).is_dir());
    say!(
        "{}{}",
        if has_shards { "first log: " } else { "" },
        missing(&found, policy.is_some_and(is_short_of_quorum))
    );
    let (first, database) = (found.swap_remove(0), arguments.database.unwrap_or(0));
    let catalog = first.state.machine().cluster_catalog().cloned();
    let data_sets: BTreeSet<_> = catalog
        .iter()
        .flat_map(|it| it.catalog.data_sets.keys())
        .copied()
        .collect();
    if database != 0 && !data_sets.contains(&database) {
        return Err(not_in_catalog(database, has_shards || catalog.is_some()));
    }
    let mut lacks_slots = has_shards;
    let (position, state) = if let Some(catalog) = &catalog {
        let slots = arguments.slots.unwrap_or(Slots::ALL);
        let gathered = gather(&arguments.dirs, &first, catalog, database, slots)?;
        lacks_slots = gathered.missing().is_some();
        gathered.finish()?
    } else if arguments.slots.is_some() {
        return Err(End::new(
            78,
            "--slots: this state has no catalog, and so no shards",
        ));
    } else {
        if has_shards {
            say!("ALL KEYS of shards are missing: this state is older than their catalog");
        }
        (first.position, first.state)
    };
    let Some(path) = arguments.accepted(position, lacks_slots)? else {
        return Ok(());
    };
    let origin = file::Origin::new(protocol(&options).or(Some(Protocol::Raft)), database);
    file::save(path, position, origin, state)?;
    say!("position={position} file={}", path.display());
    catalog.map_or(Ok(()), |_| tell_scope(arguments.database, data_sets))
}

fn not_in_catalog(database: u16, has_shards: bool) -> End {
    let mut end = no_database(database);
    if has_shards {
        end.why += " in this state of the first log. If it was made later, name a directory that has more of that log";
    }
    end
}

impl Arguments {
    /// Returns the file for a state that ends at `position`, or prints how to accept that.
    fn accepted(&self, position: Position, lacks_slots: bool) -> Result<Option<&Path>, End> {
        let (Some(accepted), Some(path)) = (self.accept, &self.to) else {
            say!("nothing was changed. To go on with this: --accept {position} --to FILE");
            return Ok(None);
        };
        if Position(accepted) != position {
            let why = format!("--accept {accepted}: the most complete state ends at {position}");
            return Err(End::new(78, why));
        }
        if lacks_slots && !self.incomplete {
            let why = "all keys of some slots are missing, and nothing was saved: name more \
                       directories, choose other --slots, or accept that with --incomplete";
            return Err(End::new(78, why));
        }
        Ok(Some(path))
    }
}

/// Puts the most complete state of a log first. Fails if the states cannot be compared.
pub(super) fn sort(found: &mut [Member]) -> Result<(), End> {
    for (at, one) in found.iter().enumerate() {
        let mut others = found[..at].iter();
        if let Some(other) = others.find(|other| !other.history.may_share_history(&one.history)) {
            let why = format!(
                "members {} and {} belong to different histories ({}; {}), whose writes cannot be \
                 compared: name the directories of one of them",
                other.id,
                one.id,
                history(other),
                history(one)
            );
            return Err(End::new(78, why));
        }
    }
    // As in an election, the later epoch is better, then the longer log.
    found.sort_by_key(|one| Reverse((!one.history.is_blank(), one.last.1, one.position)));
    Ok(())
}

/// Prints what a directory has, also in files that a repair has set aside, and adds that to `found`.
fn read(dir: &Path, options: &Options, found: &mut Vec<Member>) -> Result<(), End> {
    let failed = |code: u8, error: &dyn std::fmt::Display| {
        End::new(code, format_args!("{}: {error}", dir.display()))
    };
    let disk = FileDisk::read_only(dir);
    if disk
        .list()
        .is_ok_and(|names| names.iter().all(|name| name == "lost+found"))
    {
        say!("{} is empty", dir.display());
        return Ok(());
    }
    let (present, set_aside) = with_log!(settings_of(dir, options)?.log, Log, config => {
        let upto = Position(u64::MAX - 1);
        (
            read_stopped_member::<Log, KvStore>(dir, config.clone(), None, KvStore::new, upto),
            read_set_aside::<Log, KvStore>(dir, config, KvStore::new),
        )
    });
    let present = present.map_err(|error| failed(error.exit_code(), &error))?;
    say!("{}", describe(dir, &present));
    // Once the member is readmitted, it has everything that counts, and the rest may be wrong.
    let is_needed = !present.history.is_whole(std::iter::empty());
    found.push(present);
    match set_aside {
        Ok(Some(member)) if is_needed => {
            say!("{}", describe(dir, &member));
            found.push(member);
        }
        Err(error) if is_needed => {
            let error = quorate_kv::config::with_flags(&error.to_string());
            say!("  the files that were set aside are left out: {error}");
        }
        _ => {}
    }
    Ok(())
}

fn history(member: &Member) -> String {
    let id = member.history.id();
    let id = id.map_or_else(|| "none".to_owned(), |id| id.to_string());
    format!("history={id} cluster={}", member.cluster)
}

fn describe(dir: &Path, member: &Member) -> String {
    let mut line = format!(
        "member={} last={} epoch={} time={} keys={} data={}\n  {}",
        member.id,
        member.position,
        member.last.1,
        member.written.as_millis(),
        member.state.machine().dbsize(),
        dir.display(),
        history(member)
    );
    if member.is_set_aside {
        line += "\n  these are the files that a repair has set aside";
    } else if !member.history.is_whole(std::iter::empty()) {
        line += "\n  it is new, or lacks data that its member had confirmed: it counts as lost";
    }
    if let Some(damage) = &member.damage {
        let _ = write!(line, "\n  entries behind this are left out: {damage}");
    }
    line
}

/// Returns `true` if less than a majority acknowledges a write under this policy.
pub(super) fn is_short_of_quorum(policy: Policy) -> bool {
    !matches!(policy.write_ack, WriteAck::Quorum | WriteAck::All)
}

/// Describes which acknowledged writes may be missing in the first of these states.
pub(super) fn missing(found: &[Member], needs_all: bool) -> String {
    let best = &found[0];
    let is_whole = |id: NodeId| {
        let mut own = found.iter().filter(|one| one.id == id && !one.is_set_aside);
        let others = || found.iter().map(|other| &other.history);
        own.any(|one| one.damage.is_none() && one.history.is_whole(others()))
    };
    let voters = best.configuration.voters();
    let lost: Vec<_> = voters.into_iter().filter(|id| !is_whole(*id)).collect();
    let state = format!(
        "member {} has the most complete state, up to position {}",
        best.id, best.position
    );
    let quorum = best.configuration.quorum();
    if quorum.is_ok_and(|quorum| quorum.reached(is_whole)) && (lost.is_empty() || !needs_all) {
        return format!(
            "{state}. A majority of the voters is here: no acknowledged write is missing, and they can go on without this command"
        );
    }
    let lost: Vec<_> = lost.iter().map(ToString::to_string).collect();
    format!(
        "{state}. Without member {}, writes that were acknowledged after log time {} (ms since 1970) may be missing",
        lost.join(", "),
        best.written.as_millis()
    )
}
