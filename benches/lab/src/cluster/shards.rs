//! Shards and their changes, as the catalog lists them.

use anyhow::{Result, bail};
use quorate_load::Answer;
use serde::Serialize;

use super::status::{Status, ask};

/// Row of `QUORATE SHARDS`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Shard {
    pub(crate) id: String,
    pub(crate) slots: String,
    pub(crate) policy: String,
    pub(crate) hosts: Vec<u16>,
    pub(crate) leader: Option<u16>,
    /// Former hosts that are still members of its log.
    pub(crate) leaving: Vec<u16>,
}

/// Row of `QUORATE CHANGES`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Change {
    pub(crate) number: u64,
    pub(crate) shard: String,
    pub(crate) kind: String,
    /// The shard into which the slots are copied, if they are.
    pub(crate) new_shard: Option<u64>,
    pub(crate) slots: String,
    /// The hosts afterwards. The first is to lead.
    pub(crate) hosts: Vec<u16>,
    pub(crate) state: String,
    pub(crate) reason: String,
}

impl Change {
    pub(crate) fn is_move(&self) -> bool {
        self.kind == "move"
    }

    pub(crate) fn is_undone(&self) -> bool {
        self.state == "undone"
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state == "done" || self.is_undone()
    }
}

/// Returns the shards that the host at `address` knows.
pub(crate) async fn shards(address: &str) -> Result<Vec<Shard>> {
    let shard = |row: &Status| Shard {
        id: row.get("shard").to_owned(),
        slots: row.get("slots").to_owned(),
        policy: row.get("policy").to_owned(),
        hosts: row.ids("hosts"),
        leader: row.get("leader").parse().ok(),
        leaving: row.ids("leaving"),
    };
    Ok(rows(address, "SHARDS").await?.iter().map(shard).collect())
}

/// Returns the changes that the host at `address` knows.
pub(crate) async fn changes(address: &str) -> Result<Vec<Change>> {
    let change = |row: &Status| Change {
        number: row.number("change").unwrap_or_default(),
        shard: row.get("shard").to_owned(),
        kind: row.get("kind").to_owned(),
        new_shard: row.number("new_shard"),
        slots: row.get("slots").to_owned(),
        hosts: row.ids("hosts"),
        state: row.get("state").to_owned(),
        reason: row.get("reason").to_owned(),
    };
    Ok(rows(address, "CHANGES").await?.iter().map(change).collect())
}

/// Returns the goals that the host at `address` sees as not met, apart from the preferred leaders.
pub(crate) async fn unmet_goals(address: &str) -> Result<Vec<String>> {
    let rows = rows(address, "HEALTH").await?;
    let unmet = rows.iter().filter(|row| row.get("goal") != "leader");
    Ok(unmet
        .map(|row| format!("{}: {}", row.get("about"), row.get("why")))
        .collect())
}

async fn rows(address: &str, list: &str) -> Result<Vec<Status>> {
    match ask(address, &["QUORATE", list]).await? {
        Answer::Array(rows) => rows.iter().map(Status::parse).collect(),
        other => bail!("QUORATE {list} answered {other:?}"),
    }
}
