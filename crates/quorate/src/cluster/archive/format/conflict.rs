//! The mark in the folder of a cluster or a log to which two histories have written.
//!
//! The signs of such a conflict fade: a log compacts the entries that differ, and a catalog catches
//! up with the stored list of logs. The mark stays. While it exists, no leader begins to upload to
//! that folder, and nothing in it expires.

use object_store::path::Path;

use super::store::Store;
use crate::archive::Result;

pub(super) const NAME: &str = "conflict";

pub(crate) fn path(folder: &Path) -> Path {
    folder.clone().join(NAME)
}

pub(crate) async fn mark(store: &Store, folder: &Path) -> Result<()> {
    store.put(&path(folder), Vec::new()).await
}

pub(crate) async fn is_marked(store: &Store, folder: &Path) -> Result<bool> {
    store.has(&path(folder)).await
}
