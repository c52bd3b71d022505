//! Members that a client asks: at fixed addresses, or wherever their log is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::Either;
use quorate_core::{Position, RequestError, SessionId};
use quorate_node::Applied;
use quorate_node::log::retries::{Access, Endpoint};
use quorate_node::runtime::clock::deadline_after;
use tokio::time::{sleep, timeout_at};

use super::connection::Remote;
use super::messages::{Answer, Call, Request, Target};
use super::route::Route;

/// Member in the list of a client.
#[derive(Clone)]
pub(super) enum Member {
    /// A member at one address, or a host with the log that is meant.
    At(Arc<Remote>, Option<Target>),
    /// The host that has this place among the present hosts of a log.
    Of(Arc<Route>, usize),
}

impl Member {
    pub(super) fn remote(&self) -> Option<Arc<Remote>> {
        match self {
            Self::At(remote, _) => Some(Arc::clone(remote)),
            Self::Of(route, place) => route.host(*place),
        }
    }

    /// Returns the host that has this place now, for calls that belong together.
    pub(super) fn fixed(&self) -> Option<Self> {
        match self {
            Self::At(..) => Some(self.clone()),
            Self::Of(route, place) => Some(Self::At(route.host(*place)?, Some(route.target))),
        }
    }

    /// Sends a query. Gives up after `patience`, not counting the time for which the query runs.
    pub(super) async fn query(&self, call: Call, query: &Bytes, patience: Duration) -> Answer {
        let host = self.fixed();
        let idle = async {
            let mut until = deadline_after(patience);
            loop {
                let runs = async {
                    sleep(patience / 4).await;
                    Box::pin(host.as_ref()?.call(Call::IsRunning, query.clone()))
                        .await
                        .ok()
                };
                match timeout_at(until, runs).await {
                    Ok(Some((1, _))) => until = deadline_after(patience),
                    Ok(_) => {}
                    Err(_) => return Err(RequestError::Unknown),
                }
            }
        };
        tokio::select! {
            biased;
            answer = self.call(call, query.clone()) => answer,
            given_up = idle => given_up,
        }
    }

    pub(super) fn call(&self, call: Call, body: Bytes) -> impl Future<Output = Answer> + Send {
        match *self {
            Self::At(ref remote, to) => Either::Left(remote.call(Request { to, call, body })),
            Self::Of(ref route, place) => Either::Right(route.call(place, call, body)),
        }
    }
}

impl Endpoint for Member {
    type Reply = Bytes;

    fn is_present(&self) -> bool {
        self.remote().is_some()
    }

    fn is_reachable(&self) -> bool {
        match self {
            Self::At(remote, _) => remote.is_reachable(),
            // The route chooses the first host itself.
            Self::Of(..) => true,
        }
    }

    fn first(&self, access: Access) -> Option<usize> {
        match self {
            Self::At(..) => None,
            Self::Of(route, _) => Some(route.first(access)),
        }
    }

    async fn open(&self, ttl: Duration) -> Result<SessionId, RequestError> {
        let (session, _) = self.call(Call::Open { ttl }, Bytes::new()).await?;
        Ok(SessionId(session))
    }

    async fn close(&self, session: SessionId) -> Result<(), RequestError> {
        let closed = self.call(Call::Close { session }, Bytes::new()).await;
        closed.map(drop)
    }

    fn apply(
        &self,
        place: (SessionId, u64, u64),
        version: u16,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Bytes>, RequestError>> + Send {
        // An `async fn` would hold its arguments twice, in the future of each command.
        let answer = self.call(Call::Apply { place, version }, command);
        answer.map_ok(|(position, reply)| Applied {
            position: Position(position),
            reply,
        })
    }
}
