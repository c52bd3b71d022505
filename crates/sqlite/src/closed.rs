//! The file that a clean stop writes beside the database, so that the database has only the tables
//! of its user.
//!
//! ```text
//! digest (u64) | version 1 (u8) | checksums, state (postcard) | XXH3 of all before (u64)
//! ```
//! Numbers are little-endian.
//!
//! Version 0.1.3 reads and writes only the digest. So it never leaves outdated checksums behind.

use std::path::Path;
use std::{fs, io};

use xxhash_rust::xxh3::xxh3_64;

use crate::checksums::DatabaseChecksums;
use crate::state::State;

const NAME: &str = "digest";
const VERSION: u8 = 1;

pub(crate) fn write(
    database: &Path,
    state: &State,
    checksums: &DatabaseChecksums,
) -> io::Result<()> {
    let contents = (state.digest.to_le_bytes(), VERSION, checksums);
    let mut bytes = postcard::to_vec(&contents).map_err(io::Error::other)?;
    bytes.extend(state.encode());
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    fs::write(database.with_file_name(NAME), bytes)
}

/// Returns the state and the checksums of a closed database.
pub(crate) fn read(database: &Path) -> io::Result<(State, DatabaseChecksums)> {
    let bytes = fs::read(database.with_file_name(NAME))?;
    if let Ok(digest) = bytes[..].try_into() {
        // A restore would run old SQL again, perhaps with another SQLite.
        let checksums = DatabaseChecksums::of_file(database)?;
        return Ok((State::of_digest(u64::from_le_bytes(digest)), checksums));
    }
    let contents = bytes
        .split_last_chunk()
        .filter(|(contents, hash)| xxh3_64(contents).to_le_bytes() == **hash)
        .and_then(|(contents, _)| postcard::take_from_bytes::<([u8; 8], _, _)>(contents).ok())
        .and_then(|(head, state)| Some((head, State::decode(state)?)));
    let Some(((_, VERSION, checksums), state)) = contents else {
        let why = "the checksums of the database are damaged, or those of a later version";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    };
    Ok((state, checksums))
}
