//! Client of a cluster, in a process that is none of its hosts.

use std::fmt;
use std::sync::Arc;

use quorate_core::TypedStateMachine;

use super::messages::Lookup;
use super::route::{CLUSTER, Hosts};
use super::{Client, ClientConfig, ClientError};

/// Finds the logs of a `Cluster` by name, through any of its hosts.
///
/// It learns the addresses of the other hosts, and has to reach them, too. Clones and the clients
/// of all logs share one connection to each host.
///
/// ```no_run
/// # use quorate_node::{ClientError, ClusterClient, Queryable};
/// # async fn run<Ledger: Queryable>(pay: Ledger::Command) -> Result<(), ClientError> {
/// let cluster = ClusterClient::connect("10.0.0.1:7100").await?;
/// cluster.log::<Ledger>("acme").await?.execute(&pay).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ClusterClient(Arc<Hosts>);

impl ClusterClient {
    /// Connects to the host with this address for clients, without TLS.
    ///
    /// # Errors
    /// [`ClientError`] if it has not answered as a host of a cluster within 30 s.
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
    pub async fn connect_with(config: ClientConfig) -> Result<Self, ClientError> {
        let hosts = Hosts::new(config, None);
        hosts.learn(&hosts.find(&Lookup::Hosts, 0).await?);
        Ok(Self(hosts))
    }

    /// Returns a client of the log that has this name now. Its state machine must be `S`.
    ///
    /// The client stays with that log wherever it moves, and fails with [`ClientError::Gone`] once
    /// it is dropped. Each has a session of its own, so keep it and clone it. If the catalog has no
    /// quorum, a host answers from the last catalog that it has seen.
    ///
    /// # Errors
    /// [`ClientError::NotFound`], or another [`ClientError`] if no host can tell.
    pub async fn log<S: TypedStateMachine>(&self, name: &str) -> Result<Client<S>, ClientError> {
        let found = self.0.find(&Lookup::Name(name.to_owned()), 0).await?;
        let members = self.0.members(&found);
        members
            .map(Client::of)
            .ok_or_else(|| ClientError::NotFound(name.to_owned()))
    }
}

impl fmt::Debug for ClusterClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterClient").finish_non_exhaustive()
    }
}
