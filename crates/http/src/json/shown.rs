//! Passes a value on to `serde_json`, and replaces what that would lose or refuse.

use std::io;

use serde::ser::{self, Serialize, SerializeMap, SerializeSeq, Serializer};

use super::SOME;

pub(super) struct Shown<'a, T: ?Sized> {
    value: &'a T,
    place: Place,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Usual,
    /// Within `Some`, where `null` would read as `None`.
    InSome,
    /// In the trial whether JSON takes the keys of this map.
    KeysOnly,
}

impl<'a, T: ?Sized> Shown<'a, T> {
    pub(super) const fn new(value: &'a T) -> Self {
        Self::at(value, Place::Usual)
    }

    const fn at(value: &'a T, place: Place) -> Self {
        Self { value, place }
    }
}

impl<T: Serialize + ?Sized> Serialize for Shown<'_, T> {
    fn serialize<S: Serializer>(&self, json: S) -> Result<S::Ok, S::Error> {
        self.value.serialize(Adapter { json, shown: self })
    }
}

struct Adapter<'a, S, T: ?Sized> {
    json: S,
    shown: &'a Shown<'a, T>,
}

macro_rules! pass_on {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.json.$method($($name),*)
        }
    )*};
}

macro_rules! as_text_unless {
    ($($method:ident($value:ident: $type:ty) if $fits:expr;)*) => {$(
        fn $method(self, $value: $type) -> Result<S::Ok, S::Error> {
            if $fits {
                self.json.$method($value)
            } else {
                self.json.collect_str(&$value)
            }
        }
    )*};
}

macro_rules! begin {
    ($($method:ident($($name:ident: $type:ty),*) -> $parts:ident;)*) => {$(
        type $parts = Parts<S::$parts>;

        fn $method(self, $($name: $type),*) -> Result<Self::$parts, S::Error> {
            self.json.$method($($name),*).map(Parts)
        }
    )*};
}

type Name = &'static str;

impl<S: Serializer, T: Serialize + ?Sized> Serializer for Adapter<'_, S, T> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeMap = Entries<S>;

    pass_on! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_unit_variant(name: Name, index: u32, variant: Name);
    }

    as_text_unless! {
        serialize_i128(value: i128) if i64::try_from(value).is_ok();
        serialize_u128(value: u128) if u64::try_from(value).is_ok();
        serialize_f32(value: f32) if value.is_finite();
        serialize_f64(value: f64) if value.is_finite();
    }

    begin! {
        serialize_seq(length: Option<usize>) -> SerializeSeq;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: Name, length: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize)
            -> SerializeTupleVariant;
        serialize_struct(name: Name, length: usize) -> SerializeStruct;
        serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize)
            -> SerializeStructVariant;
    }

    fn serialize_unit(self) -> Result<S::Ok, S::Error> {
        if self.shown.place == Place::InSome {
            self.json.collect_map([(SOME, ())])
        } else {
            self.json.serialize_unit()
        }
    }

    fn serialize_unit_struct(self, _: Name) -> Result<S::Ok, S::Error> {
        self.serialize_unit()
    }

    fn serialize_none(self) -> Result<S::Ok, S::Error> {
        self.serialize_unit()
    }

    fn serialize_some<V: Serialize + ?Sized>(self, value: &V) -> Result<S::Ok, S::Error> {
        Shown::at(value, Place::InSome).serialize(self.json)
    }

    fn serialize_newtype_struct<V: Serialize + ?Sized>(
        self,
        _: Name,
        value: &V,
    ) -> Result<S::Ok, S::Error> {
        Shown::at(value, self.shown.place).serialize(self.json)
    }

    fn serialize_newtype_variant<V: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &V,
    ) -> Result<S::Ok, S::Error> {
        self.json
            .serialize_newtype_variant(name, index, variant, &Shown::new(value))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Entries<S>, S::Error> {
        let keys = Shown::at(self.shown.value, Place::KeysOnly);
        if self.shown.place == Place::KeysOnly {
            self.json.serialize_map(length).map(Entries::Keys)
        } else if serde_json::to_writer(&mut io::sink() as &mut dyn io::Write, &keys).is_ok() {
            self.json.serialize_map(length).map(Entries::Object)
        } else {
            self.json.serialize_seq(length).map(Entries::Pairs)
        }
    }
}

/// The elements or fields of a value.
struct Parts<P>(P);

macro_rules! parts {
    ($($trait:ident::$method:ident($($key:ident)?);)*) => {$(
        impl<P: ser::$trait> ser::$trait for Parts<P> {
            type Ok = P::Ok;
            type Error = P::Error;

            fn $method<V: Serialize + ?Sized>(
                &mut self,
                $($key: Name,)?
                value: &V,
            ) -> Result<(), P::Error> {
                self.0.$method($($key,)? &Shown::new(value))
            }

            fn end(self) -> Result<P::Ok, P::Error> {
                self.0.end()
            }
        }
    )*};
}

parts! {
    SerializeSeq::serialize_element();
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStruct::serialize_field(key);
    SerializeStructVariant::serialize_field(key);
}

enum Entries<S: Serializer> {
    Keys(S::SerializeMap),
    Object(S::SerializeMap),
    Pairs(S::SerializeSeq),
}

impl<S: Serializer> SerializeMap for Entries<S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Result<(), S::Error> {
        if let Self::Pairs(pairs) = self {
            return pairs.serialize_element(&(Shown::new(key), Shown::new(value)));
        }
        self.serialize_key(key)?;
        self.serialize_value(value)
    }

    fn serialize_key<K: Serialize + ?Sized>(&mut self, key: &K) -> Result<(), S::Error> {
        match self {
            Self::Keys(map) | Self::Object(map) => map.serialize_key(key),
            Self::Pairs(_) => Err(key_without_value()),
        }
    }

    fn serialize_value<V: Serialize + ?Sized>(&mut self, value: &V) -> Result<(), S::Error> {
        match self {
            Self::Keys(map) => map.serialize_value(&()),
            Self::Object(map) => map.serialize_value(&Shown::new(value)),
            Self::Pairs(_) => Err(key_without_value()),
        }
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        match self {
            Self::Keys(map) | Self::Object(map) => map.end(),
            Self::Pairs(pairs) => pairs.end(),
        }
    }
}

fn key_without_value<E: ser::Error>() -> E {
    E::custom("a map with compound keys has to use `serialize_entry`")
}
