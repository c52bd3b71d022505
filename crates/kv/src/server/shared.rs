//! State that all connections share.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::server::admin::users::{Right, Users};
use crate::server::config::ServerConfig;
use crate::server::connection::admission::AdmissionQueue;
use crate::server::connection::budget::Budget;
use crate::server::connection::clients::Clients;
use crate::server::events::Events;
use crate::server::script::Scripts;
use crate::server::shard::version::KnownVersion;

/// State that all connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: ServerConfig,
    pub(crate) large_requests: Budget,
    pub(crate) admission: AdmissionQueue,
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) clients: Clients,
    pub(crate) version: KnownVersion,
    pub(crate) events: Events,
    /// `None` if every client may do everything.
    pub(crate) users: Option<Arc<Users>>,
    pub(crate) unread_max: Duration,
    pub(crate) answer_max: Duration,
    pub(crate) closing: watch::Receiver<bool>,
}

impl Shared {
    /// Returns the right of a client before it has sent a password.
    pub(crate) fn right_at_first(&self) -> Option<Right> {
        self.users.is_none().then_some(Right::Admin)
    }
}

/// Waits until the server closes.
pub(crate) async fn closed(closing: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, so the server closes as well.
    let _ = closing.wait_for(|closing| *closing).await;
}
