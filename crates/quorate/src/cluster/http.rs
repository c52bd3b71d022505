//! Answers of a host of a cluster on its HTTP port.

use std::sync::{Arc, Weak};

use quorate_core::NodeId;
use quorate_node::embedded::Program;
use quorate_node::monitor;
use quorate_node::monitor::{ALIVE_MAX, Asked, ClusterSite, HostSample, Site};
use quorate_node::runtime::BoxFuture;
use quorate_node::runtime::tasks::spawn_blocking;
use quorate_placement::metrics::{Form, Metrics, Scope};
use quorate_placement::{Catalog, CopyId, Health};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::typed::Typed;
use super::{Cluster, ClusterError, Handle};

impl Cluster {
    /// Serves HTTP on `listener` until this host ends. The future does not keep the host running.
    ///
    /// | path | answer |
    /// |---|---|
    /// | `/` | a page with hosts, logs, moves, and what is wrong |
    /// | `/health` | [`Self::health`] as JSON |
    /// | `/metrics?form=compact` | [`Self::compact_metrics`] |
    /// | `/metrics` | [`Self::metrics`] |
    /// | `/livez` | 200 while this host works. A state machine that hangs does not count |
    /// | `/readyz`, `/ok-to-stop` | [`Self::ready`] and [`Self::ok_to_stop`]: 200, or 503 with the reason |
    ///
    /// The port changes nothing. It has neither TLS nor passwords, and shows the names of all logs.
    ///
    /// ```no_run
    /// # async fn run(cluster: quorate::Cluster) -> std::io::Result<()> {
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:9000").await?;
    /// tokio::spawn(cluster.serve_http(listener));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// Safe to cancel: that closes the port.
    pub fn serve_http(&self, listener: TcpListener) -> impl Future<Output = ()> + Send + use<> {
        let site = Arc::new(HostSite(Arc::downgrade(&self.0)));
        let mut ended = self.0.ended.clone();
        async move {
            tokio::select! {
                _ = ended.wait_for(Option::is_some) => {}
                () = monitor::serve(site, listener) => {}
            }
        }
    }

    /// Returns the metrics of the cluster and of this host, in the text format of Prometheus. A log
    /// has about a dozen series, with its name in the label `log`. Histograms cover the whole host.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn compact_metrics(&self) -> String {
        self.metrics_in(Form::Compact).await
    }

    /// Returns the [health](Health::metrics) and the [metrics of this host](crate::Host::metrics),
    /// in the text format of Prometheus. In the latter, a log is labelled with `log-` and its
    /// number, and has over 100 series. For many logs, use [`Self::compact_metrics`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn metrics(&self) -> String {
        self.metrics_in(Form::Full).await
    }

    fn metrics_in(&self, form: Form) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let health = self.health().await;
            let catalog = self.catalog();
            let scope_of = |copy: &str| match form {
                Form::Full => Some(Scope::of_log(copy)),
                Form::Compact => scope_by_name(&catalog, copy),
            };
            let sample = HostSample::take(&self.0.host, form, &scope_of).await;
            #[cfg(feature = "tls")]
            let quorate_node::embedded::Certificates(hosts, clients) = self.0.certificates.clone();
            let text = spawn_blocking(move || {
                let mut metrics = Metrics::default();
                metrics.health(&health, form);
                sample.write(&mut metrics);
                sample.write_shared_links(&mut metrics);
                #[cfg(feature = "tls")]
                monitor::write_certificates(&mut metrics, &hosts, clients.as_ref());
                metrics.into_text()
            });
            text.await.unwrap_or_default()
        })
    }
}

/// Labels a copy with the name of its log. The catalog gets no label: a user's log may have any name.
fn scope_by_name(catalog: &Catalog, copy: &str) -> Option<Scope> {
    let copy = CopyId::parse(copy.strip_prefix(Typed::PREFIX)?)?;
    if copy == CopyId::CATALOG {
        return Some(Scope::default());
    }
    let log = catalog.logs.get(&copy.log)?;
    (log.birth == copy.birth).then(|| Scope::of_log(&log.name))
}

/// Site that does not keep its host running.
struct HostSite(Weak<Handle>);

impl HostSite {
    fn host(&self) -> Result<Cluster, String> {
        let host = self.0.upgrade().map(|handle| Cluster(handle, None));
        host.ok_or_else(|| ClusterError::Stopped.to_string())
    }
}

impl Site for HostSite {
    fn metrics(&self, form: Form) -> Asked<'_, String> {
        Box::pin(async move { Ok(self.host()?.metrics_in(form).await) })
    }

    fn live(&self) -> Asked<'_, ()> {
        Box::pin(async {
            // A restart for one log that hangs would stop all others, and replay the same command.
            match timeout(ALIVE_MAX, self.host()?.ask(|_| ())).await {
                Ok(asked) => asked.map_err(|ended| ended.to_string()),
                Err(_) => Err("the keeper of this host does not answer".to_owned()),
            }
        })
    }

    fn ready(&self) -> Asked<'_, ()> {
        Box::pin(async { self.host()?.ready().await })
    }

    fn cluster(&self) -> Option<&dyn ClusterSite> {
        Some(self)
    }
}

impl ClusterSite for HostSite {
    fn ok_to_stop(&self) -> Asked<'_, ()> {
        Box::pin(async { self.host()?.ok_to_stop().await })
    }

    fn health(&self) -> Asked<'_, (NodeId, Arc<Health>)> {
        Box::pin(async {
            let host = self.host()?;
            let health = host.view().await.map_err(|ended| ended.to_string())?;
            Ok((host.id(), health))
        })
    }
}
