//! Holds the policies to the limits of the links, and checks the two commands.

use std::ops::Range;
use std::time::Duration;

use clap::Parser;
use quorate_core::Policy;
use quorate_load::rounds::Verdict::{Equal, Lower, Unclear};
use quorate_netsim::{Condition, Figures, ROOM, growth, measure, measure_all};

use crate::{Command, advice, chart, page, ranking, real};

fn named(name: &str) -> Condition {
    Condition::named(name).expect("a named condition")
}

/// Measures a policy, and checks what must hold under any load.
fn figures(policy: &str, condition: &Condition) -> Figures {
    let figures = measure(policy.parse().expect("a policy"), condition).expect("a leader");
    assert!(
        !figures.deposed && figures.unknown == 0 && figures.lost == 0,
        "{policy}: {figures:?}"
    );
    figures
}

/// Returns the number of values that one link carries in a second.
fn capacity(condition: &Condition) -> f64 {
    condition.mbit as f64 * 125_000.0 / condition.value as f64
}

#[test]
fn commit_of_a_single_client_costs_two_round_trips_and_three_syncs() {
    let figures = figures("raft", &loaded(3, 10_000, 1000, 1, 0..1));
    assert!((4.0..4.2).contains(&figures.messages), "{figures:?}");
    assert!((2000.0..2600.0).contains(&figures.bytes), "{figures:?}");
    assert!((2.99..3.05).contains(&figures.syncs), "{figures:?}");
}

#[test]
fn seed_decides_timeouts_and_losses() {
    let [first, second] = [0, 1].map(|seed| Condition {
        seed,
        ..named("lost-messages")
    });
    let (first, second) = (figures("raft", &first), figures("raft", &second));
    assert!((first.rate - second.rate).abs() > 0.1 && first.outage != second.outage);
    let rows = measure_all(&[Policy::default()], &named("lost-messages"), 2);
    assert_eq!(rows[0].runs, [first, second]);
}

#[test]
fn full_link_carries_each_entry_once_and_followers_stay_together() {
    let small = named("narrow5-small");
    let large = Condition {
        mbit: 30,
        ..named("narrow5")
    };
    for condition in [small, large] {
        for policy in ["raft", "raft/pull", "paxos", "paxos/pull", "primary-backup"] {
            let figures = figures(policy, &condition);
            let limit = capacity(&condition) / 4.0;
            assert!(figures.rate > 0.85 * limit, "{policy}: {figures:?}");
            assert!((figures.lag as f64) < limit, "{policy}: {figures:?}");
        }
    }
}

#[test]
fn burst_beyond_the_link_is_rejected_instead_of_timing_out() {
    let condition = Condition {
        clients: 256,
        ..named("narrow5")
    };
    for policy in ["raft", "paxos"] {
        let figures = figures(policy, &condition);
        assert!(figures.rejected > 0 && figures.rate > 25.0, "{figures:?}");
    }
}

/// Returns members in one room whose clients are at the `at` of them.
fn loaded(members: usize, mbit: u64, value: usize, clients: usize, at: Range<usize>) -> Condition {
    Condition {
        mbit,
        value,
        clients,
        clients_at: at.collect(),
        ..Condition::new("", members, ROOM)
    }
}

#[test]
fn overload_through_followers_causes_no_unknown_outcome() {
    for (policy, condition) in [
        ("paxos/mixed", loaded(3, 50, 1_000_000, 6, 1..2)),
        ("raft", loaded(3, 50, 100_000, 60, 0..3)),
        ("paxos/auto", loaded(5, 50, 100_000, 60, 0..5)),
        // Refused batches once filled the links of the carriers.
        ("raft/mixed", loaded(3, 20, 18_547, 60, 0..3)),
        // The first windows once held more than the link carries in time.
        ("paxos/pull", loaded(5, 5, 3_547, 200, 0..5)),
    ] {
        assert!(figures(policy, &condition).rejected > 0, "{policy}");
    }
}

#[test]
fn overload_of_a_very_narrow_link_from_all_members_causes_no_unknown_outcome() {
    let far = |condition| Condition {
        round_trips: vec![vec![Duration::from_millis(60); 5]; 5],
        ..condition
    };
    for (policy, condition) in [
        ("raft", far(loaded(5, 20, 20_000, 100, 0..5))),
        ("paxos/auto", far(loaded(5, 20, 20_000, 100, 0..5))),
        ("raft/mixed", loaded(5, 20, 300_000, 20, 0..5)),
    ] {
        let figures = figures(policy, &condition);
        assert!(
            figures.rate > 0.85 * capacity(&condition) / 4.0,
            "{figures:?}"
        );
    }
}

