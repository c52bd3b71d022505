//! Checks that hosts stay within their bounds, and that their logs serve after the faults.

use std::collections::BTreeSet;
use std::time::Duration;

use super::budget;
use super::directory::Task;
use super::faults::Load;
use super::journal::settings;
use super::world::{At, Stage, World, index};
use crate::checker::{Verdict, Violation};

/// Time in each stage after the faults within which the logs have to serve.
const HEALING: Duration = Duration::from_secs(120);
/// Time for which a host may exceed a bound, because it copies and compacts in steps.
const OVERSHOOT: Duration = Duration::from_secs(3);

impl World<'_> {
    /// Checks the size of the shared journal and the memory of a host.
    pub(super) fn check_bounds(&mut self, host: usize) -> Verdict {
        let (one, (memory, logs)) = (&self.hosts[host], self.memory(host));
        let Some(process) = &one.process else {
            return Ok(());
        };
        // A closed or repaired log may keep records of which the simulator does not know the first.
        let needed = one.slots.iter().map(|slot| match &slot.running {
            Some(running) if !running.has_former_records => Some(slot.facts.records.needed_bytes()),
            _ => (!slot.facts.may_be_there).then_some(0),
        });
        let needed = needed
            .sum::<Option<u64>>()
            .unwrap_or_else(|| process.directory.journal().bytes().0);
        let stored = one.disk.used_by("_shared.", ".segment");
        // The slack, the oldest and the newest segment, and the spare one.
        let most = 2 * needed + 5 * settings(host).journal.segment_bytes;
        let is_hindered = one.full_until.max(one.paused_until) > self.now;
        let holds = [
            // Only its own log can replace a damaged record, and only with a quorum.
            stored <= most || one.journal.1,
            // A single log has its own limits.
            memory <= budget(self.plan) || logs == 1,
        ];
        let now = self.now;
        let bounded = &mut self.process(host).bounded;
        for (since, _) in bounded
            .iter_mut()
            .zip(holds)
            .filter(|(_, holds)| *holds || is_hindered)
        {
            *since = now;
        }
        let [journal, heap] = bounded.map(|since| since.after(OVERSHOOT) >= now);
        let at = At { host, log: 0 };
        self.ensure(journal, at, "the shared journal stays bounded (M3)", || {
            format!("{stored} bytes for {needed}")
        })?;
        self.ensure(heap, at, "the memory of a host stays bounded (M3)", || {
            format!("{memory} bytes")
        })
    }

    /// Checks that a full disk holds little that no log needs, if the journal has its reserve.
    pub(super) fn check_full_disk(&mut self, host: usize) -> Verdict {
        let one = &self.hosts[host];
        let Some(process) = &one.process else {
            return Ok(());
        };
        let (needed, stored) = (
            process.directory.journal().bytes().0,
            one.disk.used_by("_shared.", ".segment"),
        );
        let is_able = one.disk.used_by("_shared.reserve", "") > 0
            && !one.journal.1
            && one.paused_until <= self.now;
        // Gaps, what is not worth a compaction, the last two segments, and the pages of compacted ones.
        let most = 5 * needed / 2 + 3 * settings(host).journal.segment_bytes;
        let is_wasteful = self.is_full(host) && is_able && stored > most;
        let looks = &mut self.process(host).wasteful_looks;
        *looks = if is_wasteful { *looks + 1 } else { 0 };
        let (holds, at) = (*looks < 6, At { host, log: 0 });
        self.ensure(
            holds,
            at,
            "a full disk gets back what no log needs (M3)",
            || format!("{stored} bytes for {needed}"),
        )
    }

    /// Returns `true` if the logs have done what this stage asks for.
    pub(super) fn has_served(&mut self) -> Result<bool, Violation> {
        let is_asked = |log: &usize| {
            let log = &self.logs[*log];
            self.stage == Stage::Healed || (!log.is_stalled && log.load != Load::Flood)
        };
        let asked: Vec<_> = (0..self.logs.len()).filter(is_asked).collect();
        let Some(at) = asked.iter().find_map(|log| self.outstanding(*log)) else {
            if self.stage == Stage::Beside
                && !asked.is_empty()
                && self.logs.iter().any(|log| log.is_stalled)
            {
                self.trace
                    .mark("the other logs served beside a stalled one");
            }
            return Ok(true);
        };
        let invariant = match self.stage {
            Stage::Beside => "the other logs go on (M3)",
            _ => "a log with a majority of whole disks serves (M4)",
        };
        self.ensure(self.now <= self.since.after(HEALING), at, invariant, || {
            let all = self.places(at.log).filter_map(|one| {
                Some((
                    one.host + 1,
                    self[one].facts.is_whole,
                    self[one].running.as_ref()?,
                ))
            });
            let all = all.map(|(id, is_whole, one)| {
                format!(
                    "\n  host {id}, whole: {is_whole}, {:?}, {:?}, voters {:?}",
                    one.admission.status(),
                    one.state.status,
                    one.replica.configuration().voters()
                )
            });
            format!("it does not serve{}", all.collect::<String>())
        })?;
        Ok(false)
    }

    /// Returns a place at which a log has still to serve.
    fn outstanding(&self, log: usize) -> Option<At> {
        let (places, one) = (self.places(log), &self.logs[log]);
        let present: BTreeSet<_> = places
            .clone()
            .filter_map(|at| self[at].facts.history)
            .collect();
        if present.is_empty() && !one.has_lost {
            return Some(At {
                host: index(one.founders[0]),
                log,
            });
        }
        present.iter().find_map(|history| {
            let is_whole =
                |at: &At| self[*at].facts.is_whole && self[*at].facts.history == Some(*history);
            let whole = places.clone().filter(is_whole);
            if let Some(closed) = whole.clone().find(|at| self[*at].running.is_none()) {
                return Some(closed);
            }
            let whole = whole.filter_map(|at| self[at].running.as_ref());
            let has_quorum = whole.clone().all(|running| {
                let quorum = running.replica.configuration().quorum();
                quorum.is_ok_and(|quorum| {
                    quorum.reached(|voter| {
                        is_whole(&At {
                            host: index(voter),
                            log,
                        })
                    })
                })
            });
            let newest = whole.max_by_key(|running| running.state.status.configured)?;
            let is_informed = newest.state.status.configured >= one.histories[history].configured;
            if one.has_lost && !(has_quorum && is_informed) {
                return None;
            }
            let voters = newest.replica.configuration().voters().into_iter();
            voters
                .map(|voter| At {
                    host: index(voter),
                    log,
                })
                .find(|at| {
                    let (facts, is_wanted) =
                        (&self[*at].facts, !matches!(self[*at].task, Task::Nothing));
                    let belongs = facts
                        .history
                        .map_or(present.len() == 1, |own| own == *history);
                    let process = self.hosts[at.host].process.as_ref();
                    // With a quorum, it has to replace a damaged record, or the journal grows for ever.
                    let is_stuck = process.is_some_and(|process| process.stuck == Some(*at));
                    is_wanted && belongs && (facts.served <= self.since || is_stuck)
                })
        })
    }
}
