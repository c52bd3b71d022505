//! `quorate-kv status`: prints one table of the whole cluster.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use clap::Parser;
use redis_protocol::resp2::types::BytesFrame;

use super::arguments::parse;
use super::client::{Connector, Fields, Login, address_of, fields, get};
use super::status_shards::ShardReport;
use crate::End;

/// Time limit for a connection, and for each answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Health of a silent host whose copies the cluster has replaced.
const GONE: &str = "replaced";
/// Next step for a member that cannot run beside this release.
const UPDATE: &str = "update all members to 0.1.5 first, or stop all and update them together";
const HEAD: Row<&str> = [
    "ID",
    "ADDRESS",
    "ROLE",
    "VERSION",
    "LAG",
    "HEALTH",
    "NEXT STEP",
];

type Row<T = String> = [T; 7];

/// Print role, version, lag and health of all members, and the next step for each one that is unwell.
///
/// A cluster with a catalog also gets tables of its shards, the keys of its data sets, its changes, and the goals that are not met.
///
/// The member at the address tells where the others are. It needs no leader for that. Exit codes: 0 all are well, 1 one is not, 69 none
/// answers.
#[derive(Parser)]
#[command(name = "status")]
struct Arguments {
    /// Address for clients of any member. Name more if one may be down, or is not found
    #[arg(value_name = "HOST:PORT", required = true)]
    members: Vec<String>,
    #[command(flatten)]
    login: Login,
}

/// Answers of one member.
struct Report {
    address: String,
    is_local: bool,
    status: Fields,
    members: Vec<Fields>,
    /// `None` without a catalog.
    shards: Option<ShardReport>,
}

/// Answers of the members by their ids, or the address of one and the reason why it has given none.
type Reports = BTreeMap<u64, Result<Report, (String, io::Error)>>;

pub(super) fn run(words: impl Iterator<Item = OsString>) -> Result<(), End> {
    let Arguments { members, login } = parse(words);
    let connector = login.open()?;
    let (mut reports, mut problems) = (Reports::new(), Vec::new());
    for (address, report) in members.iter().zip(ask_all(&connector, members.iter())) {
        match report.and_then(|report| same_cluster(report, &reports)) {
            Ok(report) => drop(reports.insert(id(&report.status), Ok(report))),
            Err(error) => problems.push(format!("{address}: {error}")),
        }
    }
    if reports.is_empty() {
        let why = format!("no member gives its status: {}", problems.join("; "));
        return Err(End::new(69, why));
    }
    ask_the_others(&connector, &mut reports);
    let rows = rows(&reports);
    let unwell = rows
        .iter()
        .filter(|[.., health, _]| health != "ok" && health != GONE);
    problems.extend(unwell.map(|[id, .., health, _]| format!("member {id}: {health}")));
    let shards = shard_tables(&reports, &mut problems).unwrap_or_default();
    // The output may be closed.
    super::print(format_args!("{}{shards}", table(HEAD, &rows)));
    if problems.is_empty() {
        Ok(())
    } else {
        Err(End::new(1, problems.join("; ")))
    }
}

fn id(fields: &Fields) -> u64 {
    get(fields, "id").parse().unwrap_or_default()
}

/// Asks at all addresses at once, so that silent members cost the time limit only once.
fn ask_all<'a>(
    connector: &Connector,
    addresses: impl Iterator<Item = &'a String>,
) -> Vec<io::Result<Report>> {
    thread::scope(|scope| {
        let asking: Vec<_> = addresses
            .map(|at| scope.spawn(|| ask(connector, at)))
            .collect();
        let reports = asking.into_iter().map(thread::ScopedJoinHandle::join);
        reports
            .map(|report| report.unwrap_or_else(|panic| resume_unwind(panic)))
            .collect()
    })
}

fn ask(connector: &Connector, address: &str) -> io::Result<Report> {
    let mut client = connector.connect(address, ANSWER_MAX)?;
    let status = fields(&client.ask(&["QUORATE", "STATUS"])?);
    let BytesFrame::Array(members) = client.ask(&["QUORATE", "MEMBERS"])? else {
        return Err(io::Error::other("it answers as no member does"));
    };
    // A release that is too old may not know the questions about shards.
    let has_catalog = get(&status, "catalog") == "yes" && !is_too_old(&status);
    let shards = has_catalog.then(|| ShardReport::ask(&mut client, get(&status, "id")));
    Ok(Report {
        shards: shards.transpose()?,
        address: address.to_owned(),
        is_local: client.is_local,
        status,
        members: members.iter().map(fields).collect(),
    })
}

/// Refuses a report that names another cluster or history than one before it.
fn same_cluster(report: Report, reports: &Reports) -> io::Result<Report> {
    // An empty member knows neither yet.
    let history = |one: &Report| {
        one.status
            .get("history")
            .filter(|id| *id != "none")
            .cloned()
    };
    let mut known = reports.values().flatten().filter_map(history);
    if history(&report).is_some_and(|own| known.any(|other| other != own)) {
        return Err(io::Error::other("a member of another cluster answers"));
    }
    Ok(report)
}

