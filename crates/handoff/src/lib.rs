//! Queues between threads and tasks, for cases in which those of tokio and std cost more.
//!
//! This crate is internal to Quorate, and may change in any release. Programs use `quorate`.
//!
//! The event loop of a member is one task. It gets its inputs through two kinds of channels:
//!
//! - [`batch_queue`] carries requests and messages from many producers. The consumer takes all queued items at once.
//!   The queue is bounded by weight, and either side can close it.
//! - [`watermark`] carries the progress of the journal thread: one number that only rises, and an end that
//!   distinguishes a normal close from a failure.
//!
//! Both wait by a [`Waker`](std::task::Waker), so they run under any executor.
//!
//! ```
//! use quorate_handoff::{batch_queue, watermark};
//!
//! // Many producers and one consumer that takes all items at once. The capacity is a weight of 100.
//! let (sender, mut receiver) = batch_queue(100);
//! sender.push("first", 40)?;
//! sender.push("second", 40)?;
//! assert!(sender.push("third", 40).is_err(), "full");
//! let mut batch = Vec::new();
//! assert_eq!(receiver.take(&mut batch), 2);
//!
//! // A number that only rises, from the thread that knows it to the task that waits for it.
//! let (mut publisher, mut observer) = watermark(0);
//! publisher.publish(7);
//! assert_eq!(observer.observe(), Ok(Some(7)));
//! assert_eq!(observer.observe(), Ok(None), "nothing new");
//! # Ok::<(), quorate_handoff::PushError<&str>>(())
//! ```
//!
//! # Implementation
//!
//! Each channel is a mutex around plain data, which includes the waker of the waiting task. So checking for data and
//! registering the waker are one step, and no wake-up can be missed. Wakers are called and dropped only after the lock
//! is released. There is no unsafe code, and there are no atomics. `tests/loom_*.rs` check all interleavings with up to
//! three preemptions for the queue and four for the watermark.
//!
//! # Performance
//!
//! The factors are the time of the other channel divided by the time of this one. They are medians of `cargo bench -p
//! quorate-benches --bench handoff` on a virtual machine with 2 shared cores, with items of 32 bytes and a capacity of
//! 4096.
//!
//! | batch queue | this crate | tokio `mpsc` bounded | tokio `mpsc` unbounded | std `sync_channel` |
//! |---|---|---|---|---|
//! | one producer task | 27 ns an item | × 2.7 | × 1.9 | × 1.4 |
//! | four producer tasks | 76 ns an item | × 1.9 | × 1.4 | **× 0.8** |
//! | no contention, 64 a turn | 17 ns an item | × 2.3 | × 1.1 | |
//! | two sleeping tasks, round trip | 243 ns | × 1.6 | × 1.2 | |
//!
//! | watermark | this crate | tokio `watch` |
//! |---|---|---|
//! | publish, then look | 15 ns | × 5.3 |
//! | thread wakes a sleeping task | 26 µs | × 1.0 |
//!
//! On a busy machine, the batch queue still beats the bounded `mpsc` (× 1.3 to 2.4) and the watermark still beats
//! `watch` (× 4.0). The other two columns vary too much to name a winner.
//!
//! tokio's channels are read by `recv_many`. std's channel connects two threads, because tasks cannot await it.
//!
//! If each value wakes a task on another core, the wake-up takes most of the time, and neither channel helps. So the
//! watermark gains nothing with one value for each `fdatasync`. It helps with journals that do not sync, and its
//! failure replaces values that were not seen yet, which `watch` cannot do.
//!
//! Use tokio's channels for everything else: `oneshot` for replies, `watch` for a status with many readers, and a
//! bounded `mpsc` if items arrive one at a time, or if waiting producers must be served in order.
#![forbid(unsafe_code)]

mod batch;
mod sync;
mod waker;
mod watermark;

pub use batch::{BatchReceiver, BatchSender, Closed, PushError, batch_queue};
pub use watermark::{Ended, Observer, Publisher, watermark};
