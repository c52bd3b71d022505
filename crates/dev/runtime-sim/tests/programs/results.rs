//! Releases that give old commands other results, and copies that differ.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, Offline};
use quorate::simulation::{Outcome, SimulatedHost, Simulation, expect_panic, simulate};
use quorate::{
    ApplyContext, Cluster, ClusterConfig, LogSpec, NodeId, Position, Queryable, TypedStateMachine,
};
use quorate_node::runtime::simulated::root;
use quorate_runtime_sim::store::FaultyStore;
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);
const POLICIES: [&str; 3] = ["raft", "paxos", "primary-backup"];
/// Amount that makes the state large, and adds nothing.
const GROW: u64 = 0;
/// Amount that fills the table which is stored as a text, and adds nothing.
const ANNOTATE: u64 = u64::MAX;
/// Amount that sets a text which a start corrects, and adds nothing.
const CAPITALISE: u64 = u64::MAX - 1;
/// Amount at which every release panics.
const POISON: u64 = 13;

/// Change that a host's program has made to `apply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Edit {
    None,
    /// The sum is the same, and the reply is another one.
    Reply,
    /// The reply is the same, and the sum is another one.
    Effect,
    /// Only the order of a list is another one.
    Order,
    /// The sum depends on the host.
    Chance,
    /// Only an amount that nobody has paid yet has another result.
    Harmless,
}

thread_local! {
    static EDITS: Cell<[Edit; 3]> = const { Cell::new([Edit::None; 3]) };
}

fn set_edit(host: u64, edit: Edit) {
    let mut edits = EDITS.get();
    edits[host as usize - 1] = edit;
    EDITS.set(edits);
}

fn own_host() -> u64 {
    let name = root().file_name().unwrap().display().to_string();
    name.strip_prefix("host-").unwrap().parse().unwrap()
}

/// Shows its table to serde as a text, whose order differs between equal values.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Labels(HashSet<char>);

impl From<String> for Labels {
    fn from(text: String) -> Self {
        Self(text.chars().collect())
    }
}

impl From<Labels> for String {
    fn from(labels: Labels) -> Self {
        labels.0.into_iter().collect()
    }
}

/// Text that its `Deserialize` changes.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "String")]
struct Lowercase(String);

impl From<String> for Lowercase {
    fn from(text: String) -> Self {
        Self(text.to_lowercase())
    }
}

/// Has all that could cause a false alarm: hash tables, a float, and a field that is not stored.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Account<const COMPARED: bool = true> {
    sum: u64,
    amounts: HashSet<u64>,
    mean: f64,
    padding: String,
    labels: Labels,
    owner: Lowercase,
    history: Vec<u64>,
    #[serde(skip)]
    applied_since_load: u64,
}

impl<const COMPARED: bool> TypedStateMachine for Account<COMPARED> {
    type Command = u64;
    type Reply = HashMap<u64, bool>;

    const COMPARED: bool = COMPARED;

    fn apply(&mut self, _: ApplyContext, amount: u64) -> Self::Reply {
        assert!(amount != POISON, "an unlucky amount");
        let edit = EDITS.get()[own_host() as usize - 1];
        if amount == GROW {
            self.padding = "x".repeat(100_000);
        } else if amount == ANNOTATE {
            self.labels.0.extend('a'..='z');
        } else if amount == CAPITALISE {
            self.owner.0 = "Ada".into();
        }
        if edit == Edit::Order {
            self.history.insert(0, amount);
        } else {
            self.history.push(amount);
        }
        self.sum += match edit {
            _ if amount == ANNOTATE || amount == CAPITALISE => 0,
            Edit::Effect if amount > 100 => 0,
            Edit::Harmless if amount > 1000 => 0,
            Edit::Chance => own_host(),
            _ => amount,
        };
        self.amounts.insert(amount);
        self.mean = f64::midpoint(self.mean, amount as f64);
        self.applied_since_load += 1;
        let is_large = |amount| amount > 100 && edit != Edit::Reply;
        let amounts = self.amounts.iter();
        amounts.map(|&one| (one, is_large(one))).collect()
    }
}

impl<const COMPARED: bool> Queryable for Account<COMPARED> {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.sum
    }
}

fn machines(config: ClusterConfig) -> ClusterConfig {
    config.machine("account", Account::<true>::default)
}

