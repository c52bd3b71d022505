//! The one secret of a cluster, and the keys and passwords that follow from it.

use std::fmt::{self, Write};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;
use tokio_rustls::rustls::ServerConfig;

use crate::private_file;
use crate::raw_keys::{Dialling, KeyPair, PUBLIC_BYTES, SEED_BYTES, listening};
use crate::reload::{Reloaded, Sources};
use crate::tls::TlsError;

/// Beginning of a secret. It keeps a secret apart from a key for clients, and from a password.
const SECRET_PREFIX: &str = "quorate-secret-";
/// Beginning of a key for clients.
const CLIENT_PREFIX: &str = "quorate-client-";

/// The secret of a cluster, which all its hosts share. It encrypts their ports, and admits only
/// those who have it, or its [key for clients](Self::client_key).
///
/// Its file has one line, or two while the secret is replaced: a host uses the first, and accepts
/// both. The file is read again at the first handshake after it has changed.
#[derive(Clone)]
pub struct Secret {
    file: Arc<Reloaded<Arc<Keys>>>,
    pub(crate) is_optional: bool,
}

/// All that follows from the lines of a file.
pub(crate) struct Keys {
    lines: Vec<Line>,
    pub(crate) for_hosts: Arc<ServerConfig>,
    pub(crate) for_clients: Arc<ServerConfig>,
    pub(crate) as_host: Dialling,
    pub(crate) as_client: Dialling,
}

/// The random bytes of one secret.
struct Line([u8; SEED_BYTES]);

/// Use of a derived value. No such value tells the secret, or another value.
#[derive(Clone, Copy)]
enum Purpose {
    Host,
    Client,
    Password,
    HttpToken,
}

impl Secret {
    /// Returns a new secret, as a line for its file.
    ///
    /// # Panics
    /// If the operating system has no random bytes.
    pub fn generate() -> String {
        let random = ring::rand::generate::<[u8; SEED_BYTES]>(&SystemRandom::new());
        let bytes = random.expect("the system has random bytes").expose();
        format!("{SECRET_PREFIX}{}", to_hex(&bytes))
    }

    /// Reads the file of the secret.
    ///
    /// # Errors
    /// [`TlsError`] if the file is unreadable or has no secret, or if other users can read it.
    pub fn open(file: impl Into<PathBuf>) -> Result<Self, TlsError> {
        let load = |sources: &Sources| {
            let path = sources.secret();
            let lines = parse(&read(path)?).map_err(|why| TlsError::new(path, why))?;
            Ok(Arc::new(Keys::new(lines)))
        };
        Ok(Self {
            file: Reloaded::of_secret(file.into(), load)?,
            is_optional: false,
        })
    }

    /// Also admits hosts and clients without any secret, and dials such hosts without encryption.
    /// **That protects nothing.** It lets a running cluster get its secret host by host.
    pub fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    /// Returns the key for [clients](crate::ClientTls::open_key), as a line for its file. They can
    /// read and write all logs with it, but can neither join the cluster nor pose as a host.
    pub fn client_key(&self) -> String {
        self.keys().lines[0].client_key()
    }

    /// Returns a password for each line of the file. It may travel in the clear.
    #[doc(hidden)]
    pub fn passwords(&self) -> Vec<String> {
        self.texts(Purpose::Password)
    }

    /// Returns a token for HTTP for each line of the file. It may travel in the clear.
    #[doc(hidden)]
    pub fn http_tokens(&self) -> Vec<String> {
        self.texts(Purpose::HttpToken)
    }

    /// Closes the standard output to other users if it is a file, before a secret is printed.
    /// Shells create files that everybody can read.
    #[doc(hidden)]
    pub fn protect_output() -> io::Result<()> {
        private_file::protect_output()
    }

    fn texts(&self, purpose: Purpose) -> Vec<String> {
        let text = |line: &Line| to_hex(&line.derive(purpose));
        self.keys().lines.iter().map(text).collect()
    }

    pub(crate) fn keys(&self) -> Arc<Keys> {
        self.file.current()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret")
            .field("file", &self.file.sources.secret())
            .field("is_optional", &self.is_optional)
            .finish()
    }
}

