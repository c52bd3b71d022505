//! Turns that a log saves while others are busy on its hosts, and who must not notice that.

use quorate_core::{ReadLevel, Ticket};
use quorate_engine::Request;

use super::hosts::{Host, Hosts, Setup};
use super::{ALL, ELECTED, all_follow_the_first, another_leads};

fn counts(hosts: &[Host; 3]) -> [u64; 3] {
    hosts.each_ref().map(|host| host.replica().machine().count)
}

/// Returns a log that has had a write through one host every 100 ms, for so many seconds.
fn written_to(policy: &str, place: usize, delay_millis: u64, seconds: u64) -> Hosts {
    let setup = Setup {
        is_crowded: true,
        ..Setup::default()
    };
    let mut hosts = Hosts::founded(policy, setup);
    hosts.delay_millis = delay_millis;
    hosts.pass(11_000);
    for _ in 0..10 * seconds {
        hosts.all[place].write();
        hosts.throughout(100, all_follow_the_first);
    }
    hosts
}

#[test]
fn the_next_write_carries_the_commit_and_the_last_one_follows_by_itself() {
    for policy in ALL {
        // The entry and its confirmation for each follower; a forwarded command and its commit.
        for (place, messages) in [(0, 4), (1, 6)] {
            let mut hosts = written_to(policy, place, 1, 10);
            let mut sent = 0;
            for _ in 0..100 {
                hosts.all[place].write();
                sent += hosts.pass(100).messages;
            }
            assert!(sent <= 100 * messages + 12, "{sent} messages");
            assert_eq!(hosts.all[place].outside.answers, 200);
            hosts.within(230, |hosts| counts(hosts) == [200; 3]);
        }
    }
}

#[test]
fn a_follower_that_reads_learns_of_each_commit_at_once() {
    for policy in ALL {
        let mut hosts = written_to(policy, 0, 1, 1);
        assert_eq!(counts(&hosts.all), [10, 9, 9]);
        hosts.all[1].ask(Request::Read(Ticket(7), ReadLevel::Local.into()));
        hosts.within(3, |hosts| counts(hosts)[1] == 10);
        for count in 11..60 {
            hosts.all[0].write();
            hosts.within(5, |hosts| counts(hosts)[1] == count);
            hosts.pass(95);
        }
        hosts.all[2].ask(Request::Read(Ticket(7), ReadLevel::Linearizable.into()));
        hosts.within(6, |hosts| hosts[2].outside.answers == 1);
    }
}

#[test]
fn a_follower_that_gets_a_watch_asks_for_the_commit_that_it_lacks() {
    for policy in ALL {
        let mut hosts = written_to(policy, 0, 1, 1);
        hosts.all[0].write();
        hosts.pass(5);
        assert_eq!(counts(&hosts.all), [11, 10, 10]);
        hosts.all[1].watch();
        hosts.within(3, |hosts| counts(hosts)[1] == 11);
    }
}

/// The leader tells a follower only of commits that it has confirmed, so it takes two notices here.
#[test]
fn a_slow_follower_learns_at_once_of_its_own_command_behind_another() {
    for policy in ALL {
        let mut hosts = written_to(policy, 0, 1, 1);
        hosts.slow_link = Some((1, 0));
        hosts.all[1].write();
        hosts.pass(18);
        hosts.all[0].write();
        hosts.within(40, |hosts| hosts[1].outside.answers == 1);
    }
}

#[test]
fn a_lone_write_reaches_all_copies_at_once() {
    for policy in ALL {
        let mut hosts = written_to(policy, 0, 1, 1);
        hosts.pass(400);
        hosts.all[0].write();
        hosts.within(5, |hosts| counts(hosts) == [11; 3]);
    }
}

#[test]
fn a_distant_follower_still_commits_its_commands_in_one_round_trip() {
    for policy in ["raft", "paxos"] {
        let mut hosts = written_to(policy, 1, 10, 1);
        hosts.all[1].write();
        hosts.within(23, |hosts| hosts[1].outside.answers == 11);
    }
}

#[test]
fn followers_that_wait_for_a_commit_elect_as_soon_as_others() {
    for policy in ELECTED {
        let mut hosts = written_to(policy, 0, 1, 1);
        hosts.isolate(0);
        hosts.within(650, another_leads);
        hosts.within(20, |hosts| counts(hosts) == [10; 3]);
    }
}
