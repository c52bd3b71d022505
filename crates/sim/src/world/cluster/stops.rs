//! Scene in which an operator stops each host that says that it may stop.

use quorate_core::{Instant, NodeId, Rng};

use super::machines::MachineFault;
use super::operator::some_of;
use super::probe::Promise;
use super::script::{Cue, Taken, wait};
use super::stalls::Stall;
use crate::checker::Violation;
use crate::plan::cut;
use crate::world::{World, index};

/// Step of that scene.
#[derive(Clone, Debug)]
pub(super) enum PlannedStop {
    /// The operator asks a host. `is_well` if nothing else is wrong with the cluster.
    Ask { host: NodeId, is_well: bool },
    /// The host answers the question that it got at this time of its clock.
    Answer {
        host: NodeId,
        is_well: bool,
        asked: Instant,
    },
    /// The host passes its leads on, and ends.
    Stop { host: NodeId, is_well: bool },
}

impl PlannedStop {
    pub(super) fn draw(world: &World<'_>, rng: &mut Rng, running: &[NodeId]) -> Vec<Cue> {
        let mut hosts = some_of(rng, world.usable(), 4);
        let mut cues = match (rng.below(4), &hosts[..]) {
            // The question comes before anybody has noticed.
            (0, [_, .., last]) => vec![Cue::Stop(*last)],
            (1, [.., one, other]) => vec![
                Cue::Cut(Some(cut(&[index(*one)], &[index(*other)]))),
                wait(2),
            ],
            (2, [_, .., last]) => {
                let hang = |log| {
                    [
                        Cue::Stall(Stall::Begin(*last, log, MachineFault::Hangs)),
                        Cue::Touch(log),
                    ]
                };
                (1..world.logs.len())
                    .flat_map(hang)
                    .chain([wait(6)])
                    .collect()
            }
            _ => Vec::new(),
        };
        hosts.truncate(hosts.len().max(2) - 1);
        for host in hosts {
            let is_well = cues.is_empty();
            cues.push(Cue::PlannedStop(Self::Ask { host, is_well }));
        }
        cues.extend([Cue::Cut(None), Cue::Stall(Stall::End)]);
        cues.extend(running.iter().copied().map(Cue::Start));
        cues
    }

    pub(super) fn take(&self, world: &mut World<'_>) -> Taken {
        let (Self::Ask { host, is_well }
        | Self::Answer { host, is_well, .. }
        | Self::Stop { host, is_well }) = *self;
        let place = world.places[index(host)];
        let next = match *self {
            Self::Ask { .. } => {
                let asked = world.hosts[place].clock.monotonic(world.now);
                vec![Cue::PlannedStop(Self::Answer {
                    host,
                    is_well,
                    asked,
                })]
            }
            Self::Answer { asked, .. } => match world.driver(place).keeper.ok_to_stop(asked) {
                None => return Ok(Err(format!("host {host} does not say if it may stop"))),
                Some(Err(why)) if is_well && votes(world, host).all(|(_, voters)| voters >= 3) => {
                    return Err(Violation::new(
                        "a host that no log needs may stop (G12)",
                        why,
                    ));
                }
                Some(Err(_)) => {
                    world.trace.mark("a stop was refused");
                    Vec::new()
                }
                Some(Ok(())) => {
                    world.trace.mark("a stop was approved");
                    world.cluster_mut().probe.promised = Some(Promise {
                        invariant: "an approved stop stops no log (G12)",
                        logs: votes(world, host).map(|(log, _)| log).collect(),
                    });
                    world.driver(place).keeper.stop();
                    vec![Cue::PlannedStop(Self::Stop { host, is_well })]
                }
            },
            Self::Stop { .. } if !world.driver(place).keeper.has_stopped() => {
                return Ok(Err(format!("host {host} does not end")));
            }
            Self::Stop { .. } => {
                let led = world
                    .logs_of(place)
                    .find(|at| world.leader_of(at.log) == Some(*at));
                if let Some(at) = led.filter(|_| is_well) {
                    return Err(world.violation(
                        at,
                        "a planned stop passes all leads on (G12)",
                        "it leads",
                    ));
                }
                vec![Cue::Stop(host), Cue::Probe]
            }
        };
        world.add_cues(next);
        Ok(Ok(()))
    }
}

/// Returns the logs in which a host votes, with the numbers of their voters.
fn votes(world: &World<'_>, host: NodeId) -> impl Iterator<Item = (usize, usize)> + use<> {
    let logs = world.logs_of(world.places[index(host)]).filter_map(|at| {
        let members = world.configuration_of(world.leader_of(at.log).unwrap_or(at))?;
        members
            .votes(host)
            .then(|| (at.log, members.voters().len()))
    });
    logs.collect::<Vec<_>>().into_iter()
}
