//! Socket of a client, encrypted or not.

use std::future::{Future, poll_fn};
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop::consume_budget;

use super::input::READ_BYTES;

/// Socket of a client.
pub(crate) struct Stream {
    socket: TcpStream,
    encryption: Option<Box<dyn Encryption>>,
}

/// Encryption of one connection. No function waits.
pub(crate) trait Encryption: Send + Sync {
    /// Returns `false` if decrypted data can be read, or the connection has ended.
    fn wants_read(&self) -> bool;

    /// Passes up to `most` received bytes to `take`.
    fn read(
        &mut self,
        socket: &TcpStream,
        most: usize,
        take: &mut dyn FnMut(&[u8]),
    ) -> io::Result<usize>;

    /// Encrypts some of `data` and returns how much.
    fn write(&mut self, socket: &TcpStream, data: &[u8]) -> io::Result<usize>;

    /// Gives the socket what was encrypted. Returns `false` if some of it has to wait.
    fn flush(&mut self, socket: &TcpStream) -> io::Result<bool>;

    /// Sends the notice that ends the connection.
    fn end(&mut self, socket: &TcpStream);
}

impl Stream {
    pub(crate) fn new(socket: TcpStream, encryption: Option<Box<dyn Encryption>>) -> Self {
        Self { socket, encryption }
    }

    pub(crate) fn set_nodelay(&self) -> io::Result<()> {
        self.socket.set_nodelay(true)
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Waits until a read may return something.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match &self.encryption {
            Some(encryption) if !encryption.wants_read() => Ok(()),
            _ => poll_fn(|context| self.socket.poll_read_ready(context)).await,
        }
    }

    /// Returns `true` if a read may return something now. It needs no system call.
    pub(crate) async fn may_have_data(&self) -> bool {
        let mut readable = pin!(self.readable());
        poll_fn(|context| Poll::Ready(readable.as_mut().poll(context).is_ready())).await
    }

    /// Waits until the socket may take something.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }

    /// Appends received data to `buffer`, up to its capacity, or [`READ_BYTES`] if it is empty. Returns `None` if there is none.
    pub(crate) async fn read_now(&mut self, buffer: &mut BytesMut) -> Option<io::Result<usize>> {
        if let Some(encryption) = &mut self.encryption {
            // Reads without waiting never yield, so a client that keeps sending would delay all others.
            consume_budget().await;
            let most = match buffer.len() {
                0 => READ_BYTES,
                had => buffer.capacity() - had,
            };
            let take = &mut |data: &[u8]| buffer.extend_from_slice(data);
            let read = encryption.read(&self.socket, most, take);
            let waits = |error: &io::Error| error.kind() == ErrorKind::WouldBlock;
            return Some(read).filter(|read| !read.as_ref().is_err_and(waits));
        }
        match poll_fn(|context| Poll::Ready(self.poll_read(context, buffer))).await {
            Poll::Ready(read) => Some(read),
            Poll::Pending => None,
        }
    }

    /// Reads from the socket. With these calls, tokio notices that there was more room than data. It then waits for more at
    /// once, without another system call.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        if !buffer.is_empty() {
            return pin!(self.socket.read_buf(buffer)).poll(context);
        }
        // Most requests are small. A large buffer for each waiting client would not fit into the processor's caches.
        let mut stack = [MaybeUninit::uninit(); READ_BYTES];
        let mut received = ReadBuf::uninit(&mut stack);
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut received))?;
        *buffer = received.filled().into();
        Poll::Ready(Ok(buffer.len()))
    }

    /// Reads without waiting.
    pub(crate) fn try_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(encryption) = &mut self.encryption else {
            return self.socket.try_read(buffer);
        };
        encryption.read(&self.socket, buffer.len(), &mut |data| {
            buffer[..data.len()].copy_from_slice(data);
        })
    }

    /// Writes without waiting.
    pub(crate) fn try_write(&mut self, data: &[u8]) -> io::Result<usize> {
        match &mut self.encryption {
            None => self.socket.try_write(data),
            Some(encryption) => encryption.write(&self.socket, data),
        }
    }

    /// Gives the socket what was encrypted. Returns `false` if some of it has to wait.
    pub(crate) fn flush(&mut self) -> io::Result<bool> {
        let encryption = self.encryption.as_mut();
        encryption.map_or(Ok(true), |encryption| encryption.flush(&self.socket))
    }

    /// Sends the notice that ends an encrypted connection. Many clients report an error without it.
    pub(crate) fn end(&mut self) {
        if let Some(encryption) = &mut self.encryption {
            encryption.end(&self.socket);
        }
    }

    /// Ends the direction to the client.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        self.end();
        self.socket.shutdown().await
    }
}
