//! Values of parameters and columns.

use rusqlite::types::ValueRef;
use serde::{Deserialize, Serialize};

/// Value of a parameter or a column.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Value {
    /// `NULL`.
    Null,
    /// An integer. `true` is 1, and `false` is 0.
    Integer(i64),
    /// A floating-point number.
    Real(f64),
    /// Text.
    Text(String),
    /// Bytes. A column with text that is not UTF-8 is read as this, too.
    Blob(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// Makes the parameters of a statement, as in `params![7, "text", None::<f64>]`.
#[macro_export]
macro_rules! params {
    ($($value:expr),* $(,)?) => {
        ::std::vec![$($crate::Value::from($value)),*]
    };
}

macro_rules! convert {
    ($variant:ident: $($type:ty),*) => {
        $(impl From<$type> for Value {
            fn from(value: $type) -> Self {
                Self::$variant(value.into())
            }
        })*
    };
}

convert!(Integer: bool, i8, i16, i32, i64, u8, u16, u32);
convert!(Real: f32, f64);
convert!(Text: &str, &String, String);
convert!(Blob: &[u8], Vec<u8>);

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl Value {
    pub(crate) fn of(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(integer) => Self::Integer(integer),
            ValueRef::Real(real) => Self::Real(real),
            ValueRef::Text(bytes) => {
                str::from_utf8(bytes).map_or_else(|_| bytes.into(), Self::from)
            }
            ValueRef::Blob(bytes) => bytes.into(),
        }
    }

    pub(crate) fn borrowed(&self) -> ValueRef<'_> {
        match self {
            Self::Null => ValueRef::Null,
            Self::Integer(integer) => ValueRef::Integer(*integer),
            Self::Real(real) => ValueRef::Real(*real),
            Self::Text(text) => ValueRef::Text(text.as_bytes()),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }
}
