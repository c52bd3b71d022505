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
        xxh3_128(&postcard::to_allocvec(&self.values).unwrap_or_default()).to_le_bytes()
    }
}

struct Row<'a> {
    columns: &'a [String],
    values: &'a [Value],
    /// Index of the column that is being read, which an error names.
    current: &'a Cell<Option<usize>>,
}

impl<'a> Row<'a> {
    fn each_column(&self) -> impl Iterator<Item = Column<'a>> {
        let mut values = self.values.iter().enumerate();
        std::iter::from_fn(move || {
            let next = values.next();
            self.current.set(next.map(|(index, _)| index));
            next.map(|(_, value)| Column(value))
        })
    }

    fn only_column(&self) -> Result<Column<'a>, RowError> {
        match self.values {
            [value] => {
                self.current.set(Some(0));
                Ok(Column(value))
            }
            _ => Err(RowError::custom(
                "it has several columns: use a tuple or a struct",
            )),
        }
    }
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
        let names = self.columns.iter().map(String::as_str);
        let fields = self
            .each_column()
            .zip(names)
            .map(|(column, name)| (name, column));
        MapDeserializer::new(fields).deserialize_any(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.values {
            [blob @ Value::Blob(_)] => Column(blob).deserialize_seq(visitor),
            values => self.deserialize_tuple(values.len(), visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, RowError> {
        SeqDeserializer::new(self.each_column()).deserialize_any(visitor)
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

    forward_to_deserialize_any! { map struct unit_struct identifier ignored_any }
}

struct Column<'a>(&'a Value);

impl IntoDeserializer<'_> for Column<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Column<'_> {
    type Error = RowError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Integer(integer) => visitor.visit_i64(*integer),
            Value::Real(real) => visitor.visit_f64(*real),
            Value::Text(text) => visitor.visit_str(text),
            Value::Blob(bytes) => visitor.visit_bytes(bytes),
            Value::Named(_) | Value::Invalid(_) => Err(RowError::custom("it is a parameter")),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.0 {
            Value::Integer(integer) => visitor.visit_bool(*integer != 0),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, RowError> {
        match self.0 {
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
        match self.0 {
            Value::Text(variant) => visitor.visit_enum(variant.as_str().into_deserializer()),
            _ => self.deserialize_any(visitor),
        }
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct tuple_struct map struct identifier ignored_any
    }
}
