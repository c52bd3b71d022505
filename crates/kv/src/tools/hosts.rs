//! Shards of a running cluster, and connections to their hosts.

use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_kv::store::Slots;

use super::client::{Client, Connector, Fields, fields, get, rows};
use super::slots::parse_slots;
use crate::End;

/// Time limit for an answer. A member answers sooner.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(30);
/// Time without progress after which a command gives up. A change that is stuck is undone sooner.
const STALL_MAX: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Row of `QUORATE SHARDS`.
pub(super) struct Shard {
    pub(super) id: String,
    pub(super) database: u16,
    pub(super) slots: Slots,
    pub(super) index_base: u64,
    /// Its last known leader comes first.
    pub(super) hosts: Vec<String>,
}

impl Shard {
    fn parse(row: &Fields) -> Option<Self> {
        let mut hosts: Vec<_> = get(row, "hosts").split(',').map(str::to_owned).collect();
        hosts.sort_by_key(|id| id != get(row, "leader"));
        Some(Self {
            id: row.get("shard")?.clone(),
            database: get(row, "database").parse().ok()?,
            slots: parse_slots(get(row, "slots")).ok()?,
            index_base: get(row, "index_base").parse().ok()?,
            hosts,
        })
    }
}

/// Cluster, as the member that the operator has named knows it.
pub(super) struct Cluster {
    connector: Connector,
    address: String,
    database: u16,
    status: Fields,
    members: Vec<Fields>,
    is_local: bool,
    pub(super) shards: Vec<Shard>,
    progressed: Instant,
}

impl Cluster {
    /// Asks the member at `address` for the shards. Fails unless `database` exists.
    pub(super) fn open(connector: Connector, address: &str, database: u16) -> Result<Self, End> {
        let mut this = Self {
            connector,
            address: address.to_owned(),
            database,
            status: Fields::new(),
            members: Vec::new(),
            is_local: false,
            shards: Vec::new(),
            progressed: Instant::now(),
        };
        let asked = this.refresh();
        asked.map_err(|error| End::new(69, format_args!("{address}: {error}")))?;
        if !this.shards.iter().any(|shard| shard.database == database) {
            return Err(no_database(database));
        }
        Ok(this)
    }

    fn refresh(&mut self) -> io::Result<()> {
        let mut client = self.connector.connect(&self.address, ANSWER_MAX)?;
        let status = fields(&client.ask(&["QUORATE", "STATUS"])?);
        if self.status.is_empty() {
            self.status = status;
        } else {
            self.check(&status, get(&self.status, "id"))?;
        }
        // The member waits for its catalog if that lacks the data set. The list shows the outcome.
        let _ = client.ask(&["SELECT", &self.database.to_string()]);
        let shards = rows(&client.ask(&["QUORATE", "SHARDS"])?);
        let shards: Option<_> = shards.iter().map(Shard::parse).collect();
        self.members = rows(&client.ask(&["QUORATE", "MEMBERS"])?);
        self.shards = shards.ok_or_else(|| io::Error::other("it answers as no member does"))?;
        self.is_local = client.is_local;
        Ok(())
    }

    /// Fails unless this is the status of host `id` of this cluster.
    fn check(&self, status: &Fields, id: &str) -> io::Result<()> {
        if get(status, "id") != id || get(status, "history") != get(&self.status, "history") {
            return Err(io::Error::other("another member answers at its address"));
        }
        Ok(())
    }

    /// Connects to a host.
    pub(super) fn connect(&self, id: &str) -> io::Result<Client> {
        let mut members = self.members.iter();
        let address = if id == get(&self.status, "id") {
            Some(&self.address[..])
        } else {
            let member = members.find(|member| get(member, "id") == id);
            member.and_then(|member| super::client::address_of(member, self.is_local))
        };
        let address = address.ok_or_else(|| io::Error::other("its address is not known"))?;
        let mut client = self.connector.connect(address, ANSWER_MAX)?;
        self.check(&fields(&client.ask(&["QUORATE", "STATUS"])?), id)?;
        Ok(client)
    }

    pub(super) fn on_progress(&mut self) {
        self.progressed = Instant::now();
    }

    /// Waits a moment, and asks for the shards again. Returns `false` after too long without progress.
    pub(super) fn retry(&mut self) -> bool {
        sleep(RETRY_AFTER);
        // The shards may be where they were, although the named member is down.
        let _ = self.refresh();
        self.progressed.elapsed() < STALL_MAX
    }
}

pub(super) fn no_database(database: u16) -> End {
    let why = format!("--database {database}: there is no such data set");
    End::new(78, why)
}
