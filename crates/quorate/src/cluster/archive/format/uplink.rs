//! The limit on the bytes that a host uploads at once.
//!
//! Uploads share a link, and a store gives each up after a fixed time, usually 30 s. So on a narrow
//! link, many large ones all fail. As with TCP, the limit falls after a slow or failed upload, and
//! rises after a quick one.

use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::OBJECT_BYTES;
use super::store::Store;
use crate::archive::Result;

const LIMIT_MIN: u64 = 256 << 10;
const LIMIT_MAX: u64 = 16 * OBJECT_BYTES.usual as u64;
/// Size up to which an upload waits for no other.
const SMALL_BYTES: u64 = 16 << 10;
const QUICK: Duration = Duration::from_secs(5);
const SLOW: Duration = Duration::from_secs(10);

pub(crate) struct Uplink {
    load: watch::Sender<Load>,
    /// Lets uploads begin in the order of their arrival.
    queue: Mutex<()>,
}

struct Load {
    limit: u64,
    under_way: u64,
}

/// Bytes of one upload that are under way.
struct Share<'a>(&'a Uplink, u64);

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.0.load.send_modify(|load| load.under_way -= self.1);
    }
}

impl Uplink {
    pub(crate) fn new() -> Self {
        Self {
            load: watch::Sender::new(Load {
                limit: 2 * OBJECT_BYTES.usual as u64,
                under_way: 0,
            }),
            queue: Mutex::new(()),
        }
    }

    /// Returns the size from which on the next object should begin.
    pub(crate) fn object_bytes(&self) -> u64 {
        self.load.borrow().limit.min(OBJECT_BYTES.get_u64())
    }

    pub(crate) async fn put(
        &self,
        store: &Store,
        version: u8,
        path: &Path,
        body: Vec<Bytes>,
    ) -> Result<()> {
        let bytes = body.iter().map(|part| part.len() as u64).sum();
        let _share = self.share(bytes).await;
        let began = Instant::now();
        let outcome = store.put_as(version, path, body).await;
        self.load.send_modify(|load| {
            if outcome.is_err() || began.elapsed() > SLOW {
                load.limit = LIMIT_MIN.max(load.limit / 2);
            } else if began.elapsed() < QUICK {
                // Only a load near the limit shows that the link can carry more.
                let shown = LIMIT_MAX.min(2 * load.under_way);
                load.limit = load.limit.max(shown);
            }
        });
        outcome
    }

    async fn share(&self, bytes: u64) -> Share<'_> {
        if bytes > SMALL_BYTES {
            let _turn = self.queue.lock().await;
            let fits =
                |load: &Load| load.under_way < LIMIT_MIN || load.under_way + bytes <= load.limit;
            let _ = self.load.subscribe().wait_for(fits).await.map(drop);
        }
        self.load.send_modify(|load| load.under_way += bytes);
        Share(self, bytes)
    }
}
