//! The HTTP port of a member, of a host of a cluster, and of the server: metrics, probes, the
//! health as JSON, and its page. It prints what a [`Site`] tells it, and judges nothing.
//!
//! | file | has |
//! |---|---|
//! | `connections.rs` | the limits on connections |
//! | `http.rs` | the paths and their answers |
//! | `panics.rs` | the texts that no answer shows |
//! | `member.rs` | the site of a [`Node`](crate::Node) |
//! | `copy.rs`, `host.rs` | the metrics of one copy, and of all copies of a host |
//! | `page/` | the JSON and the page |

mod connections;
mod copy;
mod host;
mod http;
pub(crate) mod member;
mod page;
mod panics;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_placement::Health;
use quorate_placement::metrics::Form;

pub use self::connections::serve;
pub use self::host::HostSample;
#[cfg(feature = "tls")]
pub use self::host::write_certificates;
pub use self::member::MemberProbes;

/// Time limit for an event loop to answer a probe or a scrape.
pub const ALIVE_MAX: Duration = Duration::from_secs(2);

/// Answer of a [`Site`]. An error is the reason for the status 503.
pub type Asked<'a, T> = Pin<Box<dyn Future<Output = Result<T, String>> + Send + 'a>>;

/// Source of the answers on an HTTP port.
pub trait Site: Send + Sync {
    /// Answers `/metrics`.
    fn metrics(&self, form: Form) -> Asked<'_, String>;
    /// Answers `/livez`.
    fn live(&self) -> Asked<'_, ()>;
    /// Answers `/readyz`.
    fn ready(&self) -> Asked<'_, ()>;
    /// Returns the source of the other paths, if the site knows its whole cluster.
    fn cluster(&self) -> Option<&dyn ClusterSite>;
}

/// Source of the answers that need a view of the whole cluster.
pub trait ClusterSite: Send + Sync {
    /// Answers `/ok-to-stop`.
    fn ok_to_stop(&self) -> Asked<'_, ()>;
    /// Returns the id of this host and the health that it sees, for `/health` and the page.
    fn health(&self) -> Asked<'_, (NodeId, Arc<Health>)>;
}
