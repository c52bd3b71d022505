//! Three members in one process, by durability, by connection between the members, and by number of clients.
//!
//! The benchmark creates its directories in the current one, or in `QUORATE_BENCH_DIR`. It measures the disk there.

mod suite;

use std::time::Duration;

use quorate_benches::cluster::{CLIENTS, Links};
use quorate_benches::workloads::Clusters;
use quorate_core::Durability;
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;

use self::suite::Suite;

fn main() {
    let mut suite = Suite::new(Duration::from_secs(2));
    for (durability, links) in [
        (Durability::Memory, Links::Pipes),
        (Durability::Memory, Links::Sockets),
        (Durability::Fsync, Links::Sockets),
    ] {
        let clusters = Clusters::new(durability, links)
            .plain::<Raft>()
            .plain::<Paxos>()
            .plain::<PrimaryBackup>();
        let group = format!("cluster {durability} {links}");
        for clients in CLIENTS {
            let parameter = format!("{clients} clients");
            suite.compare(&group, &parameter, clusters.workloads(clients));
        }
    }
    print!("{}", suite.finish().winners());
}
