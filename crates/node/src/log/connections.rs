//! Connections of a log: those of its own transport, or a part of those of its host.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_host::{FrameHeader, LogName};
use quorate_transport::{ConnectionId, Frame, Lane, Transport, Verdict};
use tokio::task::spawn_blocking;
use tracing::Span;

use crate::host::route::Route;
use crate::log::admission::Verifier;

#[derive(Clone)]
pub(crate) struct Connections {
    pub(crate) transport: Transport,
    /// `None` if the transport is the log's own.
    pub(crate) route: Option<Arc<Route>>,
}

impl Connections {
    /// Returns the only connection that may take a message to `to`, and its header if it needs one.
    /// `None` if that peer must get none.
    pub(crate) fn to(
        &self,
        to: NodeId,
        lane: Lane,
    ) -> Option<(ConnectionId, Option<(FrameHeader, &LogName)>)> {
        let header = match &self.route {
            Some(route) => Some(route.header(to)?),
            None => None,
        };
        Some((self.transport.connection(to, lane), header))
    }

    /// Sends the frames of an iteration. Returns the number of those that are lost.
    pub(crate) fn send(&self, frames: &mut Vec<(NodeId, ConnectionId, Frame)>) -> u64 {
        let route = self.route.as_ref().filter(|_| !frames.is_empty());
        let queues = route.filter(|route| !route.on_sending());
        let sent = frames
            .drain(..)
            .map(|(to, connection, frame)| match queues {
                Some(_) => self.transport.queue(connection, to, frame),
                None => self.transport.send_over(connection, to, frame),
            });
        let lost = sent.filter(Result::is_err).count();
        queues.inspect(|route| route.flush_soon());
        lost as u64
    }

    /// Lets the verifier decide without a peer, on a thread that may block, and carries out its verdict.
    /// Returns `None` at the end of the runtime.
    pub(crate) async fn decide<R: Send + 'static>(
        &self,
        verifier: &Arc<Verifier>,
        decide: impl FnOnce(&Verifier) -> (Verdict, R) + Send + 'static,
    ) -> Option<R> {
        let _permit = match &self.route {
            Some(route) => Some(route.permit().await),
            None => None,
        };
        let (this, verifier, span) = (self.clone(), Arc::clone(verifier), Span::current());
        let decided = spawn_blocking(move || {
            let (_entered, mut result) = (span.entered(), None);
            let decide = || {
                let (verdict, also) = decide(&verifier);
                result = Some(also);
                verdict
            };
            match &this.route {
                Some(route) => route.verify(&verifier, None, decide),
                None => this.transport.verify(decide),
            }
            result
        });
        decided.await.ok().flatten()
    }

    /// Ends the use of the connections. Own ones have `grace` to send what is queued.
    pub(crate) async fn close(&self, grace: Duration) {
        match &self.route {
            Some(route) => route.close(),
            None => drop(self.transport.shutdown(grace).await),
        }
    }
}
