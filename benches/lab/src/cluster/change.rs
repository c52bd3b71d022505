//! Changes of the members: new ones join, others are removed or replaced.

use anyhow::{Result, bail};

use super::Cluster;
use super::status::Status;

/// The ports of members are so close together that a lasting cluster has room for no more.
const LAST_ID: u16 = 99;

impl Cluster {
    /// Returns an id that no member has had: a new disk is a new member.
    fn next_id(&self) -> Result<u16> {
        let last = self.all_ids().max().unwrap_or(0);
        if last >= LAST_ID && !self.bound {
            bail!(
                "there are ports for {LAST_ID} members only; run `cargo xtask cluster down` and start a new cluster"
            );
        }
        Ok(last + 1)
    }

    /// Starts a new member and adds it as a learner. `promotion` says what it becomes once it has caught up. Returns its id.
    pub(crate) async fn join(&mut self, promotion: &[&str]) -> Result<u16> {
        let (_, status) = self.operator().leader().await?;
        let id = self.next_id()?;
        self.tell(&format!("starting member {id} with --join"));
        self.joined.insert(id, status.voters());
        self.start(id).await?;
        let (name, address) = (id.to_string(), self.layout.peer_addr(id));
        let words = [&["ADD", &name, &address], promotion].concat();
        let added = |status: &Status| status.has_member(id);
        self.operator().order_unless(&words, added).await?;
        self.tell(&format!("member {id} is a learner and catches up"));
        Ok(id)
    }

    /// Starts a new host of a cluster that manages itself, and waits until it is admitted. Returns its id.
    pub(crate) async fn start_host(&mut self) -> Result<u16> {
        let (id, operator) = (self.next_id()?, self.operator());
        self.joined.insert(id, Vec::new());
        self.start(id).await?;
        let what = format!("waiting for the admission of host {id}");
        operator
            .until(&what, |status| status.has_member(id))
            .await?;
        Ok(id)
    }

    /// Adds a new member and waits until it has a vote. Returns its id.
    pub(crate) async fn add_voter(&mut self) -> Result<u16> {
        let id = self.join(&["VOTE"]).await?;
        let what = format!("waiting for the vote of member {id}");
        let votes = |status: &Status| status.has_voter(id);
        self.operator().until(&what, votes).await?;
        Ok(id)
    }

    /// Removes a member from the cluster, then stops it.
    pub(crate) async fn remove(&mut self, id: u16) -> Result<()> {
        self.check(id)?;
        let operator = self.operator();
        let words = ["REMOVE", &id.to_string()];
        let removed = |status: &Status| !status.has_member(id);
        operator.order_unless(&words, removed).await?;
        operator.led_without(id).await?;
        self.leave(id).await
    }

    /// Replaces `old` by a new member, and waits until that has a vote. Returns its id.
    pub(crate) async fn replace(&mut self, old: u16) -> Result<u16> {
        self.check(old)?;
        let new = self.join(&["REPLACE", &old.to_string()]).await?;
        let what = format!("waiting for member {new} to replace member {old}");
        let replaced = |status: &Status| status.has_voter(new) && !status.has_member(old);
        self.operator().until(&what, replaced).await?;
        self.leave(old).await?;
        Ok(new)
    }

    /// Stops a former member. The data of one that belonged to a lasting cluster stays until that is down.
    async fn leave(&mut self, id: u16) -> Result<()> {
        self.stop(id).await?;
        if self.bound {
            self.erase(id)?;
        }
        self.removed.insert(id);
        self.note()
    }
}