/// Adds the members whose addresses those in `reports` know.
fn ask_the_others(connector: &Connector, reports: &mut Reports) {
    loop {
        let mut found = BTreeMap::new();
        for report in reports.values().flatten() {
            for member in &report.members {
                if let Some(address) = address_of(member, report.is_local)
                    && !reports.contains_key(&id(member))
                {
                    found.insert(id(member), address.to_owned());
                }
            }
        }
        if found.is_empty() {
            return;
        }
        let answers = ask_all(connector, found.values());
        for ((expected, address), report) in found.into_iter().zip(answers) {
            let report = report.and_then(|report| match id(&report.status) {
                id if id == expected => same_cluster(report, reports),
                id => Err(io::Error::other(format!("member {id} answers"))),
            });
            reports.insert(expected, report.map_err(|error| (address, error)));
        }
    }
}

fn leads(report: &Report) -> bool {
    get(&report.status, "role") == "leader"
}

/// Returns the report of the member that knows the most.
fn best_informed<'a>(reports: impl Iterator<Item = &'a Report>) -> Option<&'a Report> {
    let commit = |report: &Report| get(&report.status, "commit").parse::<u64>().ok();
    reports.max_by_key(|it| (leads(it), commit(it)))
}

/// Returns the tables of shards and changes, if there is a catalog.
fn shard_tables(reports: &Reports, problems: &mut Vec<String>) -> Option<String> {
    let answered = || reports.values().flatten();
    let all = answered().map(|it| (id(&it.status).to_string(), it.shards.as_ref()));
    let best = best_informed(answered().filter(|it| it.shards.is_some()))?;
    Some(best.shards.as_ref()?.tables(&all.collect(), problems))
}

/// Returns a row for each member that has answered, or that the best informed one lists.
fn rows(reports: &Reports) -> Vec<Row> {
    let best = best_informed(reports.values().flatten()).expect("one member has answered");
    let listed: BTreeMap<_, _> = best.members.iter().map(|it| (id(it), it)).collect();
    let answered = reports.iter().filter(|(_, report)| report.is_ok());
    let mut ids: Vec<_> = answered.map(|(id, _)| id).chain(listed.keys()).collect();
    ids.sort_unstable();
    ids.dedup();
    let row = |id: &u64| {
        let entry = listed.get(id);
        // Only a leader knows how far the others are.
        let lag = entry
            .filter(|_| leads(best))
            .and_then(|it| get(it, "lag").parse().ok());
        let is_linked = entry.is_some_and(|it| get(it, "link") == "up");
        let is_gone = best
            .shards
            .as_ref()
            .is_some_and(|it| it.is_gone(&id.to_string()));
        let (address, role, version, (health, next_step)) = match reports.get(id) {
            Some(Ok(Report {
                address, status, ..
            })) => (
                &address[..],
                get(status, "role"),
                status.get("version").map_or("-", String::as_str),
                health(status),
            ),
            _ if is_gone => (
                "-",
                "-",
                "-",
                (GONE, format!("start it, or order QUORATE REMOVE {id}")),
            ),
            Some(Err((address, error))) => (&address[..], "-", "-", absent(is_linked, Some(error))),
            None => ("-", "-", "-", absent(is_linked, None)),
        };
        let lag = lag.map_or_else(|| "-".to_owned(), |lag: u64| lag.to_string());
        [
            &id.to_string(),
            address,
            role,
            version,
            &lag,
            health,
            &next_step,
        ]
        .map(str::to_owned)
    };
    ids.into_iter().map(row).collect()
}

/// Returns `true` if a member runs a release before 0.1.5.
fn is_too_old(status: &Fields) -> bool {
    let numbers = get(status, "version").split('.');
    let numbers = numbers.map(|number| number.parse::<u32>().unwrap_or(0));
    numbers.lt([0, 1, 5])
}

/// Returns health and next step that a member has answered.
pub(super) fn health(status: &Fields) -> (&str, String) {
    let (health, next_step) = match get(status, "health") {
        _ if is_too_old(status) => ("too old", UPDATE),
        "ok" => ("ok", ""),
        health => (health, get(status, "next_step")),
    };
    (health, next_step.to_owned())
}

/// Returns the same for one that has not. `is_linked` is `true` if another member is connected to it.
fn absent(is_linked: bool, error: Option<&io::Error>) -> (&'static str, String) {
    let error = error.map_or_else(String::new, |error| format!(" ({error})"));
    if is_linked {
        (
            "not reached",
            format!("check its process, or name its address for clients{error}"),
        )
    } else {
        (
            "down",
            format!("start it, check its links, or replace it{error}"),
        )
    }
}

pub(super) fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let head = head.map(str::to_owned);
    let all = || std::iter::once(&head).chain(rows);
    let width = |column: usize| all().map(|row| row[column].len()).max().unwrap_or_default();
    let line = |row: &[String; N]| {
        let cells = row.iter().enumerate();
        let cells: Vec<_> = cells
            .map(|(column, cell)| format!("{cell:0$}", width(column)))
            .collect();
        cells.join("  ").trim_end().to_owned() + "\n"
    };
    all().map(line).collect()
}

#[test]
fn a_member_before_0_1_5_is_too_old() {
    for (version, expected) in [
        ("", "too old"),
        ("0.1.4", "too old"),
        ("0.1.5", "ok"),
        (env!("CARGO_PKG_VERSION"), "ok"),
    ] {
        let status = [("version", version), ("health", "ok")];
        let status = Fields::from(status.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(health(&status).0, expected, "{version}");
    }
}
