//! TLS: connections that are encrypted with a secret or with certificates, and the files of those
//! certificates.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf, copy, empty, join,
    sink, split,
};
use tokio::time::timeout;
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{
    NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier,
};
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, ClientConfig, Error, InvalidMessage, PeerIncompatible,
    RootCertStore, ServerConfig,
};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::client_tls::server_name;
use crate::provider::provider;
use crate::raw_keys::Dialling;
use crate::reload::{Expiry, Reloaded, Sources};
use crate::secret::Secret;
use crate::wire::Wire;

/// Size of the buffer for encrypted data, in bytes. It holds several records, so that a read of the socket is worth it.
const BUFFER_BYTES: usize = 64 * 1024;

/// Time that a rejected peer has to read the reason.
const REASON_MAX: Duration = Duration::from_millis(500);

/// First byte of a connection with TLS.
const HANDSHAKE_RECORD: u8 = 22;

/// Paths of PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificate of this side, followed by those of intermediate authorities.
    pub cert: PathBuf,
    /// Private key of the certificate.
    pub key: PathBuf,
}

/// Error for a secret or a certificate that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {why}", file.display())]
pub struct TlsError {
    /// Path of the file.
    pub file: PathBuf,
    /// Reason.
    pub why: String,
}

impl TlsError {
    pub(crate) fn new(file: &Path, why: impl fmt::Display) -> Self {
        let (file, why) = (file.to_owned(), why.to_string());
        Self { file, why }
    }
}

/// Mutual TLS between members, for [`Network::Tls`](crate::Network::Tls).
///
/// Both sides have the [`Secret`] of the cluster, or show a certificate that one of its authorities
/// has signed. The files are read again at the first handshake after they have changed.
#[derive(Clone, Debug)]
pub struct PeerTls(Trust<PeerConfigs>);

/// TLS for clients of a server. `ServerTls::from` makes it from a [`Secret`], for clients that have
/// its key.
///
/// The files are read again at the first handshake after they have changed.
#[derive(Clone, Debug)]
pub struct ServerTls(Trust<Arc<ServerConfig>>);

/// Source of the settings of a port.
#[derive(Clone)]
enum Trust<T> {
    Certificates(Arc<Reloaded<T>>),
    Secret(Secret),
}

impl<T: Clone> Trust<T> {
    fn expiry(&self) -> Expiry {
        match self {
            Self::Certificates(files) => files.expiry(),
            Self::Secret(_) => Expiry::default(),
        }
    }

    const fn is_optional(&self) -> bool {
        matches!(self, Self::Secret(secret) if secret.is_optional)
    }
}

impl<T> fmt::Debug for Trust<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certificates(files) => files.sources.fmt(f),
            Self::Secret(secret) => secret.fmt(f),
        }
    }
}

/// Outcome of a dial that has not failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialled {
    Encrypted,
    /// The peer has no TLS, and needs none. The caller has to connect again, without it.
    Declined,
}

#[derive(Clone)]
struct PeerConfigs {
    accept: Arc<ServerConfig>,
    dial: Arc<ClientConfig>,
    authorities: Arc<RootCertStore>,
}

impl PeerTls {
    /// Reads the certificate of this member, and those of the authorities that sign the certificates of members.
    ///
    /// # Errors
    /// [`TlsError`] if a file is unreadable, or the other members would reject the certificate.
    pub fn open(files: TlsFiles, authorities: PathBuf) -> Result<Self, TlsError> {
        let load = |sources: &Sources| {
            let files = sources.own.as_ref().expect("members have certificates");
            let path = sources
                .authorities
                .as_ref()
                .expect("members have authorities");
            let (own, roots) = (Identity::read(files)?, Arc::new(read_authorities(path)?));
            let verifier = verifier(path, &roots)?;
            let now = UnixTime::now();
            let checked = own.check(&roots).and_then(|()| {
                let (first, others) = own.chain.split_first().expect("it was checked");
                verifier.verify_client_cert(first, others, now).map(drop)
            });
            checked.map_err(|error| TlsError::new(&files.cert, explain(&error)))?;
            Ok(PeerConfigs {
                accept: own.server(files, verifier)?,
                dial: own.client(files, &roots)?,
                authorities: roots,
            })
        };
        let files = Reloaded::open(Some(files), Some(authorities), load)?;
        Ok(Self(Trust::Certificates(files)))
    }

    pub(crate) const fn of_secret(secret: Secret) -> Self {
        Self(Trust::Secret(secret))
    }

    pub(crate) const fn has_secret(&self) -> bool {
        matches!(self.0, Trust::Secret(_))
    }

