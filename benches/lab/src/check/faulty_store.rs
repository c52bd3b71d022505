//! A store that breaks its promises on purpose, to test that the checks notice.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use quorate_core::Policy;
use quorate_load::testing::serve;

use super::lost_writes::audit;
use super::{Allowance, answers};
use crate::load::{ClientPlan, Clients, Requests};

/// The way in which the store breaks its promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    /// It keeps them, but some outcomes are unknown, half of them applied.
    None,
    /// Some writes are acknowledged and forgotten.
    Loses,
    /// Some increments and appends count twice, though the answer is that of one.
    Doubles,
    /// Some writes are rejected and applied.
    AppliesRefused,
    /// Some reads answer the value before the last write.
    Stale,
}

/// One in this many commands is affected.
const RARE: u64 = 50;

#[derive(Default)]
struct Store {
    values: HashMap<String, String>,
    before: HashMap<String, String>,
    commands: u64,
}

impl Store {
    fn write(&mut self, key: &str, value: String) {
        let old = self
            .values
            .insert(key.to_owned(), value)
            .unwrap_or_default();
        self.before.insert(key.to_owned(), old);
    }

    fn answer(&mut self, defect: Defect, words: &[&str]) -> String {
        self.commands += 1;
        let affected = self.commands.is_multiple_of(RARE);
        match *words {
            ["GET", key] if affected && defect == Defect::Stale => bulk(self.before.get(key)),
            ["GET", key] => bulk(self.values.get(key)),
            ["MGET", ref keys @ ..] => {
                let values: String = keys.iter().map(|&key| bulk(self.values.get(key))).collect();
                format!("*{}\r\n{values}", keys.len())
            }
            ["SET" | "INCR" | "APPEND", ..] if affected => self.faulty_write(defect, words),
            ["SET" | "INCR" | "APPEND", ..] => self.apply(words),
            _ => "+OK\r\n".to_owned(),
        }
    }

    fn faulty_write(&mut self, defect: Defect, words: &[&str]) -> String {
        match defect {
            Defect::None => {
                if self.commands.is_multiple_of(2 * RARE) {
                    self.apply(words);
                }
                "-UNKNOWN lost sight of it\r\n".to_owned()
            }
            Defect::Loses => {
                let old = self.values.get(words[1]).cloned();
                let answer = self.apply(words);
                self.values
                    .insert(words[1].to_owned(), old.unwrap_or_default());
                answer
            }
            Defect::Doubles => {
                let answer = self.apply(words);
                self.apply(words);
                answer
            }
            Defect::AppliesRefused => {
                self.apply(words);
                "-OVERLOADED retry after 10 ms\r\n".to_owned()
            }
            Defect::Stale => self.apply(words),
        }
    }

    fn apply(&mut self, words: &[&str]) -> String {
        let old = self.values.get(words[1]).cloned().unwrap_or_default();
        match *words {
            ["SET", key, value] => {
                self.write(key, value.to_owned());
                "+OK\r\n".to_owned()
            }
            ["INCR", key] => {
                let next = old.parse().unwrap_or(0) + 1;
                self.write(key, next.to_string());
                format!(":{next}\r\n")
            }
            ["APPEND", key, token] => {
                let new = old + token;
                let length = new.len();
                self.write(key, new);
                format!(":{length}\r\n")
            }
            _ => panic!("the load sends no {words:?}"),
        }
    }
}

fn bulk(value: Option<&String>) -> String {
    match value {
        Some(value) if !value.is_empty() => format!("${}\r\n{value}\r\n", value.len()),
        _ => "$-1\r\n".to_owned(),
    }
}

/// Starts the store, and returns its address.
async fn start(defect: Defect) -> String {
    let store = Mutex::new(Store::default());
    serve(move |words| store.lock().unwrap().answer(defect, words)).await
}

/// Runs a short load on the store as on three members.
async fn run(defect: Defect) -> (Vec<String>, u64, u64) {
    run_at(vec![start(defect).await; 3]).await
}

/// Runs it on a host that redirects half of the keys to the store, and the others to an honest one.
async fn run_on_shards(defect: Defect) -> (Vec<String>, u64, u64) {
    let shards = [start(Defect::None).await, start(defect).await];
    let redirect = move |words: &[&str]| match words {
        ["MGET", _, _, ..] => "-CROSSSLOT\r\n".to_owned(),
        [_, key, ..] => {
            let slot = key.bytes().map(usize::from).sum::<usize>() % 2;
            format!("-MOVED {slot} {}\r\n", shards[slot])
        }
        _ => "+OK\r\n".to_owned(),
    };
    run_at(vec![serve(redirect).await]).await
}

/// Runs a short load. Returns the claims that do not hold, and the numbers of lost and extra writes.
async fn run_at(addresses: Vec<String>) -> (Vec<String>, u64, u64) {
    let members: Vec<_> = (1..).zip(addresses.clone()).collect();
    let plan = ClientPlan {
        count: 6,
        requests: Requests::Mixed(Duration::ZERO),
        seed: 7,
        expected: Duration::from_secs(2),
    };
    let mut load = Clients::start(addresses, &plan);
    while load.recorder().totals().writes < 2_000 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut ledgers = load.stop().await;
    let reads = load.recorder().totals().reads;
    let audit = audit(&members, &mut ledgers).await.unwrap();
    let (lost, extra) = (audit.lost, audit.extra);
    let strict = Allowance::new(Policy::default(), 0, Some(0));
    let mut checks = vec![answers(&load.findings(), reads, strict)];
    checks.extend(audit.checks(strict));
    let broken = checks
        .into_iter()
        .filter(|check| !check.holds)
        .map(|check| check.claim);
    (broken.collect(), lost, extra)
}

#[tokio::test]
async fn an_honest_store_with_unknown_outcomes_passes() {
    let (broken, lost, extra) = run(Defect::None).await;
    assert_eq!((broken, lost, extra), (Vec::new(), 0, 0));
}

#[tokio::test]
async fn defects_of_one_shard_are_found_behind_redirections() {
    assert_eq!(run_on_shards(Defect::None).await, (Vec::new(), 0, 0));
    assert!(run_on_shards(Defect::Loses).await.1 > 0);
    assert!(run_on_shards(Defect::Doubles).await.2 > 0);
    assert!(run_on_shards(Defect::Stale).await.0[0].contains("stale"));
}

#[tokio::test]
async fn a_store_that_forgets_acknowledged_writes_is_found_out() {
    let (broken, lost, _) = run(Defect::Loses).await;
    assert!(lost > 0, "{broken:?}");
}

#[tokio::test]
async fn a_store_that_applies_writes_twice_is_found_out() {
    let (broken, _, extra) = run(Defect::Doubles).await;
    assert!(extra > 0, "{broken:?}");
}

#[tokio::test]
async fn a_store_that_applies_what_it_refused_is_found_out() {
    let (broken, _, extra) = run(Defect::AppliesRefused).await;
    assert!(extra > 0, "{broken:?}");
}

#[tokio::test]
async fn a_store_that_answers_stale_reads_is_found_out() {
    let (broken, lost, extra) = run(Defect::Stale).await;
    assert_eq!((lost, extra), (0, 0));
    assert!(
        broken.len() == 1 && broken[0].contains("stale"),
        "{broken:?}"
    );
}
