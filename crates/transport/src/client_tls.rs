//! TLS for the client of a server.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::reload::{Reloaded, Sources};
use crate::tls::{TlsError, TlsFiles, client_config, reason};

/// TLS for a client of a server with [`ServerTls`](crate::ServerTls).
///
/// The files are read again at the first handshake after they have changed.
#[derive(Clone)]
pub struct ClientTls(Arc<Reloaded<Arc<ClientConfig>>>);

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientTls").field(&self.0.sources).finish()
    }
}

impl ClientTls {
    /// Reads the `authorities` that sign the certificates of servers, and the client's `own`
    /// certificate if servers ask for one.
    ///
    /// # Errors
    /// [`TlsError`] if a file is unreadable.
    pub fn open(authorities: &Path, own: Option<&TlsFiles>) -> Result<Self, TlsError> {
        let load = |sources: &Sources| {
            let authorities = sources.authorities.as_ref().expect("clients have them");
            client_config(authorities, sources.own.as_ref())
        };
        Reloaded::open(own.cloned(), Some(authorities.to_owned()), load).map(Self)
    }

    /// Encrypts a connection. The server's certificate must be valid for the host in `address`.
    ///
    /// # Errors
    /// If the server is gone. [`ErrorKind::InvalidData`] if the two sides do not agree.
    pub async fn connect<S>(&self, address: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let invalid = |why: String| io::Error::new(ErrorKind::InvalidData, why);
        let name = server_name(address).map_err(invalid)?;
        let connected = TlsConnector::from(self.0.current()).connect(name, stream);
        let connected = connected.await;
        connected.map_err(|error| reason(&error).map_or(error, invalid))
    }
}

/// Returns the host in `address`, for which a certificate must be valid.
pub(crate) fn server_name(address: &str) -> Result<ServerName<'static>, String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    ServerName::try_from(host.to_owned()).map_err(|_| format!("{host} is no host name"))
}
