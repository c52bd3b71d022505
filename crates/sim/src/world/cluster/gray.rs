//! Scenes in which one host runs and is of little use: its disk hangs, or it receives nothing.

use quorate_core::{NodeId, Rng, WriteAck};
use quorate_placement::{Log, Subject, Trouble};

use super::operator::one_of;
use super::probe::Promise;
use super::script::{Cue, wait};
use super::stalls::Stall;
use super::stops::PlannedStop;
use crate::checker::{Verdict, Violation};
use crate::world::{World, index};
use crate::{Fault, HOSTS_MAX};

/// Seconds after which the other hosts have to do without the bad one.
const RECOVERY: u64 = 15;

/// Step of such a scene.
#[derive(Clone, Debug)]
pub(super) enum Gray {
    /// The disk of a host finishes no sync, or with `false` goes on.
    HangDisk(NodeId, bool),
    /// All hosts name the one whose disk hangs.
    IsNamed(NodeId),
    /// The next probe expects each log to serve that has a quorum without this host.
    OthersServe(NodeId),
}

impl Gray {
    pub(super) fn draw(world: &World<'_>, rng: &mut Rng) -> Vec<Cue> {
        let logs = world.cluster().truth.all_logs();
        let logs: Vec<_> = logs.filter(|(_, log)| !log.is_in_memory()).collect();
        let Some((id, entry)) = one_of(rng, &logs) else {
            return Vec::new();
        };
        let (Some(log), Some(host)) = (world.index_of(id, entry), one_of(rng, &entry.hosts)) else {
            return Vec::new();
        };
        let leader = world.leader_of(log).map(|at| world.id_of(at));
        let host = leader.filter(|_| !rng.one_in(3)).unwrap_or(host);
        let touches = (0..world.cluster().logs.len()).map(Cue::Touch);
        let served = [
            wait(RECOVERY),
            Cue::Gray(Self::OthersServe(host)),
            Cue::Probe,
        ];
        let mut cues = Vec::new();
        if rng.one_in(3) && world.places.len() <= HOSTS_MAX {
            cues.push(Cue::Cut(Some(Fault::Cut([1 << index(host); HOSTS_MAX]))));
            cues.extend(touches.chain(served).chain([Cue::Cut(None)]));
            return cues;
        }
        cues.push(Cue::Gray(Self::HangDisk(host, true)));
        cues.extend(touches.chain(served));
        cues.push(Cue::Gray(Self::IsNamed(host)));
        match world.usable().into_iter().find(|other| *other != host) {
            Some(other) if rng.one_in(2) => cues.extend([
                Cue::PlannedStop(PlannedStop::Ask {
                    host: other,
                    is_well: false,
                }),
                Cue::Start(other),
            ]),
            _ if world.catalog_needs(host, host) => {}
            // Only an operator replaces such a primary, and a move needs a leader that works.
            _ if leader == Some(host)
                && matches!(entry.policy.write_ack, WriteAck::One | WriteAck::None) => {}
            _ => cues.push(Cue::Stall(Stall::IsReplaced(host, log))),
        }
        cues.push(Cue::Gray(Self::HangDisk(host, false)));
        cues
    }

    pub(super) fn take(&self, world: &mut World<'_>) -> Verdict {
        match *self {
            Self::HangDisk(host, hangs) => {
                let place = world.places[index(host)];
                world.hosts[place].is_hung = hangs;
                // A host in a cluster checks an idle disk with a write of its own.
                if world.hosts[place].process.is_some() {
                    world.wake_journal(place);
                }
            }
            Self::IsNamed(host) => {
                for (viewer, health) in world.healths() {
                    let is_named = health.findings.iter().any(|finding| {
                        finding.about == Subject::Host(host)
                            && finding.trouble() == Some(&Trouble::DiskHangs)
                    });
                    if !is_named {
                        let what = format!("host {viewer} finds {:?}", health.findings);
                        return Err(Violation::new("a disk that hangs is named (G11)", what));
                    }
                }
                world.trace.mark("a disk that hung was named");
            }
            Self::OthersServe(host) => {
                let truth = &world.cluster().truth;
                let logs = truth.all_logs().filter(|(_, log)| can_spare_one(log));
                let logs = logs.filter_map(|(id, log)| world.index_of(id, log));
                let catalog = (world.voters().len() >= 3).then_some(0);
                let logs = logs.chain(catalog).collect();
                world.cluster_mut().probe.promised = Some(Promise {
                    invariant: "one bad disk or link stops no log (G16)",
                    logs,
                });
                if !world.hosts[world.places[index(host)]].is_hung {
                    world.trace.mark("a host received nothing");
                }
            }
        }
        Ok(())
    }
}

fn can_spare_one(log: &Log) -> bool {
    log.hosts.len() >= 3 && log.policy.write_ack == WriteAck::Quorum && !log.is_in_memory()
}
