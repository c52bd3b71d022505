//! Checks of every replica after each of its turns. The [`Checkers`](crate::checker::Checkers) of
//! its history do most of the work.
//!
//! | file | checks |
//! |---|---|
//! | `catching_up.rs` | that members catch up with a large state under load |
//! | `directory.rs` | what a directory keeps over starts, removals and damage |
//! | `history.rs` | who founds a history, who holds an id, and who may talk to whom |
//! | `progress.rs` | the bounds of hosts, and service and equal states after the faults |

mod catching_up;
mod directory;
mod history;
mod progress;

use std::time::Duration;

use quorate_core::{Batch, NodeId, Participation, Position, RoleKind, StateMachine};

pub(super) use self::catching_up::LargeState;
pub(super) use self::directory::Facts;
use super::io::Answering;
use super::journal::{Reserve, SMALL_RESERVE};
use super::{At, Family, World, index};
use crate::checker::{Shown, Verdict, Violation};
use crate::clock::true_wall;
use crate::machine::AppliedCommand;

/// Largest distance of log time from true time while no clock has a fault, in ms: clocks are off by
/// up to two seconds, and log time passes a little slower without a leader.
const LOG_TIME_LAG_MAX: u64 = 4_000;

impl World<'_> {
    pub(super) fn violation(&self, at: At, invariant: &'static str, what: &str) -> Violation {
        let (label, id) = (self.label(at), self.id_of(at));
        Violation::new(invariant, format!("{label}member {id}: {what}"))
    }

    pub(super) fn ensure(
        &self,
        holds: bool,
        at: At,
        invariant: &'static str,
        what: impl FnOnce() -> String,
    ) -> Verdict {
        if holds {
            return Ok(());
        }
        Err(self.violation(at, invariant, &what()))
    }

    /// Shows the checkers what a log has found at its start and written since, once it has a history.
    pub(super) fn check_recovered(&mut self, at: At) -> Verdict {
        let Some(history) = self[at].facts.history else {
            return Ok(());
        };
        let unchecked = std::mem::take(&mut self.running_mut(at).unchecked);
        let running = self.running(at);
        let own = running.engine.configuration();
        // An empty member that joins knows other voters than the founders.
        let joins =
            self.family == Family::Hosts && running.state.status.configured == Position::ZERO;
        let voters = if own.votes(self.id_of(at)) {
            self.logs[at.log].cluster.members.clone()
        } else {
            own.voters()
        };
        let sealing = running.state.sealing;
        if sealing.is_stored {
            self.trace.mark("a copy started between two generations");
        }
        let checkers = &mut self.histories[history].checkers;
        checkers.on_generation(at.host, sealing.generation.number, unchecked.snapshot)?;
        if joins {
            checkers.on_founded(at.host, &voters);
        }
        checkers.on_recovered(at.host, unchecked.snapshot, unchecked.recovered)?;
        for (mark, print, said) in unchecked.persisted {
            checkers.on_persist(at.host, mark, print, said)?;
        }
        checkers.on_synced(at.host, unchecked.synced)
    }

    pub(super) fn check_replica(&mut self, at: At) -> Verdict {
        self.check_budgets(at)?;
        let anomalies = self.running(at).state.anomalies;
        let what = || "it has ignored a message".to_owned();
        self.ensure(
            anomalies == 0,
            at,
            "no member sends an impossible message",
            what,
        )?;
        self.check_reserve(at)?;
        self.follow_switch(at)?;
        self.follow_stragglers(at)?;
        self.note_voters(at);
        self.check_memory(at)?;
        let (status, facts) = (self.running(at).state.status, &mut self[at].facts);
        (facts.configured, facts.durable) = (status.configured, status.durable);
        let Some(history) = self[at].facts.history else {
            return Ok(());
        };
        self.check_following(at)?;
        self.follow_participation(at, history)?;
        if self.family != Family::Faults {
            self.check_voting(at, history)?;
        }
        self.check_rest(at, history)?;
        self.check_state(at, history)?;
        self.follow_catching_up();
        if self.running(at).state.slows_writes {
            self.trace.mark("a leader slowed the writes for a member");
        }
        self.check_feed_at_seal(at)?;
        self.read_feed(at, history)
    }

    /// Checks that a feed which has just read the seal can go on in the empty log behind it.
    fn check_feed_at_seal(&mut self, at: At) -> Verdict {
        let running = self.running_mut(at);
        let compacted = running.state.status.compacted;
        let Some(seal) = running.own_seal.take_if(|seal| *seal < compacted) else {
            return Ok(());
        };
        let holds = running.engine.applied_commands(seal.next(), 1).is_some();
        self.ensure(holds, at, "a feed goes on behind a seal (V9)", || {
            format!("it ends at {seal}")
        })
    }

    fn check_state(&mut self, at: At, history: usize) -> Verdict {
        let running = self.hosts[at.host].slots[at.log].running.as_mut();
        let running = running.expect("the log is open");
        let (state, checkers) = (&running.state, &mut self.histories[history].checkers);
        let shown = Shown {
            status: state.status,
            applied: state.applied,
            snapshot: state.snapshot,
            digest: (!running.engine.machine().is_damaged()).then_some(state.digest),
            differs: state.differs,
            keeps_log: state.is_disputed && state.status.bytes <= self.plan.limits.log_bytes / 2,
        };
        if state.sealing.generation.is_retired {
            return checkers.on_retired(at.host, &shown);
        }
        if state.status.role != RoleKind::Leader {
            checkers.on_ahead(at.host, state.ahead)?;
        }
        let configured = state.status.configured;
        // A snapshot may replace a lost configuration by another one at the same position.
        if running.configured.replace(configured) != Some(configured) || checkers.is_lossy() {
            checkers.on_configured(at.host, configured, running.engine.configuration())?;
        }
        if running.engine.machine().is_rewritten() {
            self.trace.mark("another build rewrote the past");
        }
        if state.differs {
            checkers.on_rebuild(at.host);
        }

        checkers.on_state(at.host, &shown, std::mem::take(&mut running.has_committed))
    }

    pub(super) fn check_applied(&mut self, at: At, commands: Vec<AppliedCommand>) -> Verdict {
        let now = self.now;
        if self[at].facts.is_unchecked {
            return Ok(());
        }
        let Some(history) = self.history_mut(at) else {
            let what = "it applies commands outside of any history";
            return Err(self.violation(at, "no acknowledged write is contradicted (H4)", what));
        };
        for AppliedCommand {
            position,
            fingerprint,
            time,
        } in commands
        {
            history
                .checkers
                .on_applied(at.host, position, fingerprint)?;
            if !history.checkers.is_lossy() {
                history.log_times.on_applied(now, (position, time))?;
            }
        }
        Ok(())
    }

    /// Tells the checkers of a readmission in this turn, after an inline sync: the member may vote,
    /// or commit by its own disk, before the turn ends.
    pub(super) fn follow_readmission(&mut self, at: At) -> Verdict {
        let (running, state) = (self.running(at), &self.running(at).state);
        let is_full = state.participation == Participation::Full;
        let (is_readmitted, has_taken_back) =
            (running.was_excluded && is_full, state.has_taken_back);
        let history = self.history_mut(at).filter(|_| is_readmitted);
        history.map_or(Ok(()), |it| {
            it.checkers.on_readmitted(at.host, has_taken_back)
        })
    }

    /// Tells the checkers if a member that lost confirmed data counts at the moment.
    fn follow_participation(&mut self, at: At, history: usize) -> Verdict {
        let running = self.running_mut(at);
        let has_taken_back = running.state.has_taken_back;
        match running.state.participation {
            Participation::Excluded => {
                running.was_excluded = true;
                self.histories[history].checkers.on_excluded(at.host);
            }
            Participation::Full if running.was_excluded => {
                running.was_excluded = false;
                let losses = &mut self.hosts[at.host].losses;
                if losses.loss.take().is_some() {
                    self.trace
                        .mark("a member was readmitted that had lost data");
                }
                if losses.is_repaired {
                    self.hosts[at.host].losses.is_repaired = !self.note_readmission(at);
                    self.trace.mark("a repaired member was readmitted");
                }
                if has_taken_back {
                    self.trace.mark("a damaged member took back its log");
                }
                self.histories[history]
                    .checkers
                    .on_readmitted(at.host, has_taken_back)?;
            }
            Participation::LastResort => {
                return Err(self.violation(at, "a quorum readmits who returns", "it gives up"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that no leader changes after a rest or a heartbeat that was left out, on hosts without faults.
    fn check_rest(&mut self, at: At, history: usize) -> Verdict {
        let state = &self.running(at).state;
        let (status, is_resting) = (state.status, state.is_resting);
        let has_omitted = state.has_omitted_heartbeat;
        let rest = if state.is_vouched_for {
            "a log rested while hosts vouched"
        } else {
            "a log rested"
        };
        let history = &mut self.histories[history];
        let rested_in = &mut history.rested_in;
        if has_omitted {
            self.trace.mark("entries stood for a heartbeat");
            rested_in.get_or_insert(status.epoch);
        }
        if is_resting {
            self.trace.mark(rest);
            rested_in.get_or_insert(status.epoch);
        }
        // A higher ballot of the same round belongs to the same election, which began before the rest.
        let is_deposed = rested_in.is_some_and(|epoch| status.epoch.round > epoch.round);
        if !is_deposed && rested_in.is_some_and(|epoch| status.epoch > epoch) {
            self.trace
                .mark("a log rested between two ballots of one election");
        }
        if is_deposed && std::mem::take(&mut history.leader_gives_way) {
            // A flood of another log can slow a leader's disk even without a fault.
            *rested_in = Some(status.epoch);
            return Ok(());
        }
        let is_calm = self.family == Family::Hosts
            && self.managed.is_none()
            && self.plan.faults.is_empty()
            && self.extra.is_empty();
        self.ensure(
            !(is_deposed && is_calm),
            at,
            "a rest costs no leader (M5)",
            || format!("{status:?}"),
        )
    }

    /// Checks that a member's queues respect the limits of its config (law 7 of
    /// [`ReplicatedLog`](quorate_core::ReplicatedLog)).
    fn check_budgets(&self, at: At) -> Verdict {
        let (state, around) = (&self.running(at).state, &self.plan.around);
        let log_bytes = self.log_bytes_max(at);
        let holds = state.open_commands <= around.pending_max
            && state.open_bytes <= around.pending_bytes
            && state.open_reads <= around.pending_max
            && state.status.bytes <= log_bytes
            && state.backlog_bytes <= log_bytes;
        self.ensure(holds, at, "budgets are kept (law 7, L5)", || {
            format!("{state:?}")
        })
    }

    /// Returns the largest possible size of a log.
    ///
    /// This is its limit plus one message. A leader's no-op and the two configurations of a
    /// membership change are outside all limits. If positions are decided one by one, a new leader
    /// takes over the entries of all others in addition to those that its own snapshots do not cover
    /// yet.
    fn log_bytes_max(&self, at: At) -> u64 {
        let limits = &self.plan.limits;
        // Headers of entries, and members that are in both halves of a configuration.
        let own = 3 * 68 + 2 * 12 * self.places.len() as u64;
        let most = limits.log_bytes + limits.message_bytes + own;
        if self.is_chained(at) { most } else { 2 * most }
    }

    /// Checks that a leader has no more data under way than a full disk would take.
    fn check_reserve(&mut self, at: At) -> Verdict {
        let is_small = self.process(at.host).reserve == Reserve::Small;
        let (running, status) = (self.running(at), self.running(at).state.status);
        // In a sparse log, the entries that a leader has taken over look like its own.
        if !is_small || status.role != RoleKind::Leader || !self.is_chained(at) {
            return Ok(());
        }
        let (batches, machine) = (running.engine.own_batches(), running.engine.machine());
        // The first batch may have any size.
        let commands = batches.iter().skip(1).flat_map(Batch::commands);
        let data = commands.filter(|(_, command)| machine.adds_data(command));
        let bytes: u64 = data.map(|(_, command)| command.len() as u64).sum();
        let invariant = "writes under way fit into the reserve of a disk";
        self.ensure(bytes <= SMALL_RESERVE, at, invariant, || {
            format!("{bytes} bytes, {status:?}")
        })
    }

    /// Reads the next page of the feed of changes, after some of the events. So the reader is slow
    /// at times. Each process is read from the first log index on.
    fn read_feed(&mut self, at: At, history: usize) -> Verdict {
        let host = &mut self.hosts[at.host];
        let running = host.slots[at.log].running.as_mut();
        let running = running.expect("the log is open");
        let (from, compacted) = (running.feed, running.state.status.compacted);
        let checkers = &mut self.histories[history].checkers;
        checkers.on_compacted(compacted);
        // If committed commands can be lost, others take their indexes.
        if !self.events.is_multiple_of(7) || checkers.is_lossy() {
            return Ok(());
        }
        let mut found = running.engine.applied_commands(from, self.events % 2000);
        if found.is_none()
            && let Some(stored) = running.engine.stored_commands(from)
        {
            let store = running.snapshots.store();
            let page = host
                .disk
                .without_faults(|| store.read_entries(stored.first, &stored.upto));
            found = page.ok().flatten().map(|page| stored.in_page(page));
            if found.is_some() {
                self.trace.mark("a feed read entries from disk");
            }
        }
        checkers.on_feed(at.host, from, found.as_ref())?;
        running.feed = match found {
            Some(found) => found.next(),
            // The disk may have some of the entries that the log has dropped.
            None if from <= compacted => from.plus((compacted.get() - from.get()) / 2 + 1),
            None => running.state.applied.next(),
        };
        Ok(())
    }

    /// Checks that a member answers no clients while its state is rewritten or overruled.
    pub(super) fn check_answering(&self, at: At, by: Answering) -> Verdict {
        let invariant = "no client sees a rewritten past (C12)";
        self.ensure(!by.is_rewritten, at, invariant, || {
            format!("it answers at {}", by.applied)
        })?;
        let what = || format!("it answers, but differs since {:?}", by.differs_since);
        self.ensure(
            by.differs_since.is_none(),
            at,
            "a state that differs answers nothing",
            what,
        )
    }

    /// Returns `true` if all clocks, disks and links work during the whole run, and no entry is lost.
    fn has_only_kills(&self, at: At) -> bool {
        let is_lossy = self.history(at).is_some_and(|it| it.checkers.is_lossy());
        self.extra.is_empty() && self.managed.is_none() && !is_lossy && self.plan.only_kills()
    }

    /// Checks that the state of a linearizable read holds nothing that had expired long before the
    /// read began.
    pub(super) fn check_expiries(&self, at: At, request: usize, by: Answering) -> Verdict {
        let asked = self
            .history(at)
            .and_then(|it| it.freshness.asked_at(request));
        let Some((end, asked)) = by.next_expiry.zip(asked.map(true_wall)) else {
            return Ok(());
        };
        let holds = end.plus_millis(LOG_TIME_LAG_MAX) >= asked || !self.has_only_kills(at);
        let what = || format!("#{request} began at {asked:?}, and sees what ends at {end:?}");
        self.ensure(
            holds,
            at,
            "a read shows nothing that has expired (T3)",
            what,
        )
    }

    /// Checks that a member asks its leader for a read index without a client, and forgets a leader
    /// that is gone.
    fn check_following(&self, at: At) -> Verdict {
        let (running, is_other) = (self.running(at), |id: &NodeId| *id != self.id_of(at));
        let Some(leader) = running.state.status.leader.filter(is_other) else {
            return Ok(());
        };
        // A former leader has asked itself, without a message.
        let state = &running.state;
        // Behind a seal, only the next leader's answer counts.
        let holds = state.sealing.seal.is_some()
            || running.has_asked
            || state.has_read_index
            || state.has_caught_up;
        let what = || format!("it follows {leader}, and has not asked");
        self.ensure(holds, at, "a member catches up by itself (L8)", what)?;
        let slot = &self[self.place(index(leader), at.log)];
        let timeouts = || Duration::from_secs(2) + self.logs[at.log].patience * 10;
        let is_gone = slot.running.is_none() && slot.ran.after(timeouts()) < self.now;
        let (holds, what) = (!is_gone || !self.has_only_kills(at), || {
            format!("it still follows {leader}")
        });
        self.ensure(holds, at, "a leader that is gone is forgotten (L8)", what)
    }
}
