//! Connection to a running member.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use bytes::BytesMut;
use redis_protocol::resp2::decode::decode_bytes_mut;
use redis_protocol::resp2::types::BytesFrame;

use crate::End;
use crate::certificates::ToServer;

const READ_BYTES: usize = 64 << 10;

// Settings of a connection. A doc comment would replace the help of the commands that use them.
#[derive(clap::Args)]
pub(super) struct Login {
    /// User: a backup or a restore needs the right `admin`, a load `write`, a status `read`. The variable `REDISCLI_AUTH` holds the password
    #[arg(long, value_name = "NAME", default_value = "default")]
    user: String,
    /// Log in with the password of the secret in this file, unless `REDISCLI_AUTH` is set
    #[arg(long, env = "QUORATE_SECRET", value_name = "FILE")]
    secret: Option<PathBuf>,
    /// Encrypt the connection, and accept only a member whose certificate one of these authorities has signed
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Certificate for a member that asks for one
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
}

impl Login {
    /// Reads the password and the certificates.
    pub(super) fn open(self) -> Result<Connector, End> {
        let tls = ToServer::open(self.tls_ca.as_deref(), self.tls_cert.zip(self.tls_key))?;
        let password = match (std::env::var("REDISCLI_AUTH"), &self.secret) {
            (Ok(password), _) => Some(password),
            (Err(_), Some(file)) => Some(crate::secret::password(file)?),
            (Err(_), None) => None,
        };
        Ok(Connector {
            user: self.user,
            password,
            tls,
        })
    }
}

/// Source of connections to members.
pub(super) struct Connector {
    user: String,
    password: Option<String>,
    tls: Option<ToServer>,
}

impl Connector {
    /// Connects to a member and logs in. That, and each later answer, may take `timeout`.
    pub(super) fn connect(&self, address: &str, timeout: Duration) -> io::Result<Client> {
        let mut stream = Err(io::ErrorKind::AddrNotAvailable.into());
        for resolved in address.to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&resolved, timeout));
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        let mut client = Client {
            is_local: stream.peer_addr()?.ip().is_loopback(),
            socket: stream.try_clone()?,
            stream: match &self.tls {
                None => Box::new(stream),
                Some(tls) => tls.encrypt(address, stream)?,
            },
            received: BytesMut::new(),
        };
        client.set_timeout(timeout)?;
        if let Some(password) = &self.password {
            client.ask(&["AUTH", &self.user, password])?;
        }
        Ok(client)
    }
}

/// Names and values of an answer.
pub(super) type Fields = BTreeMap<String, String>;

/// Reads an answer in which names and values alternate. Any other has no fields.
pub(super) fn fields(answer: &BytesFrame) -> Fields {
    let BytesFrame::Array(parts) = answer else {
        return Fields::new();
    };
    let text = |part: &BytesFrame| match part {
        BytesFrame::BulkString(text) => Some(printable(&String::from_utf8_lossy(text))),
        _ => None,
    };
    let pairs = parts.as_chunks().0.iter();
    pairs
        .filter_map(|[name, value]| text(name).zip(text(value)))
        .collect()
}

/// Reads an answer that is a list of such.
pub(super) fn rows(answer: &BytesFrame) -> Vec<Fields> {
    match answer {
        BytesFrame::Array(rows) => rows.iter().map(fields).collect(),
        _ => Vec::new(),
    }
}

pub(super) fn get<'a>(fields: &'a Fields, name: &str) -> &'a str {
    fields.get(name).map_or("", String::as_str)
}

/// Returns `true` if this is an error of a member that begins with `word`.
pub(super) fn is_error(error: &io::Error, word: &str) -> bool {
    error.to_string().split(' ').next() == Some(word)
}

/// Replaces the control characters in a text of a member, because a terminal would obey them.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Returns the address for clients in a row of `QUORATE MEMBERS`, if it can be used from here.
/// `is_local` says whether the member that has told it runs on this host.
pub(super) fn address_of(member: &Fields, is_local: bool) -> Option<&str> {
    let address = get(member, "client_address");
    // On this host, another program may listen there, and would get the password.
    let socket = address.parse::<SocketAddr>();
    let is_loopback = socket.is_ok_and(|it| it.ip().is_loopback());
    let is_hidden = (is_loopback || address.starts_with("localhost:")) && !is_local;
    (address.contains(':') && !is_hidden).then_some(address)
}

/// Appends a command to `requests`.
pub(super) fn encode(words: &[impl AsRef<[u8]>], requests: &mut Vec<u8>) {
    requests.extend(format!("*{}\r\n", words.len()).bytes());
    for word in words.iter().map(AsRef::as_ref) {
        requests.extend(format!("${}\r\n", word.len()).bytes());
        requests.extend_from_slice(word);
        requests.extend(b"\r\n");
    }
}

pub(super) struct Client {
    /// `true` if the member runs on this host.
    pub(super) is_local: bool,
    stream: Box<dyn Stream>,
    /// The connection below the encryption.
    socket: TcpStream,
    received: BytesMut,
}

/// Connection, encrypted or not.
pub(crate) trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

impl Client {
    /// Sets the time for which the member may send nothing of an answer, or take nothing.
    pub(super) fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))?;
        self.socket.set_write_timeout(Some(timeout))
    }

    /// Sends a command and returns its answer. An error of the member is an error here.
    pub(super) fn ask(&mut self, words: &[&str]) -> io::Result<BytesFrame> {
        let mut request = Vec::new();
        encode(words, &mut request);
        self.send(&request)?;
        match self.answer()? {
            BytesFrame::Error(error) if error.starts_with("NOAUTH") => {
                let advice = "Set --secret FILE, or put the password into REDISCLI_AUTH";
                Err(io::Error::other(format!("{} {advice}", printable(&error))))
            }
            BytesFrame::Error(error) => Err(io::Error::other(printable(&error))),
            answer => Ok(answer),
        }
    }

    pub(super) fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        self.stream.write_all(requests).map_err(name_timeout)
    }

    /// Returns the next answer, also if it is an error.
    pub(super) fn answer(&mut self) -> io::Result<BytesFrame> {
        loop {
            match decode_bytes_mut(&mut self.received).map_err(io::Error::other)? {
                Some((frame, ..)) => return Ok(frame),
                None => self.receive()?,
            }
        }
    }

    fn receive(&mut self) -> io::Result<()> {
        let before = self.received.len();
        self.received.resize(before + READ_BYTES, 0);
        let read = self.stream.read(&mut self.received[before..]);
        self.received
            .truncate(before + *read.as_ref().unwrap_or(&0));
        match read {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(name_timeout(error)),
        }
    }
}

/// Gives the error with which Unix reports a timeout of a socket its proper kind.
fn name_timeout(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    }
}
