//! Members that crash, and run their old commands again with another build of the state machine.
//!
//! The node knows of the former build from a file. Here, the fault tells the member.

use quorate_core::Position;

use crate::world::{At, World};

/// Differences between the build of a member and the build that has run its old commands.
#[derive(Clone, Copy, Default)]
pub(in crate::world) struct Build {
    /// `true` if each start has to wait until another member confirms the state.
    pub(in crate::world) needs_confirmation: bool,
    /// Last log index whose command gets another result, or zero.
    pub(in crate::world) rewrites_upto: Position,
}

impl World<'_> {
    /// Restarts `members`, one bit each, with another build.
    pub(super) fn install_build(&mut self, members: u16, rewrites: bool) {
        let chosen = self.histories[0].checkers.chosen();
        for at in self.all_of(0).filter(|at| members >> at.host & 1 == 1) {
            let durable = self[at].facts.durable;
            // An empty member knows of no former build, and gets all old commands from the others.
            let is_empty = durable == Position::ZERO;
            let last_old = if is_empty {
                chosen
            } else {
                chosen.min(durable)
            };
            self.crash(at.host, None);
            self[at].build = Build {
                needs_confirmation: !is_empty,
                rewrites_upto: if rewrites { last_old } else { Position::ZERO },
            };
        }
    }

    /// Lets the operator act if no member can confirm the others. All must serve after that.
    pub(super) fn decide_on_build(&mut self, members: u16, rewrites: bool) {
        if rewrites {
            for at in self.all_of(0).filter(|at| members >> at.host & 1 == 1) {
                // The former build must also find the right state on a member that was outvoted.
                self.hosts[at.host].losses.is_refused = false;
                self.core |= self.plan.core & (1 << at.host);
                self.restart_without_doubt(at);
            }
        } else if members.count_ones() as usize == self.hosts.len() {
            self.restart_without_doubt(At::only(0));
        }
    }

    fn restart_without_doubt(&mut self, at: At) {
        self.crash(at.host, None);
        self[at].build = Build::default();
    }
}
