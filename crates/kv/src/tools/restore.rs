//! `quorate-kv restore`: makes the directory of a founder of a new cluster from a backup.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Parser;
use quorate_core::{Position, StateMachine};
use quorate_kv::KvStore;
use quorate_kv::catalog::ShardId;
use quorate_kv::config::{Options, ProcessOptions};
use quorate_node::{StoppedMember, create_from_state, read_stopped_member};
use quorate_replica::Restored;

use super::arguments::{invalid, parse, settings, settings_of, with_log};
use super::file;
use super::restore_shard::{Source, replace};
use super::slots::with_all_slots;
use crate::End;

/// Log index behind every entry.
const END: Position = Position(u64::MAX - 1);
/// Number of log indexes that a restore leaves out. The old cluster would need 19 hours for these
/// at a million writes a second.
pub(super) const SKIPPED: u64 = 1 << 36;

/// Make the directory of a member of a new cluster from a backup.
///
/// Use the settings with which the member will start (flags, variables or --config), and restore every founder from the same file.
/// The protocol is that of the backup, unless the settings name one. The new cluster has a number of its own, so its members and those of the old one refuse each other.
///
/// `quorate-kv restore --all HOST:PORT DIR` restores a whole cluster instead: see `quorate-kv restore --all --help`.
#[derive(Parser)]
#[command(name = "restore")]
struct Arguments {
    /// File of `quorate-kv backup` or `quorate-kv recover`
    #[arg(value_name = "FILE")]
    backup: PathBuf,
    /// Apply the writes after the backup from the log in this directory of a stopped member, or a copy of it
    #[arg(long, value_name = "DIR")]
    replay: Option<PathBuf>,
    /// Last log index to apply, with --replay [default: the last one in the log]
    #[arg(long, value_name = "POSITION", requires = "replay")]
    until: Option<u64>,
    /// Raise the log index by this much, so that lock fences stay above those of the old cluster. Give every founder the same number
    #[arg(long, value_name = "COUNT", default_value_t = SKIPPED, value_parser = clap::value_parser!(u64).range(..=1 << 48))]
    skip: u64,
    /// Make no new cluster: delete the log of this lost shard in the directory of a stopped host, and begin it again with the keys of
    /// its slots. Do so on all its hosts
    #[arg(long, value_name = "NUMBER", conflicts_with = "replay")]
    replace_shard: Option<u32>,
    /// Data set that the file holds, if that is not database 0, or not that of the shard to replace
    #[arg(long, value_name = "NUMBER")]
    from_database: Option<u16>,
    #[command(flatten)]
    member: ProcessOptions,
}

pub(super) fn run(words: impl Iterator<Item = OsString>) -> Result<(), End> {
    let arguments: Arguments = parse(words);
    let mut options = arguments.member.complete().map_err(invalid)?.member;
    let file::Backup {
        cluster,
        origin,
        state,
    } = file::read(&arguments.backup)?;
    let (protocol, named) = (origin.protocol, arguments.from_database);
    if options.protocol.is_none() && options.policy.is_none() {
        options.protocol = protocol.map(|protocol| protocol.to_string());
    }
    let position = state.snapshot().map_or(Position::ZERO, |it| it.position);
    if let Some(id) = arguments.replace_shard.map(ShardId::new) {
        let dir = settings(&options)?.node.data_dir;
        let first = read_log(&dir, &options, None, END)?;
        let catalog = first.state.machine().catalog();
        if let Some(shard) = catalog.and_then(|it| it.shards.get(&id)) {
            origin.check(named, shard.data_set)?;
        }
        let source = Source {
            store: state.machine(),
            position,
            skip: arguments.skip,
        };
        return replace(&dir, &first, id, &source);
    }
    origin.check(named, 0)?;
    if let Some(given) = options.cluster.filter(|given| *given != cluster.get()) {
        let why = format!(
            "--cluster {given}: the restored cluster has the number {cluster}. Use that, or remove the setting"
        );
        return Err(End::new(78, why));
    }
    let (settings, state) = (settings(&options)?, with_all_slots(state)?);
    let (dir, id) = (settings.node.data_dir, settings.node.id);
    let state = match &arguments.replay {
        None => (position, state),
        Some(old) => {
            let upto = arguments.until.map_or(END, Position);
            // The new cluster may have another protocol than the log.
            if let Some(protocol) = protocol {
                (options.protocol, options.policy) = (Some(protocol.to_string()), None);
                (options.read_level, options.lease_drift_ppm) = (None, None);
            }
            check_log(old, &options, (position, &state), upto)?;
            let replayed = read_log(old, &options, Some(state), upto)?;
            check_damage(&replayed, upto)?;
            (replayed.position, replayed.state)
        }
    };
    let position = state.0;
    let upto = arguments.until.map_or(position, Position);
    if position != upto {
        let why = format!("--until {upto}: the log ends at position {position}");
        return Err(End::new(78, why));
    }
    let index = position.plus(arguments.skip);
    let created = with_log!(settings.log, Log, config => {
        create_from_state::<Log, KvStore>(&dir, (cluster, id), &config, (index, state.1))
    });
    created.map_err(|error| End::new(error.exit_code(), error))?;
    say!(
        "position={position} index={index} cluster={cluster} id={id} data={}\nprotocol={}",
        dir.display(),
        settings.server.policy.protocol
    );
    Ok(())
}

/// Fails if damage has ended a replay before `upto`.
fn check_damage(replayed: &StoppedMember<KvStore>, upto: Position) -> Result<(), End> {
    let position = replayed.position;
    if let Some(damage) = replayed.damage.as_ref().filter(|_| position < upto) {
        let why = format!(
            "writes after position {position} may be missing: {damage}. Nothing was changed: \
             replay another member, or accept that with --until {position}"
        );
        return Err(End::new(65, why));
    }
    Ok(())
}

/// Fails unless the log in `dir` holds all writes between the backup and `upto`.
fn check_log(
    dir: &Path,
    options: &Options,
    (position, backup): (Position, &Restored<KvStore>),
    upto: Position,
) -> Result<(), End> {
    let has_catalog = read_log(dir, options, None, upto).map_or_else(
        |_| dir.join(super::LOGS).is_dir(),
        |own| own.state.machine().catalog().is_some(),
    );
    if has_catalog {
        let why = format!(
            "{} belongs to a cluster with data sets or shards, whose writes --replay cannot apply. Restore \
             without it, or with an --until from before the first order about them, or use `quorate-kv recover`",
            dir.display()
        );
        return Err(End::new(78, why));
    }
    let own = read_log(dir, options, None, position).ok();
    if own.is_some_and(|own| {
        own.position == position && own.state.machine().digest() != backup.machine().digest()
    }) {
        let why = format!(
            "{} had another state at position {position}: it belongs to another cluster than the backup",
            dir.display()
        );
        return Err(End::new(78, why));
    }
    Ok(())
}

/// Applies the log of the stopped member in `dir` to `base`, or to its own snapshot.
fn read_log(
    dir: &Path,
    options: &Options,
    base: Option<Restored<KvStore>>,
    upto: Position,
) -> Result<StoppedMember<KvStore>, End> {
    let member = with_log!(settings_of(dir, options)?.log, Log, config => {
        read_stopped_member::<Log, KvStore>(dir, config, base, KvStore::new, upto)
    });
    member.map_err(|error| End::new(error.exit_code(), error))
}
