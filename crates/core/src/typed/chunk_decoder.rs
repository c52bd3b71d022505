//! Decoding of postcard from chunks that are freed as they are read.
//!
//! postcard's own decoder needs each text, byte string and float to live until the whole value is
//! decoded. For a large state, that would be a second copy in memory. So this decoder walks through
//! sequences, maps and enums itself, reads owned texts, bytes and floats straight from the chunk,
//! and leaves all other values to postcard.

use core::convert::Infallible;

use bumpalo::Bump;
use postcard::de_flavors::Flavor;
use postcard::{DecodeError, UnexpectedEnd};
use serde::de::{
    DeserializeOwned, DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde::{Deserialize, Deserializer};

use super::chunks::Reader;
use super::reasons::ReadError;

type Result<T, E = ReadError> = core::result::Result<T, E>;

/// Decodes the next value of `reader`.
pub(super) fn decode<T: DeserializeOwned>(reader: &mut Reader<'_>) -> Result<T> {
    let borrowed = &Bump::new();
    T::deserialize(&mut Decoder { reader, borrowed })
}

struct Decoder<'de, 'a> {
    reader: &'de mut Reader<'a>,
    /// Texts and bytes that a type borrows while it decodes. They outlive their chunk.
    borrowed: &'de Bump,
}

impl<'de> Decoder<'de, '_> {
    /// Lets postcard decode a value that has no parts.
    #[inline]
    fn scalar<T: Deserialize<'de>>(&mut self) -> Result<T> {
        T::deserialize(&mut postcard::Deserializer::from_flavor(self))
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<&[u8]> {
        Ok(self.reader.read(count).map_err(DecodeError::Pop)?)
    }

    /// Takes a length, and that many bytes.
    #[inline]
    fn take_with_length(&mut self) -> Result<&[u8]> {
        let length = self.scalar()?;
        self.take(length)
    }
}

impl<'de> Flavor<'de> for &mut Decoder<'de, '_> {
    type Remainder = ();
    type PopError = UnexpectedEnd;
    type FinalizeError = Infallible;

    #[inline]
    fn pop(&mut self) -> Result<u8, UnexpectedEnd> {
        Ok(self.reader.read(1)?[0])
    }

    fn try_take_n(&mut self, count: usize) -> Result<&'de [u8], UnexpectedEnd> {
        Ok(self.borrowed.alloc_slice_copy(self.reader.read(count)?))
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Passes these methods on to postcard's decoder.
macro_rules! by_postcard {
    ($($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            postcard::Deserializer::from_flavor(self).$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Decoder<'de, '_> {
    type Error = ReadError;

    by_postcard! {
        deserialize_bool deserialize_str deserialize_bytes deserialize_unit
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_any deserialize_identifier deserialize_ignored_any
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_f32(postcard::from_bytes(self.take(size_of::<f32>())?)?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_f64(postcard::from_bytes(self.take(size_of::<f64>())?)?)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let text = str::from_utf8(self.take_with_length()?).ok();
        let character = text.and_then(|text| text.parse().ok());
        visitor.visit_char(character.ok_or(DecodeError::BadChar)?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let text = str::from_utf8(self.take_with_length()?);
        visitor.visit_str(text.map_err(|_| DecodeError::BadUtf8)?)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_bytes(self.take_with_length()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.scalar::<Option<()>>()? {
            Some(()) => visitor.visit_some(self),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let length = self.scalar()?;
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        visitor.visit_seq(Elements {
            decoder: self,
            left: length,
        })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let left = self.scalar()?;
        visitor.visit_map(Elements {
            decoder: self,
            left,
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        _: &[&str],
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_enum(self)
    }
}

/// The elements of a sequence, or the pairs of a map.
struct Elements<'d, 'de, 'a> {
    decoder: &'d mut Decoder<'de, 'a>,
    left: usize,
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de, '_> {
    type Error = ReadError;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.decoder).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Elements<'_, 'de, '_> {
    type Error = ReadError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.decoder)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> EnumAccess<'de> for &mut Decoder<'de, '_> {
    type Error = ReadError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        let number: u32 = self.scalar()?;
        let variant = seed.deserialize(IntoDeserializer::<ReadError>::into_deserializer(number))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Decoder<'de, '_> {
    type Error = ReadError;

    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &[&str], visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::collections::BTreeMap;
    use alloc::string::String;
    use alloc::vec::Vec;

    use bytes::Bytes;
    use serde::Serialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Unit;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Pair(i128, u16);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Name(String);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Empty,
        Nested(Option<Box<Self>>),
        Floats(f32, f64),
        Named {
            name: Name,
            letter: char,
            pair: Pair,
            unit: Unit,
        },
        Map(BTreeMap<String, bool>),
    }

    fn shapes() -> Vec<Shape> {
        Vec::from([
            Shape::Empty,
            Shape::Nested(None),
            Shape::Nested(Some(Box::new(Shape::Floats(1.5, -2.25)))),
            Shape::Named {
                name: Name("Zoë".into()),
                letter: '€',
                pair: Pair(-300, 300),
                unit: Unit,
            },
            Shape::Map([("a".into(), true), ("b".into(), false)].into()),
        ])
    }

    /// Decodes from chunks of one byte. Also returns the memory that was kept for borrowed values.
    fn decode_bytewise(bytes: &[u8]) -> (Result<Vec<Shape>>, usize) {
        let mut chunks = bytes.chunks(1).map(Bytes::copy_from_slice);
        let reader = &mut Reader::new(&mut chunks);
        let borrowed = &Bump::new();
        let decoded = Vec::deserialize(&mut Decoder { reader, borrowed });
        (decoded, borrowed.allocated_bytes())
    }

    #[test]
    fn an_owned_value_of_any_shape_decodes_without_a_second_copy() {
        let bytes = postcard::to_vec(&shapes()).expect("postcard knows these shapes");
        assert_eq!(decode_bytewise(&bytes), (Ok(shapes()), 0));
    }

    #[test]
    fn altered_or_cut_bytes_give_the_result_of_postcard() {
        let bytes = postcard::to_vec(&shapes()).expect("postcard knows these shapes");
        let check = |bytes: &[u8]| {
            let expected = postcard::from_bytes::<Vec<Shape>>(bytes).ok();
            // Encoded, because an altered float may be unequal to itself.
            let encode = |shapes: Vec<Shape>| postcard::to_vec(&shapes);
            let found = decode_bytewise(bytes).0.ok();
            assert_eq!(found.map(encode), expected.map(encode), "{bytes:?}");
        };
        for place in 0..bytes.len() {
            check(&bytes[..place]);
            for byte in [0, 1, 2, 5, 0x80, 0xff] {
                let mut altered = bytes.clone();
                altered[place] = byte;
                check(&altered);
            }
        }
    }
}
