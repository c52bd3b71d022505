//! Two members that only exchange frames. The remote one has its own thread and runtime.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId};
use quorate_transport::{
    Frame, Lane, LaneStatus, Received, SendError, Sink, Transport, TransportConfig,
};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::cluster::current_thread;

const NEAR: NodeId = NodeId(1);
const FAR: NodeId = NodeId(2);
/// Longest expected round trip of a frame, unless it is lost.
const FRAME_MAX: Duration = Duration::from_millis(1);
/// Attempts for each measurement.
const TRIES: u32 = 3;

/// The local member, and counters of the frames that arrived at both.
pub struct Pair {
    runtime: Runtime,
    near: Transport,
    arrived: Arc<Tally>,
    arrived_far: Arc<Tally>,
    frame: Frame,
}

impl Pair {
    /// Connects two members. Each frame has `size` bytes, at least 24. With `echo`, the remote member answers each frame.
    ///
    /// # Panics
    /// If they cannot be started.
    pub fn new(size: usize, echo: bool) -> Self {
        let lane = if echo { Lane::Control } else { Lane::Bulk };
        let body = Bytes::from(vec![2; size - 24]);
        let frame = Frame::new(lane, Bytes::from(vec![1; 24])).with_body(body);
        let runtime = current_thread();
        let (arrived, arrived_far) = (Arc::<Tally>::default(), Arc::<Tally>::default());
        let near = runtime.block_on(bind(NEAR, Arc::clone(&arrived)));
        let (tell, address) = oneshot::channel();
        let (home, tally) = (near.address().to_owned(), Arc::clone(&arrived_far));
        let answer = echo.then(|| frame.clone());
        // The thread ends with the process.
        thread::spawn(move || {
            current_thread().block_on(async {
                let far = bind(FAR, Arc::clone(&tally)).await;
                far.set_peer(NEAR, home);
                tell.send(far.address().to_owned())
                    .expect("the near side waits");
                match answer {
                    Some(frame) => echoes(&far, &tally, &frame).await,
                    None => std::future::pending().await,
                }
            });
        });
        runtime.block_on(async {
            near.set_peer(FAR, address.await.expect("the far side starts"));
            connected(&near).await;
        });
        Self {
            runtime,
            near,
            arrived,
            arrived_far,
            frame,
        }
    }

    /// Sends a frame and waits for its answer, `rounds` times. Returns the total time.
    ///
    /// # Panics
    /// If a frame is rejected, or frames are lost repeatedly.
    pub fn ask(&mut self, rounds: u64) -> Duration {
        self.measure(rounds, async || {
            for _ in 0..rounds {
                let next = self.arrived.count.load(Ordering::Acquire) + 1;
                self.near
                    .send(FAR, self.frame.clone())
                    .expect("there is room");
                self.arrived.reached(next).await;
            }
        })
    }

    /// Sends `frames`, each with its own `send`, and waits until all have arrived. Returns the total time.
    ///
    /// # Panics
    /// If a frame is rejected for another reason than a full queue, or frames are lost repeatedly.
    pub fn pour(&mut self, frames: u64) -> Duration {
        self.measure(frames, async || {
            let all = self.arrived_far.count.load(Ordering::Acquire) + frames;
            let mut left = frames;
            while left > 0 {
                for _ in 0..left.min(64) {
                    match self.near.send(FAR, self.frame.clone()) {
                        Ok(()) => left -= 1,
                        Err(SendError::Full) => sleep(Duration::from_millis(1)).await,
                        Err(error) => panic!("a frame was refused: {error}"),
                    }
                }
                yield_now().await;
            }
            while self.arrived_far.count.load(Ordering::Acquire) < all {
                sleep(Duration::from_micros(100)).await;
            }
        })
    }

    /// Measures the time of `work` for a number of frames.
    ///
    /// The local member does nothing between measurements, so the remote one may have closed the connection. Frames sent on
    /// it are lost, and `work` starts again, up to [`TRIES`] times.
    fn measure(&self, frames: u64, work: impl AsyncFn()) -> Duration {
        let patience = Duration::from_secs(1) + FRAME_MAX.saturating_mul(frames as u32);
        self.runtime.block_on(async {
            for _ in 0..TRIES {
                // Lets the member process what has arrived meanwhile.
                sleep(Duration::from_millis(5)).await;
                connected(&self.near).await;
                let begun = Instant::now();
                if timeout(patience, work()).await.is_ok() {
                    return begun.elapsed();
                }
            }
            panic!("frames are lost, {TRIES} times in a row");
        })
    }
}

/// Waits until both members are connected.
async fn connected(near: &Transport) {
    let up = |link: &LaneStatus| {
        link.outgoing.connected_for.is_some() && link.incoming.connected_for.is_some()
    };
    while !near.links().iter().all(up) {
        sleep(Duration::from_millis(1)).await;
    }
}

async fn bind(node: NodeId, tally: Arc<Tally>) -> Transport {
    let config = TransportConfig::new(ClusterId(7), node, "127.0.0.1:0");
    let bound = Transport::bind_with(config, tally).await;
    bound.expect("a port is free")
}

async fn echoes(far: &Transport, tally: &Tally, frame: &Frame) {
    for round in 1..u64::MAX {
        tally.reached(round).await;
        far.send(NEAR, frame.clone()).expect("there is room");
    }
}

/// Counter of arriving frames, updated by the task that reads them.
#[derive(Default)]
struct Tally {
    count: AtomicU64,
    changed: Notify,
}

impl Tally {
    async fn reached(&self, count: u64) {
        while self.count.load(Ordering::Acquire) < count {
            self.changed.notified().await;
        }
    }
}

impl Sink for Tally {
    fn poll_deliver(
        &self,
        _context: &mut Context<'_>,
        slot: &mut Option<Received>,
    ) -> Poll<ControlFlow<()>> {
        slot.take();
        self.count.fetch_add(1, Ordering::Release);
        Poll::Ready(ControlFlow::Continue(()))
    }

    fn on_pause(&self) {
        self.changed.notify_one();
    }
}
