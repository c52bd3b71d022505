//! Limit on the stack that decoding a request may use.
//!
//! postcard has no such limit, and ciborium does not count options and newtypes, which it enters without reading a byte. So
//! a client could end all members with one request for a recursive type. A request is therefore first decoded through
//! wrappers that look at the stack whenever a value begins.

use std::cell::Cell;
use std::fmt;

use quorate_core::decode_command;
use serde::de::{
    Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};

/// Stack that decoding a request may use, in bytes: an eighth of that of a thread.
const STACK_BYTES_MAX: usize = 256 << 10;

thread_local! {
    /// Stack address at which the present trial has begun. `None` once it has gone too deep.
    static BASE: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Returns `true` if decoding `bytes` would need too much stack, in either encoding.
pub fn is_too_deep<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    BASE.set(Some(stack_address()));
    // Other errors show when the bytes are decoded for use.
    decode_command::<Guarded<T>>(bytes);
    BASE.get().is_none()
}

#[inline(never)]
fn stack_address() -> usize {
    let local = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&local)).addr()
}

fn check_stack<E: Error>() -> Result<(), E> {
    let is_near = |base: &usize| base.abs_diff(stack_address()) <= STACK_BYTES_MAX;
    let base = BASE.get().filter(is_near);
    BASE.set(base);
    base.map(drop).ok_or_else(|| E::custom("nested too deeply"))
}

/// A value, or any part of serde's machinery, that wraps whatever it passes on.
struct Guarded<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Guarded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(Guarded(deserializer)).map(Self)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Guarded<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Guarded(deserializer))
    }
}

/// Defines methods that check the stack, and pass their arguments and the wrapped visitor on.
macro_rules! checked {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            check_stack()?;
            self.0.$method($($name,)* Guarded(visitor))
        }
    )*};
}

type Names = &'static [&'static str];

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Guarded<D> {
    type Error = D::Error;

    checked! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier() deserialize_bool()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_f32() deserialize_f64() deserialize_char() deserialize_str() deserialize_string()
        deserialize_bytes() deserialize_byte_buf() deserialize_option() deserialize_unit()
        deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: Names)
        deserialize_enum(name: &'static str, variants: Names)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

/// Defines methods that pass a value without parts on.
macro_rules! plain {
    ($($method:ident($($type:ty)?))*) => {$(
        plain!(@ $method $(value: $type)?);
    )*};
    (@ $method:ident $($name:ident: $type:ty)?) => {
        fn $method<E: Error>(self $(, $name: $type)?) -> Result<V::Value, E> {
            self.0.$method($($name)?)
        }
    };
}

/// Defines methods that wrap the source of a value's parts.
macro_rules! nested {
    ($($method:ident($source:ident))*) => {$(
        fn $method<A: $source<'de>>(self, source: A) -> Result<V::Value, A::Error> {
            self.0.$method(Guarded(source))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Guarded<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    plain! {
        visit_none() visit_unit() visit_bool(bool) visit_f32(f32) visit_f64(f64) visit_char(char)
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128)
        visit_str(&str) visit_borrowed_str(&'de str) visit_string(String)
        visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>)
    }

    nested! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Guarded<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Guarded(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Guarded<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(Guarded(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Guarded(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Guarded<A> {
    type Error = A::Error;
    type Variant = Guarded<A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) = self.0.variant_seed(Guarded(seed))?;
        Ok((name, Guarded(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Guarded<A> {
    type Error = A::Error;

    checked! { tuple_variant(length: usize) struct_variant(fields: Names) }

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Guarded(seed))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_core::Encoding;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Chain(Option<Box<Chain>>);

    #[derive(Serialize, Deserialize)]
    enum Holder {
        Plain(u8),
        Newtype(Chain),
        Tuple(u8, Chain),
        Fields { chains: BTreeMap<u8, Vec<Chain>> },
    }

    #[test]
    fn only_deep_nesting_is_refused() {
        let chain = |links| [vec![1; links], vec![0]].concat();
        assert!(!is_too_deep::<Chain>(&chain(64)));
        assert!(is_too_deep::<Chain>(&chain(1 << 20)));
        assert!(!is_too_deep::<Chain>(&[7]), "it is only malformed");
    }

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Buffered {
        Leaf(u8),
        List(Vec<Buffered>),
    }

    /// serde reads such a type into a buffer, and decodes it from there without the wrappers.
    #[test]
    fn a_buffered_type_is_refused_or_fits_on_the_stack() {
        let leaf = Encoding::Cbor.encode(&Buffered::Leaf(1)).expect("a number");
        let (mark, number) = leaf.split_at(leaf.len() - 1);
        // 0x81 begins a list with one item.
        let lists = |levels| [mark, &vec![0x81; levels], number].concat();
        let is_taken = |levels| {
            let bytes = lists(levels);
            !is_too_deep::<Buffered>(&bytes) && decode_command::<Buffered>(&bytes).is_some()
        };
        let deepest = (0..1000).rfind(|levels| is_taken(*levels));
        assert!(matches!(deepest, Some(16..=256)), "{deepest:?}");
        assert!(!is_taken(1 << 20));
    }

    /// In CBOR, any value but null is a chain without end.
    #[test]
    fn endless_cbor_is_refused_wherever_it_stands() {
        let end = || Chain(None);
        let chains = [(1, vec![end()])].into();
        for holder in [
            Holder::Newtype(end()),
            Holder::Tuple(1, end()),
            Holder::Fields { chains },
        ] {
            let mut bytes = Encoding::Cbor.encode(&holder).expect("null is an end");
            assert!(!is_too_deep::<Holder>(&bytes));
            *bytes.last_mut().expect("the null") = 1;
            assert!(is_too_deep::<Holder>(&bytes));
        }
    }
}
