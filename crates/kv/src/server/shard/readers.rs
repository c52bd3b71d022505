//! Entries that reads in the log have found, on their way to the connection that proposed them.
//!
//! A reply is bytes, so every member would copy whole values into it. Instead, the store of this
//! member shares its entries, and the connection takes from them only what its answer needs.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use crate::server::support::{lock, random};
use crate::store::Entry;

/// The entries for each tag that a connection waits for, one list for each read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Readers(Arc<Mutex<HashMap<u64, Vec<Vec<Entry>>>>>);

/// Receiver of the reads of one command. Dropping it frees them.
#[derive(Debug)]
pub(crate) struct Reader {
    readers: Readers,
    pub(crate) tag: u64,
}

impl Readers {
    pub(crate) fn register(&self) -> Reader {
        let (readers, tag) = (self.clone(), random());
        lock(&self.0).insert(tag, Vec::new());
        Reader { readers, tag }
    }

    pub(super) fn on_read(&self, tag: u64, read: &dyn Fn() -> Vec<Entry>) {
        if let Some(reads) = lock(&self.0).get_mut(&tag) {
            reads.push(read());
        }
    }
}

impl Reader {
    /// Returns what was read. It is complete once the command has its reply.
    pub(crate) fn take(self) -> Vec<Vec<Entry>> {
        lock(&self.readers.0).remove(&self.tag).unwrap_or_default()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        lock(&self.readers.0).remove(&self.tag);
    }
}