    /// Returns `true` if peers without TLS are accepted, too.
    pub(crate) const fn is_optional(&self) -> bool {
        self.0.is_optional()
    }

    /// Returns the expiry of the certificates in use. Blocks on the disk.
    pub fn expiry(&self) -> Expiry {
        self.0.expiry()
    }

    /// Encrypts a connection that this member has dialled. A certificate of the peer must be valid for
    /// the host in `address`.
    pub(crate) async fn dial(&self, wire: &mut Wire, address: &str) -> Result<Dialled, TlsFailure> {
        let Dialling { config, name } = match &self.0 {
            Trust::Certificates(files) => Dialling {
                config: files.current().dial,
                name: server_name(address).map_err(TlsFailure::Reason)?,
            },
            Trust::Secret(secret) => secret.keys().as_host.clone(),
        };
        match TlsConnector::from(config).connect(name, take(wire)).await {
            Ok(stream) => put(wire, stream),
            Err(error) if self.is_optional() && lacks_tls(&error) => return Ok(Dialled::Declined),
            Err(error) => return Err(error.into()),
        }
        Ok(Dialled::Encrypted)
    }

    /// Encrypts a connection that a peer has dialled.
    pub(crate) async fn accept(&self, wire: &mut Wire) -> Result<(), TlsFailure> {
        if self.is_optional() && !begins_with_tls(wire).await? {
            return Ok(());
        }
        let (config, authorities) = match &self.0 {
            Trust::Certificates(files) => {
                let configs = files.current();
                (configs.accept, Some(configs.authorities))
            }
            Trust::Secret(secret) => (Arc::clone(&secret.keys().for_hosts), None),
        };
        let acceptor = TlsAcceptor::from(config);
        let stream = match acceptor.accept(take(wire)).into_fallible().await {
            Ok(stream) => stream,
            Err((error, mut stream)) => {
                // Closing a socket with unread data could destroy the alert that tells the peer the reason.
                let _ = stream.shutdown().await;
                let _ = timeout(REASON_MAX, copy(&mut stream, &mut sink())).await;
                return Err(error.into());
            }
        };
        // The certificate of a client must not open the port for members, even if the same authority has signed it.
        if let Some(authorities) = authorities {
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            check(chain, &authorities).map_err(|error| TlsFailure::Reason(explain(&error)))?;
        }
        put(wire, stream);
        Ok(())
    }
}

impl From<&Secret> for ServerTls {
    fn from(secret: &Secret) -> Self {
        Self(Trust::Secret(secret.clone()))
    }
}

impl ServerTls {
    /// Reads the certificate of the server. With `authorities`, each client must show a certificate that one of them has
    /// signed.
    ///
    /// # Errors
    /// [`TlsError`] if a file is unreadable, or the certificate has expired.
    pub fn open(files: TlsFiles, authorities: Option<PathBuf>) -> Result<Self, TlsError> {
        let load = |sources: &Sources| {
            let files = sources.own.as_ref().expect("servers have certificates");
            let own = Identity::read(files)?;
            // Any authority may have signed it, so only what the certificate itself says is checked.
            match own.check(&RootCertStore::empty()) {
                Ok(()) | Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {}
                // `openssl req -x509` makes such certificates, and most clients accept them.
                Err(error) if is_of_kind(&error, "CaUsedAsEndEntity") => {}
                Err(error) => return Err(TlsError::new(&files.cert, explain(&error))),
            }
            let verifier = match &sources.authorities {
                Some(path) => verifier(path, &Arc::new(read_authorities(path)?))?,
                None => WebPkiClientVerifier::no_client_auth(),
            };
            own.server(files, verifier)
        };
        let files = Reloaded::open(Some(files), authorities, load)?;
        Ok(Self(Trust::Certificates(files)))
    }

    /// Returns the expiry of the certificates in use. Blocks on the disk.
    pub fn expiry(&self) -> Expiry {
        self.0.expiry()
    }

    /// Returns `true` if clients must show a certificate or a key.
    pub fn verifies_clients(&self) -> bool {
        match &self.0 {
            Trust::Certificates(files) => files.sources.authorities.is_some(),
            Trust::Secret(secret) => !secret.is_optional,
        }
    }

    /// Returns `true` if clients without TLS are to be accepted, too.
    #[doc(hidden)]
    pub const fn is_optional(&self) -> bool {
        self.0.is_optional()
    }

    /// Encrypts a connection of a client.
    ///
    /// # Errors
    /// If the client is gone, or the two sides do not agree.
    pub async fn accept<S>(&self, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = match &self.0 {
            Trust::Certificates(files) => files.current(),
            Trust::Secret(secret) => Arc::clone(&secret.keys().for_clients),
        };
        TlsAcceptor::from(config).accept(stream).await
    }
}

