//! Values of parameters and columns.

use std::borrow::Cow;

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
    /// See [`Self::named`]. It never leaves the client.
    #[doc(hidden)]
    #[serde(skip)]
    Named(Box<(String, Self)>),
    /// Reason why a conversion has failed, which the call then returns. It never leaves the client.
    #[doc(hidden)]
    #[serde(skip)]
    Invalid(String),
}

/// Makes the parameters of a statement, as in `params![7, "text", None::<f64>]`.
///
/// `params![":id" => 7, ":text" => "a"]` binds them by name. An unsigned number above `i64::MAX`
/// lets the call fail.
#[macro_export]
macro_rules! params {
    ($($value:expr),* $(,)?) => {
        ::std::vec![$($crate::Value::from($value)),*]
    };
    ($($name:expr => $value:expr),+ $(,)?) => {
        ::std::vec![$($crate::Value::named($name, $value)),+]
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
convert!(Text: &str, &String, String, Box<str>, Cow<'_, str>, char);
convert!(Blob: &[u8], Vec<u8>);

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

macro_rules! convert_if_in_range {
    ($($type:ty),*) => {
        $(impl From<$type> for Value {
            fn from(value: $type) -> Self {
                let too_large = |_| Self::Invalid(format!("{value} is too large for SQLite"));
                i64::try_from(value).map_or_else(too_large, Self::Integer)
            }
        })*
    };
}

convert_if_in_range!(u64, usize, isize);

// One `impl` for all references would collide with those that programs have for their own types.
macro_rules! convert_references {
    ($($type:ty),*) => {
        $(impl From<&$type> for Value {
            fn from(value: &$type) -> Self {
                <$type as Clone>::clone(value).into()
            }
        })*
    };
}

convert_references!(bool, i8, i16, i32, i64, isize, u8, u16, u32, u64, usize);
convert_references!(f32, f64, char, &str, &[u8], Vec<u8>, Value);

impl<T: Clone + Into<Self>> From<&Option<T>> for Value {
    fn from(value: &Option<T>) -> Self {
        value.clone().into()
    }
}

impl<const N: usize> From<[u8; N]> for Value {
    fn from(bytes: [u8; N]) -> Self {
        Self::Blob(bytes.into())
    }
}

impl<const N: usize> From<&[u8; N]> for Value {
    fn from(bytes: &[u8; N]) -> Self {
        Self::Blob(bytes.into())
    }
}

impl Value {
    /// Returns a value for the parameter with this name, such as `":id"` or just `"id"`.
    pub fn named(name: impl Into<String>, value: impl Into<Self>) -> Self {
        Self::Named(Box::new((name.into(), value.into())))
    }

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
            // `Statement::new` has removed the latter two.
            Self::Null | Self::Named(_) | Self::Invalid(_) => ValueRef::Null,
            Self::Integer(integer) => ValueRef::Integer(*integer),
            Self::Real(real) => ValueRef::Real(*real),
            Self::Text(text) => ValueRef::Text(text.as_bytes()),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }
}
