//! Heartbeats between hosts, and the bound on a rest for which they vouch.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Life, NodeId};
use quorate_engine::Notice;

use super::engine::Input;
use super::{At, Event, Family, Step, World, id, index};
use crate::Moment;
use crate::checker::Verdict;

/// Longest rest of a follower without a message from its leader. That one's word stands for 4 s,
/// and for up to three more after a pause.
const REST_MAX: Duration = Duration::from_secs(8);

/// Heartbeat of a host on its way.
pub(super) struct HostHeartbeat {
    /// Member that has sent it, and the number of its process.
    from: (usize, u64),
    sent: Moment,
    bytes: Bytes,
}

impl World<'_> {
    /// Returns `false` for a host without heartbeats of its own, like a single node. Some runs have one.
    pub(super) fn vouches(&self, host: usize) -> bool {
        self.family == Family::Hosts && (self.plan.seed % 7 != 3 || self.hosts[host].member != 1)
    }

    /// Sends the heartbeats of a host, and wakes the logs whose contacts have changed.
    pub(super) fn on_host_tick(&mut self, host: usize) -> Verdict {
        let (member, run) = (self.hosts[host].member, self.hosts[host].run);
        let now = self.hosts[host].clock.monotonic(self.now);
        let process = self.hosts[host].process.as_mut();
        let heartbeats = &mut process.expect("the host runs").heartbeats;
        let tick = heartbeats.tick(now, |to| self.network.connection(member, index(to)));
        let interval = heartbeats.interval();
        self.after(interval, Event::HostTick(host, run));
        for (to, bytes) in tick.heartbeats {
            if let Some(at) = self.frame_arrival(host, index(to), None) {
                let to = self.places[index(to)];
                let heartbeat = HostHeartbeat {
                    from: (member, run),
                    sent: self.now,
                    bytes,
                };
                let event = Event::HostHeartbeat(to, self.hosts[to].run, heartbeat);
                self.agenda.put(at, event);
            }
        }
        for peer in tick.changed {
            for at in self.logs_of(host) {
                if self[at].running.is_some() {
                    self.attempt(at, |this| this.tell_of_contact(at, peer))?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn tell_of_contact(&mut self, at: At, peer: NodeId) -> Step {
        match self.shared(at).peers.run_of(peer) {
            Some(life) => self.input(at, Input::Notice(Notice::ContactChanged(peer, life))),
            None => Ok(()),
        }
    }

    pub(super) fn on_host_heartbeat(&mut self, host: usize, heartbeat: &HostHeartbeat) {
        let ((from, run), one) = (heartbeat.from, &mut self.hosts[host]);
        if run >= one.heard[from] && !self.network.is_lost(from, one.member, heartbeat.sent) {
            one.heard[from] = run;
            self.hear_host(host, heartbeat.from, &heartbeat.bytes);
        }
    }

    /// Notes a frame on the control lane from this process of a member.
    pub(super) fn hear_host(&mut self, host: usize, (from, run): (usize, u64), bytes: &[u8]) {
        let now = self.hosts[host].clock.monotonic(self.now);
        let heartbeats = &mut self.process(host).heartbeats;
        heartbeats.on_frame(now, id(from), Life(run), bytes);
    }

    /// Checks that no host keeps a follower at rest whose leader has long said nothing.
    pub(super) fn check_rests(&mut self) -> Verdict {
        for at in (0..self.hosts.len()).flat_map(|host| self.logs_of(host)) {
            let Some(running) = self[at].running.as_ref().filter(|it| it.state.is_resting) else {
                continue;
            };
            let leader = running.state.status.leader;
            let Some(leader) = leader.filter(|leader| *leader != self.id_of(at)) else {
                continue;
            };
            let since = running.heard[index(leader)]
                .max(self.hosts[at.host].paused_until)
                .max(running.hung_at);
            let holds = self.now <= since.after(REST_MAX)
                || self[at].copy.machine.hangs_for(self.now).is_some();
            self.ensure(holds, at, "a rest ends by itself (M8)", || {
                format!("it has not heard {leader} since {since:?}")
            })?;
        }
        Ok(())
    }
}
