//! Detection of a member that hears no leader.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_node::Leadership;
use tokio::sync::watch;
use tokio::time::timeout;

/// Time for which commands wait for an election. After that they are rejected at once.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);

/// Set while this member has no leader, so that clients should use another member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leaderless(Arc<AtomicBool>);

impl Leaderless {
    /// Returns `true` if no leader was known for [`PATIENCE`], and none is now.
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Follows changes of the leader. Never returns, not even after the end of the member.
    pub(crate) async fn follow(self, mut leadership: watch::Receiver<Leadership>) {
        while self.next(&mut leadership).await.is_ok() {}
        pending::<()>().await;
    }

    /// Waits until there is a leader, and then until there is none.
    async fn next(
        &self,
        leadership: &mut watch::Receiver<Leadership>,
    ) -> Result<(), watch::error::RecvError> {
        let led = |now: &Leadership| now.leader.is_some();
        let elected = timeout(PATIENCE, leadership.wait_for(led)).await;
        let elected = elected.map(|led| led.map(drop));
        if let Ok(elected) = elected {
            elected?;
        } else {
            tracing::warn!("no leader for 2 s: clients that need one are sent to other members");
            self.0.store(true, Ordering::Relaxed);
            leadership.wait_for(led).await?;
            self.0.store(false, Ordering::Relaxed);
        }
        leadership.wait_for(|now| !led(now)).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, NodeId, RoleKind};
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clients_are_sent_away_after_two_seconds_without_a_leader_and_until_there_is_one() {
        let leadership = |leader| Leadership {
            role: RoleKind::Follower,
            epoch: Epoch::default(),
            leader,
        };
        let (tell, told) = watch::channel(leadership(None));
        let leaderless = Leaderless::default();
        let following = tokio::spawn(leaderless.clone().follow(told));
        sleep(Duration::from_millis(1999)).await;
        assert!(!leaderless.get());
        // A change without a new leader has no effect.
        tell.send_replace(leadership(None));
        sleep(Duration::from_millis(2)).await;
        assert!(leaderless.get());
        tell.send_replace(leadership(Some(NodeId(2))));
        sleep(Duration::from_millis(1)).await;
        assert!(!leaderless.get());
        advance(Duration::from_secs(60)).await;
        tell.send_replace(leadership(None));
        sleep(Duration::from_millis(1999)).await;
        assert!(!leaderless.get());
        sleep(Duration::from_millis(2)).await;
        assert!(leaderless.get());
        following.abort();
    }
}
