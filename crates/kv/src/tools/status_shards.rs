//! Tables of shards, data sets, changes and goals in `quorate-kv status`.
//!
//! They print what the hosts say. The command itself knows only which hosts it reaches.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::client::{Client, Fields, fields, get, rows};
use super::status::{health, table};

/// Number of the last changes that are shown although they are done.
const DONE_MAX: usize = 5;
const SHARDS: [&str; 9] = [
    "SHARD",
    "DB",
    "SLOTS",
    "POLICY",
    "HOSTS",
    "LEADER",
    "KEYS",
    "HEALTH",
    "NEXT STEP",
];
const CHANGES: [&str; 8] = [
    "CHANGE", "KIND", "SHARD", "SLOTS", "POLICY", "HOSTS", "STATE", "REASON",
];

const BELOW: &str = "see its goals below";
const CUT_OFF: &str = "check its link to the leader";
const DATA_SETS: [&str; 3] = ["DB", "SHARDS", "KEYS"];
const GOALS: [&str; 4] = ["ABOUT", "GOAL", "LEVEL", "WHY"];

/// Answers of one host about shards.
pub(super) struct ShardReport {
    shards: Vec<Fields>,
    changes: Vec<Fields>,
    /// Rows of `QUORATE HEALTH`.
    findings: Vec<Fields>,
    /// Status of each of its shards, or the error that it has answered.
    own: BTreeMap<String, Result<Fields, String>>,
}

/// Answers of the hosts by their ids. `None` for one that knows no catalog yet.
pub(super) type ShardReports<'a> = BTreeMap<String, Option<&'a ShardReport>>;

impl ShardReport {
    pub(super) fn ask(client: &mut Client, host: &str) -> io::Result<Self> {
        let shards = rows(&client.ask(&["QUORATE", "SHARDS"])?);
        let changes = rows(&client.ask(&["QUORATE", "CHANGES"])?);
        let findings = rows(&client.ask(&["QUORATE", "HEALTH"])?);
        let mut own = BTreeMap::new();
        for shard in shards.iter().filter(|it| hosts(it).any(|id| id == host)) {
            let id = get(shard, "shard");
            let status = match client.ask(&["QUORATE", "SHARD", id, "STATUS"]) {
                Ok(status) => Ok(fields(&status)),
                Err(error) if error.kind() == io::ErrorKind::Other => Err(error.to_string()),
                Err(error) => return Err(error),
            };
            own.insert(id.to_owned(), status);
        }
        Ok(Self {
            shards,
            changes,
            findings,
            own,
        })
    }

    /// Returns what this host has found about a shard or a host, for this goal.
    fn finding(&self, about: &str, goal: &str) -> Option<&Fields> {
        let mut all = self.findings.iter();
        all.find(|it| get(it, "about") == about && get(it, "goal") == goal)
    }

    /// Returns the finding if this goal of a shard is not met. The first log has those of the catalog.
    fn unmet(&self, shard: &str, goal: &str) -> Option<&Fields> {
        let about = if shard == "0" {
            "catalog".to_owned()
        } else {
            format!("shard {shard}")
        };
        self.finding(&about, goal)
    }

    /// Returns `true` if the cluster has replaced a silent host.
    pub(super) fn is_gone(&self, host: &str) -> bool {
        self.finding(&format!("host {host}"), "gone").is_some()
    }

    /// Returns the goals that are not met, and the problems that only other hosts see.
    fn goals(&self, all: &ShardReports) -> Vec<[String; 4]> {
        let row =
            |it: &Fields| ["about", "goal", "level", "why"].map(|name| get(it, name).to_owned());
        let mut goals: Vec<_> = self.findings.iter().map(row).collect();
        let mut known: BTreeSet<_> = self.findings.iter().map(subject).collect();
        for (host, report) in all.iter().filter_map(|(id, it)| Some((id, (*it)?))) {
            // A host with an older catalog would advise what is done already.
            let counts = |it: &&Fields| {
                report.shards == self.shards || ["port", "service"].contains(&get(it, "goal"))
            };
            let problems = report.findings.iter().filter(counts);
            let problems = problems.filter(|it| get(it, "level") == "problem");
            for finding in problems.filter(|it| known.insert(subject(it))) {
                let [about, goal, level, why] = row(finding);
                goals.push([about, goal, level, format!("seen from host {host}: {why}")]);
            }
        }
        goals
    }

    /// Returns the tables by the catalog of this host, and adds unwell shards to `problems`.
    pub(super) fn tables(&self, all: &ShardReports, problems: &mut Vec<String>) -> String {
        let shards: Vec<_> = self
            .shards
            .iter()
            .map(|it| shard_row(it, self, all))
            .collect();
        let unwell = shards.iter().filter(|[.., health, _]| health != "ok");
        problems.extend(unwell.map(|[id, .., health, _]| format!("shard {id}: {health}")));
        let recent = self.changes.len().saturating_sub(DONE_MAX);
        let changes = self.changes.iter().enumerate();
        let changes = changes.filter(|(at, it)| *at >= recent || get(it, "state") != "done");
        let changes: Vec<_> = changes.map(|(_, change)| change_row(change)).collect();
        let mut text = format!(
            "\n{}\n{}",
            table(SHARDS, &shards),
            table(DATA_SETS, &data_set_rows(&shards))
        );
        if !changes.is_empty() {
            text = format!("{text}\n{}", table(CHANGES, &changes));
        }
        let goals = self.goals(all);
        if !goals.is_empty() {
            text = format!("{text}\n{}", table(GOALS, &goals));
        }
        let unmet = goals.iter().filter(|[.., level, _]| level == "problem");
        problems.extend(unmet.map(|[about, goal, ..]| format!("{about}: goal {goal} is not met")));
        text
    }
}

