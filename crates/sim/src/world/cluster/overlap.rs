//! Scenes that begin while others are under way.
//!
//! A run has some *acts*. In an act, several [operations](Operation) aim at one log, and up to two
//! [incidents](Scene) strike the hosts. The invariants hold all the time. After each act, the
//! cluster has to meet its goals, serve, and report a true health.

use std::time::Duration;

use quorate_placement::Order;

use super::driver::Awaited;
use super::operations::Operation;
use super::operator::one_of;
use super::script::{Cue, Taken, Track};
use super::stalls::Stall;
use crate::checker::Verdict;
use crate::world::{World, id};
use crate::{Moment, Scene};

const ACTS: usize = 2;
/// Longest pause within an incident. It lets most clusters replace a host.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Number of the first scene's cut among the faults.
const FIRST_CUT: usize = usize::MAX / 2;

/// Incidents that can overlap. The others bring back empty or older disks, or ask whether a host
/// may stop. What the cluster promises then depends on its copies staying in place.
const INCIDENTS: [Scene; 9] = [
    Scene::Restarts,
    Scene::Outage,
    Scene::Death,
    Scene::HostDown,
    Scene::NoCatalog,
    Scene::CutLink,
    Scene::SlowMove,
    Scene::Growth,
    Scene::Stall,
];

/// Step of a run whose scenes overlap.
#[derive(Clone, Debug)]
pub(super) enum Act {
    /// Draws the scenes of an act, unless only an operator can help the cluster.
    Begin,
    /// Takes the cues of all those scenes, until none is left.
    Play,
    /// Draws the cues of an incident, for the cluster as it is by now.
    Incident(Scene),
    Operation(Operation),
}

/// State of the present act.
#[derive(Default)]
pub(super) struct Overlap {
    /// `true` if the scenes of this run overlap.
    pub(super) is_on: bool,
    /// Name of the log at which the operations aim. Unlike its id, the name outlasts a restore.
    target: String,
    tracks: Vec<Track>,
    has_incident: bool,
}

impl Overlap {
    pub(super) const fn is_under_way(&self) -> bool {
        !self.tracks.is_empty()
    }
}

impl Act {
    /// Returns the cues of all acts. The script itself checks the service after the last act.
    pub(super) fn all() -> Vec<Cue> {
        let act = vec![Cue::Act(Self::Begin)];
        vec![act; ACTS].join(&Cue::Serve)
    }

    pub(super) fn take(&self, world: &mut World<'_>) -> Taken {
        match *self {
            Self::Begin if world.is_stuck() => {}
            Self::Begin => {
                // Its orders can bring back an obstacle that a next step has removed.
                world.cluster_mut().script.orders.clear();
                begin(world);
            }
            Self::Play => return play(world),
            Self::Incident(_) if world.usable().is_empty() => {}
            Self::Incident(scene) => {
                let cues = world.draw_scene(scene);
                world.add_cues(cues.into_iter().filter_map(without_checks).collect());
            }
            Self::Operation(operation) => {
                let target = world.cluster().overlap.target.clone();
                operation.begin(world, &target)?;
            }
        }
        Ok(Ok(()))
    }
}

fn begin(world: &mut World<'_>) {
    let rng = &mut world.rng.fork();
    let mut scenes = Vec::new();
    let mut start = Duration::ZERO;
    for _ in 0..6 + rng.below(10) {
        scenes.push([vec![Cue::Wait(start)], Operation::draw_scene(rng)].concat());
        // A move or a seal takes about a second.
        start += rng.duration(Duration::ZERO, Duration::from_secs(1));
    }
    let incidents = rng.below(3);
    for _ in 0..incidents {
        let scene = one_of(rng, &INCIDENTS).expect("there are incidents");
        let wait = Cue::Wait(rng.duration(Duration::ZERO, start));
        scenes.push(vec![wait, Cue::Act(Act::Incident(scene))]);
    }
    // Logs need hosts to move to.
    let spares = (0..world.places.len()).map(id);
    scenes.push(spares.filter(|_| !rng.one_in(3)).map(Cue::Start).collect());

    let logs: Vec<_> = world.cluster().truth.all_logs().collect();
    let target = one_of(rng, &logs).map_or("target", |(_, log)| &log.name);
    world.cluster_mut().overlap = Overlap {
        is_on: true,
        target: target.to_owned(),
        tracks: tracks_of(scenes, world.now),
        has_incident: incidents > 0,
    };
    world.add_cues(vec![Cue::Act(Act::Play), Cue::Settle]);
}

fn tracks_of(scenes: Vec<Vec<Cue>>, now: Moment) -> Vec<Track> {
    let numbered = scenes.into_iter().zip(FIRST_CUT..);
    numbered
        .map(|(cues, cut)| Track::new(cues, now, cut))
        .collect()
}

fn play(world: &mut World<'_>) -> Taken {
    for index in 0..world.cluster().overlap.tracks.len() {
        // Cues act on the script's track, so each scene takes its place in turn.
        swap_track(world, index);
        world.follow_script()?;
        swap_track(world, index);
    }
    let now = world.now;
    let cluster = world.cluster_mut();
    cluster.overlap.tracks.retain(|track| !track.is_done());
    if cluster.overlap.is_under_way() {
        // One incident may end its fault while that of another goes on.
        if cluster.overlap.has_incident {
            cluster.script.calm_since = None;
        }
        return Ok(Err("scenes are under way".to_owned()));
    }
    cluster.script.calm_since = Some(now);
    cluster.slow = Duration::ZERO;
    Ok(Ok(()))
}

fn swap_track(world: &mut World<'_>, index: usize) {
    let cluster = world.cluster_mut();
    std::mem::swap(
        &mut cluster.script.track,
        &mut cluster.overlap.tracks[index],
    );
}

/// Keeps what a cue does, but not what it expects of a cluster in which nothing else happens.
fn without_checks(cue: Cue) -> Option<Cue> {
    match cue {
        Cue::Wait(time) => Some(Cue::Wait(time.min(PAUSE_MAX))),
        Cue::Drop(log) => Some(Cue::Order(Order::Drop(log))),
        // The fault has to last for a while all the same.
        Cue::Serve | Cue::Drained(..) => Some(Cue::Wait(PAUSE_MAX / 4)),
        Cue::Stop(_)
        | Cue::Start(_)
        | Cue::Die(_)
        | Cue::Fill(..)
        | Cue::Cut(_)
        | Cue::Order(_)
        | Cue::Slow
        | Cue::Snapshot(_)
        | Cue::Touch(_)
        | Cue::Stall(Stall::Begin(..) | Stall::End) => Some(cue),
        _ => None,
    }
}

/// Gives an order to any host that takes orders. A scene must not wait for such a host, because its
/// own next cue may be what gives the catalog a quorum again.
pub(super) fn try_order(world: &mut World<'_>, order: Order) -> Verdict {
    match world.any_confirmed() {
        Some(host) => world.propose(host, Awaited::Nothing, vec![order]),
        None => Ok(()),
    }
}
