//! Reads a value from a tree of JSON, and refuses the fields that its type lacks.

use ciborium::Value;
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use super::SOME;

#[derive(Clone, Copy)]
pub(super) struct Reader<'de>(pub(super) &'de Value);

/// Defines the methods for types that may also be given as text, as the key of a map has to be.
macro_rules! also_from_text {
    ($($method:ident => $visit:ident,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.0.as_text().and_then(|text| text.parse().ok()) {
                Some(value) => visitor.$visit(value),
                None => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Bool(truth) => visitor.visit_bool(*truth),
            Value::Integer(integer) => match u64::try_from(*integer) {
                Ok(natural) => visitor.visit_u64(natural),
                Err(_) => visitor.visit_i64(i64::try_from(*integer).map_err(Error::custom)?),
            },
            Value::Float(real) => visitor.visit_f64(*real),
            Value::Text(text) => visitor.visit_borrowed_str(text),
            Value::Array(items) => {
                SeqDeserializer::new(items.iter().map(Reader)).deserialize_any(visitor)
            }
            Value::Map(entries) => {
                visit_pairs(entries.iter().map(|(key, value)| [key, value]), visitor)
            }
            _ => visitor.visit_unit(),
        }
    }

    also_from_text! {
        deserialize_bool => visit_bool,
        deserialize_i8 => visit_i8,
        deserialize_i16 => visit_i16,
        deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
        deserialize_u8 => visit_u8,
        deserialize_u16 => visit_u16,
        deserialize_u32 => visit_u32,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
        deserialize_f32 => visit_f32,
        deserialize_f64 => visit_f64,
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.as_map().map(Vec::as_slice) {
            _ if self.0.is_null() => visitor.visit_none(),
            Some([(key, inner @ Value::Null)]) if key.as_text() == Some(SOME) => {
                visitor.visit_some(Reader(inner))
            }
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let as_pair = |item: &'de Value| match &item.as_array()?[..] {
            [key, value] => Some([key, value]),
            _ => None,
        };
        let items = self.0.as_array();
        match items.and_then(|items| items.iter().map(as_pair).collect::<Option<Vec<_>>>()) {
            Some(pairs) => visit_pairs(pairs.into_iter(), visitor),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let entries = self.0.as_map().into_iter().flatten();
        let mut keys = entries.filter_map(|(key, _)| key.as_text());
        match keys.find(|key| !fields.contains(key)) {
            Some(key) => Err(Error::unknown_field(key, fields)),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match (self.0.as_text(), self.0.as_map().map(Vec::as_slice)) {
            (Some(name), _) => visitor.visit_enum(name.into_deserializer()),
            (_, Some([(name, content)])) => visitor.visit_enum(Variant { name, content }),
            _ => self.deserialize_any(visitor),
        }
    }

    forward_to_deserialize_any! {
        char str string bytes byte_buf unit unit_struct seq tuple tuple_struct identifier ignored_any
    }
}

fn visit_pairs<'de, V: Visitor<'de>>(
    pairs: impl Iterator<Item = [&'de Value; 2]>,
    visitor: V,
) -> Result<V::Value, Error> {
    let pairs = pairs.map(|[key, value]| (Reader(key), Reader(value)));
    MapDeserializer::new(pairs).deserialize_any(visitor)
}

impl<'de> IntoDeserializer<'de> for Reader<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

struct Variant<'de> {
    name: &'de Value,
    content: &'de Value,
}

impl<'de> EnumAccess<'de> for Variant<'de> {
    type Error = Error;
    type Variant = Reader<'de>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Reader<'de>), Error> {
        Ok((seed.deserialize(Reader(self.name))?, Reader(self.content)))
    }
}

impl<'de> VariantAccess<'de> for Reader<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        serde::Deserialize::deserialize(self)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_any(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_struct("", fields, visitor)
    }
}