/// Returns what a row of `QUORATE HEALTH` is about. Rows of the same subject differ only in words.
fn subject(finding: &Fields) -> [&str; 3] {
    let why = if get(finding, "about") == "cluster" {
        get(finding, "why")
    } else {
        ""
    };
    [get(finding, "about"), get(finding, "goal"), why]
}

fn hosts(shard: &Fields) -> impl Iterator<Item = &str> {
    get(shard, "hosts").split(',')
}

fn number(status: &Fields, name: &str) -> Option<u64> {
    get(status, name).parse().ok()
}

fn shard_row(shard: &Fields, best: &ShardReport, all: &ShardReports) -> [String; 9] {
    let id = get(shard, "shard");
    let answer = |host: &str| all.get(host).copied()??.own.get(id);
    let running = || hosts(shard).filter_map(|host| answer(host)?.as_ref().ok());
    let outage = best.unmet(id, "service");
    let is_missed = best.unmet(id, "copies").is_some();
    let has_catalog = best.unmet("0", "service").is_none();
    let is_gone = |host: &&str| best.is_gone(host);
    let leads = |status: &Fields| get(status, "role") == "leader";
    let best = running().max_by_key(|it| (leads(it), number(it, "commit")));
    let leader = best.filter(|it| leads(it));
    let problem = |host: &str| match answer(host) {
        _ if !all.contains_key(host) => Some((
            format!("host {host} down"),
            if is_missed {
                format!("start it, or {BELOW}")
            } else {
                format!("start it, or order QUORATE DRAIN {host}")
            },
        )),
        // After a restart it tells nothing of its shards then, although it may serve them.
        None if !has_catalog => None,
        None => Some((
            format!("host {host} behind"),
            "wait until it has the catalog".to_owned(),
        )),
        Some(Err(why)) => Some((
            format!("stopped on {host}"),
            why.split_once(": ").map_or(&why[..], |it| it.1).to_owned(),
        )),
        Some(Ok(status)) => match health(status) {
            ("ok", _) => None,
            ("no leader", step) if leader.is_none() => Some(("no leader".to_owned(), step)),
            ("no leader", _) => Some((format!("no leader on {host}"), CUT_OFF.to_owned())),
            (health, step) => Some((format!("{health} on {host}"), step)),
        },
    };
    // A cause comes before its effect. The table of members shows the hosts that are down.
    let problems = hosts(shard)
        .filter(|it| !is_gone(it))
        .filter_map(|host| Some((problem(host)?, host)));
    let worst = problems.min_by_key(|((health, _), host)| {
        let is_stopped = matches!(answer(host), Some(Err(_)));
        (!is_stopped, health != "no leader", !all.contains_key(*host))
    });
    let (health, next_step) = match (outage.map(outage_cells), worst) {
        // A host that answers knows more of the cause, but cannot tell that waiting is in vain.
        (Some((health, _)), Some((cause, host)))
            if health != "no quorum" && all.contains_key(host) =>
        {
            cause
        }
        (Some(verdict), _) | (None, Some((verdict, _))) => verdict,
        (None, None) => ("ok".to_owned(), String::new()),
    };
    [
        id,
        get(shard, "database"),
        get(shard, "slots"),
        get(shard, "policy"),
        get(shard, "hosts"),
        leader.map_or("-", |it| get(it, "id")),
        best.map_or("-", |it| get(it, "keys")),
        &health,
        &next_step,
    ]
    .map(str::to_owned)
}

/// Returns the health and the next step of a shard that the view finds not to serve.
fn outage_cells(finding: &Fields) -> (String, String) {
    match get(finding, "health") {
        // Frozen slots have no words for this table.
        "" => ("does not serve".to_owned(), BELOW.to_owned()),
        health => (health.to_owned(), get(finding, "next_step").to_owned()),
    }
}

/// Adds up the rows of the shards. A data set has no count unless each of its shards has one.
fn data_set_rows(shards: &[[String; 9]]) -> Vec<[String; 3]> {
    // The catalog lists the shards of a data set together.
    let data_sets = shards.chunk_by(|[_, one, ..], [_, other, ..]| one == other);
    let row = |shards: &[[String; 9]]| {
        let [_, database, ..] = &shards[0];
        let add = |sum: u64, [.., keys, _, _]: &[String; 9]| sum.checked_add(keys.parse().ok()?);
        let keys = shards.iter().try_fold(0, add);
        let keys = keys.map_or_else(|| "-".to_owned(), |keys| keys.to_string());
        [database.clone(), shards.len().to_string(), keys]
    };
    data_sets.map(row).collect()
}

fn change_row(change: &Fields) -> [String; 8] {
    let field = |name| get(change, name);
    let shard = match field("new_shard") {
        "none" => field("shard").to_owned(),
        new => format!("{}>{new}", field("shard")),
    };
    let (state, reason) = match field("state") {
        "running" => (format!("running {}%", field("percent")), ""),
        "undone" => ("undone".to_owned(), field("reason")),
        state => (state.to_owned(), ""),
    };
    [
        field("change"),
        field("kind"),
        &shard,
        field("slots"),
        field("policy"),
        field("hosts"),
        &state,
        reason,
    ]
    .map(str::to_owned)
}

#[test]
fn a_data_set_has_a_count_only_if_all_its_shards_have() {
    let shards = [("0", "5"), ("0", "7"), ("1", "3"), ("1", "-")];
    let row = |(database, keys)| ["", database, "", "", "", "", keys, "", ""].map(str::to_owned);
    assert_eq!(
        data_set_rows(&shards.map(row)),
        [["0", "2", "12"], ["1", "2", "-"]]
    );
}