/// Returns the settings for a client of a server whose certificate one of the `authorities` has signed. `own` is the
/// certificate of the client, if the server asks for one.
///
/// # Errors
/// [`TlsError`] if a file is unreadable.
pub fn client_config(
    authorities: &Path,
    own: Option<&TlsFiles>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = Arc::new(read_authorities(authorities)?);
    if let Some(files) = own {
        return Identity::read(files)?.client(files, &roots);
    }
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("ring supports them");
    Ok(Arc::new(
        builder.with_root_certificates(roots).with_no_client_auth(),
    ))
}

/// Waits for the first byte of a caller, and leaves it unread. Neither a handshake nor a channel
/// begins as TLS does.
pub(crate) async fn begins_with_tls(wire: &mut Wire) -> io::Result<bool> {
    let first = wire.read.read_u8().await?;
    wire.unread(first);
    Ok(first == HANDSHAKE_RECORD)
}

/// Returns `true` if a peer has answered a handshake with other bytes, or has closed the connection,
/// as a program without the feature `tls` does. A peer with another secret has to stay an error.
fn lacks_tls(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, None | Some(Error::InvalidMessage(_)))
}

/// Turns off the resumption of sessions, which would skip the check of the caller.
pub(crate) fn without_resumption(mut config: ServerConfig) -> Arc<ServerConfig> {
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// Fails if the certificate in a file has expired, or is not valid yet.
pub(crate) fn check_dates(file: &Path) -> Result<(), TlsError> {
    use CertificateError::{ExpiredContext, NotValidYetContext};

    match check(&read_certificates(file)?, &RootCertStore::empty()) {
        Err(
            error @ Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }),
        ) => Err(TlsError::new(file, explain(&error))),
        _ => Ok(()),
    }
}

/// Returns the first expiry among the certificates in a file, in seconds since 1970.
pub(crate) fn first_expiry(file: &Path) -> Option<u64> {
    // The library names the date only in an error, and it checks the date before anything else.
    let end_of_time = UnixTime::since_unix_epoch(Duration::MAX);
    let nobody = RootCertStore::empty();
    let expiry = |der: &CertificateDer<'_>| {
        let parsed = ParsedCertificate::try_from(der).ok()?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &nobody, &[], end_of_time, &[]) {
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) => Some(not_after.as_secs()),
            _ => None,
        }
    };
    read_certificates(file)
        .ok()?
        .iter()
        .filter_map(expiry)
        .min()
}

/// Answers a peer that begins with TLS in plain text. A peer cannot tell a member without TLS from
/// one that restarts if both just close the connection.
pub(crate) async fn decline(wire: &mut Wire) {
    let answer = async {
        wire.write.write_all(b"no TLS here\n").await?;
        wire.write.shutdown().await?;
        // Closing a socket with unread data could destroy the answer.
        copy(&mut wire.read, &mut sink()).await
    };
    let _ = timeout(REASON_MAX, answer).await;
}

/// Certificate with its key.
struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Identity {
    fn read(TlsFiles { cert, key }: &TlsFiles) -> Result<Self, TlsError> {
        let bytes = read(key)?;
        let private = PrivateKeyDer::from_pem_slice(&bytes);
        Ok(Self {
            chain: read_certificates(cert)?,
            key: private
                .map_err(|error| TlsError::new(key, format_args!("no private key: {error}")))?,
        })
    }

    fn check(&self, authorities: &RootCertStore) -> Result<(), Error> {
        check(&self.chain, authorities)
    }

    fn server(
        &self,
        files: &TlsFiles,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let builder = ServerConfig::builder_with_provider(provider());
        let builder = builder
            .with_safe_default_protocol_versions()
            .expect("ring supports them");
        let builder = builder.with_client_cert_verifier(verifier);
        let config = builder.with_single_cert(self.chain.clone(), self.key.clone_key());
        let config = config.map_err(|error| TlsError::new(&files.key, explain(&error)))?;
        Ok(without_resumption(config))
    }

    fn client(
        &self,
        files: &TlsFiles,
        authorities: &Arc<RootCertStore>,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder
            .with_safe_default_protocol_versions()
            .expect("ring supports them");
        let builder = builder.with_root_certificates(Arc::clone(authorities));
        let config = builder.with_client_auth_cert(self.chain.clone(), self.key.clone_key());
        let mut config = config.map_err(|error| TlsError::new(&files.key, explain(&error)))?;
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

/// Checks that one of the `authorities` has signed the certificate, for use by a server, and that it is valid today.
fn check(chain: &[CertificateDer<'_>], authorities: &RootCertStore) -> Result<(), Error> {
    let (first, others) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let algorithms = provider().signature_verification_algorithms.all;
    let certificate = ParsedCertificate::try_from(first)?;
    verify_server_cert_signed_by_trust_anchor(
        &certificate,
        authorities,
        others,
        UnixTime::now(),
        algorithms,
    )
}

fn verifier(
    path: &Path,
    authorities: &Arc<RootCertStore>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(authorities), provider());
    builder.build().map_err(|error| TlsError::new(path, error))
}

fn read_authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(path)? {
        roots
            .add(certificate)
            .map_err(|error| TlsError::new(path, explain(&error)))?;
    }
    Ok(roots)
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read(path)?;
    let certificates = CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| TlsError::new(path, error))?;
    if certificates.is_empty() {
        return Err(TlsError::new(path, "holds no certificate in PEM format"));
    }
    Ok(certificates)
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes = std::fs::read(path).map_err(|error| TlsError::new(path, error))?;
    // A byte order mark hides the line behind it. A bundle has one for each file that was joined.
    Ok(String::from_utf8_lossy(&bytes)
        .replace('\u{feff}', "")
        .into_bytes())
}

