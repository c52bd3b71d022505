//! Stored commands that panic, hang or end the process, and the calls that let their logs go on.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::archive::{Archive, Offline};
use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{
    ClientError, Cluster, ClusterConfig, ErrorKind, FindingLevel, Health, LogSpec, NodeId,
    ReadCopies, ReadLevel, Skip, decode_command,
};
use quorate_runtime_sim::fragile::{Bug, Fragile, hits, set_bugs};
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);
const BAD: u64 = 100;

thread_local! {
    /// The directories of the hosts of the run on this thread.
    static DIRS: RefCell<BTreeMap<u64, PathBuf>> = RefCell::default();
}

async fn program(host: SimulatedHost) -> Outcome {
    DIRS.with_borrow_mut(|dirs| dirs.insert(host.id(), host.dir().to_owned()));
    // So a replacement takes some seconds.
    let configure = |config: ClusterConfig| {
        config
            .machine("fragile", Fragile::default)
            .snapshot_bytes_per_second(100)
    };
    host.start(configure).await?;
    Ok(())
}

fn begin(world: &mut Simulation, policy: &'static str) {
    begin_on(world, 3, policy);
}

/// Starts hosts with the logs `a` and `b`, and adds 1 and 2 to each.
fn begin_on(world: &mut Simulation, hosts: u32, policy: &'static str) {
    set_bugs(&[]);
    world.start(hosts.into(), program);
    for name in ["a", "b"] {
        world.on(1, async move |cluster| {
            cluster
                .create::<Fragile>(name, LogSpec::new(policy.parse()?))
                .await?;
            Ok(())
        });
        add(world, name, 1);
        add(world, name, 2);
    }
    world.settle();
}

async fn execute(cluster: &Cluster, name: &str, number: u64) -> Outcome {
    let log = cluster.log::<Fragile>(name).await?;
    log.execute(&(number, "a \"b\"\n".to_owned())).await?;
    Ok(())
}

fn add(world: &mut Simulation, name: &'static str, number: u64) {
    world.on(1, async move |cluster| {
        execute(&cluster, name, number).await
    });
}

/// Sends a command to log `a` from a host that may end at it.
fn send(world: &mut Simulation, number: u64) {
    world.on(1, async move |cluster| {
        tokio::task::spawn_local(async move { execute(&cluster, "a", number).await.is_ok() });
        Ok(())
    });
}

fn numbers(world: &mut Simulation, name: &'static str) -> Vec<u64> {
    world.on(2, async move |cluster| {
        Ok(cluster.log::<Fragile>(name).await?.query(&()).await?.reply)
    })
}

fn health(world: &mut Simulation) -> Health {
    world.on(2, async |cluster| Ok(cluster.health().await))
}

/// Waits until the bugs have struck, and then no more for 15 s.
fn until_calm(world: &mut Simulation) {
    world.wait_until("a bug strikes", || hits() > 0);
    loop {
        let before = hits();
        world.wait(SECOND * 15);
        if hits() == before {
            return;
        }
    }
}

fn restart_all(world: &mut Simulation) {
    (1..=3).for_each(|id| world.crash(id));
    world.heal();
}

fn shown(skip: &Skip) -> Vec<u64> {
    let number = |bytes| decode_command::<(u64, String)>(bytes).unwrap().0;
    skip.commands()
        .iter()
        .map(|one| number(&one.command))
        .collect()
}

/// Confirms a skip in log `a`. Returns the numbers that it has shown, and its error.
fn skip(world: &mut Simulation) -> (Vec<u64>, Result<(), String>) {
    world.on(2, async |cluster| {
        let skip = cluster.skip_command("a").await?;
        Ok((
            shown(&skip),
            skip.confirm().await.map_err(|error| error.to_string()),
        ))
    })
}

