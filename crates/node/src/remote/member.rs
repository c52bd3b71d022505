//! Members that a client asks: at fixed addresses, or wherever their log is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Position, RequestError, SessionId};
use tokio::time::{sleep, timeout_at};

use super::connection::Remote;
use super::messages::{Answer, Call, Request, Target};
use super::route::Route;
use crate::Applied;
use crate::log::retries::{Access, Endpoint};
use crate::runtime::clock::deadline_after;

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

    pub(super) async fn call(&self, call: Call, body: Bytes) -> Answer {
        match self {
            Self::At(remote, to) => {
                remote
                    .call(Request {
                        to: *to,
                        call,
                        body,
                    })
                    .await
            }
            Self::Of(route, place) => route.call(*place, call, body).await,
        }
    }
}

impl Endpoint for Member {
    type Reply = Bytes;

    fn is_present(&self) -> bool {
        self.remote().is_some()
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

    async fn apply(
        &self,
        place: (SessionId, u64, u64),
        version: u16,
        command: Bytes,
    ) -> Result<Applied<Bytes>, RequestError> {
        let (position, reply) = self.call(Call::Apply { place, version }, command).await?;
        let position = Position(position);
        Ok(Applied { position, reply })
    }
}
