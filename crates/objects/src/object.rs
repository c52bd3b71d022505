//! The traits that a program implements.

use std::fmt;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Context;
use crate::code::{Code, Conversion, convert};

/// A small state machine under a key. All objects of one type are a [collection](crate::Collection).
///
/// An object begins as its [`Default`]. Each command decodes it, and stores it again, so keep it
/// small. Like any state machine, it must not read clocks or random numbers, and its results must
/// not depend on the order of a `HashMap`.
///
/// Commands, queries and their results travel by the names of their fields and variants, as CBOR.
/// They cannot hold `Some(())` or `Some(None)`.
pub trait Object: Default + Serialize + DeserializeOwned + 'static {
    /// Name of the collection, in at most 64 letters, digits, `-` and `_`. It must never change.
    const NAME: &str;

    /// Version of the state and of `apply`. Raise it for each change, and set [`Self::FORMER`].
    const VERSION: u16 = 1;

    /// The type of the last release, which runs until the [switch](crate::Collection::switch_version).
    const FORMER: Option<Former<Self>> = None;

    /// Number of the logs that hold the collection, from 1 to 256. It must never change.
    const LOGS: u16 = 8;

    /// Size of the largest object and of the largest reply, in bytes: 1 MiB, and at most 16 MiB.
    /// Another limit gives commands other results, so it needs a new version.
    const BYTES_MAX: usize = 1 << 20;

    /// As [`quorate::Queryable::MAY_BE_SLOW`].
    const MAY_BE_SLOW: bool = false;

    /// Command of a caller, of another object, or of a timer.
    type Command: Serialize + DeserializeOwned;
    /// Reply to a command. Only a caller gets it.
    type Reply: Serialize + DeserializeOwned;
    /// Question of a caller.
    type Query: Serialize + DeserializeOwned;
    /// Answer to a query.
    type Answer: Serialize + DeserializeOwned;

    /// Applies one command. If it panics, the object stays as it was, and nothing is sent.
    fn apply(&mut self, context: &mut Context<Self>, command: Self::Command) -> Self::Reply;

    /// Answers a query. The default value answers for a key that has no object.
    fn query(&self, query: Self::Query) -> Self::Answer;
}

/// Order for the outside world, such as a mail. An object [gives](Context::effect) it, and a
/// [handler](crate::Objects::on_effect) of the program carries it out.
pub trait Effect: Serialize + DeserializeOwned + Send + 'static {
    /// Name by which a stored effect finds its handler, in at most 64 letters, digits, `-` and `_`.
    const NAME: &str;
}

/// The version that an object type `O` has replaced.
///
/// ```
/// # use quorate_objects::{Former, Object};
/// # fn set<Wallet: Object, WalletV1: Object>() -> Option<Former<Wallet>> {
/// Some(Former::of::<WalletV1>())
/// # }
/// ```
pub struct Former<O> {
    pub(crate) code: Code,
    pub(crate) conversion: Conversion,
    later: PhantomData<fn() -> O>,
}

impl<O: Object> Former<O> {
    /// Names the former type `F`, whose state crosses to `O` by the names of its fields. New fields
    /// need `#[serde(default)]`.
    pub const fn of<F: Object>() -> Self {
        Self::with::<F>(|state| convert(state, |former: F| quorate::parts::cross::<O>(&former)))
    }

    /// Names the former type `F`, whose state is converted by `From`.
    pub const fn converted<F: Object>() -> Self
    where
        O: From<F>,
    {
        Self::with::<F>(|state| convert(state, |former: F| Ok(O::from(former))))
    }

    const fn with<F: Object>(conversion: Conversion) -> Self {
        assert!(
            F::VERSION < O::VERSION,
            "raise `VERSION` above that of the former type"
        );
        Self {
            code: Code::of::<F>(),
            conversion,
            later: PhantomData,
        }
    }
}

impl<O> fmt::Debug for Former<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Former").field(&self.code.version).finish()
    }
}