fn refusal(world: &mut Simulation, name: &'static str) -> String {
    world.on(2, async move |cluster| {
        Ok(cluster.skip_command(name).await.unwrap_err().to_string())
    })
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

/// Lets a new command stop log `a`, and checks that only that log waits for the operator.
fn stop_and_skip(world: &mut Simulation, policy: &'static str, bug: Bug) {
    begin(world, policy);
    world.wait(SECOND * 40);
    set_bugs(&[(BAD, bug)]);
    let began = world.elapsed();
    send(world, BAD);
    until_calm(world);
    add(world, "b", 3);
    assert!(world.elapsed() < began + SECOND * 60 && hits() <= 3 * 4);

    let told = health(world);
    assert!(told.log("b").unwrap().serves && !told.log("a").unwrap().serves);
    assert_has(&told.to_string(), "`Cluster::skip_command`");
    assert!(!told.to_string().contains("full disk"), "{told}");
    let (index, text) = world.on(3, async |cluster| {
        let skip = cluster.skip_command("a").await?;
        Ok((skip.commands()[0].position, skip.to_string()))
    });
    assert_has(&text, r#"a \"b\"\n"#);
    if bug != Bug::Hangs {
        assert_has(&told.to_string(), &format!("command at position {index}"));
    }

    assert_eq!(skip(world), (vec![BAD], Ok(())));
    add(world, "a", 3);
    assert_eq!(numbers(world, "a"), [1, 2, 3]);
    world.settle();
    assert_eq!(
        health(world).log("a").unwrap().policy,
        policy.parse().unwrap()
    );
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_that_ends_the_process_stops_only_its_log_until_it_is_skipped() {
    simulate([0], |world| {
        stop_and_skip(world, "raft", Bug::Aborts);
        let before = hits();
        restart_all(world);
        world.settle();
        assert_eq!((numbers(world, "a"), hits()), (vec![1, 2, 3], before));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_that_panics_is_skipped() {
    simulate([0], |world| {
        stop_and_skip(world, "primary-backup", Bug::Panics);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_that_hangs_is_skipped_and_the_health_names_its_threads_until_a_restart() {
    simulate([0], |world| {
        stop_and_skip(world, "paxos", Bug::Hangs);
        let notes = |world: &mut Simulation| health(world).notes.concat();
        assert_has(
            &notes(world),
            "still runs a command of a log that was dropped",
        );
        restart_all(world);
        world.settle();
        assert_eq!(notes(world), "");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn one_kill_within_a_call_blames_no_log_and_an_order_or_a_new_program_undoes_a_blame() {
    simulate([0], |world| {
        set_bugs(&[]);
        world.start(1, program);
        world.on(1, async |cluster| {
            Ok(cluster
                .create::<Fragile>("a", LogSpec::default())
                .await
                .map(drop)?)
        });
        let kill_within = |world: &mut Simulation, number, times| {
            // The process after this one notes its calls.
            world.crash(1);
            world.heal();
            world.settle();
            set_bugs(&[(number, Bug::IsKilled(times))]);
            send(world, number);
            until_calm(world);
            assert_eq!(hits(), times);
            world.on(1, async |cluster| Ok(cluster.health().await.to_string()))
        };
        assert_eq!(kill_within(world, 1, 1), "ok");

        assert_has(&kill_within(world, 2, 2), "`Cluster::retry_log`");
        let refused = world.on(1, async |cluster| {
            let log = cluster.log::<Fragile>("a").await?;
            Ok(log.query(&()).await.unwrap_err())
        });
        assert!(matches!(refused, ClientError::Halted(_)), "{refused}");
        world.restart(1);
        world.wait(SECOND * 15);
        world.on(1, async |cluster| {
            assert!(!cluster.health().await.is_ok());
            Ok(cluster.retry_log("a").await?)
        });
        world.settle();

        assert_has(&kill_within(world, 3, 2), "has ended twice");
        world.update(1, program);
        let all = world.on(1, async |cluster| {
            Ok(cluster.log::<Fragile>("a").await?.query(&()).await?)
        });
        assert_eq!(all.reply, [1, 2, 3]);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_snapshot_that_ends_the_process_stops_only_its_log_and_has_no_command_to_skip() {
    simulate([0], |world| {
        begin(world, "raft");
        set_bugs(&[(BAD, Bug::AbortsInSnapshots)]);
        world.on(1, async |cluster| {
            let log = cluster.log::<Fragile>("a").await?;
            tokio::task::spawn_local(async move { log.execute(&(BAD, "x".repeat(40_000))).await });
            Ok(())
        });
        until_calm(world);
        add(world, "b", 3);
        assert_has(
            &health(world).to_string(),
            "has ended twice while it saved its state",
        );
        assert_has(&refusal(world, "a"), "no command is known");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn acknowledged_commands_at_which_a_new_release_fails_are_shown_one_after_the_other() {
    for further in [Bug::Panics, Bug::Hangs] {
        simulate([0], |world| {
            begin(world, "paxos");
            for number in [BAD, 3, BAD, BAD + 1, 4] {
                add(world, "a", number);
            }
            set_bugs(&[(BAD, Bug::Panics), (BAD + 1, further)]);
            restart_all(world);
            until_calm(world);

            let (numbers_shown, outcome) = skip(world);
            assert_eq!(numbers_shown, [BAD, BAD]);
            assert_has(&outcome.unwrap_err(), "a further command stops it");
            let outcome = world.on(2, async |cluster| {
                let skip = cluster.skip_command("a").await?;
                let repeat = skip.commands()[1].position;
                Ok(skip.keep(repeat).confirm().await.unwrap_err().to_string())
            });
            assert_has(&outcome, "a further command stops it");
            assert_eq!(skip(world), (vec![BAD, BAD, BAD + 1], Ok(())));
            assert_eq!(numbers(world, "a"), [1, 2, 3, 4]);
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_log_that_is_being_replaced_acknowledges_no_write_even_after_a_mend_and_restarts() {
    simulate([0], |world| {
        begin(world, "raft");
        // A larger state takes longer to copy.
        let many: Vec<u64> = (1 << 60..).take(200).collect();
        for number in &many {
            add(world, "a", *number);
        }
        set_bugs(&[(BAD, Bug::Panics)]);
        send(world, BAD);
        until_calm(world);

        let outcome = Rc::new(RefCell::new(None));
        let place = Rc::clone(&outcome);
        world.on(1, async |cluster| {
            let skip = cluster.skip_command("a").await?;
            tokio::task::spawn_local(async move { place.replace(Some(skip.confirm().await)) });
            let is_built = || {
                cluster
                    .catalog()
                    .find("a (restoring)")
                    .is_some_and(|(_, log)| log.history.is_some())
            };
            while !is_built() {
                tokio::time::sleep(SECOND / 100).await;
            }
            Ok(())
        });
        set_bugs(&[]);
        world.crash(2);
        world.crash(3);
        world.heal();
        let mut acknowledged = Vec::new();
        let began = world.elapsed();
        for number in 3.. {
            if world.on(3, async move |cluster| {
                Ok(execute(&cluster, "a", number).await.is_ok())
            }) {
                acknowledged.push(number);
            }
            if outcome.borrow().is_some() {
                break;
            }
        }
        assert!(
            world.elapsed() > began + SECOND * 8,
            "the former copies had time to open"
        );
        outcome.take().unwrap().unwrap();
        assert_eq!(
            numbers(world, "a"),
            [&[1, 2], &many[..], &acknowledged].concat()
        );
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skip_needs_a_stopped_log_and_each_host_that_is_not_given_up() {
    simulate([0], |world| {
        begin(world, "raft");
        assert_has(&refusal(world, "a"), "serves");
        set_bugs(&[(BAD, Bug::Panics)]);
        send(world, BAD);
        until_calm(world);
        world.lose_power(3);
        world.wait(SECOND * 5);
        assert_has(&refusal(world, "a"), "host 3 is silent");
        world.on(1, async |cluster| Ok(cluster.drain(NodeId(3)).await?));
        assert_eq!(skip(world), (vec![BAD], Ok(())));
        assert_eq!(numbers(world, "a"), [1, 2]);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_further_command_that_ends_the_process_is_shown_after_two_attempts() {
    simulate([0], |world| {
        begin(world, "raft");
        for number in [BAD, BAD + 1, 3] {
            add(world, "a", number);
        }
        set_bugs(&[(BAD, Bug::Panics), (BAD + 1, Bug::Aborts)]);
        restart_all(world);
        until_calm(world);
        for _ in 0..2 {
            let before = hits();
            world.on(2, async |cluster| {
                let skip = cluster.skip_command("a").await?;
                assert_eq!(shown(&skip), [BAD]);
                tokio::task::spawn_local(skip.confirm());
                Ok(())
            });
            world.wait_until("the build fails", || hits() > before);
            until_calm(world);
        }
        assert_eq!(skip(world), (vec![BAD, BAD + 1], Ok(())));
        assert_eq!(numbers(world, "a"), [1, 2, 3]);
    });
}

/// The simulation fails if a copy takes turns while no time passes.
#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn copies_that_have_panicked_under_load_do_not_spin() {
    // A sole copy has nobody to give its lead to.
    for (hosts, policy) in [(3, "raft"), (3, "paxos"), (1, "raft")] {
        simulate(0..2, |world| {
            begin_on(world, hosts, policy);
            set_bugs(&[(BAD, Bug::Panics)]);
            add(world, "a", 3);
            send(world, BAD);
            world.wait(SECOND * 5);
            assert_eq!(hits(), hosts);
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_rescue_names_the_command_that_panics_and_can_leave_it_out() {
    crate::process::run(async || {
        set_bugs(&[]);
        let dir = crate::files::temp_dir();
        let machines = |config: ClusterConfig| config.machine("fragile", Fragile::default);
        let start = async |name: &str| {
            let seeds = [(NodeId(1), "127.0.0.1:7000")];
            let config = ClusterConfig::new(NodeId(1), dir.path().join(name), seeds);
            Cluster::start(machines(config)).await.unwrap()
        };
        let former = start("former").await;
        former
            .create::<Fragile>("a", LogSpec::default())
            .await
            .unwrap();
        execute(&former, "a", 1).await.unwrap();
        let log = former.log::<Fragile>("a").await.unwrap();
        let index = log.execute(&(BAD, String::new())).await.unwrap().position;
        execute(&former, "a", 2).await.unwrap();
        former.until_settled().await.unwrap();
        former.shutdown().await;

        set_bugs(&[(BAD, Bug::Panics)]);
        let archive = Archive::new(Arc::new(FaultyStore::new(0)));
        let dirs = [dir.path().join("former")];
        let offline = Offline::new(dir.path().join("offline"), machines);
        let error = archive.save_stopped(&dirs, &offline).await.unwrap_err();
        assert_has(
            &error.to_string(),
            &format!("leave out the command at index {index}"),
        );
        archive
            .save_stopped(&dirs, &offline.skip_command("a", index))
            .await
            .unwrap();

        let rescued = start("rescued").await;
        rescued.restore_all(&archive).await.unwrap();
        let log = rescued.log::<Fragile>("a").await.unwrap();
        assert_eq!(log.query(&()).await.unwrap().reply, [1, 2]);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_that_stops_only_one_copy_stays_in_the_log() {
    simulate([0], |world| {
        begin(world, "raft");
        add(world, "a", 3);
        world.wait(SECOND);
        // Only host 1 applies that command again, and is killed within it each time.
        set_bugs(&[(3, Bug::Aborts)]);
        world.crash(1);
        world.heal();
        until_calm(world);
        assert_has(&health(world).to_string(), "has ended twice");
        add(world, "a", 4);

        set_bugs(&[(BAD, Bug::Panics)]);
        send(world, BAD);
        until_calm(world);
        assert_eq!(skip(world), (vec![BAD], Ok(())));
        assert_eq!(numbers(world, "a"), [1, 2, 3, 4]);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_that_only_the_primary_has_reached_is_named_and_skipped() {
    simulate([0], |world| {
        stop_and_skip(world, "primary-backup/push/all", Bug::Aborts);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skip_needs_the_data_of_most_copies() {
    simulate([0], |world| {
        begin_on(world, 5, "raft");
        // The catalog keeps its quorum on the hosts 1 to 3.
        world.on(1, async |cluster| {
            Ok(cluster.move_to("a", &[2, 4, 5].map(NodeId)).await?)
        });
        world.settle();
        set_bugs(&[(BAD, Bug::Panics)]);
        send(world, BAD);
        until_calm(world);
        world.wipe(4);
        world.wipe(5);
        world.heal();
        world.wait(SECOND * 20);
        let error = world.on(2, async |cluster| {
            let skipped = async { cluster.skip_command("a").await?.confirm().await };
            Ok(skipped.await.unwrap_err().to_string())
        });
        assert_has(&error, "only 1 of the 3 copies");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skip_replaces_no_later_log_of_the_same_name_and_none_in_memory() {
    simulate([0], |world| {
        begin(world, "raft");
        set_bugs(&[(BAD, Bug::Panics)]);
        send(world, BAD);
        until_calm(world);
        let skip = world.on(2, async |cluster| Ok(cluster.skip_command("a").await?));
        let stop_another = |world: &mut Simulation, policy: &'static str| {
            world.on(2, async move |cluster| {
                cluster.drop("a").await?;
                Ok(cluster
                    .create::<Fragile>("a", LogSpec::new(policy.parse()?))
                    .await?)
            });
            send(world, BAD);
            world.wait(SECOND * 15);
        };
        stop_another(world, "raft");
        let error = world.on(2, async |_| Ok(skip.confirm().await.unwrap_err()));
        assert_has(&error.to_string(), "dropped meanwhile");
        stop_another(world, "raft/push/quorum/linearizable/memory");
        assert_has(&refusal(world, "a"), "is in memory");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skip_keeps_the_goals_of_its_log() {
    let chosen = LogSpec::default().copies(2).leader_zone("a");
    let named = LogSpec::default().hosts([4, 2, 1].map(NodeId));
    for spec in [chosen, named.read_copies(ReadCopies::default().anywhere(1))] {
        simulate([0], |world| {
            set_bugs(&[]);
            world.start(4, program);
            let spec = spec.clone();
            let goals = |world: &mut Simulation| {
                let catalog = world.on(2, async |cluster| Ok(cluster.catalog()));
                let log = catalog.find("a").unwrap().1;
                (
                    log.copies,
                    log.named_hosts(),
                    log.leader_zone.clone(),
                    log.read_copies.clone(),
                )
            };
            world.on(1, async |cluster| {
                Ok(cluster.create::<Fragile>("a", spec).await?)
            });
            world.wait(SECOND * 10);
            let before = goals(world);
            set_bugs(&[(BAD, Bug::Panics)]);
            send(world, BAD);
            until_calm(world);
            assert_eq!(skip(world), (vec![BAD], Ok(())));
            assert_eq!(goals(world), before);
        });
    }
}

/// All logs share the connection from one host to another, with its limits on requests and memory.
#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn requests_to_a_log_that_hangs_block_neither_other_logs_nor_its_skip() {
    for (count, bytes) in [(1100, 0), (80, 128 << 10)] {
        simulate([0], |world| {
            begin_on(world, 4, "raft");
            world.on(1, async |cluster| {
                for name in ["a", "b"] {
                    cluster.move_to(name, &[1, 2, 3].map(NodeId)).await?;
                }
                Ok(())
            });
            world.settle();
            set_bugs(&[(BAD, Bug::Hangs)]);
            world.on(4, async move |cluster| {
                let log = cluster.log::<Fragile>("a").await?;
                // This opens the session.
                log.execute(&(3, String::new())).await?;
                let _ = timeout(SECOND, log.execute(&(BAD, String::new()))).await;
                let command = (7, "x".repeat(bytes));
                let outcomes = join_all((0..count).map(|_| log.execute(&command))).await;
                assert!(outcomes.iter().all(Result::is_err));
                let other = cluster.log::<Fragile>("b").await?;
                other.execute(&(3, "x".repeat(bytes))).await?;
                Ok(cluster.skip_command("a").await?.confirm().await?)
            });
            // Commands whose outcome was unknown may count.
            assert!(numbers(world, "a").starts_with(&[1, 2, 3]));
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skip_is_refused_if_a_host_without_a_fence_returns_while_the_others_set_theirs() {
    simulate([0], |world| {
        begin(world, "raft");
        set_bugs(&[(BAD, Bug::Panics)]);
        send(world, BAD);
        until_calm(world);
        world.isolate(3);
        world.wait(SECOND * 5);
        world.on(1, async |cluster| Ok(cluster.drain(NodeId(3)).await?));
        let confirmed = world.on(2, async |cluster| {
            let skip = cluster.skip_command("a").await?;
            let confirmed = tokio::task::spawn_local(skip.confirm());
            while cluster.catalog().find("a (restoring)").is_none() {
                tokio::time::sleep(SECOND / 1000).await;
            }
            Ok(confirmed)
        });
        // So host 1 stores its fence only after host 3 is back.
        world.hang_disk(1);
        world.wait(SECOND / 2);
        world.mend_links(3);
        world.wait(SECOND * 2);
        world.heal();
        let error = world.on(2, async |_| Ok(confirmed.await?.unwrap_err()));
        assert_has(&error.to_string(), "its hosts have changed");
    });
}

/// Sends the bad command to a log through a host. Returns `true` if it is refused.
fn is_refused(world: &mut Simulation, host: u64, name: &'static str) -> bool {
    world.on(host, async move |cluster| {
        let outcome = execute(&cluster, name, BAD).await;
        let error = outcome
            .err()
            .and_then(|error| error.downcast::<ClientError>().ok());
        Ok(error.is_some_and(|error| error.kind() == ErrorKind::Refused))
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skipped_command_is_refused_in_its_log_until_a_retry_or_another_program() {
    for is_retried in [true, false] {
        simulate([0], |world| {
            begin_on(world, 4, "raft");
            set_bugs(&[(BAD, Bug::Panics)]);
            send(world, BAD);
            until_calm(world);
            assert_eq!(skip(world), (vec![BAD], Ok(())));
            set_bugs(&[]);
            restart_all(world);
            world.settle();
            // One of these hosts had no copy at the time of the skip.
            for hosts in [[1, 2, 3], [4, 3, 2]] {
                world.on(1, async move |cluster| {
                    Ok(cluster.move_to("a", &hosts.map(NodeId)).await?)
                });
                world.settle();
                assert!((1..=4).all(|host| is_refused(world, host, "a")));
            }
            add(world, "b", BAD);

            if is_retried {
                world.on(1, async |cluster| Ok(cluster.retry_log("a").await?));
            } else {
                (1..=4).for_each(|host| world.update(host, program));
            }
            add(world, "a", BAD);
            assert_eq!(numbers(world, "a"), [1, 2, BAD]);
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn one_command_in_many_logs_ends_each_host_only_a_few_times() {
    const TENANTS: [&str; 7] = ["a", "c", "d", "e", "f", "g", "h"];
    simulate([0], |world| {
        begin_on(world, 4, "raft");
        for name in TENANTS {
            world.on(1, async move |cluster| {
                Ok(cluster.create::<Fragile>(name, LogSpec::default()).await?)
            });
            add(world, name, BAD);
        }
        world.wait(SECOND * 40);
        set_bugs(&[(BAD, Bug::Aborts)]);
        (1..=4).for_each(|host| world.crash(host));
        world.heal();
        until_calm(world);
        assert!(hits() <= 4 * 4, "the hosts have ended {} times", hits());
        assert!(is_refused(world, 1, "b"));
        add(world, "b", 3);

        let told = health(world);
        let is_held = |name: &&str| {
            let outage = told.log(name).unwrap().outage();
            outage.unwrap().contains("held back")
        };
        let held: Vec<_> = TENANTS.into_iter().filter(is_held).collect();
        let (skipped, retried) = (held[0], held[1]);
        world.on(2, async move |cluster| {
            let skip = cluster.skip_command(skipped).await?;
            assert_eq!(shown(&skip), [BAD]);
            Ok(skip.confirm().await?)
        });
        add(world, skipped, 3);

        set_bugs(&[]);
        world.on(2, async move |cluster| {
            Ok(cluster.retry_log(retried).await?)
        });
        world.wait(SECOND * 15);
        assert_eq!(numbers(world, retried).last(), Some(&BAD));
        // One host has no copy of that log, and has held the command back in others.
        let told = health(world);
        let mut copies = told.logs.iter().flat_map(|log| &log.copies);
        assert!(copies.all(|copy| !copy.why.contains("held back")), "{told}");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_start_is_not_survived_while_a_command_still_runs() {
    simulate([0], |world| {
        begin_on(world, 1, "raft");
        world.wait(SECOND * 40);
        set_bugs(&[(BAD, Bug::Hangs)]);
        send(world, BAD);
        // The command ends the process only after a minute, so the next one has to note its calls.
        world.wait(SECOND);
        world.crash(1);
        world.heal();
        world.wait(SECOND * 60);
        set_bugs(&[(BAD, Bug::Aborts)]);
        world.crash(1);
        world.heal();
        until_calm(world);
        assert_eq!(hits(), 2);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skipped_command_is_refused_after_a_restore_and_by_a_host_that_has_lost_its_disk() {
    simulate([0], |world| {
        begin(world, "raft");
        set_bugs(&[(BAD, Bug::Panics)]);
        send(world, BAD);
        until_calm(world);
        assert_eq!(skip(world), (vec![BAD], Ok(())));
        assert_eq!(back_up_and_restore(world, || ()), Ok(()));
        assert!(is_refused(world, 1, "a"));

        world.wipe(3);
        world.heal();
        world.settle();
        world.on(1, async |cluster| {
            Ok(cluster.move_to("a", &[3, 1, 2].map(NodeId)).await?)
        });
        world.settle();
        assert!(is_refused(world, 3, "a"));
    });
}

/// Replaces log `a` by its backup. Also checks that a restore that succeeds raises no alarm.
fn back_up_and_restore(world: &mut Simulation, in_between: fn()) -> Result<(), String> {
    let path = DIRS.with_borrow(|dirs| dirs[&2].join("backup"));
    world.on(2, async move |cluster| {
        cluster.backup("a", ReadLevel::Linearizable, &path).await?;
        in_between();
        let mut alarms = Vec::new();
        let watch = async {
            loop {
                let findings = cluster.health().await.findings.into_iter();
                let restoring = findings.filter(|finding| finding.name() == "restoring");
                alarms.extend(restoring.filter(|finding| finding.level > FindingLevel::Note));
                tokio::time::sleep(SECOND / 10).await;
            }
        };
        let restored = tokio::select! {
            biased;
            restored = cluster.restore_replacing::<Fragile>("a", LogSpec::default(), &path) => restored,
            never = watch => never,
        };
        assert_eq!(alarms, []);
        Ok(restored.map(drop).map_err(|error| error.to_string()))
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_timer_that_panics_gets_no_advice_to_skip_and_ends_a_restore() {
    simulate([0], |world| {
        begin(world, "raft");
        add(world, "a", BAD);
        let restored = back_up_and_restore(world, || set_bugs(&[(BAD, Bug::PanicsInTimer)]));
        assert_has(&restored.unwrap_err(), "in `advance`");
        send(world, 3);
        until_calm(world);
        let told = health(world);
        assert!(told.log("a (restoring)").is_none(), "{told}");
        assert_has(&told.to_string(), "correct `advance`");
        assert!(!told.to_string().contains("skip"), "{told}");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_whose_stop_waits_for_a_thread_takes_no_lead_back() {
    simulate([0], |world| {
        stop_and_skip(world, "raft", Bug::Hangs);
        let findings = health(world).findings;
        let hanging = findings.iter().find(|finding| finding.name() == "hangs");
        let stopping = hanging.unwrap().host().unwrap().0;
        let hosts = [0, 1, 2].map(|step| NodeId((stopping - 1 + step) % 3 + 1));
        world.on(1, async move |cluster| {
            Ok(cluster.move_to("b", &hosts).await?)
        });
        world.settle();
        world.on(stopping, async |cluster| {
            assert!(timeout(SECOND * 40, cluster.shutdown()).await.is_err());
            Ok(())
        });
        let told = world.on(hosts[1].0, async |cluster| Ok(cluster.health().await));
        assert!(told.log("b").unwrap().serves, "{told}");
        restart_all(world);
        world.settle();
    });
}
