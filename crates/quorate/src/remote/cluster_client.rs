//! Client of a cluster, in a process that is none of its hosts.

use std::fmt;
use std::sync::Arc;

use quorate_core::StateMachine;
use quorate_node::runtime::BoxFuture;

use super::hosts::{CLUSTER, Hosts};
use super::logs::Logs;
use super::machine::short_name;
use super::messages::Lookup;
use super::{Client, ClientConfig, ClientError, Members};

/// Finds the logs of a `Cluster` by name, through any of its hosts.
///
/// It keeps learning the addresses of the other hosts, and has to reach them, too. Reads prefer the
/// host that has answered first, and then its zone. Keep one for the process: clones and the clients
/// of all logs share one connection to each host.
///
/// ```no_run
/// # use quorate::{ClientError, ClusterClient, Queryable};
/// # async fn run<Ledger: Queryable>(pay: Ledger::Command) -> Result<(), ClientError> {
/// let cluster = ClusterClient::connect("127.0.0.1:7100").await?;
/// cluster.log::<Ledger>("acme").await?.execute(&pay).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ClusterClient(Arc<Logs>);

impl ClusterClient {
    /// Connects to the host with this address for clients, without TLS. If the hosts have a secret,
    /// put its key into [`ClientConfig`], and call [`Self::connect_with`].
    ///
    /// # Errors
    /// [`ClientError`] if it has not answered as a host of a cluster within 30 s.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn connect(address: impl Into<String>) -> Result<Self, ClientError> {
        Self::connect_with(Self::config([address.into()])).await
    }

    /// Returns the default settings for [`Self::connect_with`]. One of the hosts has to answer.
    pub fn config<A: ToString>(addresses: impl IntoIterator<Item = A>) -> ClientConfig {
        ClientConfig::new(CLUSTER, addresses)
    }

    /// Connects with the addresses, the timeouts and the TLS of a [config](Self::config).
    ///
    /// # Errors
    /// [`ClientError`] if no host has answered by the deadline.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn connect_with(config: ClientConfig) -> Result<Self, ClientError> {
        Self::begin(config).await
    }

    fn begin(config: ClientConfig) -> BoxFuture<'static, Result<Self, ClientError>> {
        Box::pin(async {
            let hosts = Hosts::new(config, None);
            hosts.dial_given().await;
            hosts.learn(&hosts.find(&Lookup::Hosts).await?);
            Ok(Self(Logs::new(hosts)))
        })
    }

    /// Returns a client of the log that has this name now. It takes one round trip to a host, and all
    /// clients of a log share a session, so you can call it for each request.
    ///
    /// The client stays with that log wherever it moves, and fails with [`ClientError::Gone`] once
    /// it is dropped. If the catalog has no quorum, the newest catalog within reach answers.
    ///
    /// # Errors
    /// [`ClientError::OtherMachine`] unless `S`, without its modules, has the name of the type on the
    /// hosts, or that of the kind. [`ClientError::NotFound`], or another [`ClientError`] if no host
    /// can tell.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn log<S: StateMachine>(&self, name: &str) -> Result<Client<S>, ClientError> {
        self.members(name, &short_name::<S>()).await.map(Client::of)
    }

    /// Does the same for a type with another name than on the hosts. The log must have this `kind`,
    /// as the hosts have named it in `ClusterConfig::machine`.
    ///
    /// # Errors
    /// As [`Self::log`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn log_of_kind<S: StateMachine>(
        &self,
        name: &str,
        kind: &str,
    ) -> Result<Client<S>, ClientError> {
        self.members(name, kind).await.map(Client::of)
    }

    fn members<'a>(
        &'a self,
        name: &'a str,
        asked: &'a str,
    ) -> BoxFuture<'a, Result<Arc<Members>, ClientError>> {
        Box::pin(async move {
            let found = self.0.hosts.find(&Lookup::Name(name.to_owned())).await?;
            if let Some(log) = found.log_details()
                && log.type_name.as_deref() != Some(asked)
                && !log.kind.eq_ignore_ascii_case(asked)
            {
                return Err(ClientError::OtherMachine {
                    kind: log.kind.clone(),
                    asked: asked.to_owned(),
                });
            }
            self.0
                .client_for(&found)
                .ok_or_else(|| ClientError::NotFound(name.to_owned()))
        })
    }
}

impl fmt::Debug for ClusterClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterClient").finish_non_exhaustive()
    }
}
