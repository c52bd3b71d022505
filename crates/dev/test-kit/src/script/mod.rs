//! Script tests: commands, and the resulting trace of messages, records and commits.
//!
//! A script contains its expected output. Lines that begin with `> ` are commands, those with `#`
//! comments, and the rest is output. `UPDATE_EXPECT=1 cargo test -p CRATE scripts` rewrites it.
//! Review the diff.
//!
//! The network and the disks do nothing unless told to. Each [`Dialect`] adds commands to these:
//!
//! ```text
//! members 3 …                 start so many, with the settings of the dialect
//! wait 100ms                  let time pass        tick N                 wake member N
//! timeout N                   let time pass until member N's deadline, and wake N
//! deliver [FROM [TO]]         deliver messages in flight, once            drop [FROM [TO]]   lose them
//! repeat FROM TO [KIND]       deliver the last message from FROM to TO again, or the last of a kind
//! reverse                     reverse the order of the messages in flight
//! sync [N [MARK]]             complete writes (up to MARK) and tell the member
//! hold N · free N             only a sync that names N reaches member N's disk
//! fetch                       deliver requested snapshots                 slow     only on `fetch`
//! run 900ms                   run all timers, messages and disks for this time; print a summary
//! watch 900ms                 the same, with the time of each change in the summary
//! elect N                     timeout N and stabilize, without the trace
//! begin                       wake every member and stabilize, without the trace
//! stabilize                   deliver and sync until nothing is left to do
//! cut A B · join A B · heal   cut or restore the link between A and B; restore all
//! oneway A B                  lose messages from A to B
//! propose N a b c             propose one batch    read N TICKET
//! crash N · restart N         lose unsynced writes
//! compact N UPTO              take a snapshot of all that N has applied, and compact its log up to UPTO
//! held N BY [AT]              tell N that BY holds its newest snapshot, with a last configuration at AT
//! room N on|off               credit N PEER open|BYTES
//! change N WHAT               change members as an operator               transfer N [TO]  transfer leadership
//! promote N [ROUND] [force]   promote N as an operator
//! clock N 110                 run N's clock too fast by a tenth           lease   print the members with a lease
//! log                         print the state of every member             states  print every state machine
//! quiet · loud                hide or show heartbeats and their replies
//! ```
//!
//! [`parse_change`] lists the changes of members.

mod cluster;
mod trace;

use std::fmt::{Display, Write};
use std::path::Path;
use std::time::Duration;

use expect_test::expect_file;
use quorate_core::{
    Batch, BatchBuilder, Change, CommandId, Credit, Epoch, Input, Life, Mark, Member, NodeId,
    Position, ReplicatedLog, Ticket,
};

pub use self::cluster::Cluster;
pub use self::trace::reason;
use crate::{Config, LogModel, Message, Out, Protocol};

/// Commands and words that the scripts of one protocol have for themselves.
pub trait Dialect:
    Protocol<Model = LogModel, Log: ReplicatedLog<Message: Display>> + Sized
{
    /// Letter before the epoch in the summary of a member.
    const EPOCH_LETTER: char;
    /// `true` if that summary includes the members. Otherwise they have lines of their own.
    const SUMMARY_HAS_MEMBERS: bool;

    /// Returns the configs of members 1 and up for the words after `members`.
    fn configs(words: &[&str]) -> Vec<Config<Self>>;
    /// Runs a command that is not a common one.
    fn run(cluster: &mut Cluster<Self>, words: &[&str]);
    /// Returns the kind of a message for `repeat`, or `heartbeat` if `quiet` hides it.
    fn kind(message: &Message<Self>) -> &'static str;
    /// Returns an epoch as traces show it.
    fn show_epoch(epoch: Epoch) -> String;
    /// Returns the line for a rejection, a report, or the installation or request of a snapshot.
    fn show_output(id: u64, output: Out<Self::Log>) -> String;
    /// Returns the number of impossible messages that a log has ignored.
    fn anomalies(log: &Self::Log) -> u64;
}

/// Plays every `.txt` file in `folder`, of which there must be at least `least`, and compares the
/// traces with those in the files.
pub fn play_all<D: Dialect>(folder: &str, least: usize) {
    let entries = std::fs::read_dir(Path::new(folder)).unwrap();
    let mut scripts: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    scripts.retain(|path| path.extension().is_some_and(|ending| ending == "txt"));
    scripts.sort();
    assert!(
        scripts.len() >= least,
        "scripts are found: {}",
        scripts.len()
    );
    for path in scripts {
        let script = std::fs::read_to_string(&path).unwrap();
        let page = std::panic::catch_unwind(|| play::<D>(&script));
        let page = page.unwrap_or_else(|_| panic!("in {}", path.display()));
        expect_file![&path].assert_eq(&page);
    }
}

fn play<D: Dialect>(script: &str) -> String {
    let (mut cluster, mut page) = (Cluster::<D>::new(), String::new());
    let mut follows_command = false;
    for line in script.lines() {
        let command = line.strip_prefix("> ");
        if command.is_none() && !line.starts_with('#') {
            continue;
        }
        if std::mem::replace(&mut follows_command, command.is_some()) {
            page.push('\n');
        }
        writeln!(page, "{line}").unwrap();
        if let Some(command) = command {
            run(
                &mut cluster,
                &command.split_whitespace().collect::<Vec<_>>(),
            );
            page.push_str(&std::mem::take(&mut cluster.page));
        }
    }
    page
}

