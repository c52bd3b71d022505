//! Keys that are written once, before the load. They give copies and moves something to carry.

use anyhow::{Context, Result};
use quorate_load::Answer;

use super::Check;
use super::lost_writes::Reader;
use crate::cluster::operator::ORDER;
use crate::cluster::status::ask_within;

/// Number of hash tags, and of keys with each.
const COUNT: usize = 64;

fn keys(tag: usize) -> Vec<String> {
    (0..COUNT).map(|at| format!("{{{tag}}}:{at}")).collect()
}

fn value(key: &str) -> String {
    // Together they are enough for six shards, because none below 1 MiB is split.
    format!("{key:.<1500}")
}

/// Writes the keys through the host at `address`, which has all slots.
pub(crate) async fn write(address: &str) -> Result<()> {
    for tag in 0..COUNT {
        let pair = |key: String| [key.clone(), value(&key)];
        let pairs: Vec<_> = keys(tag).into_iter().flat_map(pair).collect();
        let mut words = vec!["MSET"];
        words.extend(pairs.iter().map(String::as_str));
        let written = ask_within(address, &words, ORDER).await;
        written.context("cannot write the first keys")?;
    }
    Ok(())
}

/// Reads the keys, beginning at the host at `address`.
pub(crate) async fn check(address: &str) -> Result<Check> {
    let (mut reader, mut wrong) = (Reader::new(address), Vec::new());
    for keys in (0..COUNT).map(keys) {
        for (key, found) in keys.iter().zip(reader.values(&keys).await?) {
            if found != Answer::Value(value(key).into()) {
                wrong.push(format!("{key} holds {found:?}"));
            }
        }
    }
    let (count, all) = (wrong.len(), COUNT * COUNT);
    wrong.truncate(5);
    let claim = format!("{count} keys from before the load lost or changed (of {all})");
    Ok(Check::new(claim, wrong))
}
