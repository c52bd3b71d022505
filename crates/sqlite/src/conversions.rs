//! Values from the types of other crates. Each crate has a feature of its name.

/// Returns `true` if `V` is the visitor by which the crate of `T` deserializes a `T`.
///
/// Serde does not tell a deserializer which type it reads, and a visitor need not be `'static`, as
/// a `TypeId` demands. Within one program, a type always has the same name.
#[cfg(any(
    feature = "chrono",
    feature = "jiff",
    feature = "serde_json",
    feature = "time"
))]
pub(crate) fn makes<'de, V: serde::de::Visitor<'de>, T>() -> bool {
    use std::any::type_name;
    let crate_of = |name: &'static str| name.trim_start_matches('<').split("::").next();
    type_name::<V::Value>() == type_name::<T>()
        && crate_of(type_name::<V>()) == crate_of(type_name::<T>())
}

#[cfg(feature = "serde_json")]
pub(crate) mod json {
    use std::fmt;
    use std::marker::PhantomData;

    use serde::de::{DeserializeOwned, Error, Visitor};
    use serde::{Deserialize, Deserializer, Serialize};

    use crate::Value;

    /// A parameter or a column that holds a `T` as JSON text.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Json<T>(T);

    impl<T> Json<T> {
        /// Wraps a value, or a reference to one.
        pub const fn new(value: T) -> Self {
            Self(value)
        }

        /// Returns the value.
        pub fn into_inner(self) -> T {
            self.0
        }
    }

    impl<T: Serialize> From<Json<T>> for Value {
        fn from(json: Json<T>) -> Self {
            serde_json::to_string(&json.0)
                .map_or_else(|error| Self::Invalid(error.to_string()), Self::Text)
        }
    }

    impl<T: Serialize> From<&Json<T>> for Value {
        fn from(json: &Json<T>) -> Self {
            Json(&json.0).into()
        }
    }

    impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
        fn deserialize<D: Deserializer<'de>>(column: D) -> Result<Self, D::Error> {
            column
                .deserialize_string(JsonVisitor(PhantomData))
                .map(Self)
        }
    }

    struct JsonVisitor<T>(PhantomData<T>);

    impl<T: DeserializeOwned> Visitor<'_> for JsonVisitor<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("JSON text")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
            self.visit_bytes(text.as_bytes())
        }

        fn visit_bytes<E: Error>(self, text: &[u8]) -> Result<T, E> {
            serde_json::from_slice(text).map_err(E::custom)
        }

        // A column that is declared as `JSON` turns the text of a number into a number.
        fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
            serde_json::from_value(number.into()).map_err(E::custom)
        }

        fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
            serde_json::from_value(number.into()).map_err(E::custom)
        }
    }
}

/// Converts a type and references to it.
macro_rules! convert {
    ($feature:literal, $type:ty, |$value:ident| $result:expr) => {
        #[cfg(feature = $feature)]
        impl From<&$type> for crate::Value {
            fn from($value: &$type) -> Self {
                $result.into()
            }
        }

        #[cfg(feature = $feature)]
        impl From<$type> for crate::Value {
            fn from(value: $type) -> Self {
                Self::from(&value)
            }
        }
    };
}

// Times are in UTC and have a space, so that they sort as text, also beside `CURRENT_TIMESTAMP`.
convert!("serde_json", serde_json::Value, |json| json.to_string());
convert!("uuid", uuid::Uuid, |id| id.as_bytes());
convert!("chrono", chrono::NaiveDate, |date| date.to_string());
convert!("chrono", chrono::NaiveTime, |time| time.to_string());
convert!("chrono", chrono::NaiveDateTime, |time| time.to_string());
convert!("chrono", chrono::DateTime<chrono::Utc>, |time| {
    format!("{}+00:00", time.naive_utc())
});
convert!("chrono", chrono::DateTime<chrono::FixedOffset>, |time| {
    time.to_utc()
});
convert!("jiff", jiff::civil::Date, |date| jiff_date_text(*date));
convert!("jiff", jiff::civil::Time, |time| jiff_clock_text(*time));
convert!("jiff", jiff::civil::DateTime, |time| jiff_text(*time));
convert!("jiff", jiff::Timestamp, |time| {
    let utc = jiff::tz::Offset::UTC.to_datetime(*time);
    format!("{}+00:00", jiff_text(utc))
});
convert!("time", time::Date, |date| date.to_string());
convert!("time", time::Time, |time| clock_text(*time));
convert!("time", time::PrimitiveDateTime, |time| {
    format!("{} {}", time.date(), clock_text(time.time()))
});
convert!("time", time::OffsetDateTime, |time| utc_text(*time));

#[cfg(feature = "time")]
fn utc_text(time: time::OffsetDateTime) -> crate::Value {
    let Some(time) = time.checked_to_offset(time::UtcOffset::UTC) else {
        return crate::Value::Invalid("the time is out of range".into());
    };
    format!("{} {}+00:00", time.date(), clock_text(time.time())).into()
}

#[cfg(feature = "time")]
fn clock_text(time: time::Time) -> String {
    let (hour, minute, second, nanos) = time.as_hms_nano();
    format!("{hour:02}:{minute:02}:{second:02}{}", fraction_text(nanos))
}

#[cfg(feature = "jiff")]
fn jiff_text(time: jiff::civil::DateTime) -> String {
    format!(
        "{} {}",
        jiff_date_text(time.date()),
        jiff_clock_text(time.time())
    )
}

/// Writes a date as `chrono` does. `jiff` itself gives a negative year six digits.
#[cfg(feature = "jiff")]
fn jiff_date_text(date: jiff::civil::Date) -> String {
    let sign = if date.year() < 0 { "-" } else { "" };
    let year = date.year().unsigned_abs();
    format!("{sign}{year:04}-{:02}-{:02}", date.month(), date.day())
}

#[cfg(feature = "jiff")]
fn jiff_clock_text(time: jiff::civil::Time) -> String {
    let fraction = fraction_text(time.subsec_nanosecond().unsigned_abs());
    format!("{time:.0}{fraction}")
}

/// Writes a fraction of a second as `chrono` does, so that the times of all crates compare as text.
#[cfg(any(feature = "jiff", feature = "time"))]
fn fraction_text(nanos: u32) -> String {
    let fraction = format!(".{nanos:09}");
    fraction
        .trim_end_matches("000")
        .trim_end_matches('.')
        .to_owned()
}
