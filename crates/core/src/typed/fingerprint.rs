//! Fingerprints of values, to notice one that is decoded as another. The types need no `PartialEq`.

use serde::ser::{self, Serialize, Serializer};

use crate::digest::mix;

/// Hash of everything that a value shows to serde. It ignores the order within maps and sequences,
/// which differs between equal hash tables.
#[derive(Debug, Default)]
pub(super) struct Fingerprint {
    pub(super) hash: u64,
    /// Name of a field that `skip_serializing_if` leaves out.
    pub(super) skipped: Option<&'static str>,
}

impl Fingerprint {
    /// Covers all of `value` if `EXACT`, and otherwise only the names of its variants, which costs
    /// next to nothing.
    pub(super) fn of<const EXACT: bool, T: Serialize>(value: &T) -> Self {
        let mut total = Self::default();
        // A value that fails here fails in its encoding, too.
        let _ = value.serialize(Walk::<EXACT> {
            total: &mut total,
            place: 0,
        });
        total
    }
}

/// Serializer that adds one part of a value to a fingerprint.
struct Walk<'a, const EXACT: bool> {
    total: &'a mut Fingerprint,
    /// Hash of the names of the fields around the part.
    place: u64,
}

type Outcome<T = ()> = Result<T, core::fmt::Error>;

#[inline]
fn hash(seed: u64, bytes: &[u8]) -> u64 {
    bytes.chunks(8).fold(seed, |hash, chunk| {
        mix(
            hash,
            chunk
                .iter()
                .fold(1, |word, byte| word << 8 ^ u64::from(*byte)),
        )
    })
}

impl<const EXACT: bool> Walk<'_, EXACT> {
    #[inline]
    fn leaf(&mut self, kind: &str, bytes: &[u8]) {
        if EXACT {
            let leaf = hash(hash(self.place, kind.as_bytes()), bytes);
            self.total.hash = self.total.hash.wrapping_add(leaf);
        }
    }

    #[inline]
    fn variant(mut self, name: &str) -> Self {
        self.place = hash(self.place, name.as_bytes());
        self.total.hash = self.total.hash.wrapping_add(self.place);
        self
    }

    #[inline]
    fn part<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Outcome {
        let name = if EXACT { name.as_bytes() } else { &[] };
        value.serialize(Walk::<EXACT> {
            total: self.total,
            place: hash(self.place, name),
        })
    }
}

/// Defines a method for each kind of value without parts.
macro_rules! leaves {
    ($($method:ident($($value:ident: $type:ty)?) $bytes:expr;)*) => {$(
        #[inline]
        fn $method(mut self, $($value: $type)?) -> Outcome {
            self.leaf(stringify!($method), $bytes);
            Ok(())
        }
    )*};
}

macro_rules! numbers {
    ($($method:ident($type:ty))*) => {
        leaves!($($method(number: $type) &number.to_le_bytes();)*);
    };
}

/// Defines a method for each kind of value whose parts follow.
macro_rules! beginnings {
    ($($method:ident($($argument:ty),*))*) => {$(
        #[inline]
        fn $method(self, $(_: $argument),*) -> Outcome<Self> {
            Ok(self)
        }
    )*};
}

type Name = &'static str;

impl<const EXACT: bool> Serializer for Walk<'_, EXACT> {
    type Ok = ();
    type Error = core::fmt::Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    numbers!(
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64)
    );
    leaves!(
        serialize_bool(value: bool) &[u8::from(value)];
        serialize_char(value: char) &u32::from(value).to_le_bytes();
        serialize_str(value: &str) value.as_bytes();
        serialize_bytes(value: &[u8]) value;
        serialize_unit_struct(name: Name) name.as_bytes();
        serialize_none() &[];
        serialize_unit() &[];
    );
    beginnings!(
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(Name, usize) serialize_struct(Name, usize)
    );

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Outcome {
        self.part("Some", value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(mut self, name: Name, value: &T) -> Outcome {
        self.part(name, value)
    }

    #[inline]
    fn serialize_unit_variant(self, _: Name, _: u32, name: Name) -> Outcome {
        self.variant(name);
        Ok(())
    }

    fn serialize_newtype_variant<T>(self, _: Name, _: u32, name: Name, value: &T) -> Outcome
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self.variant(name))
    }

    #[inline]
    fn serialize_tuple_variant(self, _: Name, _: u32, name: Name, _: usize) -> Outcome<Self> {
        Ok(self.variant(name))
    }

    #[inline]
    fn serialize_struct_variant(self, _: Name, _: u32, name: Name, _: usize) -> Outcome<Self> {
        Ok(self.variant(name))
    }

    /// Answers as both encodings do, so that the value shows the same parts.
    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements the traits for parts without names, and for those with names.
macro_rules! parts {
    ($($trait:ident { $($method:ident)* })* ; $($named:ident)*) => {
        $(impl<const EXACT: bool> ser::$trait for Walk<'_, EXACT> {
            parts!(end);
            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Outcome {
                self.part("", value)
            })*
        })*
        $(impl<const EXACT: bool> ser::$named for Walk<'_, EXACT> {
            parts!(end);

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Outcome {
                self.part(name, value)
            }

            fn skip_field(&mut self, name: Name) -> Outcome {
                self.total.skipped = Some(name);
                Ok(())
            }
        })*
    };
    (end) => {
        type Ok = ();
        type Error = core::fmt::Error;

        fn end(self) -> Outcome {
            Ok(())
        }
    };
}

parts! {
    SerializeSeq { serialize_element }
    SerializeTuple { serialize_element }
    SerializeTupleStruct { serialize_field }
    SerializeTupleVariant { serialize_field }
    SerializeMap { serialize_key serialize_value };
    SerializeStruct SerializeStructVariant
}
