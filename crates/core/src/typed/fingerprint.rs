//! Search for fields that `skip_serializing_if` leaves out. postcard does not report them.

use serde::ser::{self, Serialize, Serializer};

/// Returns the name of the first field that `value` leaves out.
pub(super) fn first_skipped<T: Serialize>(value: &T) -> Option<&'static str> {
    value.serialize(Search).err().and_then(|Found(field)| field)
}

/// Serializer that writes nothing, so the compiler removes it for types that skip no field.
struct Search;

/// End of the search: a skipped field, or an error of the value.
#[derive(Debug, thiserror::Error)]
#[error("a field is skipped")]
struct Found(Option<&'static str>);

impl ser::Error for Found {
    fn custom<T: core::fmt::Display>(_: T) -> Self {
        Self(None)
    }
}

/// Defines methods that ignore their arguments and return `$value`.
macro_rules! ignore {
    ($type:ty = $value:expr; $($method:ident($($argument:ty),*))*) => {$(
        #[inline]
        fn $method(self, $(_: $argument),*) -> Result<$type, Found> {
            Ok($value)
        }
    )*};
}

/// Defines methods that search their last argument.
macro_rules! descend {
    ($this:ty; $($method:ident($($argument:ty),*))*) => {$(
        #[inline]
        fn $method<T: Serialize + ?Sized>(self: $this, $(_: $argument,)* value: &T) -> Result<(), Found> {
            value.serialize(Search)
        }
    )*};
}

/// Implements the traits for the parts of a value.
macro_rules! parts {
    ($($name:ident { $($method:ident($($argument:ty),*))* } $($skip:ident)?;)*) => {$(
        impl ser::$name for Search {
            type Ok = ();
            type Error = Found;

            descend!(&mut Self; $($method($($argument),*))*);
            ignore!(() = (); end());
            $(
                #[inline]
                fn $skip(&mut self, field: &'static str) -> Result<(), Found> {
                    Err(Found(Some(field)))
                }
            )?
        }
    )*};
}

impl Serializer for Search {
    type Ok = ();
    type Error = Found;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    ignore!(() = ();
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_f32(f32) serialize_f64(f64) serialize_char(char)
        serialize_str(&str) serialize_bytes(&[u8]) serialize_none() serialize_unit()
        serialize_unit_struct(&'static str) serialize_unit_variant(&'static str, u32, &'static str)
    );
    ignore!(Self = Self;
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(&'static str, usize) serialize_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    );
    descend!(Self;
        serialize_some() serialize_newtype_struct(&'static str)
        serialize_newtype_variant(&'static str, u32, &'static str)
    );

    fn collect_str<T: core::fmt::Display + ?Sized>(self, _: &T) -> Result<(), Found> {
        Ok(())
    }

    /// Answers as postcard does, so that the value shows the same fields.
    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

parts! {
    SerializeSeq { serialize_element() };
    SerializeTuple { serialize_element() };
    SerializeTupleStruct { serialize_field() };
    SerializeTupleVariant { serialize_field() };
    SerializeMap { serialize_key() serialize_value() };
    SerializeStruct { serialize_field(&'static str) } skip_field;
    SerializeStructVariant { serialize_field(&'static str) } skip_field;
}
