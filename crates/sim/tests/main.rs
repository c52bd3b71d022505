//! Tests of the simulator with the protocols of this workspace.

/// Expands `$each!(name, protocol)` for each protocol.
macro_rules! each_log {
    ($each:ident) => {
        $each!(raft, quorate_sim::protocols::RaftProtocol);
        $each!(paxos, quorate_sim::protocols::PaxosProtocol);
        $each!(primary_backup, quorate_sim::protocols::PRIMARY_BACKUP);
    };
}

mod catching_up;
mod cluster;
mod conformance;
mod determinism;
mod differential;
mod directories;
mod explore;
mod health;
mod hosts;
mod own_machine;
mod replay;
mod rest;
mod upgrade;
mod vouching;
