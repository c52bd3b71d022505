//! Preparation of a member that has lost data, or has a wrong state, for its next start.

use std::time::Instant;

use quorate_kv::config::Options;
use quorate_node::{NoRepair, NodeConfig, repair};
use tokio::task::spawn_blocking;

use crate::{End, Signals, runtime};

#[derive(Clone)]
pub(crate) struct Repairs {
    rule: quorate_node::Repairs,
    began: Instant,
}

impl Repairs {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            rule: quorate_node::Repairs::new(options.repair.unwrap_or(false)),
            began: Instant::now(),
        }
    }

    /// Repairs the member as [`attempt`](Self::attempt) does. Returns `false` if a signal has asked the process to stop meanwhile.
    ///
    /// A repair that is cut off is repeated after the next start.
    pub(crate) fn attempt_until_signalled(
        &mut self,
        node: &NodeConfig,
        end: End,
    ) -> Result<bool, End> {
        let (mut repairs, node) = (self.clone(), node.clone());
        let repaired = until_signalled(move || repairs.attempt(&node, end).map(|()| repairs))?;
        let Some(repaired) = repaired else {
            return Ok(false);
        };
        *self = repaired?;
        Ok(true)
    }

    /// Repairs the member after its `end`, so that it can start again.
    ///
    /// # Errors
    /// `end` if a repair is not allowed or does not help, or the error that prevented it.
    pub(crate) fn attempt(&mut self, node: &NodeConfig, end: End) -> Result<(), End> {
        let Some(keep) = end.keep else {
            return Err(end);
        };
        let now = quorate_core::Instant::ZERO + self.began.elapsed();
        match self.rule.permit(now, keep) {
            Ok(()) => {}
            Err(NoRepair::TooSoon) => {
                let why = "The member was repaired a moment ago, which did not help";
                return Err(End::new(end.code, format_args!("{}. {why}", end.why)));
            }
            Err(_) => return Err(end),
        }
        tracing::error!(code = end.code, why = end.why, "repairing this member");
        let unable = |error| {
            End::new(
                end.code,
                format_args!("{}. Cannot repair: {error}", end.why),
            )
        };
        let aside = repair(node, keep).map_err(unable)?;
        tracing::warn!(
            files_set_aside = aside,
            "starting again: the other members send what is missing. Files that end in .damaged can be removed once this member has caught up"
        );
        Ok(())
    }
}

/// Does `work` on another thread. Returns `None` if a signal has asked the process to stop before it was done.
fn until_signalled<R: Send + 'static>(
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<Option<R>, End> {
    let runtime = runtime(1)?;
    let done = runtime.block_on(async {
        let mut signals = Signals::listen()?;
        tokio::select! {
            done = spawn_blocking(work) => Ok(Some(done.expect("a repair neither panics nor is cancelled"))),
            name = signals.next() => {
                tracing::info!("{name}: stopping before the repair is complete");
                Ok(None)
            }
        }
    });
    runtime.shutdown_background();
    done
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::sync::mpsc::channel;

    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[test]
    fn a_signal_ends_the_process_although_a_repair_takes_long() {
        let (_blocked, never) = channel::<()>();
        let work = move || {
            kill_process(getpid(), Signal::TERM).unwrap();
            never.recv()
        };
        assert!(until_signalled(work).unwrap().is_none());
        assert_eq!(until_signalled(|| 7).unwrap(), Some(7));
    }
}
