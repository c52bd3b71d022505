//! Explores every order of a few events in Raft and Multi-Paxos.
//!
//! ```text
//! cargo run --release -p quorate-sim --example explore -- --log paxos --proposals 2 --crashes 1
//! cargo run --release -p quorate-sim --example explore -- --rule readmission
//! ```

use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use mimalloc::MiMalloc;
use quorate_core::NodeId;
use quorate_sim::explore::{Bound, Found, Model, Rule, Seen, explore};
use quorate_sim::protocols::{PaxosModel, RaftModel};

/// Allocator for many small allocations.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Explores and checks every state that a few members can reach within a bound.
///
/// Messages can be lost, late, reordered and duplicated. A crash keeps everything durable and any prefix of the other
/// records.
#[derive(Parser)]
struct Arguments {
    /// Protocol to explore. Default: both, one after the other.
    #[arg(long)]
    log: Option<Log>,
    /// Explore the bounds of one of our own rules. Fails if the rule never acts, or at the limit.
    #[arg(long, conflicts_with_all = ["proposals", "crashes", "bids", "no_refusals", "members"])]
    rule: Option<RuleName>,
    /// Number of commands to propose.
    #[arg(long, default_value_t = 2)]
    proposals: u32,
    /// Number of crashes.
    #[arg(long, default_value_t = 1)]
    crashes: u32,
    /// Members that start an election, one for each time they are named.
    #[arg(long, value_delimiter = ',', default_value = "1,2")]
    bids: Vec<u64>,
    /// Drop all messages that refuse a request, as if they were lost.
    #[arg(long)]
    no_refusals: bool,
    /// Number of members.
    #[arg(long, default_value_t = 3)]
    members: u64,
    /// Highest number of states to explore.
    #[arg(long, default_value_t = 60_000_000)]
    limit: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Log {
    Raft,
    Paxos,
}

#[derive(Clone, Copy, ValueEnum)]
enum RuleName {
    /// A follower commits what its own disk and the leader's hold.
    EarlyCommit,
    /// A follower reads in one round trip.
    FollowerReads,
    /// A member counts again after it has lost its disk.
    Readmission,
    /// The voters change once.
    Members,
    /// The two phases of Multi-Paxos have quorums of different sizes.
    UnequalQuorums,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let wanted = |log| arguments.log.is_none_or(|wanted| wanted == log);
    if let Some(name) = arguments.rule {
        let rule = match name {
            RuleName::EarlyCommit => Rule::EarlyCommit,
            RuleName::FollowerReads => Rule::FollowerReads,
            RuleName::Readmission => Rule::Readmission,
            RuleName::Members => Rule::Members,
            RuleName::UnequalQuorums => Rule::UnequalQuorums,
        };
        let in_raft = rule != Rule::UnequalQuorums;
        if !in_raft && !wanted(Log::Paxos) {
            eprintln!("Raft has no unequal quorums: use --log paxos");
            return ExitCode::from(2);
        }
        let (limit, refusals) = (arguments.limit, false);
        let raft = !(in_raft && wanted(Log::Raft))
            || run_rule("raft", &RaftModel { refusals }, rule, limit);
        let paxos = !wanted(Log::Paxos) || run_rule("paxos", &PaxosModel { refusals }, rule, limit);
        return ExitCode::from(u8::from(!(raft && paxos)));
    }
    let bound = Bound {
        members: arguments.members,
        bids: arguments.bids.into_iter().map(NodeId).collect(),
        proposals: arguments.proposals,
        crashes: arguments.crashes,
        states: arguments.limit,
    };
    let refusals = !arguments.no_refusals;
    let raft = !wanted(Log::Raft) || run("raft", &RaftModel { refusals }, &bound);
    let paxos = !wanted(Log::Paxos) || run("paxos", &PaxosModel { refusals }, &bound);
    ExitCode::from(u8::from(!(raft && paxos)))
}

/// Explores one protocol and prints the result. Returns `true` if no check failed.
fn run(name: &str, model: &impl Model, bound: &Bound) -> bool {
    let began = Instant::now();
    match explore(model, bound, progress(name, began)) {
        Ok(seen) => {
            let seconds = began.elapsed().as_secs_f64();
            let all = if seen.cut {
                "and more"
            } else {
                "all there are"
            };
            println!(
                "{name}: {} states, {all}, in {seconds:.1} s: {seen:?}",
                seen.states
            );
            true
        }
        Err(found) => {
            report(name, &found);
            false
        }
    }
}

/// Explores the bounds of a rule on one protocol, up to the first that fails. Returns `true` if
/// none does.
fn run_rule(log: &str, model: &impl Model, rule: Rule, limit: usize) -> bool {
    rule.scenarios(limit).iter().all(|scenario| {
        let (name, began) = (format!("{log}, {}", scenario.name()), Instant::now());
        let result = scenario.explore(model, progress(&name, began));
        match &result {
            Ok((Seen { states, .. }, acted)) => {
                let seconds = began.elapsed().as_secs_f64();
                println!("{name}: {states} states in {seconds:.1} s, the rule acts in {acted}");
            }
            Err(found) => report(&name, found),
        }
        result.is_ok()
    })
}

fn progress(name: &str, began: Instant) -> impl Fn(&Seen) {
    move |seen| {
        let rate = seen.states as f64 / began.elapsed().as_secs_f64();
        eprintln!(
            "{name}: {} states, {} open, depth {}, {rate:.0}/s",
            seen.states, seen.open, seen.depth
        );
    }
}

fn report(name: &str, found: &Found) {
    println!("{name}: {}", found.what);
    for (number, line) in found.way.iter().enumerate() {
        println!("{:>4}  {line}", number + 1);
    }
}
