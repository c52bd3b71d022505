//! State machines with their own snapshots, and with versions.

use quorate_core::{ErrorKind, MalformedSnapshot, decode_command};
use quorate_fixtures::rows::Rows;

use super::*;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_machine_on_bytes_keeps_its_chunks_in_backups_and_learns_its_name() {
    run(async || {
        let rows = |config: ClusterConfig| {
            config.machine_with("rows", |log| Rows {
                rows: Vec::new(),
                name: log.name.clone(),
            })
        };
        let mut hosts = Hosts::start_program(4, rows).await;
        let host = hosts[1].clone();
        let log = host
            .create::<Rows>("a", spec("paxos").hosts([NodeId(4)]))
            .await
            .unwrap();
        let sizes = vec![1, 900_000, 900_000, 2, 900_000];
        for size in &sizes {
            assert!(log.propose(vec![7; *size]).await.unwrap().reply);
        }
        assert!(!log.propose("").await.unwrap().reply);
        let dir = temp_dir();
        let file = |name| dir.path().join(name);
        host.backup("a", ReadLevel::Linearizable, file("a"))
            .await
            .unwrap();
        eventually(async || hosts[4].rewrite_snapshots().await.is_ok()).await;
        hosts.stop_host(4).await;
        let empty = || Rows {
            rows: Vec::new(),
            name: "a".to_owned(),
        };
        let stopped = Cluster::backup_stopped(&hosts.dir(4), "a", empty, file("b")).unwrap();
        assert_eq!(stopped.state.machine().name, "a");
        // Otherwise it might only be cut off, and go on taking writes.
        host.drain(NodeId(4)).await.unwrap();
        for name in ["a", "b"] {
            let restored = soon(host.restore_replacing::<Rows>(name, spec("raft"), file(name)));
            restored.await.unwrap();
            let log = hosts[2].log::<Rows>(name).await.unwrap();
            assert_eq!(
                log.query(&()).await.unwrap().reply,
                (name.to_owned(), sizes.clone())
            );
        }
        hosts.stop().await;
    });
}

/// Version in force, in release `N` of a program. A command is the version that it needs.
#[derive(Clone, Serialize, Deserialize)]
struct Release<const N: u16>(u16);

impl<const N: u16> TypedStateMachine for Release<N> {
    type Command = u16;
    type Reply = u16;

    const VERSION: u16 = N;

    fn apply(&mut self, _: ApplyContext, _: u16) -> u16 {
        self.0
    }

    fn version_in_force(&self) -> u16 {
        self.0
    }

    fn on_switch(&mut self, _: ApplyContext, version: u16) {
        self.0 = version;
    }

    fn version_of(command: &u16) -> u16 {
        *command
    }

    fn upgrade(_: u16, state: &[u8]) -> Result<Self, MalformedSnapshot> {
        decode_command(state).ok_or(MalformedSnapshot("no number"))
    }
}

impl<const N: u16> Queryable for Release<N> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

fn release<const N: u16>(config: ClusterConfig) -> ClusterConfig {
    config.machine("k", || Release::<N>(1))
}

async fn install<const N: u16>(hosts: &mut Hosts, id: u64) {
    hosts.set_program(release::<N>);
    soon(hosts.restart(id).await.until_settled()).await.unwrap();
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn one_call_switches_all_logs_also_later_ones_and_the_health_names_older_hosts() {
    run(async || {
        let mut hosts = Hosts::start_program(3, release::<1>).await;
        let first = hosts[1]
            .create::<Release<1>>("a", spec("raft"))
            .await
            .unwrap();
        let dir = temp_dir();
        let backups = ["before", "after"].map(|name| (name, dir.path().join(name)));
        hosts[1]
            .backup("a", ReadLevel::Linearizable, &backups[0].1)
            .await
            .unwrap();
        install::<2>(&mut hosts, 1).await;
        // The logs that it leads must not get its later version.
        install::<3>(&mut hosts, 2).await;
        let host = hosts[1].clone();
        let says = async |words| {
            eventually(async || host.health().await.to_string().contains(words)).await;
        };
        assert!(!host.switch_version::<Release<2>>().await.unwrap());
        says("to version 2 waits until that runs on host 3").await;
        assert_eq!(
            first.execute(&2).await.unwrap_err().kind(),
            ErrorKind::Version
        );

        install::<2>(&mut hosts, 3).await;
        eventually(async || first.execute(&2).await.is_ok()).await;
        assert!(host.switch_version::<Release<2>>().await.unwrap());
        host.backup("a", ReadLevel::Linearizable, &backups[1].1)
            .await
            .unwrap();
        hosts[3].shut_down_with_snapshots().await;
        let mut later = Vec::new();
        for policy in ["paxos", "primary-backup"] {
            later.push(
                host.create::<Release<2>>(policy, spec(policy).hosts([2, 1].map(NodeId)))
                    .await,
            );
        }
        for (name, file) in backups {
            later.push(soon(host.restore(name, spec("raft"), file)).await);
        }
        for log in later {
            assert_eq!(log.unwrap().execute(&2).await.unwrap().reply, 2);
        }

        hosts.set_program(release::<1>);
        let older = hosts.restart(3).await.switch_version::<Release<1>>();
        assert_eq!(older.await.unwrap_err().kind(), ErrorKind::Refused);
        says("version 2 of \"k\" is in force: install it on host 3").await;
        install::<2>(&mut hosts, 3).await;
        hosts.stop().await;
    });
}