impl Keys {
    fn new(lines: Vec<Line>) -> Self {
        let pairs = |purpose| -> Vec<_> {
            let pair = |line: &Line| KeyPair::new(&line.derive(purpose));
            lines.iter().map(pair).collect()
        };
        let hosts = pairs(Purpose::Host);
        let clients = pairs(Purpose::Client);
        Self {
            for_hosts: listening(&hosts, &hosts),
            for_clients: listening(&hosts, &clients),
            as_host: Dialling::new(&hosts[0], hosts[0].public()),
            as_client: Dialling::new(&clients[0], hosts[0].public()),
            lines,
        }
    }
}

impl Line {
    fn derive(&self, purpose: Purpose) -> [u8; SEED_BYTES] {
        // Hosts and clients of all releases have to derive the same.
        let label = match purpose {
            Purpose::Host => "host",
            Purpose::Client => "client",
            Purpose::Password => "password",
            Purpose::HttpToken => "http",
        };
        let mut derived = [0; SEED_BYTES];
        Salt::new(HKDF_SHA256, b"quorate")
            .extract(&self.0)
            .expand(&[label.as_bytes()], HKDF_SHA256)
            .and_then(|output| output.fill(&mut derived))
            .expect("it has the size of the hash");
        derived
    }

    /// Returns the private key of clients, and the public key of hosts.
    fn client_key(&self) -> String {
        let own = to_hex(&self.derive(Purpose::Client));
        let hosts = to_hex(KeyPair::new(&self.derive(Purpose::Host)).public());
        format!("{CLIENT_PREFIX}{own}{hosts}")
    }
}

/// Reads the file of a client, which has a key for clients or the secret itself.
pub(crate) fn read_client_key(path: &Path) -> Result<Dialling, TlsError> {
    let text = read(path)?;
    let key = parse(&text).map_or(text, |lines| lines[0].client_key());
    let digits = key.strip_prefix(CLIENT_PREFIX);
    let Some(bytes) = digits.and_then(from_hex::<{ SEED_BYTES + PUBLIC_BYTES }>) else {
        let why = format!("it needs one line, with a key that begins with {CLIENT_PREFIX}");
        return Err(TlsError::new(path, why));
    };
    let (seed, hosts) = bytes.split_first_chunk().expect("it has both keys");
    Ok(Dialling::new(&KeyPair::new(seed), hosts))
}

fn read(path: &Path) -> Result<String, TlsError> {
    let name = path.to_string_lossy();
    // An error with that name would put the secret into the log.
    if let Some(prefix) = [SECRET_PREFIX, CLIENT_PREFIX].into_iter().find(|prefix| {
        let digits = name.split_once(prefix).map_or("", |(_, rest)| rest);
        digits.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2 * SEED_BYTES
    }) {
        let why = "put that line into a file, and name the file";
        return Err(TlsError::new(format!("{prefix}…").as_ref(), why));
    }
    let text = private_file::read(path).map_err(|error| TlsError::new(path, error))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

/// Reads the secrets in the text of a file. An error quotes nothing of that text.
fn parse(text: &str) -> Result<Vec<Line>, &'static str> {
    if text.contains(CLIENT_PREFIX) {
        return Err("it has a key for clients, but a host needs the secret itself");
    }
    let line = |line: &str| Some(Line(from_hex(line.strip_prefix(SECRET_PREFIX)?)?));
    let lines: Option<Vec<_>> = text.split_whitespace().map(line).collect();
    match lines {
        Some(lines) if lines.len() > 2 => Err("it has more than two secrets"),
        Some(lines) if !lines.is_empty() => Ok(lines),
        _ => Err("it needs one or two lines, each a whole secret that begins with quorate-secret-"),
    }
}

pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes any text");
        text
    })
}

fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let (pairs, []) = text.as_bytes().as_chunks() else {
        return None;
    };
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let byte = |&[high, low]: &[u8; 2]| Some((digit(high)? * 16 + digit(low)?) as u8);
    let bytes: Option<Vec<_>> = pairs.iter().map(byte).collect();
    bytes?.try_into().ok()
}
