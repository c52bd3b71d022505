//! Settings and errors of the journal on disk. The crate `quorate-journal` has the journal itself.

pub use quorate_journal::{JournalConfig, JournalError, SnapshotError, SpareSegment};
