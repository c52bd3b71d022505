//! Requests to the store, with checksums and a timeout.
//!
//! An object has the magic bytes, the version, a body, and the CRC-32C of its path and of all
//! that. So an object under another name counts as damaged.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{Error, ListResult, ObjectStore, ObjectStoreExt};
use quorate_core::Timestamp;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::name::Object;
use crate::archive::{ArchiveError, Result};

const HEAD: &[u8] = b"QRTARCHV\x01";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(crate) struct Store(pub(crate) Arc<dyn ObjectStore>);

impl Store {
    pub(crate) async fn put(&self, path: &Path, mut body: Vec<Bytes>) -> Result<()> {
        body.insert(0, Bytes::from_static(HEAD));
        body.push(Bytes::copy_from_slice(&checksum(path, &body)));
        in_time(self.0.put(path, body.into_iter().collect()))
            .await
            .map(drop)
    }

    pub(crate) async fn has(&self, path: &Path) -> Result<bool> {
        match in_time(self.0.head(path)).await {
            Err(ArchiveError::Store(Error::NotFound { .. })) => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Returns the body of an object.
    pub(crate) async fn get(&self, path: &Path) -> Result<Bytes> {
        let mut bytes = match in_time(async { self.0.get(path).await?.bytes().await }).await {
            Err(ArchiveError::Store(Error::NotFound { .. })) => {
                return Err(ArchiveError::Damaged(format!(
                    "the object {path} is missing"
                )));
            }
            read => read?,
        };
        let stored = bytes.split_off(bytes.len().saturating_sub(size_of::<u32>()));
        if stored != checksum(path, std::slice::from_ref(&bytes))[..] {
            return Err(ArchiveError::Damaged(format!(
                "the object {path} is damaged"
            )));
        } else if !bytes.starts_with(HEAD) {
            return Err(unreadable(path));
        }
        Ok(bytes.slice(HEAD.len()..))
    }

    /// Returns the value at the start of an object, and the bytes behind it.
    pub(crate) async fn decode<T: DeserializeOwned>(&self, path: &Path) -> Result<(T, Bytes)> {
        let bytes = self.get(path).await?;
        let (head, rest) = postcard::take_from_bytes(&bytes).map_err(|_| unreadable(path))?;
        Ok((head, bytes.slice_ref(rest)))
    }

    /// Lists the bases and pieces of a log that end at this log time or later, in any order.
    pub(crate) async fn objects(&self, folder: &Path, since: Timestamp) -> Result<Vec<Object>> {
        let mut listing = match since {
            Timestamp::ZERO => self.0.list(Some(folder)),
            since => self
                .0
                .list_with_offset(Some(folder), &Object::first_path(folder, since)),
        };
        let mut objects = Vec::new();
        while let Some(listed) = in_time(listing.try_next()).await? {
            let name = listed.location.filename().unwrap_or_default();
            objects.extend(Object::parse(name, listed.size));
        }
        Ok(objects)
    }

    /// Lists what lies directly in a folder.
    pub(crate) async fn children(&self, folder: Option<&Path>) -> Result<ListResult> {
        in_time(self.0.list_with_delimiter(folder)).await
    }

    pub(crate) async fn delete(&self, paths: Vec<Path>) -> Result<()> {
        if paths.is_empty() {
            return Ok(());
        }
        let mut deleted = self.0.delete_stream(stream::iter(paths).map(Ok).boxed());
        loop {
            match in_time(deleted.try_next()).await {
                Ok(Some(_)) | Err(ArchiveError::Store(Error::NotFound { .. })) => {}
                end => return end.map(drop),
            }
        }
    }
}

/// Returns the error for an object whose checksum is right, and that cannot be decoded.
pub(super) fn unreadable(path: &Path) -> ArchiveError {
    ArchiveError::Refused(format!(
        "a later version has written {path}: install that version"
    ))
}

fn checksum(path: &Path, parts: &[Bytes]) -> [u8; 4] {
    let of_path = crc32c::crc32c(path.as_ref().as_bytes());
    let append = |sum, part: &Bytes| crc32c::crc32c_append(sum, part);
    parts.iter().fold(of_path, append).to_le_bytes()
}

async fn in_time<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T> {
    Ok(timeout(REQUEST_TIMEOUT, request)
        .await
        .map_err(|_| ArchiveError::TimedOut)??)
}
