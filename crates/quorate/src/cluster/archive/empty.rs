//! The proof that a log has taken no write, so that a restore may replace it unasked.
//!
//! While the catalog has a replacement for a log, a host acknowledges no command of that log unless
//! it has done so before. So if all its hosts know of the replacement, and the log has still
//! applied no command, none is acknowledged until the restore has ended.

use bytes::Bytes;
use quorate_core::Position;
use quorate_placement::LogId;
use tokio::time::{Instant, sleep};

use crate::cluster::view::RETRY_AFTER;
use crate::remote::Members;
use crate::remote::messages::Call;
use crate::{Cluster, ClusterError};

impl Cluster {
    /// Fails unless the `former` log, whose replacement was just ordered, is and stays empty.
    pub(in crate::cluster) async fn check_stays_empty(
        &self,
        former: LogId,
    ) -> Result<(), ClusterError> {
        let until = self.deadline();
        // The view of this host may lack the order.
        let found = self.0.front.find("").await;
        let catalog = found.map_or_else(|| self.catalog(), |(catalog, _)| catalog);
        let is_ordered = catalog
            .all_logs()
            .any(|(_, log)| log.replaces == Some(former));
        let Some(log) = catalog.logs.get(&former).filter(|_| is_ordered) else {
            let why = "the restore was given up, or the catalog does not answer: call it again";
            return Err(ClusterError::Refused(why.to_owned()));
        };
        let serial = catalog.serial;
        while !self
            .ask(move |driver| driver.keeper().all_hold_first_writes(former, serial))
            .await?
        {
            if until <= Instant::now() {
                return Err(ClusterError::Refused(format!(
                    "a host of the present log {:?} may still take writes: update and start all \
                     hosts, and call it again",
                    log.name
                )));
            }
            sleep(RETRY_AFTER).await;
        }
        let members = self.members(&log.name, former, Some(until)).await?;
        self.check_no_command(&log.name, &members).await
    }

    /// Fails if a log may have applied a command before this call.
    pub(super) async fn check_no_command(
        &self,
        name: &str,
        log: &Members,
    ) -> Result<(), ClusterError> {
        let last = self.touch(log).await?.position;
        let timeout = self.0.timeouts.patience;
        let present = self.catalog().find(name).map(|(_, log)| log.begins_behind);
        let mut from = present.unwrap_or_default().next();
        // Otherwise the name means another log by now.
        if from > last {
            from = Position(1);
        }
        while from <= last {
            let wait = timeout / 2;
            let page = log
                .ask(Call::Feed { from, wait }, Bytes::new(), timeout)
                .await?;
            // Zero means that the log has dropped those entries, or began with a restored state.
            if page.position == Position::ZERO || !page.reply.is_empty() {
                return Err(ClusterError::Refused(format!(
                    "a log of another origin has its name, and may have writes that the archive \
                     lacks. `restore_from` with `Restore::log({name:?}).replacing()` discards \
                     those, so save them first with `backup`"
                )));
            }
            from = page.position;
        }
        Ok(())
    }
}