fn run<D: Dialect>(cluster: &mut Cluster<D>, words: &[&str]) {
    let optional = |index: usize| words.get(index).and_then(|word| word.parse::<u64>().ok());
    let number = |index| optional(index).expect("a number");
    let time = || Duration::from_millis(words[1].strip_suffix("ms").unwrap().parse().unwrap());
    match words[0] {
        "members" => cluster.start(D::configs(&words[1..])),
        "wait" => cluster.now = cluster.now + time(),
        "timeout" => cluster.time_out(number(1)),
        "elect" => cluster.elect(number(1)),
        "begin" => cluster.begin(),
        "deliver" => drop(cluster.deliver(optional(1), optional(2))),
        "drop" => cluster.lose(optional(1), optional(2)),
        "repeat" => cluster.repeat(number(1), number(2), words.get(3).copied()),
        "reverse" => cluster.in_flight.reverse(),
        "sync" => match optional(2) {
            Some(upto) => cluster.sync_to(number(1), Mark(upto)),
            None => drop(cluster.sync(optional(1))),
        },
        "hold" => drop(cluster.held.insert(number(1))),
        "free" => drop(cluster.held.remove(&number(1))),
        "slow" => cluster.slow = true,
        "fetch" => drop(cluster.fetch()),
        "run" => cluster.pass(time()),
        "watch" => cluster.watch(time()),
        "stabilize" => cluster.stabilize(),
        "cut" | "join" => cluster.set_cut(number(1), number(2), words[0] == "cut"),
        "oneway" => drop(cluster.cuts.insert((number(1), number(2)))),
        "heal" => cluster.cuts.clear(),
        "crash" => cluster.crash(number(1)),
        "restart" => cluster.restart(number(1)),
        "clock" => cluster.set_clock(number(1), number(2)),
        "lease" => cluster.show_leases(),
        "log" => cluster.show_logs(),
        "states" => cluster.show_states(),
        "quiet" | "loud" => cluster.quiet = words[0] == "quiet",
        _ => match input(cluster, words) {
            Some(input) => cluster.step(number(1), input),
            None => D::run(cluster, words),
        },
    }
}

/// Returns the input for a command that is one step of the member that it names first.
fn input<D: Dialect>(cluster: &mut Cluster<D>, words: &[&str]) -> Option<Input<Message<D>>> {
    let optional = |index: usize| words.get(index).and_then(|word| word.parse::<u64>().ok());
    let number = |index| optional(index).expect("a number");
    Some(match words[0] {
        "tick" => Input::Tick,
        "propose" => {
            let ticket = cluster.ticket();
            let batch = batch(number(1), ticket, &words[2..]);
            Input::Propose { ticket, batch }
        }
        "read" => Input::Read {
            ticket: Ticket(number(2)),
        },
        "compact" => Input::Compact {
            upto: Position(number(2)),
            snapshot: cluster.member(number(1)).take_snapshot(),
        },
        "held" => cluster
            .member(number(2))
            .held(Position(optional(3).unwrap_or(0))),
        "room" => Input::Room {
            available: words[2] == "on",
        },
        "credit" => Input::Credit {
            peer: NodeId(number(2)),
            credit: optional(3).map_or(Credit::Open, Credit::More),
        },
        "change" => Input::Reconfigure {
            ticket: cluster.ticket(),
            change: parse_change(words[2], &words[3..]),
        },
        "transfer" => Input::Transfer {
            ticket: cluster.ticket(),
            to: optional(2).map(NodeId),
        },
        "promote" => Input::Promote {
            ticket: cluster.ticket(),
            round: optional(2),
            force: words.contains(&"force"),
        },
        _ => return None,
    })
}

/// Returns the batch that member `id` proposes with this ticket: one command for each word.
pub fn batch(id: u64, ticket: Ticket, words: &[&str]) -> Batch {
    let mut builder = BatchBuilder::new();
    for word in words {
        builder.push(word.as_bytes());
    }
    let label = CommandId {
        origin: NodeId(id),
        life: Life(1),
        sequence: ticket.get() * 100,
        ..CommandId::default()
    };
    builder.finish(label).expect("a proposal has commands")
}

/// Parses `add 4`, `promote 4` or `vote 4`, `demote 4`, `remove 4`, `replace 2 4`, `prefer 2 9`,
/// and `set 1 2 +4`, in which 4 is a learner.
pub fn parse_change(verb: &str, words: &[&str]) -> Change {
    let id = |word: &str| NodeId(word.parse().unwrap());
    let member = |word: &&str| match word.strip_prefix('+') {
        Some(learner) => Member::learner(id(learner), ""),
        None => Member::voter(id(word), ""),
    };
    match (verb, words) {
        ("add", [new]) => Change::Add(Member::learner(id(new), "")),
        ("promote" | "vote", [learner]) => Change::Promote(id(learner)),
        ("demote", [voter]) => Change::Demote(id(voter)),
        ("remove", [member]) => Change::Remove(id(member)),
        ("replace", [old, new]) => Change::Replace {
            old: id(old),
            new: id(new),
        },
        ("prefer", [member, priority]) => Change::Prefer(id(member), priority.parse().unwrap()),
        ("set", members) => Change::Set(members.iter().map(member).collect()),
        _ => panic!("no change {verb} {words:?}"),
    }
}
