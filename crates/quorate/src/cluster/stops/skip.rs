//! Calls by which an operator lets a stopped log go on.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Halted, NodeId, Position, Timestamp};
use quorate_node::runtime::catch_panic;
use quorate_node::runtime::tasks::spawn_blocking;
use quorate_placement::{Health, LogId, Order};
use tokio::time::{sleep, timeout};

use super::bans::Fingerprint;
use super::probe::{Probe, Wanted};
use super::remains::{Copies, Reaches, Remains};
use super::service::Ask;
use super::{Guard, Stop};
use crate::cluster::factory::NamedVersions;
use crate::cluster::kind::Kinds;
use crate::cluster::restore::{Origin, RESTORING, Restore};
use crate::cluster::{Cluster, ClusterError, Pending};

/// Time after which a further command counts as endless while the state is built.
const ENDLESS_AFTER: Duration = Duration::from_secs(60);
/// Time between two looks at that command.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Longest wait until all hosts know that the bans of a log have ended.
const LIFTED_WITHIN: Duration = Duration::from_secs(3);
/// Number of commands that a [`Skip`] prints.
const SHOWN_MAX: usize = 10;
/// Number of bytes that it prints of each.
const SHOWN_BYTES_MAX: usize = 200;

/// Proposal to let a log go on without some commands, from [`Cluster::skip_command`].
///
/// It prints as a text for the operator. Nothing changes until you call [`Self::confirm`].
#[derive(Debug)]
#[must_use = "nothing changes until you call `confirm`"]
pub struct Skip {
    cluster: Cluster,
    name: String,
    decision: Decision,
}

/// Command that a [`Skip`] leaves out.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SkippedCommand {
    /// Its log index.
    pub position: Position,
    /// Its log time.
    pub time: Timestamp,
    /// Its bytes. [`Encoding::decode`](quorate_core::Encoding::decode) reads those of a typed machine.
    pub command: Bytes,
    /// Sentence that says why it is left out.
    pub reason: String,
}

/// Commands that the operator was shown, and the choice.
#[derive(Debug)]
pub(in crate::cluster) struct Decision {
    log: LogId,
    commands: Vec<SkippedCommand>,
    /// Commands that are run although they were proposed.
    kept: Vec<Position>,
    /// Commands that were still running, with their hosts.
    running: Vec<(NodeId, Position)>,
    /// Index up to which some copy had applied all commands.
    applied: Position,
    /// Host whose state the log goes on with, in place of a stored one.
    right_copy: Option<NodeId>,
}