/// Describes an error to an operator. The text is the same each time, so that a log can leave out repetitions.
fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            let hours = time.as_secs().saturating_sub(not_after.as_secs()) / 3600;
            format!("the certificate expired {hours} hours ago")
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => {
            let hours = not_before.as_secs().saturating_sub(time.as_secs()) / 3600;
            format!("the certificate is not valid before {hours} hours from now")
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "none of the authorities has signed the certificate".to_owned(),
        // Only the check of raw keys causes these two.
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "the other side has another secret, or a key that is not for this port".to_owned()
        }
        Error::AlertReceived(AlertDescription::AccessDenied) => {
            "the other side refuses: it has another secret, or this key is not for that port"
                .to_owned()
        }
        Error::PeerIncompatible(PeerIncompatible::IncorrectCertificateTypeExtension) => {
            "one side has a secret, and the other has certificates".to_owned()
        }
        Error::InconsistentKeys(_) => "the key does not belong to the certificate".to_owned(),
        Error::NoCertificatesPresented => "the other side shows no certificate".to_owned(),
        Error::AlertReceived(alert) => {
            format!("the other side refuses: {alert:?}: check the certificates and authorities")
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other side does not use TLS".to_owned()
        }
        error if is_of_kind(error, "CaUsedAsEndEntity") => {
            "the certificate is that of an authority: make one with basicConstraints=CA:FALSE".to_owned()
        }
        error if is_of_kind(error, "UnsupportedCertVersion") => {
            "the certificate has version 1: sign it again with a subjectAltName (openssl x509 -extfile)".to_owned()
        }
        error => error.to_string(),
    }
}

/// Returns `true` for an error of the library below rustls, which tells its kinds only by name.
fn is_of_kind(error: &Error, name: &str) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if other.0.to_string() == name)
}

/// Failure to agree on an encrypted connection.
pub(crate) enum TlsFailure {
    /// The connection failed, or TLS ended it.
    Io(io::Error),
    /// Reason for the log.
    Reason(String),
}

impl From<io::Error> for TlsFailure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<TlsFailure> for io::Error {
    fn from(failure: TlsFailure) -> Self {
        match failure {
            TlsFailure::Io(error) => reason(&error).map_or(error, Self::other),
            TlsFailure::Reason(why) => Self::other(why),
        }
    }
}

/// Returns the reason if TLS caused the error.
pub(crate) fn reason(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref().map(explain)
}

/// Returns `true` if this is the beginning of a TLS record.
pub(crate) fn is_record(bytes: &[u8]) -> bool {
    matches!(bytes, [20..=23, 3, ..])
}

/// Takes the two halves out of a connection.
fn take(wire: &mut Wire) -> BufReader<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
    let read = std::mem::replace(&mut wire.read, Box::new(empty()));
    let write = std::mem::replace(&mut wire.write, Box::new(sink()));
    BufReader::with_capacity(BUFFER_BYTES, join(read, write))
}

fn put(wire: &mut Wire, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) {
    let (read, write) = split(stream);
    (wire.read, wire.write) = (Box::new(UntilEnd(read)), Box::new(write));
}

/// Stream that ends where the socket is closed, also without the notice that TLS expects. Frames have lengths of their
/// own, so an incomplete one is noticed.
struct UntilEnd<S>(S);

impl<S: AsyncRead + Unpin> AsyncRead for UntilEnd<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.0).poll_read(context, buffer)) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read),
        }
    }
}
