//! Values that cross from one type to another by the names of their fields and variants.
//!
//! A value crosses only if it also comes back unchanged. So a field that the other type lacks can
//! be left behind only while it has its default, and a new field needs a default.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::any::{Any, type_name};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::hash_of;

/// Value of any type that [`cross`] can read.
pub trait Crossable: Any {
    /// Returns the name of its type.
    fn name_of_type(&self) -> &'static str;

    /// Returns it as CBOR, which has its names.
    ///
    /// # Errors
    /// The reason for which it cannot be serialized.
    fn as_cbor(&self) -> Result<Vec<u8>, String>;

    /// Returns it in postcard, with its hash.
    fn as_postcard(&self) -> Option<(Vec<u8>, u64)>;

    /// Checks that its own type reads `cbor` as this value.
    ///
    /// # Errors
    /// The reason for which it does not.
    fn check_return(&self, cbor: &[u8]) -> Result<(), String>;
}

impl<T: Serialize + DeserializeOwned + 'static> Crossable for T {
    fn name_of_type(&self) -> &'static str {
        type_name::<T>()
    }

    fn as_cbor(&self) -> Result<Vec<u8>, String> {
        write(self)
    }

    fn as_postcard(&self) -> Option<(Vec<u8>, u64)> {
        Some((postcard::to_vec(self).ok()?, hash_of(self)))
    }

    fn check_return(&self, cbor: &[u8]) -> Result<(), String> {
        match read::<T>(cbor) {
            Ok(returned) if hash_of(&returned) == hash_of(self) => Ok(()),
            Ok(_) => Err("it would lose or change a field".into()),
            Err(cause) => Err(format!("it would lose a field ({cause})")),
        }
    }
}

/// Returns the value of the type `T` that has the names and values of `value`.
///
/// # Errors
/// A sentence with both types and the cause, if there is none, or if it would lack anything.
pub fn cross<T: Serialize + DeserializeOwned>(value: &dyn Crossable) -> Result<T, String> {
    let crossed = value.as_cbor().and_then(|cbor| {
        by_names(value, &cbor).or_else(|cause| by_places(value, &cbor).ok_or(cause))
    });
    crossed.map_err(|cause| {
        let from = value.name_of_type();
        format!("this `{from}` is no `{}`: {cause}", type_name::<T>())
    })
}

fn by_names<T>(value: &dyn Crossable, cbor: &[u8]) -> Result<T, String>
where
    T: Serialize + DeserializeOwned,
{
    let crossed = read(cbor)?;
    value.check_return(&write(&crossed)?)?;
    Ok(crossed)
}

/// CBOR writes `Some(())` and `Some(None)` like `None`. Such a value still crosses if its type has
/// not changed.
fn by_places<T: Serialize + DeserializeOwned>(value: &dyn Crossable, cbor: &[u8]) -> Option<T> {
    let (bytes, hash) = value.as_postcard()?;
    let crossed = postcard::from_bytes(&bytes).ok()?;
    // The hash ignores the order within a list, which CBOR shows.
    (hash_of(&crossed) == hash && write(&crossed).ok()? == cbor).then_some(crossed)
}

fn write<T: Serialize>(value: &T) -> Result<Vec<u8>, String> {
    let mut cbor = Vec::new();
    ciborium::into_writer(value, &mut cbor).map_err(|error| error.to_string())?;
    Ok(cbor)
}

fn read<T: DeserializeOwned>(cbor: &[u8]) -> Result<T, String> {
    ciborium::from_reader(cbor).map_err(|error| match error {
        ciborium::de::Error::Semantic(_, cause) => cause,
        other => other.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use std::collections::{BTreeSet, HashMap};

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Former {
        PayIn { cents: u32, note: Option<u8> },
        PayOut(u32),
        Close,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Later {
        Freeze,
        Close,
        PayOut(u64),
        PayIn {
            #[serde(default)]
            fee: u8,
            cents: u64,
        },
    }

    #[test]
    fn sorted_widened_and_added_parts_cross_by_their_names() {
        let (cents, note) = (5, None);
        let later = Later::PayIn { fee: 0, cents: 5 };
        assert_eq!(cross(&later), Ok(Former::PayIn { cents, note }));
        assert_eq!(cross(&Former::PayIn { cents, note }), Ok(later));
        let list = vec![Former::Close, Former::PayOut(1)];
        assert_eq!(cross(&list), Ok(vec![Later::Close, Later::PayOut(1)]));
        let table: HashMap<u8, u8> = (0..99).map(|key| (key, key)).collect();
        assert_eq!(cross(&table), Ok(table));
    }

    #[test]
    fn a_value_that_would_lose_anything_does_not_cross() {
        let refusal = |later: Later| cross::<Former>(&later).expect_err("it does not fit");
        assert!(refusal(Later::Freeze).contains("unknown variant `Freeze`"));
        assert!(refusal(Later::PayIn { fee: 1, cents: 5 }).contains("lose"));
        assert!(refusal(Later::PayOut(1 << 40)).contains("::Former`"));
        let (cents, note) = (5, Some(1));
        cross::<Later>(&Former::PayIn { cents, note }).expect_err("the note is lost");
        cross::<BTreeSet<u8>>(&vec![1_u8, 1]).expect_err("an item is lost");
    }

    #[test]
    fn options_that_cbor_cannot_tell_apart_cross_between_equal_types() {
        let options = (Some(()), Some(None::<u8>), None::<()>);
        assert_eq!(cross(&options), Ok(options));
    }

    #[test]
    fn variants_that_have_traded_places_are_not_read_by_their_places() {
        #[derive(Serialize, Deserialize)]
        enum Sides {
            Buy,
            Sell,
        }
        #[derive(Debug, Serialize, Deserialize)]
        enum Sorted {
            Sell,
            Buy,
        }
        let value = (Some(()), vec![Sides::Buy, Sides::Sell]);
        cross::<(Option<()>, Vec<Sorted>)>(&value).expect_err("the order would change");
    }
}
