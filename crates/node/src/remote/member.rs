//! Members that a client asks: at fixed addresses, or wherever their log is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Position, RequestError, SessionId};

use super::connection::Remote;
use super::messages::{Answer, Call, Request};
use super::route::Route;
use crate::Applied;
use crate::log::retries::Endpoint;

/// Member in the list of a client.
pub(super) enum Member {
    At(Arc<Remote>),
    /// The host that has this place among the present hosts of a log.
    Of(Arc<Route>, usize),
}

impl Member {
    pub(super) fn remote(&self) -> Option<Arc<Remote>> {
        match self {
            Self::At(remote) => Some(Arc::clone(remote)),
            Self::Of(route, place) => route.host(*place),
        }
    }

    pub(super) async fn call(&self, call: Call, body: Bytes) -> Answer {
        match self {
            Self::At(remote) => {
                remote
                    .call(Request {
                        to: None,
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
