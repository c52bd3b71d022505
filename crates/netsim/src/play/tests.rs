//! Holds the page to the figures of `cargo xtask networks`. `tests/browser` plays it in Chromium.

use quorate_core::ReplicationMode;
use quorate_netsim::live::{Sample, View};
use quorate_netsim::measure;

use super::*;

fn choice(title: &str) -> Choice {
    let scene = SCENES.iter().position(|scene| scene.title == title);
    let scene = scene.expect("a scene");
    let (mode, ack) = (ReplicationMode::Push, SCENES[scene].ack);
    Choice { scene, mode, ack }
}

/// Plays for some seconds in steps that divide nothing, as those of a browser.
fn play(playing: &mut Playing, seconds: u32) -> Vec<View> {
    for _ in 0..seconds * 30 {
        playing.advance(Duration::from_micros(33_337));
    }
    playing.frame().logs
}

#[test]
fn played_scene_has_the_figures_of_its_measurement() {
    let choice = choice("Messages are lost");
    let mut playing = Playing::start(choice).expect("a scene");
    playing.advance(Duration::from_secs(3));
    playing.act(Action::KillLeader).expect("an action");
    for (log, policy) in play(&mut playing, 3).iter().zip(choice.policies()) {
        let figures = measure(policy, &choice.condition().expect("a condition")).expect("a leader");
        let measured = log
            .samples
            .iter()
            .filter(|one| one.at > 1.0 && one.at <= 7.0);
        let rate = measured.map(|one| one.rate).sum::<f64>() / 24.0;
        assert!(
            (rate - figures.rate).abs() < 1e-6,
            "{policy}: {rate}, {figures:?}"
        );
        let outage = figures.outage.expect("writes go on").as_secs_f64() * 1e3;
        // The pause begins with the last answer, and the outage no earlier than the failure.
        assert!(
            (outage..outage + 50.0).contains(&log.pause_ms),
            "{policy}: {log:?}, {figures:?}"
        );
        assert_eq!(log.samples.last().map(|one| one.lost), Some(figures.lost));
    }
}

#[test]
#[ignore = "takes seconds: `cargo xtask ci --all` runs it"]
fn only_the_primary_that_waits_for_nobody_loses_writes_as_many_as_measured() {
    let choice = choice("An acknowledged write is lost");
    let logs = play(&mut Playing::start(choice).expect("a scene"), 4);
    let lost = logs
        .iter()
        .map(|log| log.samples.last().expect("a sample").lost);
    let figures = measure(
        choice.policies()[2],
        &choice.condition().expect("a condition"),
    );
    let measured = figures.expect("a primary").lost;
    assert!(measured > 1000, "{measured}");
    assert_eq!(lost.collect::<Vec<_>>(), [0, 0, measured]);
}

#[test]
#[ignore = "takes seconds: `cargo xtask ci --all` runs it"]
fn faults_stop_or_slow_the_writes_until_they_are_mended() {
    let mut playing = Playing::start(choice("Messages are lost")).expect("a scene");
    let mut after = |actions: Value| -> Vec<Sample> {
        for action in serde_json::from_value::<Vec<Action>>(actions).expect("actions") {
            playing.act(action).expect("an action");
        }
        let last = |log: &View| *log.samples.last().expect("a sample");
        play(&mut playing, 3).iter().map(last).collect()
    };
    let link = |is_cut, delay_ms, mbit: Option<u16>| json!({"link": {"between": [0, 1], "is_cut": is_cut, "delay_ms": delay_ms, "mbit": mbit}});
    // Without the third member, every write needs this link.
    let narrow = after(json!([{"kill": 2}, link(false, 0, Some(1))]));
    assert!(narrow.iter().all(|one| one.rate < 500.0), "{narrow:?}");
    let delayed = after(json!([link(false, 100, None)]));
    assert!(
        delayed
            .iter()
            .all(|one| one.p99_ms.is_none_or(|ms| ms > 150.0)),
        "{delayed:?}"
    );
    let cut = after(json!([link(true, 0, None)]));
    assert!(cut.iter().all(|one| one.p99_ms.is_none()), "{cut:?}");
    after(json!([{"kill": 0}, {"kill": 1}, link(false, 0, None), {"mode": "pull"}]));
    let mended = after(json!([{"restart": 0}, {"restart": 1}, {"restart": 2}, {"ack": "all"}]));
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
