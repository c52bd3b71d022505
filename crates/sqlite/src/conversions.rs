//! Values from the types of other crates. Each crate has a feature of its name.

#[cfg(feature = "serde_json")]
pub(crate) mod json {
    use serde::de::{DeserializeOwned, Error};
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

    impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
        fn deserialize<D: Deserializer<'de>>(column: D) -> Result<Self, D::Error> {
            serde_json::from_str(&String::deserialize(column)?)
                .map(Self)
                .map_err(Error::custom)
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
convert!("chrono", chrono::DateTime<chrono::Utc>, |time| {
    format!("{}+00:00", time.naive_utc())
});
convert!("chrono", chrono::DateTime<chrono::FixedOffset>, |time| {
    time.to_utc()
});
convert!("time", time::Date, |date| date.to_string());
convert!("time", time::OffsetDateTime, |time| utc_text(*time));

#[cfg(feature = "time")]
fn utc_text(time: time::OffsetDateTime) -> crate::Value {
    let Some(time) = time.checked_to_offset(time::UtcOffset::UTC) else {
        return crate::Value::Invalid("the time is out of range".into());
    };
    let (hour, minute, second, nanos) = time.to_hms_nano();
    let fraction = format!(".{nanos:09}");
    let fraction = fraction.trim_end_matches("000").trim_end_matches('.');
    format!(
        "{} {hour:02}:{minute:02}:{second:02}{fraction}+00:00",
        time.date()
    )
    .into()
}
