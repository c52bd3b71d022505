//! The HTTP port of a single member, and the probes of a process that stands and falls with one.

use std::sync::Arc;

use quorate_core::StateMachine;
use quorate_placement::metrics::Form;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{ALIVE_MAX, Asked, ClusterSite, Site, serve};
use crate::log::node::Node;
use crate::readiness::{Probed, Readiness};
use crate::runtime::BoxFuture;

/// Function of the program that is called for each request.
type Source<T> = Box<dyn Fn() -> BoxFuture<'static, T> + Send + Sync>;

/// Names of logs, with their members if they run.
type Logs<S> = Vec<(String, Option<Node<S>>)>;

/// Answers to `/livez` and `/readyz` for a member and the further logs of its host.
pub struct MemberProbes<S: StateMachine> {
    node: Node<S>,
    logs: Source<Option<Logs<S>>>,
    readiness: Readiness,
}

struct MemberSite<S: StateMachine> {
    probes: MemberProbes<S>,
    /// The program's own metrics.
    more: Source<String>,
}

/// Serves `/metrics`, `/livez` and `/readyz` on `listener` until the member ends.
///
/// A member is live while its event loop answers. It is ready once it has applied everything that
/// was committed when it started, as long as it knows a leader. It is not ready while it lacks data,
/// is under repair, or waits for its vote.
///
/// # Cancel safety
/// Safe to cancel: that closes the port.
pub async fn serve_metrics<S: StateMachine>(node: Node<S>, listener: TcpListener) {
    serve_metrics_with(node, listener, || async { String::new() }).await;
}

/// Serves as [`serve_metrics`] does, and adds the metrics that `more` returns in the text format of Prometheus.
///
/// # Cancel safety
/// Safe to cancel: that closes the port.
pub async fn serve_metrics_with<S, F>(
    node: Node<S>,
    listener: TcpListener,
    more: impl Fn() -> F + Send + Sync + 'static,
) where
    S: StateMachine,
    F: Future<Output = String> + Send + 'static,
{
    serve_metrics_of_logs(node, listener, more, || async { Some(Vec::new()) }).await;
}

/// Serves as [`serve_metrics_with`] does, with a `/readyz` that also covers further logs of the host.
///
/// `logs` returns the name of each log that counts on this host, with its member if that runs, or
/// `None` if it cannot tell. It may take them from the state of `node`.
///
/// The host is ready once each log has caught up since its start, as long as one of them has a
/// leader. It is never ready with a log that does not run, is empty or is under repair. A whole copy
/// of a log without a quorum stops counting after a minute.
///
/// # Cancel safety
/// Safe to cancel: that closes the port.
pub async fn serve_metrics_of_logs<S, F, G>(
    node: Node<S>,
    listener: TcpListener,
    more: impl Fn() -> F + Send + Sync + 'static,
    logs: impl Fn() -> G + Send + Sync + 'static,
) where
    S: StateMachine,
    F: Future<Output = String> + Send + 'static,
    G: Future<Output = Option<Vec<(String, Option<Node<S>>)>>> + Send + 'static,
{
    let site = Arc::new(MemberSite {
        probes: MemberProbes::new(node.clone(), logs),
        more: Box::new(move || Box::pin(more())),
    });
    tokio::select! {
        _ = node.stopped() => {}
        () = serve(site, listener) => {}
    }
}

impl<S: StateMachine> MemberProbes<S> {
    /// Returns the probes. `logs` is as for [`serve_metrics_of_logs`].
    pub fn new<G>(node: Node<S>, logs: impl Fn() -> G + Send + Sync + 'static) -> Self
    where
        G: Future<Output = Option<Logs<S>>> + Send + 'static,
    {
        Self {
            node,
            logs: Box::new(move || Box::pin(logs())),
            readiness: Readiness::default(),
        }
    }

    /// Fails if the event loop of the member does not answer.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn live(&self) -> Result<(), String> {
        match timeout(ALIVE_MAX, self.node.inspect(|_, _| ())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err("the event loop does not answer".to_owned()),
        }
    }

    /// Fails with the reason if the host is not ready.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn ready(&self) -> Result<(), String> {
        let list = async || {
            let logs = timeout(ALIVE_MAX, (self.logs)()).await.ok().flatten();
            logs.ok_or("this member cannot tell yet which logs it has")
        };
        let logs = list().await?;
        let mut probed = vec![("this member", Some(&self.node as &dyn Probed))];
        for (name, node) in &logs {
            probed.push((name, node.as_ref().map(|node| node as &dyn Probed)));
        }
        self.readiness
            .check(&probed, |_| quorate_placement::Excuse::None)
            .await?;
        // The first list may be from a state that had not caught up.
        let is_checked = |name: &String| logs.iter().any(|(other, _)| other == name);
        match list().await?.iter().find(|(name, _)| !is_checked(name)) {
            Some((name, _)) => Err(format!("{name} is new on this host")),
            None => Ok(()),
        }
    }
}

impl<S: StateMachine> Site for MemberSite<S> {
    /// One log has few series, so both forms are the same.
    fn metrics(&self, _: Form) -> Asked<'_, String> {
        Box::pin(async { Ok(self.probes.node.metrics().await + &(self.more)().await) })
    }

    fn live(&self) -> Asked<'_, ()> {
        Box::pin(self.probes.live())
    }

    fn ready(&self) -> Asked<'_, ()> {
        Box::pin(self.probes.ready())
    }

    fn cluster(&self) -> Option<&dyn ClusterSite> {
        None
    }
}
