//! Costs and times of a log whose hosts vouch for it, with the default settings. Random runs cannot
//! tell a slow recovery from a quick one.

mod crowded;
mod hosts;

use quorate_core::{Change, Life, Position, ReadLevel, Ticket};
use quorate_engine::Request;

use self::hosts::{Host, Hosts, IDS, Setup};

const ELECTED: [&str; 3] = ["raft", "paxos", "raft/pull"];
const ALL: [&str; 4] = ["raft", "paxos", "raft/pull", "primary-backup"];

fn all_follow_the_first(hosts: &[Host; 3]) -> bool {
    hosts.iter().all(|host| host.leader() == Some(IDS[0]))
}

fn another_leads(hosts: &[Host; 3]) -> bool {
    hosts[1..].iter().any(Host::leads)
}

#[test]
fn a_new_log_elects_at_once() {
    for policy in ALL {
        Hosts::founded(policy, Setup::default()).within(10, all_follow_the_first);
    }
}

#[test]
fn an_idle_log_costs_one_heartbeat_in_three_seconds() {
    for policy in ALL {
        for is_one_down in [false, true] {
            let mut hosts = Hosts::idle(policy);
            hosts.all[0].write();
            if is_one_down {
                hosts.isolate(2);
                hosts.all[2].hangs = true;
            }
            hosts.pass(10_000);
            let cost = hosts.pass(30_000);
            assert!((27..=40).contains(&cost.messages), "{cost:?}");
            assert!(cost.timers <= 10, "{cost:?}");
            assert!(hosts.all[0].leads());
        }
    }
}

/// Each follower gets the entry, confirms it, and is told of the commit. One that forwards the write
/// hears of the leader's disk instead.
#[test]
fn a_write_to_a_quiet_log_starts_no_heartbeats() {
    for policy in ALL {
        for (place, messages) in [(0, 6), (1, 7)] {
            let mut hosts = Hosts::idle(policy);
            // With pull, the followers meet each other at their first work.
            hosts.all[place].write();
            hosts.pass(1000);
            for _ in 1..10 {
                hosts.all[place].write();
                let cost = hosts.pass(1000);
                assert!(cost.messages <= messages && cost.timers == 0, "{cost:?}");
            }
            assert!(
                hosts
                    .all
                    .iter()
                    .all(|host| host.replica().machine().count == 10)
            );
        }
    }
}

#[test]
fn the_silence_of_a_host_counts_towards_the_election_timeout() {
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        hosts.all[1].write();
        hosts.pass(100);
        hosts.isolate(0);
        hosts.within(650, another_leads);

        let mut hosts = Hosts::idle(policy);
        hosts.isolate(0);
        hosts.pass(440);
        hosts.all[1].write();
        hosts.within(250, |hosts| hosts[1].outside.answers == 1);
    }
}

#[test]
fn an_idle_log_sits_out_a_stall_and_elects_after_a_failure() {
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        hosts.isolate(0);
        hosts.throughout(400, all_follow_the_first);
        hosts.cut.clear();
        hosts.throughout(100, all_follow_the_first);
        hosts.isolate(0);
        hosts.within(1700, |hosts| another_leads(hosts) && !hosts[0].leads());
    }
}

#[test]
fn a_copy_that_hangs_on_a_living_host_loses_its_lead_within_five_seconds() {
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        hosts.all[0].hangs = true;
        hosts.throughout(3800, all_follow_the_first);
        hosts.within(900, another_leads);
    }
}

#[test]
fn a_copy_that_closes_says_so() {
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        hosts.all[0].close();
        hosts.within(700, another_leads);
    }
}

#[test]
fn a_restarted_host_vouches_for_nothing_of_its_former_run() {
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        hosts.all[0].hangs = true;
        hosts.all[0].run = Life(2);
        hosts.within(1700, another_leads);
    }
}

#[test]
fn a_leader_that_steps_down_ends_the_rest_of_all() {
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        hosts.cut = vec![(1, 0), (2, 0)];
        hosts.within(1700, |hosts| !hosts[0].leads());
        // It does not get to campaign, which would tell the others, too.
        hosts.all[0].hangs = true;
        hosts.within(700, another_leads);
    }
}

#[test]
fn a_follower_gets_an_entry_or_a_commit_index_that_was_lost() {
    for policy in ALL {
        for millis in [0, 1] {
            let mut hosts = Hosts::idle(policy);
            hosts.all[0].write();
            hosts.pass(millis);
            hosts.cut = vec![(0, 2)];
            hosts.pass(10);
            assert_eq!(hosts.all[2].replica().machine().count, 0);
            hosts.cut.clear();
            hosts.within(1000, |hosts| hosts[2].replica().machine().count == 1);
        }
    }
}

#[test]
fn a_lost_heartbeat_costs_no_leader() {
    for policy in ALL {
        let mut hosts = Hosts::idle(policy);
        hosts.pass(2880);
        hosts.cut = vec![(0, 1), (0, 2)];
        assert!(hosts.pass(49).messages > 0);
        hosts.cut.clear();
        assert!(hosts.pass(500).messages >= 5, "the followers ask for it");
        hosts.throughout(10_000, all_follow_the_first);
    }
}

#[test]
fn a_member_that_was_cut_off_finds_its_leader_at_once() {
    for policy in ALL {
        let mut hosts = Hosts::idle(policy);
        hosts.isolate(2);
        hosts.pass(6200);
        assert_eq!(hosts.all[2].leader(), None);
        hosts.cut.clear();
        hosts.within(150, all_follow_the_first);
    }
}

#[test]
fn copies_that_were_all_busy_with_a_slow_command_keep_their_leader() {
    for policy in ALL {
        let mut hosts = Hosts::idle(policy);
        hosts.all.iter_mut().for_each(|host| host.hangs = true);
        hosts.pass(4700);
        hosts.all.iter_mut().for_each(|host| host.hangs = false);
        hosts.throughout(5000, all_follow_the_first);
    }
}