#[test]
fn writes_through_a_follower_that_cannot_keep_up_are_rejected() {
    let condition = Condition {
        slow_mbit: Some(5),
        ..loaded(3, 50, 20_000, 16, 0..3)
    };
    assert!(figures("raft", &condition).rejected > 0);
}

/// Carriers whose links were full once left a follower further and further behind.
#[test]
fn follower_that_lags_slows_down_relaying() {
    let figures = figures("raft/mixed", &loaded(5, 100, 20_000, 100, 0..5));
    assert!((figures.lag as f64) < figures.rate / 2.0, "{figures:?}");
}

/// Acceptors once sent their votes again with every question, so that none arrived in time.
#[test]
fn paxos_elects_a_leader_although_votes_take_longer_than_the_timeout() {
    let condition = Condition {
        round_trips: vec![vec![Duration::from_millis(60); 3]; 3],
        ..loaded(3, 20, 300_000, 20, 0..1)
    };
    let outage = figures("paxos/auto", &condition).outage;
    assert!(
        outage.is_some_and(|outage| outage.as_secs() < 3),
        "{outage:?}"
    );
}

#[test]
fn one_copy_leaves_a_leader_whose_link_is_full() {
    let cases = [
        ("narrow3", "paxos/auto"),
        ("narrow5", "raft/auto"),
        ("narrow5", "primary-backup/mixed"),
        ("narrow5-small", "paxos/mixed"),
    ];
    for (name, policy) in cases {
        let condition = named(name);
        let figures = figures(policy, &condition);
        assert!(
            figures.rate > 0.7 * capacity(&condition)
                && (figures.rejected == 0 || condition.clients > 16),
            "{name} {policy}: {figures:?}"
        );
    }
}

#[test]
fn follower_of_three_voters_answers_after_one_round_trip() {
    for name in ["far-follower", "far-read"] {
        for policy in ["raft", "raft/pull", "paxos", "paxos/mixed"] {
            let figures = figures(policy, &named(name));
            assert!(
                figures.p99.as_millis() < 105,
                "{name} {policy}: {figures:?}"
            );
        }
    }
}

#[test]
fn dead_carrier_delays_commits_briefly() {
    let figures = figures("raft/auto", &named("dead-follower"));
    let outage = figures.outage.expect("commits go on");
    assert!(outage < Duration::from_millis(500), "{figures:?}");
}

#[test]
fn slow_follower_is_no_carrier() {
    let condition = Condition {
        slow_mbit: Some(10),
        ..named("narrow5")
    };
    let figures = figures("raft/auto", &condition);
    assert!(figures.rate > 0.8 * capacity(&condition), "{figures:?}");
}

#[test]
fn write_that_only_a_follower_has_applied_is_not_lost() {
    assert_eq!(figures("raft", &named("regions")).lost, 0);
}

#[test]
fn acknowledgement_by_the_primary_alone_loses_writes() {
    let condition = Condition {
        clients_at: vec![0],
        mbit: 10,
        ..named("regions")
    };
    let policy = "primary-backup/push/one/local".parse().expect("a policy");
    assert!(measure(policy, &condition).expect("a primary").lost > 0);
}

#[test]
fn lost_packets_slow_down_raft_and_paxos_alike() {
    let lossy = named("far-packet-loss");
    let sound = Condition {
        packet_loss: 0,
        ..lossy.clone()
    };
    let [raft, paxos] = ["raft", "paxos"].map(|policy| figures(policy, &lossy));
    assert!(
        (0.93..1.07).contains(&(paxos.rate / raft.rate)),
        "{raft:?} {paxos:?}"
    );
    let sound = figures("raft", &sound);
    assert!(raft.rate < 0.97 * sound.rate, "{raft:?} {sound:?}");
    assert!(raft.p99 > sound.p99 * 3 / 2, "{raft:?} {sound:?}");
}

