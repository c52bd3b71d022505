//! Size of a typed state, measured at a bounded cost.

use serde::Serialize;

/// Returns `true` if the CBOR of `state` has more than `bytes` bytes. It stops counting there.
///
/// CBOR has the names of the fields, as the hash has, and encodes types that postcard cannot.
pub(super) fn exceeds<T: Serialize>(state: &T, bytes: u64) -> bool {
    ciborium::into_writer(state, Room(bytes)).is_err()
}

/// Writer that keeps nothing, and fails once it has got this many bytes.
struct Room(u64);

impl ciborium_io::Write for Room {
    type Error = ();

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), ()> {
        self.0 = self.0.checked_sub(bytes.len() as u64).ok_or(())?;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ()> {
        Ok(())
    }
}

#[test]
fn an_endless_state_is_only_measured_up_to_the_limit() {
    struct Endless;

    impl Serialize for Endless {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_seq(core::iter::repeat(7))
        }
    }

    assert!(exceeds(&Endless, 1000));
    assert!(exceeds(&"four", 4) && !exceeds(&"four", 5));
}
