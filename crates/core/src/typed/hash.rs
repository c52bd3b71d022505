//! The hash of a value, over the names and values that it shows to serde.
//!
//! Logs, snapshots and backups store these hashes, so the calculation must never change.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::any::type_name;

use serde::ser::{self, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

/// Returns a hash of the names of fields and variants in `value`, and of their values.
///
/// These do not count: the names of types, the width of a number, the order of named fields, and
/// the order within maps and sequences. serde shows a `HashSet` as a sequence, and its order
/// differs between equal sets. All values that fail to serialize have the same hash.
#[inline]
pub fn hash_of<T: Serialize + ?Sized>(value: &T) -> u64 {
    observe(value, ())
}

/// Does the same, but the order within a `Vec`, a `VecDeque` and a slice counts.
pub fn exact_hash_of<T: Serialize + ?Sized>(value: &T) -> u64 {
    observe(value, Exact)
}

/// Does what [`hash_of`] does, but the order of the bytes within a text does not count either. So a
/// `HashMap` that a type shows as a text, for example as JSON, has one hash.
#[inline]
pub fn loose_hash_of<T: Serialize + ?Sized>(value: &T) -> u64 {
    observe(value, Loose)
}

/// Does what [`hash_of`] does, and tells `observer` what the hash does not show.
#[inline]
pub(super) fn observe<T: Serialize + ?Sized>(value: &T, observer: impl Observer) -> u64 {
    value.serialize(Hasher(observer)).unwrap_or(0)
}

/// Receiver of the names in a value, while that is hashed.
pub(super) trait Observer: Copy {
    /// `false` leaves out all calculations, and the result is zero.
    const NEEDS_HASH: bool = true;
    /// `true` if the order within lists counts.
    const KEEPS_LIST_ORDER: bool = false;
    /// `true` if the order within texts and strings of bytes counts.
    const KEEPS_TEXT_ORDER: bool = true;

    /// Gets the name of each variant.
    fn on_variant(self, _name: Name) {}

    /// Gets the name of each type that has the same hash as another.
    fn on_type(self, _name: Name) {}

    /// Gets the name of each field that `skip_serializing_if` leaves out.
    fn on_skipped_field(self, _name: Name) {}
}

impl Observer for () {}

#[derive(Clone, Copy)]
struct Exact;

impl Observer for Exact {
    const KEEPS_LIST_ORDER: bool = true;
}

#[derive(Clone, Copy)]
struct Loose;

impl Observer for Loose {
    const KEEPS_TEXT_ORDER: bool = false;
}

/// Returns `true` if `I` refers to a collection that keeps its order. serde shows all collections
/// alike, so only the name of the type tells.
#[inline]
fn is_list<I>() -> bool {
    // The compiler supplies both names, so their form does not matter.
    let is_like = |list: Name| {
        let beginning = list
            .strip_suffix("()>")
            .or_else(|| list.strip_suffix("()]"));
        beginning.is_some_and(|beginning| type_name::<I>().starts_with(beginning))
    };
    is_like(type_name::<&Vec<()>>())
        || is_like(type_name::<&VecDeque<()>>())
        || is_like(type_name::<&[()]>())
}

/// Returns the hash of a name that an [`Observer`] has got.
#[inline]
pub(super) fn hash_of_name(name: Name) -> u64 {
    of_bytes::<()>(seed::VARIANT, name.as_bytes())
}

/// Seeds, which keep values of different kinds apart.
mod seed {
    pub(super) const UNIT: u64 = 1;
    pub(super) const BOOL: u64 = 2;
    pub(super) const NUMBER: u64 = 3;
    pub(super) const NEGATIVE: u64 = 4;
    pub(super) const FLOAT: u64 = 5;
    pub(super) const TEXT: u64 = 6;
    pub(super) const BYTES: u64 = 7;
    pub(super) const NONE: u64 = 8;
    pub(super) const SOME: u64 = 9;
    pub(super) const SEQUENCE: u64 = 10;
    pub(super) const TUPLE: u64 = 11;
    pub(super) const MAP: u64 = 12;
    pub(super) const VARIANT: u64 = 13;
}

type Hashed<T = u64> = Result<T, core::fmt::Error>;
type Name = &'static str;

#[inline]
fn mix<O: Observer>(seed: u64, word: u64) -> u64 {
    if O::NEEDS_HASH {
        crate::digest::mix(seed, word)
    } else {
        0
    }
}

#[inline]
fn of_bytes<O: Observer>(seed: u64, bytes: &[u8]) -> u64 {
    /// Length up to which the words are mixed one by one, which the compiler does in advance for
    /// a name. Each has to wait for the one before, so XXH3 is faster on more.
    const SHORT_BYTES: usize = 32;

    if O::NEEDS_HASH && bytes.len() > SHORT_BYTES {
        return mix::<O>(seed, of_many_bytes(bytes));
    }
    let (words, rest) = bytes.as_chunks();
    let hash = words
        .iter()
        .fold(seed, |hash, word| mix::<O>(hash, u64::from_le_bytes(*word)));
    // The leading 1 keeps the number of these bytes.
    let last = rest
        .iter()
        .fold(1, |word, byte| word << 8 | u64::from(*byte));
    mix::<O>(hash, last)
}

/// Stands apart, so that [`of_bytes`] stays small enough to be inlined.
#[inline(never)]
fn of_many_bytes(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

/// A well-mixed number for each byte, from the generator `SplitMix64`.
static BYTE_HASHES: [u64; 256] = {
    let mut hashes = [0; 256];
    let mut byte = 0;
    while byte < hashes.len() {
        let mut hash = (byte as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hashes[byte] = hash ^ (hash >> 31);
        byte += 1;
    }
    hashes
};

#[inline]
fn of_text<O: Observer>(seed: u64, bytes: &[u8]) -> u64 {
    if O::KEEPS_TEXT_ORDER {
        return of_bytes::<O>(seed, bytes);
    }
    let hashes = bytes.iter().map(|byte| BYTE_HASHES[usize::from(*byte)]);
    mix::<O>(seed, hashes.fold(0, u64::wrapping_add))
}

#[inline]
fn of_variant<O: Observer>(observer: O, name: Name) -> u64 {
    observer.on_variant(name);
    of_bytes::<O>(seed::VARIANT, name.as_bytes())
}

#[inline]
fn of_number<O: Observer>(seed: u64, magnitude: u128) -> u64 {
    let low = mix::<O>(seed, magnitude as u64);
    match (magnitude >> 64) as u64 {
        0 => low,
        high => mix::<O>(low, high),
    }
}

/// Serializer whose result is the hash of one value.
#[derive(Clone, Copy)]
struct Hasher<O>(O);

/// Hash of a value with parts, while they are added.
struct Parts<O> {
    hasher: Hasher<O>,
    /// Hash of the kind or variant, and of the parts whose order counts.
    ordered: u64,
    /// Sum of the hashes of the parts whose order does not count.
    unordered: u64,
    /// Hash of the key whose value comes next.
    key: u64,
}

impl<O: Observer> Parts<O> {
    #[inline]
    #[expect(clippy::unnecessary_wraps, reason = "each caller returns it")]
    const fn begin(hasher: Hasher<O>, seed: u64) -> Hashed<Self> {
        Ok(Self {
            hasher,
            ordered: seed,
            unordered: 0,
            key: 0,
        })
    }

    #[inline]
    fn add_in_order<T: Serialize + ?Sized>(&mut self, value: &T) -> Hashed<()> {
        self.ordered = mix::<O>(self.ordered, value.serialize(self.hasher)?);
        Ok(())
    }

    #[inline]
    fn add_under<T: Serialize + ?Sized>(&mut self, key: u64, value: &T) -> Hashed<()> {
        let part = mix::<O>(key, value.serialize(self.hasher)?);
        self.unordered = self.unordered.wrapping_add(part);
        Ok(())
    }
}

/// Defines the methods for narrow numbers by the one for the widest number of their kind.
macro_rules! widen {
    ($wide:ident: $($method:ident($type:ty))*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Hashed {
            self.0.on_type(stringify!($type));
            self.$wide(number.into())
        }
    )*};
}

impl<O: Observer> Serializer for Hasher<O> {
    type Ok = u64;
    type Error = core::fmt::Error;
    type SerializeSeq = Parts<O>;
    type SerializeTuple = Parts<O>;
    type SerializeTupleStruct = Parts<O>;
    type SerializeTupleVariant = Parts<O>;
    type SerializeMap = Parts<O>;
    type SerializeStruct = Parts<O>;
    type SerializeStructVariant = Parts<O>;

    widen!(serialize_u128: serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64));
    widen!(serialize_i128: serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64));
    widen!(serialize_f64: serialize_f32(f32));

    #[inline]
    fn serialize_u128(self, number: u128) -> Hashed {
        Ok(of_number::<O>(seed::NUMBER, number))
    }

    #[inline]
    fn serialize_i128(self, number: i128) -> Hashed {
        self.0.on_type("i128");
        let seed = if number < 0 {
            seed::NEGATIVE
        } else {
            seed::NUMBER
        };
        Ok(of_number::<O>(seed, number.unsigned_abs()))
    }

    #[inline]
    fn serialize_f64(self, number: f64) -> Hashed {
        // The bits of a NaN differ between processors.
        let bits = if number.is_nan() {
            u64::MAX
        } else {
            number.to_bits()
        };
        Ok(mix::<O>(seed::FLOAT, bits))
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Hashed {
        Ok(mix::<O>(seed::BOOL, value.into()))
    }

    #[inline]
    fn serialize_char(self, value: char) -> Hashed {
        self.0.on_type("char");
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Hashed {
        Ok(of_text::<O>(seed::TEXT, text.as_bytes()))
    }

    #[inline]
    fn serialize_bytes(self, bytes: &[u8]) -> Hashed {
        Ok(of_text::<O>(seed::BYTES, bytes))
    }

    #[inline]
    fn serialize_none(self) -> Hashed {
        Ok(mix::<O>(seed::NONE, 0))
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Hashed {
        Ok(mix::<O>(seed::SOME, value.serialize(self)?))
    }

    #[inline]
    fn serialize_unit(self) -> Hashed {
        Ok(mix::<O>(seed::UNIT, 0))
    }

    #[inline]
    fn serialize_unit_struct(self, name: Name) -> Hashed {
        self.0.on_type(name);
        self.serialize_unit()
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Hashed {
        self.0.on_type(name);
        value.serialize(self)
    }

    #[inline]
    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Hashed {
        Ok(of_variant(self.0, variant))
    }

    #[inline]
    fn serialize_newtype_variant<T>(self, _: Name, _: u32, variant: Name, value: &T) -> Hashed
    where
        T: Serialize + ?Sized,
    {
        Ok(mix::<O>(
            of_variant(self.0, variant),
            value.serialize(self)?,
        ))
    }

    #[inline]
    fn serialize_seq(self, _: Option<usize>) -> Hashed<Parts<O>> {
        Parts::begin(self, seed::SEQUENCE)
    }

    #[inline]
    fn collect_seq<I>(self, elements: I) -> Hashed
    where
        I: IntoIterator,
        I::Item: Serialize,
    {
        let keeps_order = O::KEEPS_LIST_ORDER && is_list::<I>();
        let mut parts = Parts::begin(self, seed::SEQUENCE)?;
        for element in elements {
            if keeps_order {
                parts.add_in_order(&element)?;
            } else {
                parts.add_under(seed::SEQUENCE, &element)?;
            }
        }
        ser::SerializeSeq::end(parts)
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Hashed<Parts<O>> {
        Parts::begin(self, seed::TUPLE)
    }

    #[inline]
    fn serialize_tuple_struct(self, _: Name, _: usize) -> Hashed<Parts<O>> {
        Parts::begin(self, seed::TUPLE)
    }

    #[inline]
    fn serialize_tuple_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Hashed<Parts<O>> {
        Parts::begin(self, of_variant(self.0, variant))
    }

    #[inline]
    fn serialize_map(self, _: Option<usize>) -> Hashed<Parts<O>> {
        Parts::begin(self, seed::MAP)
    }

    #[inline]
    fn serialize_struct(self, _: Name, _: usize) -> Hashed<Parts<O>> {
        Parts::begin(self, seed::MAP)
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Hashed<Parts<O>> {
        Parts::begin(self, of_variant(self.0, variant))
    }

    /// Answers as both encodings do, so that the value shows the same parts.
    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Defines the items that all of serde's traits for parts have in common.
macro_rules! end {
    () => {
        type Ok = u64;
        type Error = core::fmt::Error;

        #[inline]
        fn end(self) -> Hashed {
            Ok(mix::<O>(self.ordered, self.unordered))
        }
    };
}

impl<O: Observer> ser::SerializeSeq for Parts<O> {
    end!();

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Hashed<()> {
        self.add_under(seed::SEQUENCE, value)
    }
}

impl<O: Observer> ser::SerializeMap for Parts<O> {
    end!();

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Hashed<()> {
        self.key = key.serialize(self.hasher)?;
        Ok(())
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Hashed<()> {
        self.add_under(self.key, value)
    }
}

/// Implements the traits for parts that have a place, and no name.
macro_rules! placed_parts {
    ($($trait:ident::$method:ident),*) => {$(
        impl<O: Observer> ser::$trait for Parts<O> {
            end!();

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Hashed<()> {
                self.add_in_order(value)
            }
        }
    )*};
}

placed_parts!(
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

/// Implements the traits for parts that have a name.
macro_rules! named_parts {
    ($($trait:ident),*) => {$(
        impl<O: Observer> ser::$trait for Parts<O> {
            end!();

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Hashed<()> {
                self.add_under(of_bytes::<O>(seed::TEXT, name.as_bytes()), value)
            }

            #[inline]
            fn skip_field(&mut self, name: Name) -> Hashed<()> {
                self.hasher.0.on_skipped_field(name);
                Ok(())
            }
        }
    )*};
}

named_parts!(SerializeStruct, SerializeStructVariant);

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::vec;
    use std::collections::{HashMap, HashSet};

    use serde::Serialize;

    use super::{VecDeque, exact_hash_of, hash_of, loose_hash_of};

    #[derive(Serialize)]
    struct Account {
        cents: i64,
        limit: i64,
    }

    #[derive(Serialize)]
    enum Command {
        PayIn(u64),
        PayOut(u64),
    }

    /// Logs, snapshots and backups store these.
    #[test]
    fn values_have_these_hashes() {
        #[derive(Serialize)]
        enum Order {
            Close,
            Move(u8, u8),
            Open { limit: u8 },
        }
        let account = Account {
            cents: 1000,
            limit: -5,
        };
        let golden = [
            (hash_of(&()), 0xc8c9_e9d0_0dea_0ad8),
            (hash_of(&true), 0xe24c_6ba0_41ab_89bb),
            (hash_of(&7), 0x7cc2_60e5_d9e0_731b),
            (hash_of(&-7), 0x3175_6e43_d93a_8f77),
            (hash_of(&u128::MAX), 0x90f8_a87c_3df1_358c),
            (hash_of(&0.5), 0x9a78_7b38_3b4c_2d3c),
            (hash_of("nine char"), 0x391d_48d1_c762_51aa),
            (hash_of(&"x".repeat(32)), 0xc867_a9ff_975d_a632),
            (hash_of(&"x".repeat(33)), 0x4a0e_218b_8fad_2c6b),
            (hash_of(&"x".repeat(1000)), 0xdf6e_4bdd_1064_2351),
            (hash_of(&bytes::Bytes::from("ab")), 0xdf3d_ddf8_0427_ac34),
            (hash_of(&None::<u8>), 0xbaba_e554_aa41_e403),
            (hash_of(&Some(7)), 0x7c1f_b522_626f_d7ad),
            (hash_of(&vec![1, 2]), 0xeaf7_63a3_21e9_17e5),
            (hash_of(&(1, 2)), 0x266f_0e61_9193_d908),
            (hash_of(&BTreeMap::from([(1, 2)])), 0xc538_28c6_e7f0_a751),
            (hash_of(&account), 0x1c72_c4e5_4195_ac70),
            (hash_of(&Command::PayIn(5)), 0xf8e7_6442_0bb1_9c5a),
            (hash_of(&Order::Close), 0x8026_a15e_9278_f5d1),
            (hash_of(&Order::Move(1, 2)), 0xceeb_bc32_153d_c3be),
            (hash_of(&Order::Open { limit: 3 }), 0x9007_8fd8_3e34_34f9),
        ];
        for (place, (found, expected)) in golden.into_iter().enumerate() {
            assert_eq!(found, expected, "value {place}");
        }
    }

    #[test]
    fn equal_hash_tables_have_equal_hashes() {
        let tables = || {
            let map: HashMap<u8, u8> = (0..99).map(|key| (key, key)).collect();
            (map, (0..99).collect::<HashSet<u8>>())
        };
        assert_eq!(hash_of(&tables()), hash_of(&tables()));
        assert_eq!(exact_hash_of(&tables()), exact_hash_of(&tables()));
    }

    #[test]
    fn the_exact_hash_has_the_order_of_lists() {
        let exact = exact_hash_of(&vec![1, 2]);
        // Journals and archives store it.
        assert_eq!(exact, 0x2073_ef69_29c9_fe38);
        assert_ne!(exact, exact_hash_of(&vec![2, 1]));
        assert_eq!(exact, exact_hash_of(&VecDeque::from([1, 2])));
        assert_eq!(exact, exact_hash_of(&[1, 2][..]));
    }

    #[test]
    fn the_loose_hash_has_the_bytes_of_a_text_without_their_order() {
        let loose = loose_hash_of("{a:1,b:2}");
        // Journals, snapshots and archives store it.
        assert_eq!(loose, 0x0635_8fb2_fd5f_1012);
        assert_eq!(loose, loose_hash_of("{b:2,a:1}"));
        assert_ne!(loose, loose_hash_of("{a:1,b:3}"));
        assert_ne!(loose_hash_of("ad"), loose_hash_of("bc"));
    }

    #[test]
    fn values_that_trade_places_change_the_hash() {
        let account = |cents, limit| hash_of(&Account { cents, limit });
        assert_ne!(account(1000, -1000), account(-1000, 1000));
        let map = |first, second| hash_of(&BTreeMap::from([(1, first), (2, second)]));
        assert_ne!(map(3, 4), map(4, 3));
        assert_ne!(hash_of(&(1, 2)), hash_of(&(2, 1)));
        let lists = |first, second| hash_of(&vec![vec![1, first], vec![2, second]]);
        assert_ne!(lists(3, 4), lists(4, 3));
    }

    #[test]
    fn names_of_fields_and_variants_count() {
        #[derive(Serialize)]
        struct Renamed {
            balance: i64,
            limit: i64,
        }
        let renamed = Renamed {
            balance: 1,
            limit: 2,
        };
        assert_ne!(hash_of(&renamed), hash_of(&Account { cents: 1, limit: 2 }));
        assert_ne!(hash_of(&Command::PayIn(5)), hash_of(&Command::PayOut(5)));
    }

    #[test]
    fn names_of_types_and_widths_of_numbers_do_not_count() {
        #[derive(Serialize)]
        struct Cents(u32);
        assert_eq!(hash_of(&Cents(5)), hash_of(&5_i64));
        assert_eq!(hash_of(&0.5_f32), hash_of(&0.5_f64));
        assert_eq!(hash_of(&f64::NAN), hash_of(&-f64::NAN));
        assert_ne!(hash_of(&-1_i64), hash_of(&u64::MAX));
        assert_ne!(hash_of(&-1_i64), hash_of(&1_i64));
    }
}
