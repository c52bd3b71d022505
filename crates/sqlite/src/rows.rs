//! Results of statements, and their way into the types of a program.

use std::cell::Cell;

use serde::de::value::{Error as RowError, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, Serialize, forward_to_deserialize_any};
use xxhash_rust::xxh3::xxh3_128;

use crate::{Error, Value};

/// Result of a statement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Output {
    /// Number of rows that it has inserted, updated or deleted, without those of triggers.
    pub changes: u64,
    /// Row id of the last row that its transaction has inserted so far, or zero.
    pub last_insert_rowid: i64,
    /// Names of the columns of a query, or of a `RETURNING` clause.
    pub columns: Vec<String>,
    /// Values of each row.
    pub values: Vec<Vec<Value>>,
}

impl Output {
    /// Reads each row into a struct by the names of its columns, or into a tuple by their order. A
    /// row with one column can also be read as just that value.
    ///
    /// Each type that can be a parameter reads what it has stored. So a `serde_json::Value` parses
    /// a text that is JSON. In a map or a `Vec`, which takes columns of any kind, it does not.
    ///
    /// # Errors
    /// [`Error::Row`] if a row does not fit.
    pub fn rows<T: DeserializeOwned>(&self) -> Result<Vec<T>, Error> {
        let rows = self.values.iter().map(|values| {
            let current = &Cell::new(None);
            T::deserialize(Row {
                columns: &self.columns,
                values,
                current,
            })
            .map_err(|error| {
                let why = error.to_string();
                match current.get().and_then(|index| self.columns.get(index)) {
                    Some(column) => Error::Row(format!("column {column:?}: {why}")),
                    None => Error::Row(why),
                }
            })
        });
        rows.collect()
    }

    /// Returns a hash of the values of all rows. Commands store it, so it must never change.
    pub(crate) fn hash_rows(&self) -> [u8; 16] {
        // Only values that no query gives fail, and no rows are encoded as nothing.
        xxh3_128(&postcard::to_vec(&self.values).unwrap_or_default()).to_le_bytes()
    }
}

struct Row<'a> {
    columns: &'a [String],
    values: &'a [Value],
    /// Index of the column that is being read, which an error names.
    current: &'a Cell<Option<usize>>,
}

impl<'a> Row<'a> {
    /// `is_typed` is as in [`Column`].
    fn each_column(&self, is_typed: bool) -> impl Iterator<Item = Column<'a>> {
        let mut values = self.values.iter().enumerate();
        std::iter::from_fn(move || {
            let next = values.next();
            self.current.set(next.map(|(index, _)| index));
            next.map(|(_, value)| Column { value, is_typed })
        })
    }

    fn only_column(&self) -> Result<Column<'a>, RowError> {
        match self.values {
            [value] => {
                self.current.set(Some(0));
                Ok(Column {
                    value,
                    is_typed: true,
                })
            }
            _ => Err(RowError::custom(
                "it has several columns: use a tuple or a struct",
            )),
        }
    }

    fn by_name<'de, V: Visitor<'de>>(
        self,
        is_typed: bool,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        let names = self.columns.iter().map(String::as_str);
        let fields = self
            .each_column(is_typed)
            .zip(names)
            .map(|(column, name)| (name, column));
        MapDeserializer::new(fields).deserialize_any(visitor)
    }
}

/// Returns `true` if `V` makes a type that is bound as one value, but would also take a whole row.
#[allow(
    clippy::extra_unused_type_parameters,
    reason = "only optional features have such types"
)]
fn is_one_value<'de, V: Visitor<'de>>() -> bool {
    #[cfg(feature = "serde_json")]
    if crate::conversions::makes::<V, serde_json::Value>() {
        return true;
    }
    #[cfg(feature = "time")]
    if crate::times::is_for_time::<V>() {
        return true;
    }
    false
}

