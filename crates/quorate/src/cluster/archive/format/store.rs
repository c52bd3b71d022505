//! Requests to the store, with checksums and a timeout.
//!
//! An object has the magic bytes, the version, a body, and the CRC-32C of its path and of all
//! that. So an object under another name counts as damaged.

use std::ops::Range;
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

const MAGIC: &[u8] = b"QRTARCHV";
pub(super) const HEAD_BYTES: usize = MAGIC.len() + 1;
pub(crate) const FIRST: u8 = 1;
/// Version of packs, and of the inventories of a cluster that may have any. Release 0.1.4 refuses
/// those inventories. Otherwise it would miss the packs, and restore an earlier state.
pub(crate) const WITH_PACKS: u8 = 2;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(crate) struct Store(pub(crate) Arc<dyn ObjectStore>);

impl Store {
    pub(crate) async fn put(&self, path: &Path, body: Vec<Bytes>) -> Result<()> {
        self.put_as(FIRST, path, body).await
    }

    pub(crate) async fn put_as(
        &self,
        version: u8,
        path: &Path,
        mut body: Vec<Bytes>,
    ) -> Result<()> {
        body.insert(0, [MAGIC, &[version]].concat().into());
        body.push(Bytes::copy_from_slice(&checksum(path, &body)));
        let written = in_time(self.0.put(path, body.into_iter().collect())).await;
        // A retention lock refuses to replace an object. A name always has the same meaning, so an
        // earlier attempt has done the work then.
        if let Err(ArchiveError::Store(
            Error::PermissionDenied { .. }
            | Error::AlreadyExists { .. }
            | Error::Precondition { .. },
        )) = written
            && self.get_with_version(path).await.is_ok()
        {
            return Ok(());
        }
        written.map(drop)
    }

    pub(crate) async fn has(&self, path: &Path) -> Result<bool> {
        match in_time(self.0.head(path)).await {
            Err(ArchiveError::Store(Error::NotFound { .. })) => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Returns the body of an object.
    pub(crate) async fn get(&self, path: &Path) -> Result<Bytes> {
        match self.get_with_version(path).await? {
            (FIRST, body) => Ok(body),
            _ => Err(unreadable(path)),
        }
    }

    /// Returns some bytes of an object, unchecked.
    pub(super) async fn get_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes> {
        let read = in_time(self.0.get_range(path, range.clone())).await;
        // Stores have no common error for an object that was cut short.
        if let Err(ArchiveError::Store(Error::Generic { .. })) = read
            && in_time(self.0.head(path))
                .await
                .is_ok_and(|object| object.size <= range.start)
        {
            return Err(ArchiveError::Damaged(format!(
                "the object {path} is damaged"
            )));
        }
        unless_missing(path, read)
    }

    pub(super) async fn get_with_version(&self, path: &Path) -> Result<(u8, Bytes)> {
        let read = in_time(async { self.0.get(path).await?.bytes().await }).await;
        let mut bytes = unless_missing(path, read)?;
        let stored = bytes.split_off(bytes.len().saturating_sub(size_of::<u32>()));
        if stored != checksum(path, std::slice::from_ref(&bytes))[..] {
            return Err(ArchiveError::Damaged(format!(
                "the object {path} is damaged"
            )));
        } else if !bytes.starts_with(MAGIC) || bytes.len() < HEAD_BYTES {
            return Err(unreadable(path));
        }
        Ok((bytes[MAGIC.len()], bytes.slice(HEAD_BYTES..)))
    }

    /// Returns the value at the start of an object, and the bytes behind it.
    pub(crate) async fn decode<T: DeserializeOwned>(&self, path: &Path) -> Result<(T, Bytes)> {
        let bytes = self.get(path).await?;
        let (head, rest) = postcard::take_from_bytes(&bytes).map_err(|_| unreadable(path))?;
        Ok((head, bytes.slice_ref(rest)))
    }

    /// Lists the bases and pieces of a log that end at this log time or later, in any order.
    pub(crate) async fn objects(&self, folder: &Path, since: Timestamp) -> Result<Vec<Object>> {
        self.list(folder, since, Object::parse).await
    }

    /// Does the same for any objects whose names begin with a log time.
    pub(super) async fn list<T>(
        &self,
        folder: &Path,
        since: Timestamp,
        parse: fn(&str, u64) -> Option<T>,
    ) -> Result<Vec<T>> {
        let mut listing = match since {
            Timestamp::ZERO => self.0.list(Some(folder)),
            since => self
                .0
                .list_with_offset(Some(folder), &Object::first_path(folder, since)),
        };
        let mut objects = Vec::new();
        while let Some(listed) = in_time(listing.try_next()).await? {
            let name = listed.location.filename().unwrap_or_default();
            objects.extend(parse(name, listed.size));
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

fn unless_missing(path: &Path, read: Result<Bytes>) -> Result<Bytes> {
    match read {
        Err(ArchiveError::Store(Error::NotFound { .. })) => Err(ArchiveError::Damaged(format!(
            "the object {path} is missing"
        ))),
        read => read,
    }
}

pub(super) fn checksum(path: &Path, parts: &[Bytes]) -> [u8; 4] {
    let of_path = crc32c::crc32c(path.as_ref().as_bytes());
    let append = |sum, part: &Bytes| crc32c::crc32c_append(sum, part);
    parts.iter().fold(of_path, append).to_le_bytes()
}

async fn in_time<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T> {
    Ok(timeout(REQUEST_TIMEOUT, request)
        .await
        .map_err(|_| ArchiveError::TimedOut)??)
}
