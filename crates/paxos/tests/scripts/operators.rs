//! Operator requests and their answers.

use quorate_core::{Input, NodeId, PeerStatus, ReplicatedLog, Report};
use quorate_test_kit::script::parse_change;

use super::stage::Stage;

impl Stage {
    /// Runs an operator command on member N:
    /// - `add N ID`, `promote N ID`, `demote N ID`, `remove N ID`, `replace N OLD NEW`, `prefer N ID PRIORITY`, `set N ID…`:
    ///   changes the members;
    /// - `transfer N [ID]`: transfers leadership;
    /// - `peers N`, `lease N`: shows the peers or the lease.
    pub fn operate(&mut self, verb: &str, id: u64, words: &[&str]) {
        let input = match verb {
            "peers" => return self.peers(id),
            "lease" => return self.lease(id),
            "transfer" => Input::Transfer {
                ticket: self.ticket(),
                to: words.first().map(|to| NodeId(to.parse().unwrap())),
            },
            _ => Input::Reconfigure {
                ticket: self.ticket(),
                change: parse_change(verb, words),
            },
        };
        self.step(id, input);
    }

    fn peers(&mut self, id: u64) {
        let peers = self.members[&id].running().peers();
        for PeerStatus { id, matched, heard } in peers {
            let heard = self.now.since(heard).as_millis();
            self.note(&format!("{id} has {matched}, heard {heard} ms ago"));
        }
    }

    fn lease(&mut self, id: u64) {
        let lease = self.members[&id].running().lease(self.now);
        let lease = lease.map_or("no lease".into(), |at| format!("a lease at {at}"));
        self.note(&format!("{id} holds {lease}"));
    }

    pub fn on_report(&mut self, id: u64, report: Report) {
        match report {
            Report::Reconfigured { ticket, at } => {
                self.note(&format!("{id} reports {ticket}: reconfigured at {at}"));
            }
            Report::Transferred { ticket, to, epoch } => {
                self.note(&format!("{id} reports {ticket}: {to} leads in {epoch}"));
            }
            other => panic!("Multi-Paxos reports no {other:?}"),
        }
    }
}
