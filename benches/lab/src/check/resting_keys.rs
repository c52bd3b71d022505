//! Keys that are written once, before the load. They give copies, moves and snapshots something to carry.

use anyhow::{Context, Result, ensure};
use quorate_load::{Answer, Connection};

use super::Check;
use super::lost_writes::Reader;
use crate::cluster::operator::ORDER;

/// Number of keys with the same hash tag, and the size of a value.
const COUNT: usize = 64;
const VALUE: usize = 1024;

/// Returns the keys of a state of this size, by hash tag.
fn keys(mib: u64) -> impl Iterator<Item = Vec<String>> {
    let tags = 0..((mib as usize) << 20) / (COUNT * VALUE);
    tags.map(|tag| (0..COUNT).map(|at| format!("{{{tag}}}:{at}")).collect())
}

fn value(key: &str) -> String {
    // No two values are equal, as those of a real store would not be.
    format!("{key:.<VALUE$}")
}

/// Writes a state of this size through the host at `address`, which has all slots.
pub(crate) async fn write(address: &str, mib: u64) -> Result<()> {
    const FAILED: &str = "cannot write the initial state";
    let mut connection = Connection::open(address, ORDER).await.context(FAILED)?;
    for keys in keys(mib) {
        let pair = |key: String| [key.clone(), value(&key)];
        let mut words = vec!["MSET".to_owned()];
        words.extend(keys.into_iter().flat_map(pair));
        let answer = connection.ask(&words).await.context(FAILED)?;
        ensure!(matches!(answer, Answer::Text(_)), "{FAILED}: {answer:?}");
    }
    Ok(())
}

/// Reads the keys, beginning at the host at `address`.
pub(crate) async fn check(address: &str, mib: u64) -> Result<Check> {
    let (mut reader, mut wrong) = (Reader::new(address), Vec::new());
    for keys in keys(mib) {
        for (key, found) in keys.iter().zip(reader.values(&keys).await?) {
            if found != Answer::Value(value(key).into()) {
                wrong.push(format!("{key} holds {found:?}"));
            }
        }
    }
    let (count, all) = (wrong.len(), keys(mib).count() * COUNT);
    wrong.truncate(5);
    let claim = format!("{count} keys from before the load lost or changed (of {all})");
    Ok(Check::new(claim, wrong))
}
