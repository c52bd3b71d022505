//! Closed-loop and open-loop load against a test server.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use quorate_fixtures::ports::reserved_address;
use quorate_load::testing::serve;
use quorate_load::{
    Closed, End, Ending, Keys, Measured, Open, Opened, RequestOutcome, Resp, Session, Target,
    Workload, closed, in_this_thread, open,
};

/// Behaviour of the test server.
#[derive(Clone, Copy, Default)]
struct Whims {
    /// Start and end of a pause, counted from the start of the server.
    stall: Option<(Duration, Duration)>,
    /// Number of commands to reject at first.
    refusals: usize,
    /// Interval of writes with an unknown outcome, in commands.
    unknown: Option<usize>,
    /// `true` if reads find nothing.
    forgetful: bool,
    /// Answer to `WAIT`.
    replicas: u32,
}

#[derive(Default)]
struct State {
    commands: usize,
    keys: BTreeSet<String>,
}

/// Starts a server on a thread of its own, so that a pause stops all its connections but no client.
fn server(whims: Whims) -> Resp {
    let (state, begun) = (Mutex::new(State::default()), Instant::now());
    let answer = move |words: &[&str]| {
        if let Some((from, to)) = whims.stall
            && (from..to).contains(&begun.elapsed())
        {
            thread::sleep(to.saturating_sub(begun.elapsed()));
        }
        answer(words, whims, &mut state.lock().unwrap())
    };
    let (tell, address) = mpsc::channel();
    thread::spawn(move || {
        in_this_thread(async {
            tell.send(serve(answer).await).unwrap();
            std::future::pending::<()>().await;
        })
    });
    Resp {
        addresses: vec![address.recv().unwrap()],
        replicas: None,
        beside: 0,
        patience: Duration::from_secs(3),
    }
}

fn answer(words: &[&str], whims: Whims, state: &mut State) -> String {
    state.commands += 1;
    if state.commands <= whims.refusals {
        return "-NOTLEADER nobody leads\r\n".into();
    }
    match words[0] {
        "SET"
            if whims
                .unknown
                .is_some_and(|each| state.commands.is_multiple_of(each)) =>
        {
            "-UNKNOWN it may be written\r\n".into()
        }
        "SET" => {
            state.keys.insert(words[1].to_owned());
            "+OK\r\n".into()
        }
        // Every second word is a key.
        "MSET" => {
            let keys = words[1..].iter().step_by(2);
            state.keys.extend(keys.map(ToString::to_string));
            "+OK\r\n".into()
        }
        "WAIT" => format!(":{}\r\n", whims.replicas),
        "GET" if state.keys.contains(words[1]) && !whims.forgetful => "$1\r\nv\r\n".into(),
        "GET" => "$-1\r\n".into(),
        other => panic!("a load sends no {other}"),
    }
}

fn workload(keys: Keys, reads: u8) -> Workload {
    Workload {
        seed: 1,
        keys,
        payload: 16,
        reads,
    }
}

fn run_closed(target: Resp, measure: Duration) -> Measured {
    let plan = Closed {
        clients: 4,
        through: None,
        warm: Duration::from_millis(50),
        measure,
    };
    let workload = workload(Keys::Spread(100), 20);
    in_this_thread(closed(target, &plan, &workload))
        .unwrap()
        .unwrap()
}

/// Returns a plan of 100 requests a second that begins now, and repeats none.
fn brief(clients: usize, length: Duration) -> Open {
    Open {
        clients,
        through: None,
        rate: 100,
        rate_phase: None,
        begin: Instant::now(),
        length,
        drain: Duration::ZERO,
        insist: Duration::ZERO,
    }
}