#[test]
#[ignore = "long: `cargo xtask ci` runs it optimised"]
fn neither_a_long_link_nor_an_older_host_costs_a_leader() {
    for policy in ALL {
        for older in [None, Some(0), Some(2)] {
            let mut hosts = Hosts::founded(
                policy,
                Setup {
                    older,
                    ..Setup::default()
                },
            );
            hosts.pass(100);
            for round in 0..24 {
                hosts.delay_millis += 9;
                hosts.all[round % 3].write();
                hosts.throughout(1000 * (round as u64 % 5), all_follow_the_first);
            }
            // The empty entry behind the last write starts the quiet time again.
            hosts.throughout(2000, all_follow_the_first);
            hosts.within(1000, |hosts| {
                hosts.iter().all(|host| host.replica().is_resting())
            });
        }
    }
}

#[test]
fn only_real_heartbeats_renew_a_lease() {
    for policy in ELECTED {
        let mut hosts = Hosts::founded(
            policy,
            Setup {
                has_leases: true,
                ..Setup::default()
            },
        );
        hosts.pass(10_000);
        let leader = hosts.all.iter().position(Host::leads).expect("one leads");
        let is_read_at_once = |hosts: &mut Hosts| {
            hosts.all[leader].outside.answers = 0;
            hosts.all[leader].ask(Request::Read(Ticket(1), ReadLevel::Lease.into()));
            hosts.pass(1);
            hosts.all[leader].outside.answers == 1
        };
        assert!(!is_read_at_once(&mut hosts));
        hosts.pass(1500);
        assert!(is_read_at_once(&mut hosts));
        for (place, host) in hosts.all.iter_mut().enumerate() {
            host.hangs = place != leader;
        }
        hosts.pass(300);
        assert!(!is_read_at_once(&mut hosts));
    }
}

#[test]
fn the_last_write_is_compared_and_expires_in_time() {
    for policy in ALL {
        let mut hosts = Hosts::idle(policy);
        hosts.all[0].write_for(10);
        hosts.pass(10);
        let written: Position = hosts.all[0].replica().applied();
        hosts.pass(2150);
        assert!(
            hosts
                .all
                .iter()
                .all(|host| host.replica().describe().agreed_upto >= written)
        );
        hosts.within(7900, |hosts| hosts[2].replica().machine().expiry.is_none());
    }
}

#[test]
fn a_leader_knows_the_disks_of_its_resting_followers() {
    for policy in ALL {
        let mut hosts = Hosts::idle(policy);
        hosts.pass(2500);
        hosts.all[0].outside.is_disk_full = true;
        hosts.all[1].write();
        hosts.within(10, |hosts| hosts[1].outside.answers == 1);
        // From now on, the members tell each other of their space more often.
        hosts.within(100, |hosts| !hosts[1].replica().is_vouched_for());
    }
}

#[test]
fn hosts_that_are_late_themselves_start_no_election() {
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        for _ in 0..10 {
            hosts.all[1].write();
            hosts.throughout(50, all_follow_the_first);
            hosts.stall(900);
        }
        assert_eq!(hosts.all[1].outside.answers, 10);
    }
}

#[test]
fn a_late_host_begins_no_change_that_needs_a_silent_voter() {
    for policy in ALL {
        let mut hosts = Hosts::idle(policy);
        hosts.stall(2000);
        hosts.pass(100);
        hosts.isolate(2);
        hosts.pass(400);
        // The leader looks at its peers while their silence is still excused.
        hosts.all[0].write();
        hosts.pass(700);
        for (removed, may_begin) in [(IDS[1], false), (IDS[2], true)] {
            let last = hosts.all[0].replica().status().last;
            let change = Change::Remove(removed);
            hosts.all[0].ask(Request::Reconfigure(Ticket(1), change));
            hosts.pass(20);
            let has_begun = hosts.all[0].replica().status().last > last;
            assert_eq!(has_begun, may_begin, "{policy}");
        }
    }
}

#[test]
fn a_preferred_host_of_an_older_release_leads_again_after_a_cut() {
    let setup = Setup {
        older: Some(2),
        ..Setup::default()
    };
    let mut hosts = Hosts::founded("raft", setup);
    hosts.pass(100);
    let prefer = Change::Prefer(IDS[2], 2);
    hosts.all[0].ask(Request::Reconfigure(Ticket(1), prefer));
    hosts.within(60_000, |hosts| hosts[2].leads());
    hosts.isolate(2);
    hosts.pass(20_000);
    let rests = |host: &Host| host.leads() && host.replica().is_vouched_for();
    assert!(hosts.all[..2].iter().any(rests));
    hosts.cut.clear();
    hosts.within(60_000, |hosts| hosts[2].leads());
}

#[test]
fn a_follower_learns_a_lost_commit_index_although_it_keeps_reading() {
    let read = |ticket| Request::Read(Ticket(ticket), ReadLevel::Linearizable.into());
    for policy in ELECTED {
        let mut hosts = Hosts::idle(policy);
        // The first read after a pause asks for the commit index by itself.
        hosts.all[2].ask(read(0));
        hosts.pass(1000);
        hosts.all[0].write();
        hosts.pass(1);
        hosts.cut = vec![(0, 2)];
        hosts.pass(10);
        let status = hosts.all[2].replica().status();
        assert!(status.committed < status.last);
        hosts.cut.clear();
        for ticket in 1..=20 {
            hosts.all[2].ask(read(ticket));
            hosts.pass(50);
        }
        assert_eq!(hosts.all[2].replica().machine().count, 1);
    }
}
