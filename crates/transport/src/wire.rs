//! A connection as two byte streams.

use std::io::{self, Cursor};
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, empty};
use tokio::net::TcpStream;

use crate::direct_delivery::DirectDelivery;

/// Read half of a connection.
pub(crate) type ReadHalf = Box<dyn AsyncRead + Send + Unpin>;
/// Write half of a connection.
pub(crate) type WriteHalf = Box<dyn AsyncWrite + Send + Unpin>;

/// Connection in two halves that are polled independently.
pub(crate) struct Wire {
    pub(crate) read: ReadHalf,
    pub(crate) write: WriteHalf,
    /// Address of the other side, for logs.
    pub(crate) remote: String,
    /// Direct delivery, for connections in memory.
    pub(crate) direct_delivery: Option<Arc<DirectDelivery>>,
}

impl Wire {
    pub(crate) fn tcp(stream: TcpStream, remote: String) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let (read, write) = stream.into_split();
        Ok(Self {
            read: Box::new(read),
            write: Box::new(write),
            remote,
            direct_delivery: None,
        })
    }

    pub(crate) fn of(stream: impl AsyncRead + AsyncWrite + Send + 'static, remote: &str) -> Self {
        let (read, write) = tokio::io::split(stream);
        Self {
            read: Box::new(read),
            write: Box::new(write),
            remote: remote.to_owned(),
            direct_delivery: None,
        }
    }

    /// Puts a byte back that was read.
    pub(crate) fn unread(&mut self, byte: u8) {
        let rest = std::mem::replace(&mut self.read, Box::new(empty()));
        self.read = Box::new(Cursor::new([byte]).chain(rest));
    }

    /// Joins both halves for the handshake.
    pub(crate) fn joined(&mut self) -> tokio::io::Join<&mut ReadHalf, &mut WriteHalf> {
        tokio::io::join(&mut self.read, &mut self.write)
    }
}

/// Sends a step of a handshake. The stream of a program may hold bytes back until it is flushed.
pub(crate) async fn send<S: AsyncWrite + Unpin>(stream: &mut S, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