impl Cluster {
    /// Finds the command that has stopped a log: one that panics, hangs, halts its machine, or
    /// ends the process. The result shows it, and can let the log go on without it. Call it on any
    /// host that has the log's kind of state machine.
    ///
    /// ```no_run
    /// # async fn run(cluster: quorate::Cluster) -> Result<(), quorate::ClusterError> {
    /// let skip = cluster.skip_command("acme").await?;
    /// println!("{skip}");
    /// skip.confirm().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It reads all files of the log, and needs room for its snapshot on this host.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the log serves, is in memory, or is down for another reason. It
    /// is also refused while one of the log's hosts is silent and not drained, or if no majority of
    /// the copies has its data. Otherwise as [`Self::log`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn skip_command(&self, name: &str) -> Result<Skip, ClusterError> {
        Ok(Skip {
            cluster: self.clone(),
            name: name.to_owned(),
            decision: self.find_commands(name).await?,
        })
    }

    /// Opens the copies of a log that stay closed because the process has ended twice within one of
    /// their calls. Call it if something else has killed the process. They open within 5 s.
    ///
    /// It also lets the log take the commands again that are refused as
    /// [`BANNED`](crate::RequestError::BANNED), and lets all logs run the commands that they hold back.
    ///
    /// If the call was the cause after all, each host ends once more.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if a host that is heard does not answer. Silent hosts are left out.
    /// Otherwise as [`Self::log`].
    ///
    /// # Cancel safety
    /// A cancelled call may have opened some copies. It is safe to repeat.
    pub async fn retry_log(&self, name: &str) -> Result<(), ClusterError> {
        self.retry_copies(name).await
    }

    fn retry_copies<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let copies = Copies::find(self, name, &self.health().await).await?;
            // A host without a copy may have bans, or have run its commands for a replacement.
            copies.tell_cluster(Ask::Retry).await;
            copies.ask_all(Ask::Retry).await?;
            // Without a ban, a retry needs no quorum of the catalog.
            if self.catalog().bans().contains_key(&copies.id.log) {
                self.order(vec![Order::LiftBans(copies.id.log)]).await?;
                let _ = timeout(LIFTED_WITHIN, self.until_drops_are_known()).await;
            }
            Ok(())
        })
    }

    /// Returns the copies of a log that is down, if all their hosts can be asked.
    pub(super) async fn stopped_copies(
        &self,
        name: &str,
        health: &Health,
    ) -> Result<Copies<'_>, ClusterError> {
        let copies = Copies::find(self, name, health).await?;
        let why = if copies.log.is_in_memory() {
            format!("log {name:?} is in memory, and cannot be built again: drop it, and create it")
        } else if !self.0.front.kinds.0.contains_key(&copies.log.kind) {
            format!(
                "the program on this host knows no machine {:?}",
                copies.log.kind
            )
        } else if let Some(host) = copies.missing.first() {
            format!(
                "host {host} is silent, and may have writes of {name:?} that no other has: start \
                 it, or drain it if it is dead"
            )
        } else {
            return Ok(copies);
        };
        Err(ClusterError::Refused(why))
    }

    fn find_commands<'a>(&'a self, name: &'a str) -> Pending<'a, Decision> {
        Box::pin(async move {
            let health = self.health().await;
            let copies = self.stopped_copies(name, &health).await?;
            check_is_down(&health, name)?;
            let Reaches { applied, mut stops } = copies.ask_all(Ask::Stops).await?;
            let of_builds = self.0.front.stopped.stops.of_builds(copies.id);
            if stops.is_empty() && of_builds.is_empty() {
                return Err(ClusterError::Refused(format!(
                    "no command is known to stop log {name:?}: take the steps in the health"
                )));
            }
            // A command that some copy has applied may have been acknowledged, and only stops
            // copies with a fault of their own. It stays in, unless it also stops the build.
            stops.retain(|(_, stop)| stop.position > applied);
            stops.extend(of_builds.into_iter().map(|stop| (self.id(), stop)));
            let running = stops.iter().filter(|(_, stop)| stop.is_running);
            let running = running.map(|(host, stop)| (*host, stop.position)).collect();
            let wanted: Wanted = stops
                .into_iter()
                .map(|(_, stop)| (stop.position, stop.reason))
                .collect();
            let remains = copies.read(None).await?;
            let found = spawn_blocking(move || {
                let (_, state) = remains.build(&Probe::factory(wanted))?;
                Ok(state.machine().downcast::<Probe>().found.clone())
            });
            let found: Result<_, String> = found.await.map_err(|_| ClusterError::Stopped)?;
            Ok(Decision {
                log: copies.id.log,
                commands: found.map_err(|why| unbuilt(name, &why))?,
                kept: Vec::new(),
                running,
                applied,
                right_copy: None,
            })
        })
    }

    pub(super) fn carry_out(&self, name: String, decision: Decision) -> Pending<'_, ()> {
        Box::pin(async move {
            let health = self.health().await;
            let copies = self.stopped_copies(&name, &health).await?;
            check_is_down(&health, &name)?;
            let restore = Restore {
                kind: copies.log.kind.clone(),
                spec: self.catalog().spec_of(&copies.log),
                origin: Origin::Stopped(decision.into()),
                name,
                former_policies: Vec::new(),
                former: None,
                used: None,
                #[cfg(feature = "archive")]
                only_if_empty: false,
            };
            self.replace_log(restore).await.map(drop)
        })
    }

    /// Closes all copies of a log for its `replacement`, and builds the state of that.
    pub(in crate::cluster) fn build_without<'a>(
        &'a self,
        name: &'a str,
        decision: &'a Decision,
        replacement: LogId,
    ) -> Pending<'a, Origin> {
        let is_cancelled = self.wait_for(None, None, move |view| {
            let catalog = &view.catalog;
            (catalog.last_log >= replacement && !catalog.logs.contains_key(&replacement))
                .then_some(())
        });
        let built = async move {
            let copies = self.stopped_copies(name, &self.health().await).await?;
            decision.check_log(name, Some(copies.id.log))?;
            // A fence ends the copy, and its state with it.
            let right_state = match decision.right_copy {
                Some(host) => Some(copies.state_of(host).await?),
                None => None,
            };
            decision.check_still_stopped(&copies.ask_all(Ask::Fence(replacement)).await?)?;
            // Until the fences stood, a move could give a copy to a host that has none.
            let later = self.stopped_copies(name, &self.health().await).await?;
            if !later.are_among(&copies) {
                let why = format!(
                    "log {name:?} is unchanged, because its hosts have changed: call again"
                );
                return Err(ClusterError::Refused(why));
            }
            let remains = copies.read(right_state).await?;
            let origin = self.build(&copies, remains, decision).await?;
            self.ban(&copies, decision, replacement).await?;
            Ok(origin)
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                cancelled = is_cancelled => Err(cancelled.err().unwrap_or_else(|| replaced_meanwhile(name))),
                built = built => built,
            }
        })
    }

    /// Bans the commands of a decision, because callers that got no reply send them again as soon
    /// as the `replacement` serves. Hosts of 0.1.5 know no bans.
    async fn ban(
        &self,
        copies: &Copies<'_>,
        decision: &Decision,
        replacement: LogId,
    ) -> Result<(), ClusterError> {
        let commands = decision.fingerprints(&self.0.front.kinds, &copies.log.kind);
        if commands.is_empty() || !self.catalog().is_fourth {
            return Ok(());
        }
        let mut bans = Vec::new();
        for program in copies.programs().await {
            bans.extend(commands.iter().map(|command| command.ban_for(program)));
        }
        let order = Order::Ban(replacement, bans);
        self.order(vec![order]).await.map(drop)
    }

    async fn build(
        &self,
        copies: &Copies<'_>,
        remains: Remains,
        decision: &Decision,
    ) -> Result<Origin, ClusterError> {
        let name = &copies.log.name;
        let stops = &self.0.front.stopped.stops;
        let left_out = decision.commands.iter();
        let left_out = left_out.map(|one| (one.position, Some(one.command.clone())));
        let (guard, _token) = stops.begin_build(copies.id, left_out.collect()).await;
        let guard = FencedOnDrop(Arc::new(guard));
        let kind = &self.0.front.kinds.0[&copies.log.kind];
        let folders = self.0.host.dir().join(RESTORING);
        let factory = kind.constructors.factory(name.clone(), folders, &[]);
        let factory = factory.with_versions(NamedVersions::of(&copies.log, &self.catalog()));
        let factory = factory.guarded_by(Arc::clone(&guard.0));
        let built = spawn_blocking(move || catch_panic(|| remains.build(&factory))?);
        let (why, stop) = tokio::select! {
            built = built => match built.map_err(|_| ClusterError::Stopped)? {
                Ok((position, state)) => {
                    for command in &decision.commands {
                        tracing::warn!(log = ?name, "leaving out {command}");
                    }
                    return Ok(Origin::State(position, state.into()));
                }
                Err(why) => (why, guard.0.failure()),
            },
            stop = until_endless(&guard.0, &decision.kept) => (String::new(), Some(stop)),
        };
        let Some(stop) = stop else {
            return Err(unbuilt(name, &why));
        };
        let why = format!(
            "log {name:?} is unchanged, because a further command stops it ({stop}): call \
             `skip_command` again on this host, which then shows that one, too"
        );
        stops.add_further(copies.id, stop.into());
        Err(ClusterError::Refused(why))
    }
}

