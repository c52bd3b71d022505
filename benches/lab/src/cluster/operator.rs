//! Orders to a cluster: they go to the current leader, and are repeated until they are carried out.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_load::Answer;
use tokio::time::{Instant, sleep};

use super::status::{Refusal, Status, ask_within};
use crate::sync::{POLL, retry};

/// Time limit for an order that is refused again and again, and for a member that has to catch up.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// Time limit for a member to carry out one order.
pub(crate) const ORDER: Duration = Duration::from_secs(10);
/// The refusals after which an order may be repeated: by the next leader, or a little later.
const TEMPORARY: [&str; 4] = ["NOTLEADER", "TRYAGAIN", "UNDECIDED", "OVERLOADED"];

/// The members that may be asked, each with its clients' address.
#[derive(Clone, Debug)]
pub(crate) struct Operator {
    members: Vec<(u16, String)>,
    /// The shard whose statuses are asked. `None` for the first log.
    shard: Option<String>,
}

impl Operator {
    /// Returns an operator of these members.
    pub(crate) fn new(members: impl IntoIterator<Item = (u16, String)>) -> Self {
        Self {
            members: members.into_iter().collect(),
            shard: None,
        }
    }

    /// Returns an operator who asks the members for their statuses in this shard.
    pub(crate) fn of_shard(self, shard: &str) -> Self {
        let shard = Some(shard.to_owned());
        Self { shard, ..self }
    }

    /// Returns the status of each member.
    pub(crate) async fn statuses(&self) -> Vec<(u16, Result<Status>)> {
        let ask = |(id, address): &(u16, String)| {
            let (address, shard) = (address.clone(), self.shard.clone());
            let status = async move {
                match shard {
                    Some(shard) => Status::of_shard(&address, &shard).await,
                    None => Status::of(&address).await,
                }
            };
            (*id, tokio::spawn(status))
        };
        let asked: Vec<_> = self.members.iter().map(ask).collect();
        let mut statuses = Vec::new();
        for (id, answer) in asked {
            let answer = answer.await;
            statuses.push((id, answer.expect("asking neither panics nor is cancelled")));
        }
        statuses
    }

    /// Waits for a leader, and returns it with its status.
    pub(crate) async fn leader(&self) -> Result<(u16, Status)> {
        let leader = self.leader_within(PATIENCE).await;
        leader.with_context(|| format!("there was no leader for {PATIENCE:?}"))
    }

    /// Waits for a leader for `limit` at most.
    pub(crate) async fn leader_within(&self, limit: Duration) -> Option<(u16, Status)> {
        let ask = || async {
            let statuses = self.statuses().await.into_iter();
            let led = statuses.filter_map(|(id, status)| Some((id, status.ok()?)));
            let led = led.filter(|(_, status)| status.leads());
            led.max_by_key(|(_, status)| status.round()).ok_or(())
        };
        retry(limit, ask).await.ok()
    }

    /// Waits until another member than `gone` leads.
    ///
    /// A leader that was removed transfers leadership before it falls silent. If it is stopped sooner, a cluster that elects
    /// nobody is left without a primary.
    pub(crate) async fn led_without(&self, gone: u16) -> Result<()> {
        let others = self.members.iter().filter(|(id, _)| *id != gone);
        Self::new(others.cloned()).leader().await.map(drop)
    }

    /// Sends `QUORATE` and `words` to the leader until the order is carried out, or the leader's status says that it is
    /// `done`: by an attempt that was not answered. Returns the answer, if there was one.
    pub(crate) async fn order_unless(
        &self,
        words: &[&str],
        done: impl Fn(&Status) -> bool,
    ) -> Result<Answer> {
        let end = Instant::now() + PATIENCE;
        let command = [&["QUORATE"], words].concat();
        loop {
            let (leader, status) = self.leader().await?;
            if status.is_settled() && done(&status) {
                return Ok(Answer::Nothing);
            }
            let mut members = self.members.iter();
            let (_, address) = members
                .find(|(id, _)| *id == leader)
                .expect("it was asked just now");
            let error = match ask_within(address, &command, ORDER).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            // Without a refusal, the outcome is unknown: the status tells.
            let refusal = error.downcast_ref::<Refusal>();
            let passes = refusal.is_none_or(|refusal| TEMPORARY.contains(&refusal.code()));
            if !passes || Instant::now() > end {
                return Err(error.context(command.join(" ")));
            }
            sleep(POLL).await;
        }
    }

    /// Transfers leadership to member `to`, or to the most up-to-date one. Returns the former
    /// leader and the new one.
    pub(crate) async fn transfer(&self, to: Option<u16>) -> Result<(u16, u16)> {
        let (former, _) = self.leader().await?;
        let to = to.map(|id| id.to_string());
        let words: Vec<_> = ["TRANSFER"].into_iter().chain(to.as_deref()).collect();
        let done = |status: &Status| match &to {
            Some(to) => status.get("leader") == to,
            None => status.get("leader") != former.to_string(),
        };
        self.order_unless(&words, done).await?;
        Ok((former, self.leader().await?.0))
    }

    /// Waits until `fact` holds of the leader's status, in a configuration that is in force. The error names `what`.
    pub(crate) async fn until(&self, what: &str, fact: impl Fn(&Status) -> bool) -> Result<()> {
        let ask = || async {
            let (_, status) = self.leader().await?;
            ensure!(
                status.is_settled() && fact(&status),
                "{what}: no result within {PATIENCE:?}; the configuration is {}",
                status.get("configuration")
            );
            Ok(())
        };
        retry(PATIENCE, ask).await
    }
}

/// Lets the founder at `address` found its cluster.
pub(crate) async fn init(address: &str) -> Result<()> {
    let founded = ask_within(address, &["QUORATE", "INIT"], PATIENCE).await;
    founded.context("the cluster was not founded").map(drop)
}

/// Lets the member at `address` take a snapshot, and waits until that is durable. A new member first has to apply something.
pub(crate) async fn take_snapshot(address: &str) -> Result<()> {
    let end = Instant::now() + ORDER;
    while Instant::now() < end
        && Status::of(address)
            .await
            .is_ok_and(|status| status.number("applied") == Some(0))
    {
        sleep(POLL).await;
    }
    let taken = ask_within(address, &["QUORATE", "SNAPSHOT"], ORDER).await;
    taken.context("the member took no snapshot").map(drop)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use quorate_load::testing::serve;

    use super::*;

    /// Starts a member that leads from the `after`th time on that it is asked.
    async fn member(after: usize) -> (String, Arc<AtomicUsize>) {
        let asked = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&asked);
        let answer = move |words: &[&str]| {
            if !words.contains(&"STATUS") {
                return "+OK\r\n".to_owned();
            }
            let leads = counted.fetch_add(1, Ordering::Relaxed) + 1 >= after;
            let role = if leads { "leader" } else { "follower" };
            format!("*2\r\n+role\r\n+{role}\r\n")
        };
        (serve(answer).await, asked)
    }

    #[tokio::test]
    async fn a_leader_that_is_removed_is_waited_for_until_another_leads() {
        let (gone, _) = member(1).await;
        let (next, asked) = member(3).await;
        let operator = Operator::new([(1, gone), (2, next)]);
        assert_eq!(operator.leader().await.unwrap().0, 1);
        operator.led_without(1).await.unwrap();
        assert_eq!(asked.load(Ordering::Relaxed), 3);
    }
}
