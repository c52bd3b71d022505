//! Memory that another thread touches before a growing store needs it.
//!
//! The first access to a page takes 2 µs in a virtual machine, and 10 µs if its host has to supply the page. That is a quarter of the
//! time for a new key. So a thread allocates blocks, touches them and frees them, and the allocator passes their pages on.

use std::hint::black_box;
use std::sync::OnceLock;
use std::thread::{self, Thread};
use std::{io, mem};

/// Size of new entries after which the thread runs again, in bytes.
const STEP_BYTES: usize = 512 << 10;
/// Memory that an entry takes beside its key and value, in bytes.
pub(super) const ENTRY_BYTES: usize = 80;
/// Blocks that are freed at once: four steps, so that the thread may be late.
const BLOCKS: usize = 4 * STEP_BYTES / BLOCK_BYTES;
/// Size of a block. `mimalloc` keeps the pages of much larger ones apart from those for entries.
const BLOCK_BYTES: usize = 8 << 10;
/// Blocks after which the thread lets others run. A journal that waited for its time slice would delay writes by milliseconds.
const BLOCKS_AT_ONCE: usize = 4;
const PAGE_BYTES: usize = 4096;

static THREAD: OnceLock<Thread> = OnceLock::new();

/// Starts a thread that prepares memory for all stores of this process while they grow. It takes up to 4 MiB, and sleeps while no
/// store grows. A second call does nothing.
///
/// This helps with an allocator that passes pages from one thread to another, such as `mimalloc`. That of glibc does not.
///
/// # Errors
/// If no thread can be started. Stores work without it.
pub fn keep_spare_memory() -> io::Result<()> {
    let thread = thread::Builder::new().name("kv-memory".into());
    let run = || {
        if THREAD.set(thread::current()).is_ok() {
            prepare_forever();
        }
    };
    thread.spawn(run).map(drop)
}

fn prepare_forever() -> ! {
    let (mut touched, mut next) = (Vec::new(), Vec::<Vec<u8>>::new());
    loop {
        thread::park();
        // The new blocks take what is left of the last ones, and as much new memory as the stores have used. Only then are the touched
        // ones freed, or this thread would get them back.
        for _ in 0..BLOCKS / BLOCKS_AT_ONCE {
            next.extend([BLOCK_BYTES; BLOCKS_AT_ONCE].map(Vec::with_capacity));
            thread::yield_now();
        }
        touched.clear();
        for blocks in next.chunks_mut(BLOCKS_AT_ONCE) {
            blocks.iter_mut().for_each(touch);
            thread::yield_now();
        }
        mem::swap(&mut touched, &mut next);
    }
}

fn touch(block: &mut Vec<u8>) {
    for byte in block.spare_capacity_mut().iter_mut().step_by(PAGE_BYTES) {
        black_box(byte.write(1));
    }
}

/// Size of the entries that a table has got since it last woke the thread.
#[derive(Clone, Debug, Default)]
pub(super) struct Growth(usize);

impl Growth {
    /// Counts a new entry whose key and value have `bytes`.
    pub(super) fn add(&mut self, bytes: usize) {
        if self.completes_step(bytes)
            && let Some(thread) = THREAD.get()
        {
            thread.unpark();
        }
    }

    const fn completes_step(&mut self, bytes: usize) -> bool {
        // Large values do not use the pages of the blocks.
        self.0 += ENTRY_BYTES + if bytes <= BLOCK_BYTES { bytes } else { 0 };
        let is_complete = self.0 >= STEP_BYTES;
        if is_complete {
            self.0 = 0;
        }
        is_complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_is_woken_once_for_each_step_of_small_entries() {
        let steps = |bytes| {
            let mut growth = Growth::default();
            (0..20_000).filter(|_| growth.completes_step(bytes)).count()
        };
        assert_eq!([0, 120, 1 << 20].map(steps), [3, 7, 3]);
    }
}
