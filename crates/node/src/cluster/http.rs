//! Answers of a host of a cluster on its HTTP port.

use std::sync::{Arc, Weak};

use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{Cluster, ClusterError, Handle};
use crate::metrics::http::{self, Answer, Route, Site};
use crate::metrics::{ALIVE_MAX, page};
use crate::runtime::BoxFuture;
#[cfg(feature = "tls")]
use crate::runtime::tasks::spawn_blocking;

impl Cluster {
    /// Serves HTTP on `listener` until this host ends. The future does not keep the host running.
    ///
    /// | path | answer |
    /// |---|---|
    /// | `/` | a page with hosts, logs, moves, and what is wrong |
    /// | `/health` | [`Self::health`] as JSON |
    /// | `/metrics` | [`Self::metrics`] |
    /// | `/livez` | 200 while this host works. A state machine that hangs does not count |
    /// | `/readyz`, `/ok-to-stop` | [`Self::ready`] and [`Self::ok_to_stop`]: 200, or 503 with the reason |
    ///
    /// The port changes nothing. It has neither TLS nor passwords, and shows the names of all logs.
    ///
    /// ```no_run
    /// # async fn run(cluster: quorate_node::Cluster) -> std::io::Result<()> {
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:9000").await?;
    /// tokio::spawn(cluster.serve_http(listener));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// Safe to cancel: that closes the port.
    pub fn serve_http(&self, listener: TcpListener) -> impl Future<Output = ()> + Send + use<> {
        let site = Arc::new(Arc::downgrade(&self.0));
        let mut ended = self.0.ended.clone();
        async move {
            tokio::select! {
                _ = ended.wait_for(Option::is_some) => {}
                () = http::serve(site, listener) => {}
            }
        }
    }

    async fn answer(&self, route: Route) -> Result<Answer, ClusterError> {
        Ok(match route {
            Route::Metrics => http::text(self.metrics().await),
            // A restart for one log that hangs would stop all others, and replay the same command.
            Route::Live => match timeout(ALIVE_MAX, self.ask(|_| ())).await {
                Ok(asked) => http::verdict(asked.map_err(|ended| ended.to_string())),
                Err(_) => http::unavailable("the keeper of this host does not answer"),
            },
            Route::Ready => http::verdict(self.ready().await),
            Route::OkToStop => http::verdict(self.ok_to_stop().await),
            Route::Health => {
                let health = self.view().await?;
                page::json(self.id(), health).await
            }
            Route::Page => page::html(),
        })
    }
}

impl Site for Weak<Handle> {
    fn answer(&self, route: Route) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            let answer = match self.upgrade() {
                Some(handle) => Cluster(handle).answer(route).await,
                None => Err(ClusterError::Stopped),
            };
            answer.unwrap_or_else(|ended| http::unavailable(&ended.to_string()))
        })
    }
}

/// TLS of the port for hosts, and of that for clients.
#[cfg(feature = "tls")]
#[derive(Clone)]
pub(super) struct Certificates(
    pub(super) quorate_transport::Network,
    pub(super) Option<quorate_transport::ServerTls>,
);

#[cfg(feature = "tls")]
impl Certificates {
    /// Returns their expiries, with the name and the labels that the server gives them.
    pub(super) async fn metrics(&self) -> String {
        let Self(hosts, clients) = self.clone();
        let read = spawn_blocking(move || {
            let mut all = Vec::new();
            if let Some(expiry) = clients.map(|tls| tls.expiry()) {
                all.extend([("tls-cert", expiry.own), ("tls-ca", expiry.authorities)]);
            }
            if let quorate_transport::Network::Tls(tls) = hosts {
                let expiry = tls.expiry();
                all.extend([
                    ("peer-tls-cert", expiry.own),
                    ("peer-tls-ca", expiry.authorities),
                ]);
            }
            crate::certificate_metrics(&all)
        });
        read.await.unwrap_or_default()
    }
}
