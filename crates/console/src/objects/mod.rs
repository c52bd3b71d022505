//! Collections of objects.

pub(crate) mod advice;
pub(crate) mod arguments;
pub(crate) mod calls;
pub(crate) mod target;

use std::fmt;

use quorate::LogSpec;
use quorate_objects::{DueEffect, Effect, Object, ObjectLog};

use self::calls::Of;
use crate::Console;

impl Console {
    /// Adds the collection of `O`, as [`quorate_objects::Objects::collection`] does. The commands
    /// name one of its objects as `COLLECTION/KEY`.
    ///
    /// # Panics
    /// If its name is invalid, or that of another collection.
    #[track_caller]
    pub fn objects<O: Object<Command: Send + Sync, Query: Send + Sync>>(self) -> Self {
        self.objects_with::<O>(LogSpec::default())
    }

    /// Does the same with the policy and the copies that its logs get when they are created.
    ///
    /// # Panics
    /// As [`Self::objects`], or if the policy can lose acknowledged writes.
    #[track_caller]
    pub fn objects_with<O: Object<Command: Send + Sync, Query: Send + Sync>>(
        mut self,
        spec: LogSpec,
    ) -> Self {
        self.objects = self.objects.collection_with::<O>(spec);
        self.api.add(quorate_http::Api::objects::<O>);
        self.machines.add::<ObjectLog<O>, Of<O>>(O::NAME);
        self
    }

    /// Sets the memory of each collection, as [`quorate_objects::Objects::cache_bytes`] does. The
    /// setting `object-cache-bytes` overrides it.
    pub fn object_cache_bytes(mut self, bytes: usize) -> Self {
        self.objects = self.objects.cache_bytes(bytes);
        self
    }

    /// Sets the handler of the effects `E`, as [`quorate_objects::Objects::on_effect`] does.
    pub fn on_effect<E, F, Error>(
        mut self,
        handler: impl Fn(DueEffect<E>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        E: Effect,
        F: Future<Output = Result<(), Error>> + Send + 'static,
        Error: fmt::Display,
    {
        self.objects = self.objects.on_effect(handler);
        self
    }
}