fn check_is_down(health: &Health, name: &str) -> Result<(), ClusterError> {
    if health.log(name).is_some_and(|log| log.serves) {
        let why = format!("log {name:?} serves, so no command has to be left out");
        return Err(ClusterError::Refused(why));
    }
    Ok(())
}

fn unbuilt(name: &str, why: &str) -> ClusterError {
    ClusterError::Refused(format!(
        "log {name:?} is unchanged, because its state cannot be built: {why}"
    ))
}

fn replaced_meanwhile(name: &str) -> ClusterError {
    ClusterError::Refused(format!(
        "log {name:?} or its replacement was dropped meanwhile: look at the health"
    ))
}

/// Waits until a command that the operator has not `kept` has run for too long.
async fn until_endless(guard: &Guard, kept: &[Position]) -> Halted {
    loop {
        sleep(LOOK_EVERY).await;
        if let Some((position, time)) = guard.running()
            && time >= ENDLESS_AFTER
            && !kept.contains(&position)
        {
            return Halted::at(position, format!("it has run for {} s", time.as_secs()));
        }
    }
}

/// Ends a build that nobody waits for, behind its present command.
struct FencedOnDrop(Arc<Guard>);

impl Drop for FencedOnDrop {
    fn drop(&mut self) {
        self.0.set_fenced(true);
    }
}

impl Decision {
    /// Returns the decision to go on with the state on `host`, and with all commands.
    pub(super) const fn keeping(log: LogId, host: NodeId) -> Self {
        Self {
            log,
            commands: Vec::new(),
            kept: Vec::new(),
            running: Vec::new(),
            applied: Position::ZERO,
            right_copy: Some(host),
        }
    }

