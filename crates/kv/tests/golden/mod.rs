//! The bytes of everything that members send and store, as version 1 has them.
//!
//! postcard does not describe itself: a field or variant that moves makes old journals unreadable and old members deaf.
//! One line of `v1/*.txt` is one value: its variant and its bytes. These files never change. What a later version
//! adds gets files of its own.
//!
//! To see what the code says now, run with `UPDATE_EXPECT=1` and read the difference.

mod logs;
mod samples;
mod shards;
mod snapshot;
mod store;

use std::fmt::{Debug, Write};

use expect_test::ExpectFile;
use quorate_core::{VisitBatches, decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Compares the bytes of `values` with those in `file`, and checks that they are read back as what they were.
fn check<T>(file: &ExpectFile, values: &[T])
where
    T: Serialize + DeserializeOwned + VisitBatches + Debug,
{
    let mut lines = String::new();
    for value in values {
        let bytes = encode(value).to_bytes();
        let read: T = decode(bytes.clone()).expect("what was encoded is decoded");
        assert_eq!(format!("{read:?}"), format!("{value:?}"));
        lines += &line(value, &bytes);
    }
    file.assert_eq(&lines);
}

/// The name of the variant and the bytes.
fn line(value: &impl Debug, bytes: &[u8]) -> String {
    let shown = format!("{value:?}");
    let name = shown.split(|letter: char| !letter.is_alphanumeric()).next();
    format!("{} {}\n", name.unwrap_or_default(), hexadecimal(bytes))
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut digits, byte| {
        write!(digits, "{byte:02x}").expect("a string takes all");
        digits
    })
}
