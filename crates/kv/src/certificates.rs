//! Certificates that the settings name.

use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_kv::config::{ConfigError, Options};
use quorate_kv::server::Server;
use quorate_node::embedded::Certificates;
use quorate_transport::{Network, PeerTls, ServerTls, TlsError, TlsFiles, client_config};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::End;
use crate::tools::Stream;

/// Certificate for clients of this server.
pub(crate) struct ForClients(ServerTls);

impl ForClients {
    /// Reads the certificates for clients that these options name.
    pub(crate) fn open(options: &Options) -> Result<Option<Self>, End> {
        let Options {
            tls_cert,
            tls_key,
            tls_ca,
            ..
        } = options;
        if [tls_cert, tls_key, tls_ca]
            .iter()
            .all(|file| file.is_none())
        {
            return Ok(None);
        }
        let files = TlsFiles {
            cert: needed("tls-cert", tls_cert.as_ref())?,
            key: needed("tls-key", tls_key.as_ref())?,
        };
        let tls = ServerTls::open(files, tls_ca.clone());
        tls.map(|tls| Some(Self(tls)))
            .map_err(|error| unusable(&error))
    }

    /// Returns `true` if clients must show a certificate.
    pub(crate) fn verifies_clients(&self) -> bool {
        self.0.verifies_clients()
    }

    /// Lets `server` accept only encrypted connections.
    pub(crate) fn protect(self, server: Server) -> Server {
        server.with_tls(self.0)
    }
}

/// Returns the network for other members, encrypted if these options name certificates. The
/// others reach this member at `address`, which is empty if it is not known.
pub(crate) fn network(options: &Options, address: &str) -> Result<Network, End> {
    let Options {
        peer_tls_cert: cert,
        peer_tls_key: key,
        peer_tls_ca: ca,
        ..
    } = options;
    if [cert, key, ca].iter().all(|file| file.is_none()) {
        return Ok(Network::Sockets);
    }
    let files = TlsFiles {
        cert: needed("peer-tls-cert", cert.as_ref())?,
        key: needed("peer-tls-key", key.as_ref())?,
    };
    let tls = PeerTls::open(files.clone(), needed("peer-tls-ca", ca.as_ref())?);
    let tls = tls.map_err(|error| unusable(&error))?;
    let host = host(address);
    if is_for_host(&files.cert, host) == Some(false) {
        let why = format!(
            "the certificate is not for {host}, where other members reach this one: \
             add that to its subjectAltName, or correct --address or --peers"
        );
        return Err(unusable(&TlsError {
            file: files.cert,
            why,
        }));
    }
    Ok(Network::Tls(tls))
}

/// Returns whether the first certificate in a file names `host`. `None` if that cannot be told.
fn is_for_host(file: &Path, host: &str) -> Option<bool> {
    let text = std::fs::read_to_string(file).ok()?;
    let first =
        CertificateDer::from_pem_slice(text.trim_start_matches('\u{feff}').as_bytes()).ok()?;
    let (first, host) = (
        ParsedCertificate::try_from(&first).ok()?,
        ServerName::try_from(host).ok()?,
    );
    Some(verify_server_name(&first, &host).is_ok())
}

/// Certificates that both ports use.
#[derive(Clone)]
pub(crate) struct InUse(Certificates);

impl InUse {
    pub(crate) fn new(clients: Option<&ForClients>, network: &Network) -> Self {
        let clients = clients.map(|tls| tls.0.clone());
        Self(Certificates(network.clone(), clients))
    }

    /// Lets the health of `server` name a certificate that expires.
    pub(crate) fn report_to(self, server: Server) -> Server {
        server.with_certificate_expiry(self.0.watch())
    }

    /// Adds their expiries. Blocks on the disk.
    #[cfg(feature = "metrics")]
    pub(crate) fn write(&self, metrics: &mut quorate_placement::metrics::Metrics) {
        let Certificates(members, clients) = &self.0;
        quorate_node::monitor::write_certificates(metrics, members, clients.as_ref());
    }
}

fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn needed(name: &'static str, file: Option<&PathBuf>) -> Result<PathBuf, End> {
    let missing = || End::new(78, ConfigError::Missing(name));
    file.cloned().ok_or_else(missing)
}

fn unusable(error: &TlsError) -> End {
    End::new(78, format_args!("TLS: {error}"))
}

/// Settings for a connection to a server.
pub(crate) struct ToServer(Arc<ClientConfig>);

impl ToServer {
    /// Reads the certificates of the authorities that may have signed the server's, and the client's own.
    pub(crate) fn open(
        authorities: Option<&Path>,
        own: Option<(PathBuf, PathBuf)>,
    ) -> Result<Option<Self>, End> {
        let own = own.map(|(cert, key)| TlsFiles { cert, key });
        let config = authorities.map(|ca| client_config(ca, own.as_ref()));
        let config = config.transpose().map_err(|error| unusable(&error))?;
        Ok(config.map(Self))
    }

    /// Encrypts a connection to `address`.
    pub(crate) fn encrypt(&self, address: &str, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let host = ServerName::try_from(host(address).to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(self.0.clone(), host).map_err(io::Error::other)?;
        Ok(Box::new(StreamOwned::new(session, stream)))
    }
}