    fn fingerprints(&self, kinds: &Kinds, kind: &str) -> BTreeSet<Fingerprint> {
        let constructors = &kinds.0[kind].constructors;
        let commands = self.commands.iter();
        commands
            .map(|one| Fingerprint::of(kind, constructors.as_sent(&one.command)))
            .collect()
    }

    /// Fails unless the log that has its name now is the one whose commands were shown.
    pub(in crate::cluster) fn check_log(
        &self,
        name: &str,
        present: Option<LogId>,
    ) -> Result<(), ClusterError> {
        if present == Some(self.log) {
            return Ok(());
        }
        Err(replaced_meanwhile(name))
    }

    /// Fails if a command may have been applied since it was shown. Its client may have the reply.
    fn check_still_stopped(&self, now: &Reaches) -> Result<(), ClusterError> {
        for &(host, position) in &self.running {
            let is_it = |(by, stop): &(NodeId, Stop)| (*by, stop.position) == (host, position);
            if !now.stops.iter().any(is_it) {
                return Err(ClusterError::Refused(format!(
                    "the command at index {position} no longer runs on host {host}, so nothing is \
                     left out: look at the health"
                )));
            }
        }
        let mut positions = self.commands.iter().map(|command| command.position);
        match positions.find(|position| (self.applied.next()..=now.applied).contains(position)) {
            Some(position) => Err(ClusterError::Refused(format!(
                "a copy has applied the command at index {position} by now, so nothing is left \
                 out: look at the health"
            ))),
            None => Ok(()),
        }
    }
}

impl Skip {
    /// Returns the commands to leave out, in the order of the log.
    ///
    /// These are the commands that no copy has got past, and all later ones with the same bytes,
    /// because callers tend to send a failed command again. The list is empty if some copy has
    /// applied the command. [`Self::confirm`] then tries that on this host, too.
    pub fn commands(&self) -> &[SkippedCommand] {
        &self.decision.commands
    }

    /// Takes the command at this index off the list. It is then applied, however long that takes.
    pub fn keep(mut self, position: Position) -> Self {
        self.decision
            .commands
            .retain(|command| command.position != position);
        self.decision.kept.push(position);
        self
    }

    /// Replaces the log by one that has all its other commands, and returns once that serves.
    ///
    /// **A command that is left out may have been acknowledged**: by an earlier release of the
    /// program, or before a restart if it is only slow.
    /// The commands behind it are applied again, and may have other results than
    /// their clients have seen. Commands whose outcome was unknown may count.
    ///
    /// The log then refuses commands with the same bytes as [`BANNED`](crate::RequestError::BANNED),
    /// until the program changes, or you call [`Cluster::retry_log`].
    ///
    /// All else is as with [`Cluster::restore_replacing`]: the log keeps its name and its goals,
    /// and clients of the former log fail with [`Gone`](crate::ClientError::Gone).
    ///
    /// # Errors
    /// [`ClusterError::Refused`] as for [`Cluster::skip_command`], if the command has ended
    /// meanwhile, or if a further command stops the log. The log is unchanged then. Otherwise as
    /// [`Cluster::restore_replacing`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the work goes on. Look at the health before you repeat the call.
    pub async fn confirm(self) -> Result<(), ClusterError> {
        self.cluster.carry_out(self.name, self.decision).await
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let commands = self.commands();
        if commands.is_empty() {
            return write!(
                f,
                "log {name:?} can go on from its stored state, with all its commands"
            );
        }
        writeln!(f, "log {name:?} can go on without:")?;
        for command in commands.iter().take(SHOWN_MAX) {
            writeln!(f, "  {command}")?;
        }
        if commands.len() > SHOWN_MAX {
            writeln!(f, "  and {} more commands", commands.len() - SHOWN_MAX)?;
        }
        f.write_str(
            "All other writes stay. A command above may have been acknowledged, by an earlier \
             release, or before a restart if it is only slow. That write is then lost, and later \
             ones may get other results.",
        )
    }
}

/// Writes one line. Bytes and reason are escaped, because they may hold the text of users.
impl fmt::Display for SkippedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.command.len();
        let shown = self.command[..bytes.min(SHOWN_BYTES_MAX)].escape_ascii();
        let more = if bytes > SHOWN_BYTES_MAX { "…" } else { "" };
        write!(
            f,
            "index {} at {}, {bytes} bytes \"{shown}{more}\": {}",
            self.position,
            crate::cluster::rfc3339::format(self.time),
            self.reason.escape_debug()
        )
    }
}
