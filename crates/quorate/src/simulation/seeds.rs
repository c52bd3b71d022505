//! Runs a test for each seed, and reports its failure.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;
use std::sync::Once;
use std::{env, thread};

use quorate_node::runtime::simulated::{Failure, Process, Record, name};

use super::Simulation;

/// Variable that replaces the seeds of all tests by one.
const SEED: &str = "QUORATE_SEED";

thread_local! {
    /// Part of the message of the panics that do not fail the run on this thread.
    static EXPECTED_PANIC: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Runs `test` once for each seed, or only for that in the variable `QUORATE_SEED`. Call it from a
/// plain `#[test]`, outside any runtime.
///
/// # Panics
/// At the first run that fails, with its seed, its faults and the command that repeats it.
#[track_caller]
pub fn simulate(seeds: impl IntoIterator<Item = u64>, mut test: impl FnMut(&mut Simulation)) {
    let chosen = env::var(SEED).ok();
    let chosen = chosen.map(|seed| seed.parse().expect("QUORATE_SEED is a number"));
    let usual = seeds.into_iter().take_while(|_| chosen.is_none());
    for seed in chosen.into_iter().chain(usual) {
        if let Err(Failure { events, summary }) = run_seed(seed, &mut test) {
            panic!("\n{events}FAILED {summary}\n{}", how_to_repeat(seed));
        }
    }
}

/// Lets the present run go on after each panic whose message contains `text`, such as one that only
/// fails the command of an object. A later call replaces the text.
pub fn expect_panic(text: &'static str) {
    EXPECTED_PANIC.set(Some(text));
}

fn how_to_repeat(seed: u64) -> String {
    let thread = thread::current();
    let test = thread
        .name()
        .filter(|name| *name != "main")
        .unwrap_or_default();
    let profile = if cfg!(debug_assertions) {
        ""
    } else {
        " --release"
    };
    let command =
        format!("{SEED}={seed} RUSTFLAGS=\"--cfg tokio_unstable\" cargo test{profile} {test}");
    if cfg!(tokio_unstable) {
        return format!("Repeat it with: {command}");
    }
    format!(
        "This run may not repeat, because tokio takes a seed only with the flag below. With that, \
         another seed may be the one that fails. Try: {command}"
    )
}

/// Runs `test` once. Returns the hash of its trace, or the report of its failure.
#[cfg_attr(
    not(feature = "simulation-internals"),
    allow(unreachable_pub, reason = "only `internals` exports it")
)]
pub fn run_seed(seed: u64, test: &mut dyn FnMut(&mut Simulation)) -> Result<u64, Failure> {
    assert!(
        tokio::runtime::Handle::try_current().is_err(),
        "a simulation has runtimes of its own: use `#[test]`, not `#[tokio::test]`"
    );
    notice_panics();
    EXPECTED_PANIC.set(None);
    let record = Record::begin();
    let mut simulation = Simulation::new(seed, Rc::clone(&record));
    if panic::catch_unwind(AssertUnwindSafe(|| test(&mut simulation))).is_err() {
        record.fail("the test has panicked".to_owned());
    }
    record.verdict(seed)
}

/// Lets each panic fail the run on its thread, also one that a task or a copy would survive.
fn notice_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if let Some(record) = Record::current() {
                let who =
                    Process::current().map_or("the test".to_owned(), |process| name(process.id));
                // Tokio follows the panic of a task with its own, which would only distract.
                if record.has_failed() {
                    return;
                }
                let text = info.to_string();
                let (place, message) = text.split_once(":\n").unwrap_or((&text, "a panic"));
                if EXPECTED_PANIC
                    .get()
                    .is_some_and(|part| message.contains(part))
                {
                    return;
                }
                record.fail(format!("{message} ({who} {place})"));
            }
            former(info);
        }));
    });
}