fn run_open(target: Resp, clients: usize, length: Duration, workload: &Workload) -> Opened {
    let plan = Open {
        rate: 500,
        begin: Instant::now() + Duration::from_millis(50),
        drain: Duration::from_secs(10),
        insist: Duration::from_secs(1),
        ..brief(clients, length)
    };
    let opened = in_this_thread(open(target, &plan, workload))
        .unwrap()
        .unwrap();
    assert_eq!(opened.ends.len() as u64, plan.requests());
    opened
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_server_that_stands_still_keeps_all_waiting_that_were_meant_to_start_meanwhile() {
    let stall = Some((Duration::from_millis(300), Duration::from_millis(900)));
    let whims = Whims {
        stall,
        ..Whims::default()
    };
    // The clients of a closed loop send one request each and wait, so only four answers are slow.
    let closed = run_closed(server(whims), Duration::from_secs(1));
    let total = closed.latency.count();
    let slow = 1.0 - 4.5 / total as f64;
    assert!(closed.latency.at(slow).unwrap() < 300_000, "{closed:?}");
    // In an open loop, the other 150 requests of the first half of the pause wait as long, although no client is free.
    let length = Duration::from_secs(2);
    let workload = workload(Keys::Spread(100), 20);
    let opened = run_open(server(whims), 4, length, &workload);
    let waited = |end: &&End| end.latency() >= Duration::from_millis(300);
    let slow = opened.ends.iter().filter(waited).count();
    assert!(slow >= 140, "{slow}");
    let longest = opened.ends.iter().map(End::latency).max();
    assert!(
        longest.unwrap() >= Duration::from_millis(550),
        "{longest:?}"
    );
    let measured = opened.measured(Duration::from_millis(100), length);
    assert_eq!(measured.tally.done, 950);
    assert!(measured.latency.at(0.9).unwrap() > 300_000);
    assert_eq!(measured.whole.done, 1000);
}

#[test]
fn failed_requests_of_an_open_loop_are_the_slowest() {
    let end = |ending| End {
        number: 0,
        write: true,
        intended: Duration::ZERO,
        admitted: Duration::ZERO,
        taken: Duration::ZERO,
        ended: Duration::from_millis(1),
        ending,
        looked_for: 0,
        retry_after: None,
    };
    let mut ends = vec![end(Ending::Written); 8];
    ends.extend([Ending::Refused, Ending::Unknown].map(end));
    let measured = Opened { ends }.measured(Duration::ZERO, Duration::from_secs(1));
    assert_eq!(measured.latency.count(), 10);
    assert_eq!(measured.latency.at(0.75), Some(1000));
    assert!(measured.latency.at(0.85) >= Some(60_000_000));
}

#[test]
fn what_was_refused_is_asked_again_and_what_is_unknown_is_not() {
    let whims = Whims {
        refusals: 30,
        unknown: Some(100),
        ..Whims::default()
    };
    let workload = workload(Keys::Fresh, 0);
    let opened = run_open(server(whims), 8, Duration::from_secs(1), &workload);
    let count = |ending| {
        opened
            .ends
            .iter()
            .filter(|end| end.ending == ending)
            .count()
    };
    assert_eq!(count(Ending::Refused), 0);
    // There are 530 commands, and every hundredth has an unknown outcome.
    assert_eq!(count(Ending::Unknown), 5);
    assert_eq!(count(Ending::Written), 495);
}

#[test]
fn a_member_that_is_gone_is_left_for_another() {
    let mut target = server(Whims::default());
    target.addresses.push(reserved_address());
    let workload = workload(Keys::Fresh, 0);
    // A plan connects to all its members first, so the second plan uses only one.
    let refused = brief(2, Duration::from_millis(100));
    let outcome = in_this_thread(open(target.clone(), &refused, &workload)).unwrap();
    assert!(outcome.is_err());
    let through = Open {
        through: Some(0),
        drain: Duration::from_secs(10),
        ..refused
    };
    let opened = in_this_thread(open(target, &through, &workload))
        .unwrap()
        .unwrap();
    assert!(opened.ends.iter().all(|end| end.ending == Ending::Written));
}

#[test]
fn a_read_that_misses_what_was_acknowledged_is_stale_by_that_age() {
    let workload = workload(Keys::Fresh, 50);
    let length = Duration::from_secs(1);
    for forgetful in [false, true] {
        let whims = Whims {
            forgetful,
            ..Whims::default()
        };
        let opened = run_open(server(whims), 4, length, &workload);
        let stale = opened.ends.iter().filter_map(|end| match end.ending {
            Ending::Read(stale) => stale,
            Ending::Written | Ending::Refused | Ending::Unknown => None,
        });
        let worst = stale.max();
        if forgetful {
            assert!(worst.unwrap() > Duration::from_millis(500), "{worst:?}");
        } else {
            assert_eq!(worst, None);
        }
    }
}

#[test]
fn what_a_server_has_no_time_for_is_given_up_in_the_end() {
    let stall = Some((Duration::ZERO, Duration::from_millis(700)));
    let whims = Whims {
        stall,
        ..Whims::default()
    };
    let plan = Open {
        drain: Duration::from_millis(100),
        ..brief(1, Duration::from_millis(300))
    };
    let target = server(whims);
    let opened = in_this_thread(open(target, &plan, &workload(Keys::Fresh, 0)))
        .unwrap()
        .unwrap();
    let endings: Vec<_> = opened.ends.iter().map(|end| end.ending).collect();
    assert_eq!((endings.len(), endings[0]), (30, Ending::Written));
    assert!(endings[1..].iter().all(|ending| *ending == Ending::Refused));
}

#[test]
fn what_is_written_beside_a_value_stands_in_the_same_command() {
    let target = Resp {
        beside: 3,
        ..server(Whims::default())
    };
    let opened = run_open(
        target.clone(),
        1,
        Duration::from_millis(20),
        &workload(Keys::Fresh, 0),
    );
    assert!(opened.ends.iter().all(End::served));
    in_this_thread(async {
        let mut session = target.connect(0).await.unwrap();
        for key in [&b"beside:0"[..], b"beside:2"] {
            let found = session.get(key).await;
            assert!(matches!(found, RequestOutcome::Done(Some(_))), "{found:?}");
        }
    })
    .unwrap();
}

#[test]
fn too_few_replicas_leave_a_write_unknown() {
    for (replicas, expected) in [(1, true), (0, false)] {
        let whims = Whims {
            replicas,
            ..Whims::default()
        };
        let target = Resp {
            replicas: Some(1),
            ..server(whims)
        };
        let opened = run_open(
            target,
            4,
            Duration::from_millis(200),
            &workload(Keys::Fresh, 0),
        );
        let written = |end: &End| end.ending == Ending::Written;
        assert!(opened.ends.iter().all(|end| written(end) == expected));
    }
}