async fn program<const COMPARED: bool>(host: SimulatedHost) -> Outcome {
    let configure = |config: ClusterConfig| config.machine("account", Account::<COMPARED>::default);
    host.start(configure).await?;
    Ok(())
}

/// Starts hosts with the log `a`, to which 500 and 7 are paid.
fn begin(world: &mut Simulation, hosts: u64, policy: &'static str) {
    EDITS.set([Edit::None; 3]);
    // Otherwise a snapshot would soon leave nothing to replay.
    world.use_usual_sizes();
    world.start(hosts, program::<true>);
    create::<true>(world, policy);
    pay(world, 1, 500);
    pay(world, 1, 7);
    world.wait(SECOND * 2);
}

fn create<const COMPARED: bool>(world: &mut Simulation, policy: &'static str) {
    world.on(1, async move |cluster| {
        let spec = LogSpec::new(policy.parse()?);
        cluster.create::<Account<COMPARED>>("a", spec).await?;
        Ok(())
    });
    world.settle();
}

fn pay(world: &mut Simulation, host: u64, amount: u64) -> Position {
    pay_as::<true>(world, host, amount)
}

fn pay_as<const COMPARED: bool>(world: &mut Simulation, host: u64, amount: u64) -> Position {
    world.on(host, async move |cluster| {
        let log = cluster.log::<Account<COMPARED>>("a").await?;
        Ok(log.execute(&amount).await?.position)
    })
}

/// Returns the answer to a linearizable query, if there is one within five seconds.
fn sum(world: &mut Simulation, host: u64) -> Option<u64> {
    world.on(host, async |cluster| {
        let query = async {
            let log = cluster.log::<Account>("a").await.ok()?;
            Some(log.query(&()).await.ok()?.reply)
        };
        Ok(tokio::time::timeout(SECOND * 5, query).await.ok().flatten())
    })
}

fn is_ready(world: &mut Simulation, host: u64) -> bool {
    world.on(host, async |cluster| Ok(cluster.ready().await.is_ok()))
}

/// Crashes the hosts, and starts them with an edit.
fn install(world: &mut Simulation, hosts: &[u64], edit: Edit) {
    for &host in hosts {
        world.crash(host);
        set_edit(host, edit);
    }
    world.heal();
}

/// Waits until the health of a host has this text, and returns it.
#[track_caller]
fn await_health(world: &mut Simulation, host: u64, text: &str) -> String {
    let mut health = String::new();
    for _ in 0..30 {
        health = world.on(host, async |cluster| Ok(cluster.health().await.to_string()));
        if health.contains(text) {
            return health;
        }
        world.wait(SECOND);
    }
    panic!("{text:?} is not in: {health}");
}

