//! Check that a value is read back as itself. The types need no `PartialEq`.

use alloc::format;
use alloc::string::String;
use core::cell::Cell;

use serde::Serialize;

use super::Encoding;
use super::hash::{Observer, hash_of_name, observe};

pub(super) const CHANGED: &str = "it is read as another value";

/// Checks that `read`, which was decoded from the `encoding` of `value`, is that value.
pub(super) fn check<T: Serialize>(
    encoding: Encoding,
    value: &T,
    read: Result<T, String>,
) -> Result<T, String> {
    if encoding == Encoding::Cbor {
        return read.and_then(|read| is_same(value, &read).then_some(read).ok_or_else(changed));
    }
    let written = Shape::<false>::of(value);
    // The next field takes the place of a skipped one, and may even fit there.
    if let Some(field) = written.skipped.get()
        && !read.as_ref().is_ok_and(|read| is_same(value, read))
    {
        return Err(format!("the field `{field}` is left out"));
    }
    // Only variants are compared, because a `Deserialize` that corrects values has always worked.
    let read = read?;
    let has_its_variants = Shape::<false>::of(&read).sum == written.sum;
    has_its_variants.then_some(read).ok_or_else(changed)
}

fn changed() -> String {
    CHANGED.into()
}

fn is_same<T: Serialize>(one: &T, other: &T) -> bool {
    Shape::<true>::of(one).sum == Shape::<true>::of(other).sum
}

/// The variants in a value. If `EXACT`, also its hash and its types, which tell the variants of an
/// untagged enum apart. Without that, it costs next to nothing.
#[derive(Default)]
struct Shape<const EXACT: bool> {
    sum: Cell<u64>,
    /// Name of a field that `skip_serializing_if` leaves out.
    skipped: Cell<Option<&'static str>>,
}

impl<const EXACT: bool> Shape<EXACT> {
    fn of<T: Serialize>(value: &T) -> Self {
        let shape = Self::default();
        shape.add(observe(value, &shape));
        shape
    }

    #[inline]
    fn add(&self, hash: u64) {
        self.sum.set(self.sum.get().wrapping_add(hash));
    }
}

impl<const EXACT: bool> Observer for &Shape<EXACT> {
    const NEEDS_HASH: bool = EXACT;

    #[inline]
    fn on_variant(self, name: &'static str) {
        self.add(hash_of_name(name));
    }

    #[inline]
    fn on_type(self, name: &'static str) {
        if EXACT {
            self.add(hash_of_name(name));
        }
    }

    #[inline]
    fn on_skipped_field(self, name: &'static str) {
        self.skipped.set(Some(name));
    }
}