#[test]
fn backup_is_promoted_after_a_majority_has_missed_the_primary_for_five_seconds() {
    for name in ["far-follower", "cut-off"] {
        let outage = figures("primary-backup", &named(name)).outage;
        let millis = outage.expect("a backup is promoted").as_millis();
        assert!((5400..7000).contains(&millis), "{name}: {millis}");
    }
}

#[test]
#[ignore = "takes seconds: `cargo xtask ci --all` runs it"]
fn ratios_of_the_readme_are_within_15_percent_of_real_servers() {
    for (name, policy) in [
        ("room", "paxos"),
        ("regions", "paxos"),
        ("far-packet-loss", "paxos"),
        ("narrow5", "raft/mixed"),
    ] {
        let (condition, policy) = (named(name), policy.parse().expect("a policy"));
        let rows = measure_all(&[Policy::default(), policy], &condition, ranking::SEEDS);
        let simulated = ranking::speed(&rows[1], &rows[0]).value();
        let real = real::real_speed(&condition, &rows[1], &rows[0]).expect("it was measured");
        let share = simulated / real.value();
        assert!(
            (0.85..=1.15).contains(&share),
            "{name}: {simulated}, {real}"
        );
    }
}

#[test]
fn page_names_the_winners_and_is_the_same_every_time() {
    let conditions = [named("lost-messages")];
    let page = page::page(&conditions, &[], ranking::SEEDS);
    assert!(
        page.contains("| paxos wins | all tie | `paxos/push` |"),
        "{page}"
    );
    assert_eq!(
        page::page(&conditions, &[], 1),
        page::page(&conditions, &[], 1)
    );
}

#[test]
fn a_policy_is_among_the_best_without_doubt_only_if_the_seeds_show_it() {
    let all = [
        ("a", vec![Lower, Equal]),
        ("b", vec![Lower, Unclear]),
        ("c", vec![Lower]),
    ];
    assert_eq!(page::list(&all), "tie: a, b (unclear)");
    assert_eq!(page::list(&all[..1]), "all tie");
    assert_eq!(page::list(&[all[0].clone(), all[2].clone()]), "a wins");
}

#[test]
fn six_hosts_write_nearly_twice_as_much_as_three_and_hold_half() {
    let sizes = growth::measure(&[3, 6]);
    let (three, six) = (&sizes[0], &sizes[1]);
    // A weak baseline would flatter the ratio. Each write crosses a link twice.
    let limit = 3.0 * capacity(&growth::condition(3)) / 2.0;
    assert!(three.rate > 0.85 * limit, "{sizes:?}");
    assert!(six.rate >= 1.7 * three.rate, "{sizes:?}");
    assert!(three.share > 0.99 && six.share <= 0.6, "{sizes:?}");
    assert_eq!(
        chart::chart(&sizes),
        chart::chart(&growth::measure(&[3, 6]))
    );
}

fn advise(line: &str) -> Result<String, String> {
    let words = ["xtask", "advise"].into_iter().chain(line.split(' '));
    match Command::try_parse_from(words).map_err(|error| error.to_string())? {
        Command::Advise(arguments) => advice::advise(&arguments),
        Command::Networks { .. } | Command::Play(_) => unreachable!("the line says advise"),
    }
}

#[test]
fn advice_puts_the_leader_between_the_clients() {
    let advice =
        advise("--rtt b:c=100,a:b=30,a:c=80 --clients-at b,c --clients 2").expect("advice");
    assert!(
        advice.starts_with("Use --policy raft/push with the leader at a."),
        "{advice}"
    );
    assert!(advice.contains("It ties with 7 other policies"), "{advice}");
    assert!(advice.contains("99 % at most 81 ms"), "{advice}");
    assert!(advice.contains("to 1.00), equal within 5 %"), "{advice}");
}

#[test]
fn wrong_arguments_of_advise_are_explained() {
    let cases = [
        ("--rtt a:b=1,a:c=1", "add --rtt b:c=MS"),
        ("--rtt a:b=1,b:a=2,a:c=1,b:c=1", "twice"),
        ("--rtt a:b=1", "names 2 sites"),
        ("--rtt a:a=1", "two different sites"),
        ("--rtt a:b=30ms", "without the unit"),
        ("--clients-at x", "the sites are a, b, c"),
    ];
    for (line, expected) in cases {
        let error = advise(line).expect_err(line);
        assert!(error.contains(expected), "{line}: {error}");
    }
}
