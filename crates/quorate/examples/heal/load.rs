//! Clients that write to each log, and check every reply and every read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate::{ApplyContext, ClusterClient, Queryable, ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

use crate::Result;

/// Time between two writes to one log.
const PAUSE: Duration = Duration::from_millis(250);

/// Number of commands so far.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Counter(u64);

impl TypedStateMachine for Counter {
    type Command = ();
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

pub(crate) fn name(log: usize) -> String {
    format!("tenant-{log}")
}

/// Writes to a log until `stop` is set. Returns the number of writes, and the longest wait for one.
///
/// The log has no other writer, so each reply and each read has only one right value. The reader
/// is a client of its own, which may still ask a former leader.
pub(crate) async fn run(
    cluster: ClusterClient,
    name: String,
    stop: Arc<AtomicBool>,
) -> Result<(u64, Duration)> {
    let (writer, reader) = (
        cluster.log::<Counter>(&name).await?,
        cluster.log::<Counter>(&name).await?,
    );
    let (mut written, mut longest) = (0, Duration::ZERO);
    let failed = |error| format!("{name}: {error}");
    loop {
        // One more round follows the last fault.
        let (is_last, began) = (stop.load(Ordering::Relaxed), Instant::now());
        let count = writer.execute(&()).await.map_err(failed)?.reply;
        (written, longest) = (written + 1, longest.max(began.elapsed()));
        if count != written {
            return Err(
                format!("{name}: {written} writes count {count}: one is lost or doubled").into(),
            );
        }
        let read = reader
            .read(ReadLevel::Linearizable, &())
            .await
            .map_err(failed)?
            .reply;
        if read != written {
            return Err(format!("{name}: a read shows {read} after {written} writes").into());
        } else if is_last {
            return Ok((written, longest));
        }
        tokio::time::sleep(PAUSE).await;
    }
}