/// Defines methods that read the only column of a row.
macro_rules! read_only_column {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
            self.only_column()?.$method(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for Row<'_> {
    type Error = RowError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        if self.values.len() == 1 && is_one_value::<V>() {
            return self.only_column()?.deserialize_any(visitor);
        }
        self.by_name(false, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        self.by_name(false, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RowError> {
        self.by_name(true, visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.values {
            [Value::Blob(_)] => self.only_column()?.deserialize_seq(visitor),
            _ => SeqDeserializer::new(self.each_column(false)).deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        let is_bytes = matches!(self.values, [Value::Blob(_)])
            && std::any::type_name::<V::Value>().starts_with("[u8; ");
        if is_bytes || is_one_value::<V>() {
            return self.only_column()?.deserialize_seq(visitor);
        }
        SeqDeserializer::new(self.each_column(true)).deserialize_any(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RowError> {
        self.only_column()?
            .deserialize_enum(name, variants, visitor)
    }

    read_only_column! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_f32
        deserialize_f64 deserialize_char deserialize_str deserialize_string deserialize_bytes
        deserialize_byte_buf deserialize_option deserialize_unit
    }

    forward_to_deserialize_any! { unit_struct identifier ignored_any }
}

struct Column<'a> {
    value: &'a Value,
    /// `true` if the program has named a type for this very column. Otherwise, a text such as a
    /// postal code must not turn into a number because it is also JSON.
    #[cfg_attr(
        not(feature = "serde_json"),
        allow(dead_code, reason = "it is about JSON")
    )]
    is_typed: bool,
}

impl Column<'_> {
    /// Gives `visitor` the value as it is stored.
    fn visit<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Integer(integer) => visitor.visit_i64(*integer),
            Value::Real(real) => visitor.visit_f64(*real),
            Value::Text(text) => visitor.visit_str(text),
            Value::Blob(bytes) => visitor.visit_bytes(bytes),
            Value::Named(_) | Value::Invalid(_) => Err(RowError::custom("it is a parameter")),
        }
    }
}

impl IntoDeserializer<'_> for Column<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Defines methods whose visitors have chosen a form, such as seconds for a time.
macro_rules! read_as_stored {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
            self.visit(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for Column<'_> {
    type Error = RowError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        #[cfg(feature = "serde_json")]
        if let Value::Text(text) = self.value
            && self.is_typed
            && crate::conversions::makes::<V, serde_json::Value>()
            // This has no limit on the depth, so too deep a document is an error, and no string.
            && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
        {
            let json: serde_json::Value = serde_json::from_str(text).map_err(RowError::custom)?;
            return json.deserialize_any(visitor).map_err(RowError::custom);
        }
        #[cfg(feature = "time")]
        if let Some(numbers) = crate::times::for_time::<V>(self.value) {
            return SeqDeserializer::new(numbers.into_iter()).deserialize_any(visitor);
        }
        self.visit(visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        #[cfg(feature = "jiff")]
        if crate::times::is_for_jiff::<V>() {
            // The stored text itself must not reach `jiff`, which would drop an offset or a date.
            let Some(text) = crate::times::for_jiff::<V>(self.value) else {
                let expected: &dyn serde::de::Expected = &visitor;
                return Err(RowError::custom(format!("the value is not {expected}")));
            };
            return visitor.visit_str(&text);
        }
        #[cfg(feature = "chrono")]
        if let Some(text) = crate::times::for_chrono::<V>(self.value) {
            return visitor.visit_str(&text);
        }
        self.visit(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.value {
            Value::Integer(integer) => visitor.visit_bool(*integer != 0),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.value {
            Value::Blob(bytes) => {
                SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor)
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, RowError> {
        match self.value {
            Value::Text(variant) => visitor.visit_enum(variant.as_str().into_deserializer()),
            _ => self.deserialize_any(visitor),
        }
    }

    read_as_stored! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64 deserialize_char deserialize_string deserialize_bytes
        deserialize_byte_buf
    }

    forward_to_deserialize_any! {
        unit unit_struct tuple_struct map struct identifier ignored_any
    }
}
