//! TLS for the client of a server.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::raw_keys::Dialling;
use crate::reload::{Reloaded, Sources};
use crate::secret::{Secret, read_client_key};
use crate::tls::{TlsError, TlsFiles, client_config, reason};

/// TLS for a client of a server with [`ServerTls`](crate::ServerTls).
///
/// The files are read again at the first handshake after they have changed.
#[derive(Clone)]
pub struct ClientTls(Proof);

/// What a client shows.
#[derive(Clone)]
enum Proof {
    Certificate(Arc<Reloaded<Arc<ClientConfig>>>),
    Key(Arc<Reloaded<Dialling>>),
    Secret(Secret),
}

impl From<&Secret> for ClientTls {
    fn from(secret: &Secret) -> Self {
        Self(Proof::Secret(secret.clone()))
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files: &dyn fmt::Debug = match &self.0 {
            Proof::Certificate(files) => &files.sources,
            Proof::Key(file) => &file.sources,
            Proof::Secret(secret) => secret,
        };
        f.debug_tuple("ClientTls").field(files).finish()
    }
}

impl ClientTls {
    /// Reads the [key for clients](Secret::client_key) of hosts that have a secret. The secret
    /// itself will do, too.
    ///
    /// # Errors
    /// [`TlsError`] if the file is unreadable or has no key, or if other users can read it.
    pub fn open_key(file: impl Into<PathBuf>) -> Result<Self, TlsError> {
        let load = |sources: &Sources| read_client_key(sources.secret());
        Ok(Self(Proof::Key(Reloaded::of_secret(file.into(), load)?)))
    }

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
        let files = Reloaded::open(own.cloned(), Some(authorities.to_owned()), load)?;
        Ok(Self(Proof::Certificate(files)))
    }

    /// Encrypts a connection. A certificate of the server must be valid for the host in `address`.
    ///
    /// # Errors
    /// If the server is gone. [`ErrorKind::InvalidData`] if the two sides do not agree.
    pub async fn connect<S>(&self, address: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let invalid = |why: String| io::Error::new(ErrorKind::InvalidData, why);
        let Dialling { config, name } = match &self.0 {
            Proof::Certificate(files) => Dialling {
                config: files.current(),
                name: server_name(address).map_err(invalid)?,
            },
            Proof::Key(file) => file.current(),
            Proof::Secret(secret) => secret.keys().as_client.clone(),
        };
        let connected = TlsConnector::from(config).connect(name, stream);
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
