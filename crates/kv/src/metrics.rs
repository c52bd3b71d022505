//! Port for metrics and health checks.

use quorate_kv::KvStore;
use quorate_kv::config::Options;
use quorate_kv::server::ServerMetrics;
#[cfg(feature = "metrics")]
use quorate_node::tasks::spawn;
use quorate_node::{Host, Node};
#[cfg(feature = "metrics")]
use tokio::net::TcpListener;

use crate::End;
use crate::certificates::InUse;
#[cfg(feature = "metrics")]
use crate::site::ServerSite;

/// Address and sources of the metrics.
pub(crate) struct Endpoint {
    address: String,
    /// `false` for the default address. Another member of this host may use it.
    required: bool,
    #[cfg(feature = "metrics")]
    options: Options,
    #[cfg_attr(
        not(feature = "metrics"),
        allow(dead_code, reason = "only the metrics ask")
    )]
    certificates: InUse,
}

impl Endpoint {
    /// Returns the address in these options, or the default one. `None` if metrics are off.
    pub(crate) fn of(options: &Options, certificates: InUse) -> Option<Self> {
        let port = options.id.unwrap_or_default().saturating_add(19_000);
        let default = || format!("127.0.0.1:{port}");
        let given = options.metrics_addr.clone();
        let required = given.is_some();
        let address = given.unwrap_or_else(default);
        (address != "off").then_some(Self {
            address,
            required,
            #[cfg(feature = "metrics")]
            options: options.clone(),
            certificates,
        })
    }

    /// Serves metrics until the member ends.
    #[cfg(feature = "metrics")]
    pub(crate) async fn serve(
        &self,
        node: &Node<KvStore>,
        host: &Host,
        server: &ServerMetrics,
    ) -> Result<(), End> {
        let Self {
            address,
            required,
            options,
            certificates,
        } = self;
        match TcpListener::bind(address).await {
            Ok(listener) => {
                tracing::info!(address, "metrics");
                let data = options.data.clone();
                let site = ServerSite::new(node, host, server, data, certificates.clone());
                spawn(site.serve(listener));
                Ok(())
            }
            Err(error) if *required => Err(End::new(
                69,
                format_args!("--metrics-addr {address}: {error}"),
            )),
            Err(error) => {
                tracing::warn!(%error, address, "no metrics: set another --metrics-addr, or off");
                Ok(())
            }
        }
    }

    /// Refuses an address that was given.
    #[cfg(not(feature = "metrics"))]
    #[allow(clippy::unused_async, reason = "the other version waits")]
    pub(crate) async fn serve(
        &self,
        _: &Node<KvStore>,
        _: &Host,
        _: &ServerMetrics,
    ) -> Result<(), End> {
        let Self {
            address, required, ..
        } = self;
        let why = format!(
            "--metrics-addr {address}: this program was built without metrics; build quorate-kv with its feature 'metrics'"
        );
        if *required {
            Err(End::new(78, why))
        } else {
            Ok(())
        }
    }
}
