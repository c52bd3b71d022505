//! The choice of what the routes serve.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use axum::Router;
use quorate::{Cluster, Queryable};
use quorate_objects::{Collection, Object};

use crate::capacity::{Capacity, Limits};
use crate::machines::{Logs, Machines, Objects};
use crate::routes::Routes;

type Open<T> = fn(&Cluster) -> Box<T>;

/// The collections and the kinds of logs that a program serves. The routes reach no others, and
/// give no orders to the cluster.
#[derive(Clone, Default)]
#[must_use]
pub struct Api {
    collections: BTreeMap<&'static str, Open<dyn Objects>>,
    kinds: BTreeMap<String, Open<dyn Machines>>,
    pub(crate) limits: Limits,
}

impl Api {
    /// Begins without a collection or a kind.
    pub fn new() -> Self {
        Self::default()
    }

    /// Serves the objects `O` below `/objects/` and their [name](Object::NAME).
    pub fn objects<O: Object<Command: Send + Sync, Query: Send + Sync>>(mut self) -> Self {
        let open: Open<dyn Objects> = |cluster| Box::new(Collection::<O>::new(cluster));
        self.collections.insert(O::NAME, open);
        self
    }

    /// Serves each log of this kind, which has the machine `S`, below `/logs/`.
    pub fn logs<S: Queryable<Command: Send + Sync, Query: Sync>>(mut self, kind: &str) -> Self {
        let open: Open<dyn Machines> = |cluster| Box::new(Logs::<S>::new(cluster));
        self.kinds.insert(kind.to_owned(), open);
        self
    }

    /// Sets the size of the largest body of a request. Default: 1 MiB.
    pub const fn body_bytes_max(mut self, bytes: u32) -> Self {
        self.limits.body_bytes = bytes;
        self
    }

    /// Sets the number of the watches that may be open at once. Default: three quarters of the
    /// connections of a [`Port`](crate::Port).
    pub const fn streams_max(mut self, streams: u32) -> Self {
        self.limits.streams = Some(streams);
        self
    }

    /// Returns the routes, to `merge` or `nest` into a router. **They admit everybody**, so put
    /// them behind your own [checks](crate::Target), or a [`Port`](crate::Port).
    ///
    /// It raises the process's limit of open files as far as the system allows. Watches end when
    /// the host has stopped, so they hold up no graceful shutdown.
    pub fn router<S: Clone + Send + Sync + 'static>(&self, cluster: &Cluster) -> Router<S> {
        let collections = self.collections.iter();
        let kinds = self.kinds.iter();
        let routes = Routes {
            cluster: cluster.clone(),
            collections: collections
                .map(|(name, open)| (*name, open(cluster)))
                .collect(),
            kinds: kinds
                .map(|(kind, open)| (kind.clone(), open(cluster)))
                .collect(),
            capacity: Capacity::new(self.limits),
        };
        Routes::router().with_state(Arc::new(routes))
    }
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Api")
            .field("collections", &self.collections.keys())
            .field("kinds", &self.kinds.keys())
            .finish_non_exhaustive()
    }
}
