//! Access control for the two ports of a host.

use quorate_node::{HostError, StartError};
use quorate_transport::{BindError, Network};

use super::{ClusterConfig, ClusterError};

#[cfg(feature = "tls")]
const ADVICE: &str = "Make one with `Secret::generate`, and give it to all hosts with \
                      `ClusterConfig::secret`. Or accept that risk with `ClusterConfig::insecure`";
#[cfg(not(feature = "tls"))]
const ADVICE: &str = "Turn on the feature `tls`, and set `ClusterConfig::secret`. Or accept that \
                      risk with `ClusterConfig::insecure`";

/// Settings that reach the ports only at the start, so that the order of their calls does not count.
#[derive(Default)]
pub(super) struct Access {
    #[cfg(feature = "tls")]
    pub(super) secret: Option<crate::Secret>,
    pub(super) is_insecure: bool,
}

/// Passes the secret, or the leave to do without one, to both ports.
#[cfg_attr(
    not(feature = "tls"),
    allow(clippy::unnecessary_wraps, reason = "for TLS")
)]
pub(super) fn apply(config: &mut ClusterConfig) -> Result<(), ClusterError> {
    let is_insecure = config.access.is_insecure;
    let network = &mut config.host.node.network;
    #[cfg(feature = "tls")]
    if let Some(mut secret) = config.access.secret.take() {
        if is_insecure {
            secret = secret.optional();
        }
        match network {
            Network::Tls(_) => {
                let why = "give a host either a secret or certificates";
                return Err(ClusterError::Config(why.to_owned()));
            }
            // The hosts of a `TestCluster` have no sockets.
            Network::Memory(_) => {}
            Network::Sockets | Network::Insecure => *network = Network::from(&secret),
        }
        let tls = quorate_transport::ServerTls::from(&secret);
        // An optional secret proves nothing about a peer, and other hosts may still lack it.
        if tls.verifies_clients() {
            config.settings.trusts_peers = true;
            config.client.tls = Some(crate::ClientTls::from(&secret));
        }
        config.port.tls.get_or_insert(tls);
    }
    if is_insecure && matches!(network, Network::Sockets) {
        *network = Network::Insecure;
    }
    config.port.insecure |= is_insecure;
    Ok(())
}

/// Converts the error of a port. If that is exposed, the advice names the settings of a cluster.
pub(super) fn refusal(mut error: BindError) -> ClusterError {
    if let BindError::Exposed { advice, .. } = &mut error {
        *advice = ADVICE;
        return ClusterError::Config(error.to_string());
    }
    StartError::Bind(error).into()
}

/// Does the same for the error of the host, which opens the port for hosts.
pub(super) fn reword(error: HostError) -> ClusterError {
    match error {
        HostError::Start(StartError::Bind(error)) => refusal(error),
        error => error.into(),
    }
}
