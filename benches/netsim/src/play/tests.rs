//! Holds the page to the figures of `cargo xtask networks`. `tests/browser` plays it in Chromium.

use quorate_netsim::live::{Sample, View};
use quorate_netsim::measure;

use super::*;

fn choice(title: &str) -> Choice {
    let scene = SCENES.iter().position(|scene| scene.title == title);
    Choice {
        scene: scene.expect("a scene"),
        policies: None,
    }
}

fn start(title: &str) -> Playing {
    Playing::start(choice(title)).expect("a scene")
}

/// Plays for some seconds in steps that divide nothing, as those of a browser.
fn play(playing: &mut Playing, seconds: u32) -> Vec<View> {
    for _ in 0..seconds * 30 {
        playing.advance(Duration::from_micros(33_337));
    }
    playing.frame().logs
}

fn last_sample(log: &View) -> Sample {
    *log.samples.last().expect("a sample")
}

#[test]
fn played_scene_has_the_figures_of_its_measurement() {
    let choice = choice("A leader is cut off");
    let condition = choice.condition().expect("a condition");
    for log in play(&mut Playing::start(choice).expect("a scene"), 9) {
        let figures = measure(log.policy, &condition).expect("a leader");
        let measured = log
            .samples
            .iter()
            .filter(|one| one.at > 1.0 && one.at <= 7.0);
        let rate = measured.map(|one| one.rate).sum::<f64>() / 24.0;
        assert!((rate - figures.rate).abs() < 1e-6, "{log:?}, {figures:?}");
        let outage = figures.outage.expect("writes go on").as_secs_f64() * 1e3;
        // The pause begins with the last answer, and the outage no earlier than the failure.
        assert!(
            (outage..outage + 50.0).contains(&log.pause_ms),
            "{log:?}, {figures:?}"
        );
        assert_eq!(last_sample(&log).lost, figures.lost);
        assert_eq!(log.members[0].clients, 0, "{log:?}");
    }
}

#[test]
fn new_leader_writes_in_a_new_term_and_replaces_the_last_entries_of_the_old_one() {
    let mut playing = start("A leader is cut off");
    let raft = play(&mut playing, 4).remove(0);
    let leader = &raft.members[raft.leader.expect("a new leader")];
    let [.., old, new] = &leader.terms[..] else {
        panic!("{raft:?}");
    };
    assert_eq!((old.last + 1, new.last), (new.first, leader.last));
    let stale = raft.members[0].terms.last().expect("entries");
    assert!(stale.name == old.name && stale.last > old.last, "{raft:?}");
    let mend = json!({"link": {"between": [0, 1], "is_cut": false, "delay_ms": 0}});
    let mend_too = json!({"link": {"between": [0, 2], "is_cut": false, "delay_ms": 0}});
    for action in [mend, mend_too] {
        let action = serde_json::from_value(action).expect("an action");
        playing.act(action, None).expect("a link");
    }
    assert!(play(&mut playing, 2)[0].members[0].terms.contains(old));
}

#[test]
#[ignore = "takes seconds: `cargo xtask ci --all` runs it"]
fn only_paxos_goes_on_in_the_partial_partition() {
    let logs = play(&mut start("A partial partition"), 12);
    let writes = logs.iter().map(|log| last_sample(log).rate > 0.0);
    assert_eq!(writes.collect::<Vec<_>>(), [false, true, false]);
    assert_eq!(logs[1].leader, Some(1));
}

#[test]
fn each_lane_has_its_own_policy() {
    let mut playing = start("A link is full");
    let auto = Action::Mode(quorate_core::ReplicationMode::Auto);
    playing.act(auto, Some(1)).expect("a lane");
    assert!(playing.act(auto, Some(3)).is_err());
    let logs = play(&mut playing, 3);
    let is_fast = logs.iter().map(|log| last_sample(log).rate > 80.0);
    assert_eq!(is_fast.collect::<Vec<_>>(), [false, true, true]);
}

#[test]
fn fault_of_the_viewer_cancels_the_script() {
    let mut playing = start("A leader is cut off");
    playing.act(Action::Kill(2), None).expect("a member");
    for log in play(&mut playing, 2) {
        assert!(
            log.leader == Some(0) && last_sample(&log).rate > 0.0,
            "{log:?}"
        );
    }
}

#[test]
#[ignore = "takes seconds: `cargo xtask ci --all` runs it"]
fn only_the_primary_that_waits_for_nobody_loses_writes_as_many_as_measured() {
    let choice = choice("An acknowledged write is lost");
    let logs = play(&mut Playing::start(choice).expect("a scene"), 8);
    let lost = logs.iter().map(|log| last_sample(log).lost);
    let figures = measure(logs[2].policy, &choice.condition().expect("a condition"));
    let measured = figures.expect("a primary").lost;
    assert!(measured > 1000, "{measured}");
    assert_eq!(lost.collect::<Vec<_>>(), [0, 0, measured]);
}

#[test]
#[ignore = "takes seconds: `cargo xtask ci --all` runs it"]
fn faults_stop_or_slow_the_writes_until_they_are_mended() {
    let mut playing = start("A leader is cut off");
    let mut after = |seconds, actions: Value| -> Vec<Sample> {
        for action in serde_json::from_value::<Vec<Action>>(actions).expect("actions") {
            playing.act(action, None).expect("an action");
        }
        play(&mut playing, seconds)
            .iter()
            .map(last_sample)
            .collect()
    };
    let link = |is_cut, delay_ms, mbit: Option<u16>| json!({"link": {"between": [0, 1], "is_cut": is_cut, "delay_ms": delay_ms, "mbit": mbit}});
    // Without the third member, every write needs this link.
    let narrow = after(3, json!([{"kill": 2}, link(false, 0, Some(1))]));
    assert!(narrow.iter().all(|one| one.rate < 500.0), "{narrow:?}");
    let delayed = after(3, json!([link(false, 100, None)]));
    let is_slow = |one: &Sample| one.p99_ms.is_none_or(|ms| ms > 120.0);
    assert!(delayed.iter().all(is_slow), "{delayed:?}");
    let cut = after(3, json!([link(true, 0, None)]));
    assert!(cut.iter().all(|one| one.p99_ms.is_none()), "{cut:?}");
    after(
        3,
        json!([{"kill": 0}, {"kill": 1}, link(false, 0, None), {"mode": "pull"}]),
    );
    let mended = after(
        8,
        json!([{"restart": 0}, {"restart": 1}, {"restart": 2}, {"ack": "all"}]),
    );
    assert!(
        mended.iter().all(|one| one.rate > 0.0 && one.lost == 0),
        "{mended:?}"
    );
}

#[test]
fn requests_of_other_sites_are_refused() {
    for (host, origin, is_accepted) in [
        (Some("127.0.0.1:80"), None, true),
        (Some("localhost:81"), Some("http://localhost:81"), true),
        (Some("localhost:81"), Some("http://localhost:82"), false),
        (Some("localhost:81"), Some("null"), false),
        (Some("site.test:81"), Some("http://site.test:81"), false),
        (Some("localhost.site.test"), None, false),
        (None, None, false),
    ] {
        let headers = [(header::HOST, host), (header::ORIGIN, origin)].into_iter();
        let headers =
            headers.filter_map(|(name, text)| Some((name, HeaderValue::from_static(text?))));
        assert_eq!(
            is_own(&headers.collect()),
            is_accepted,
            "{host:?} {origin:?}"
        );
    }
}