/// Checks that the hosts serve nothing with an edit, and that going back is all that they need.
#[track_caller]
fn assert_held_until_undone(world: &mut Simulation, hosts: &[u64], expected: Option<u64>) {
    for &host in hosts {
        assert_eq!(sum(world, host), expected);
        let health = await_health(world, host, "go back to the former program");
        assert!(!health.contains("no copy has applied"), "{health}");
        assert!(!is_ready(world, host));
    }
    install(world, hosts, Edit::None);
    world.settle();
    assert_eq!(sum(world, hosts[0]), Some(507));
    assert_eq!(world.repairs(), [""; 0]);
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_first_host_with_other_results_stops_a_rollout() {
    for (policy, edit) in POLICIES
        .into_iter()
        .zip([Edit::Reply, Edit::Effect, Edit::Reply])
    {
        simulate([0], |world| {
            world.expect_differences();
            begin(world, 3, policy);
            install(world, &[2], edit);
            await_health(world, 2, "other results");
            // A second start must find the same notes, also behind a further record.
            pay(world, 1, GROW);
            world.wait(SECOND * 2);
            install(world, &[2], edit);
            world.wait(SECOND * 10);
            assert_held_until_undone(world, &[2], Some(507));
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_single_copy_notices_other_results() {
    for policy in POLICIES {
        for edit in [Edit::Reply, Edit::Effect, Edit::Order] {
            simulate([0], |world| {
                world.expect_differences();
                begin(world, 1, policy);
                install(world, &[1], edit);
                assert_held_until_undone(world, &[1], None);
            });
        }
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn no_host_serves_other_results_after_a_crash_of_all() {
    simulate([0], |world| {
        world.expect_differences();
        begin(world, 3, "raft");
        install(world, &[1, 2, 3], Edit::Effect);
        assert_held_until_undone(world, &[1, 2, 3], None);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_copy_that_was_down_checks_the_notes_of_the_others() {
    simulate([0], |world| {
        EDITS.set([Edit::None; 3]);
        world.expect_differences();
        world.use_usual_sizes();
        world.start(3, program::<true>);
        create::<true>(world, "raft");
        pay(world, 1, 7);
        world.crash(3);
        pay(world, 1, 500);
        world.wait(SECOND * 2);
        install(world, &[1, 2, 3], Edit::Reply);
        assert_held_until_undone(world, &[3, 1, 2], None);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_clean_stop_notes_the_digest_of_a_large_state() {
    simulate([0], |world| {
        EDITS.set([Edit::None; 3]);
        world.expect_differences();
        world.use_usual_sizes();
        world.start(1, program::<true>);
        create::<true>(world, "raft");
        for amount in [GROW, 500, 7] {
            pay(world, 1, amount);
        }
        world.on(1, async |cluster| {
            cluster.shutdown().await;
            Ok(())
        });
        install(world, &[1], Edit::Effect);
        assert_held_until_undone(world, &[1], None);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_operator_can_accept_the_other_results_of_one_build() {
    thread_local! {
        static ACCEPTED: RefCell<String> = RefCell::default();
    }

    async fn with_setting(host: SimulatedHost) -> Outcome {
        let configure = |config| machines(config).accept_build(ACCEPTED.with_borrow(Clone::clone));
        host.start(configure).await?;
        Ok(())
    }

    simulate([0], |world| {
        world.expect_differences();
        ACCEPTED.take();
        begin(world, 1, "raft");
        world.crash(1);
        world.update(1, with_setting);
        install(world, &[1], Edit::Effect);
        let health = await_health(world, 1, "accept_build(");
        let (_, rest) = health.split_once("accept_build(\"").unwrap();
        ACCEPTED.set(rest.split_once('"').unwrap().0.to_owned());
        install(world, &[1], Edit::Effect);
        world.settle();
        assert_eq!(sum(world, 1), Some(7));
        world.wait(SECOND * 2);

        // The notes have the new results now, and the setting does not hold for the next build.
        world.crash(1);
        world.update(1, with_setting);
        assert_eq!(sum(world, 1), Some(7));
        install(world, &[1], Edit::Reply);
        await_health(world, 1, "other results");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_harmless_edit_raises_no_alarm() {
    for policy in POLICIES {
        simulate([0], |world| {
            begin(world, 3, policy);
            for host in 1..=3 {
                install(world, &[host], Edit::Harmless);
                world.settle();
                pay(world, host, 20 + host);
            }
            world.random_faults(SECOND * 5);
            world.heal();
            world.settle();
            assert_eq!(sum(world, 1), Some(507 + 66));
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_comparison_adds_no_entry() {
    simulate([0], |world| {
        begin(world, 3, "raft");
        let first = pay(world, 1, 1);
        world.wait(SECOND * 8);
        assert_eq!(pay(world, 1, 2), first.next());
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_majority_overrules_the_notes_of_faulty_memory() {
    simulate([0], |world| {
        world.expect_differences();
        begin(world, 3, "raft");
        set_edit(3, Edit::Reply);
        pay(world, 3, 1);
        world.isolate(3);
        world.wait(SECOND * 2);
        install(world, &[3], Edit::None);
        world.settle();
        assert!(is_ready(world, 3));
        assert_eq!(world.repairs(), [""; 0]);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn copies_that_differ_serve_nobody_until_one_is_kept() {
    simulate([0], |world| {
        world.expect_differences();
        begin(world, 3, "raft");
        let keep = async |cluster: Cluster| {
            let kept = cluster.keep_copy("a", NodeId(2)).await;
            Ok(kept.map_err(|error| error.to_string()))
        };
        assert!(world.on(1, keep).unwrap_err().contains("no dispute"));
        EDITS.set([Edit::Chance; 3]);
        pay(world, 1, 9);
        world.wait(SECOND * 2);
        EDITS.set([Edit::None; 3]);
        assert_eq!([1, 2, 3].map(|host| sum(world, host)), [None; 3]);
        await_health(world, 1, "Cluster::keep_copy");
        assert!(is_ready(world, 1), "its other logs serve");
        assert_eq!(world.on(1, keep), Ok(()));
        world.settle();
        assert_eq!([1, 2, 3].map(|host| sum(world, host)), [Some(509); 3]);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn notes_on_entries_that_were_lost_raise_no_alarm() {
    simulate([0], |world| {
        begin(world, 3, "primary-backup/push/one/local");
        let health = world.health(1).unwrap();
        let former = health.log("a").unwrap().leader.unwrap().get();
        let next = former % 3 + 1;
        // The primary opens its session before the cut.
        pay(world, former, 1);
        world.wait(SECOND);
        world.isolate(former);
        world.on(former, async |cluster| {
            let log = cluster.log::<Account>("a").await?;
            for amount in [300, 301, 302] {
                log.execute(&amount).await?;
            }
            Ok(())
        });
        world.wait(SECOND * 2);
        world.crash(former);
        world.on(next, async |cluster| Ok(cluster.promote("a", true).await?));
        for _ in 0..5 {
            pay(world, next, 2);
        }
        world.heal();
        world.settle();
        assert_eq!(sum(world, former), Some(518));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_hash_table_that_is_stored_as_a_text_raises_no_alarm() {
    simulate([0], |world| {
        begin(world, 3, "raft");
        pay(world, 1, ANNOTATE);
        world.wait(SECOND * 8);
        assert_eq!(sum(world, 1), Some(507));
        install(world, &[1, 2, 3], Edit::None);
        world.settle();
        assert_eq!(sum(world, 1), Some(507));
        // The state is still checked.
        world.expect_differences();
        install(world, &[2], Edit::Effect);
        assert_held_until_undone(world, &[2], Some(507));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_state_that_its_deserialize_corrects_raises_no_alarm() {
    for hosts in [1, 3] {
        simulate([0], |world| {
            world.expect_differences();
            begin(world, hosts, "raft");
            pay(world, 1, CAPITALISE);
            world.on(hosts, async |cluster| {
                cluster.rewrite_snapshots().await?;
                Ok(())
            });
            pay(world, 1, 9);
            world.wait(SECOND * 2);
            install(world, &[hosts], Edit::None);
            world.settle();
            pay(world, 1, 9);
            world.wait(SECOND * 8);
            assert!(is_ready(world, hosts));
            assert_eq!(world.repairs(), [""; 0]);
            install(world, &[hosts], Edit::Chance);
            await_health(world, hosts, "other results");
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_quiet_log_notes_the_digest_of_a_larger_state() {
    simulate([0], |world| {
        EDITS.set([Edit::None; 3]);
        world.expect_differences();
        world.use_usual_sizes();
        world.start(1, program::<true>);
        create::<true>(world, "raft");
        for amount in [GROW, 7, 500] {
            pay(world, 1, amount);
        }
        world.wait(SECOND * 2);
        install(world, &[1], Edit::Effect);
        assert_held_until_undone(world, &[1], None);
    });
}

/// Gives host 2 a new version that lacks the former one, and checks its `advice`.
fn forget_the_former_version(has_snapshot: bool, advice: &str) {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Next(Account);

    impl TypedStateMachine for Next {
        type Command = u64;
        type Reply = HashMap<u64, bool>;

        const VERSION: u16 = 2;

        fn apply(&mut self, at: ApplyContext, amount: u64) -> Self::Reply {
            self.0.apply(at, amount)
        }
    }

    impl Queryable for Next {
        type Query = ();
        type Answer = ();

        fn query(&self, (): ()) {}
    }

    async fn either(host: SimulatedHost) -> Outcome {
        if host.id() != 2 || EDITS.get()[1] == Edit::None {
            return program::<true>(host).await;
        }
        let configure = |config: ClusterConfig| config.machine("account", Next::default);
        host.start(configure).await?;
        Ok(())
    }

    simulate([0], |world| {
        world.expect_differences();
        EDITS.set([Edit::None; 3]);
        world.use_usual_sizes();
        world.start(3, either);
        create::<true>(world, "raft");
        pay(world, 1, 500);
        pay(world, 1, 7);
        world.wait(SECOND * 2);
        if has_snapshot {
            // A clean stop takes one.
            world.update(2, either);
        }
        install(world, &[2], Edit::Effect);
        await_health(world, 2, advice);
        assert!(!is_ready(world, 2));
        install(world, &[2], Edit::None);
        world.settle();
        assert_eq!(sum(world, 2), Some(507));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_new_version_without_the_former_one_serves_no_replayed_command() {
    forget_the_former_version(false, "go back to the former program");
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_new_version_without_the_former_one_serves_no_snapshot() {
    forget_the_former_version(true, "register that one with `after`");
}

/// Checks that one host's other reply is noticed, and that its copy is repaired.
fn assert_other_reply_is_repaired(world: &mut Simulation) {
    world.expect_differences();
    assert_eq!(world.repairs(), [""; 0]);
    set_edit(3, Edit::Reply);
    pay(world, 1, 200);
    world.wait(SECOND * 20);
    assert!(world.repairs().concat().contains("host-3 repairs a copy"));
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_replies_of_a_large_state_are_compared() {
    simulate([0], |world| {
        begin(world, 3, "raft");
        pay(world, 1, GROW);
        assert_other_reply_is_repaired(world);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn hashes_that_begin_at_different_snapshots_are_aligned() {
    simulate([0], |world| {
        EDITS.set([Edit::None; 3]);
        world.use_usual_sizes();
        // Without the checks, the simulation compares the bytes of the replies.
        world.expect_differences();
        world.start(3, program::<false>);
        create::<false>(world, "raft");
        for host in 1..=3 {
            pay_as::<false>(world, 3, host);
            // Each stop takes a snapshot without a hash, as older releases do.
            world.update(host, program::<true>);
        }
        let first = pay(world, 1, 20);
        let mut last = first;
        for amount in 21..=45 {
            world.wait(SECOND);
            last = pay(world, 1, amount);
        }
        assert!(last <= first.plus(25 + 1), "one entry aligns the hashes");
        assert_other_reply_is_repaired(world);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_rescue_refuses_other_results() {
    simulate([0], |world| {
        world.expect_differences();
        begin(world, 1, "raft");
        world.crash(1);
        world.update(1, async |host| {
            let path = root().join("rescued");
            let rescue = || Cluster::backup_stopped(host.dir(), "a", <Account>::default, &path);
            for edit in [Edit::Reply, Edit::Effect] {
                set_edit(1, edit);
                let error = rescue().err().unwrap().to_string();
                assert!(error.contains("other results"), "{error}");
            }
            set_edit(1, Edit::None);
            assert_eq!(rescue()?.state.machine().sum, 507);
            program::<true>(host).await
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_skip_refuses_other_results() {
    simulate([0], |world| {
        expect_panic("an unlucky amount");
        world.expect_differences();
        begin(world, 1, "raft");
        world.on(1, async |cluster| {
            let log = cluster.log::<Account>("a").await?;
            tokio::task::spawn_local(async move { log.execute(&POISON).await.is_ok() });
            Ok(())
        });
        await_health(world, 1, "an unlucky amount");
        let skip = async |cluster: Cluster| {
            let skipped = cluster.skip_command("a").await?.confirm().await;
            Ok(skipped.map_err(|error| error.to_string()))
        };
        set_edit(1, Edit::Reply);
        let error = world.on(1, skip).unwrap_err();
        assert!(error.contains("other results"), "{error}");
        set_edit(1, Edit::None);
        await_health(world, 1, "an unlucky amount");
        assert_eq!(world.on(1, skip), Ok(()));
        assert_eq!(sum(world, 1), Some(507));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_archive_refuses_other_replies_of_a_large_state() {
    simulate([0], |world| {
        EDITS.set([Edit::None; 3]);
        world.expect_differences();
        world.use_usual_sizes();
        let archive = Archive::new(Arc::new(FaultyStore::new(0))).upload_every(SECOND);
        let uploads = archive.clone();
        world.start(1, async move |host| {
            let configure = |config| machines(config).archive(uploads.clone());
            host.start(configure).await?;
            Ok(())
        });
        create::<true>(world, "raft");
        world.on(1, async move |cluster| {
            cluster.until_archived("a").await?;
            let log = cluster.log::<Account>("a").await?;
            log.execute(&GROW).await?;
            log.execute(&500).await?;
            cluster.until_archived("a").await?;
            let offline = Offline::new(root().join("offline"), machines);
            archive.verify(&offline).await?;
            set_edit(1, Edit::Reply);
            let error = archive.verify(&offline).await.unwrap_err().to_string();
            assert!(error.contains("another state"), "{error}");
            Ok(())
        });
    });
}
