//! The health of a cluster as JSON, and the page that shows it. `docs/monitoring.md` lists the keys.

use hyper::header::CONTENT_SECURITY_POLICY;
use quorate_cluster::{Health, LogHealth, LogId, Standing};
use quorate_core::NodeId;
use serde::Serialize;

use super::ClusterSite;
use super::http::{Answer, content};
use crate::runtime::system::random;
use crate::runtime::tasks::spawn_blocking;

/// Returns the page. It holds no data, and asks for [`json`] by itself.
pub(super) fn html() -> Answer {
    let nonce = format!("{:016x}{:016x}", random(), random());
    let page = format!(
        include_str!("index.html"),
        style = include_str!("style.css"),
        script = include_str!("script.js"),
        nonce = nonce,
    );
    // Even if a name ever became markup, it could neither run nor load anything.
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'unsafe-inline'; \
         connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'"
    );
    let mut answer = content("text/html; charset=utf-8", page);
    answer.headers_mut().insert(
        CONTENT_SECURITY_POLICY,
        policy.try_into().expect("it is ASCII"),
    );
    answer
}

/// Returns the health as this host sees it.
pub(super) async fn json(site: &dyn ClusterSite) -> Result<Answer, String> {
    let (host, health) = site.health().await?;
    // Thousands of logs take milliseconds, for which no event loop should wait.
    let encoded = spawn_blocking(move || serde_json::to_string(&HealthJson::of(host, &health)));
    let json = encoded.await.map_err(|_| "this host is stopping")?;
    let json = json.expect("all keys are texts") + "\n";
    Ok(content("application/json", json))
}

#[derive(Serialize)]
struct HealthJson<'a> {
    host: NodeId,
    ok: bool,
    settled: bool,
    findings: Vec<FindingJson>,
    problems: &'a [String],
    notes: &'a [String],
    hosts: Vec<HostJson<'a>>,
    catalog: LogJson<'a>,
    logs: Vec<LogJson<'a>>,
}

#[derive(Serialize)]
struct FindingJson {
    cause: &'static str,
    level: String,
    host: Option<NodeId>,
    log: Option<u32>,
    what: String,
    next_step: String,
}

#[derive(Serialize)]
struct HostJson<'a> {
    id: NodeId,
    zone: &'a str,
    state: String,
    heard: bool,
    stopping: bool,
    copies: usize,
}

#[derive(Serialize)]
struct LogJson<'a> {
    id: u32,
    name: &'a str,
    policy: String,
    serves: bool,
    leader: Option<NodeId>,
    hosts: &'a [NodeId],
    live_copies: usize,
    wanted_copies: usize,
    zones: usize,
    mebibytes: u64,
    bytes: u64,
    commands_per_second: u64,
    readers: &'a [NodeId],
    changing: bool,
    moving_to: Option<&'a [NodeId]>,
    percent: u8,
    copies: Vec<CopyJson<'a>>,
    unmet: Vec<GoalJson<'a>>,
}

#[derive(Serialize)]
struct CopyJson<'a> {
    host: NodeId,
    standing: &'static str,
    why: &'a str,
}

#[derive(Serialize)]
struct GoalJson<'a> {
    goal: String,
    why: &'a str,
}

impl<'a> HealthJson<'a> {
    fn of(host: NodeId, health: &'a Health) -> Self {
        let hosts = health.hosts.iter().map(|host| HostJson {
            id: host.id,
            zone: &host.zone,
            state: host.state.to_string(),
            heard: host.is_heard,
            stopping: host.is_stopping,
            copies: host.copies,
        });
        let findings = health.findings.iter().map(|finding| FindingJson {
            cause: finding.cause.name(),
            level: finding.level.to_string(),
            host: finding.about.host(),
            log: finding.about.log().map(LogId::get),
            what: finding.what(),
            next_step: finding.next_step(),
        });
        Self {
            host,
            ok: health.is_ok(),
            settled: health.is_settled(),
            findings: findings.collect(),
            problems: &health.problems,
            notes: &health.notes,
            hosts: hosts.collect(),
            catalog: LogJson::of(&health.catalog),
            logs: health.logs.iter().map(LogJson::of).collect(),
        }
    }
}

impl<'a> LogJson<'a> {
    fn of(log: &'a LogHealth) -> Self {
        let copies = log.copies.iter().map(|copy| CopyJson {
            host: copy.host,
            standing: match copy.standing {
                Standing::Live => "live",
                Standing::CatchingUp => "catching_up",
                Standing::Silent => "silent",
                _ => "stalled",
            },
            why: &copy.why,
        });
        let unmet = log.unmet.iter().map(|unmet| GoalJson {
            goal: unmet.goal.to_string(),
            why: &unmet.why,
        });
        Self {
            id: log.id.get(),
            name: &log.name,
            policy: log.policy.to_string(),
            serves: log.serves,
            leader: log.leader,
            hosts: &log.hosts,
            live_copies: log.live_copies,
            wanted_copies: log.wanted_copies,
            zones: log.zones,
            mebibytes: log.mebibytes,
            bytes: log.bytes,
            commands_per_second: log.commands_per_second,
            readers: &log.readers,
            changing: log.is_changing,
            moving_to: Some(&log.moving_to[..]).filter(|hosts| !hosts.is_empty()),
            percent: log.percent,
            copies: copies.collect(),
            unmet: unmet.collect(),
        }
    }
}
