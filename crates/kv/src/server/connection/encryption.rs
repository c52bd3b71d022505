//! Encrypted connections with clients.

use std::io::{self, BufRead, ErrorKind, IoSlice, Read, Write};
use std::time::Duration;

pub(crate) use quorate_transport::ServerTls;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::ServerConnection;

use super::stream::{Encryption, Stream};

/// Time limit for a client to agree on an encrypted connection.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// First byte of an encrypted connection.
const TLS_HANDSHAKE: u8 = 22;
const NEEDS_TLS: &[u8] = b"-ERR this port needs TLS\r\n";

/// Agrees with the client on an encrypted connection.
pub(crate) async fn accept(socket: TcpStream, tls: &ServerTls) -> io::Result<Stream> {
    let accept = async {
        let mut first = [0];
        if socket.peek(&mut first).await? > 0 && first != [TLS_HANDSHAKE] {
            // Unread input would take the answer back.
            let _ = socket.try_read(&mut [0; 4096]);
            let _ = socket.try_write(NEEDS_TLS);
            return Err(io::Error::other("the client does not use TLS"));
        }
        let (socket, session) = tls.accept(socket).await?.into_inner();
        Ok(Stream::new(socket, Some(Box::new(session))))
    };
    let accepted = timeout(HANDSHAKE_MAX, accept).await;
    accepted.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

impl Encryption for ServerConnection {
    fn wants_read(&self) -> bool {
        (**self).wants_read()
    }

    fn read(
        &mut self,
        socket: &TcpStream,
        most: usize,
        take: &mut dyn FnMut(&[u8]),
    ) -> io::Result<usize> {
        loop {
            let mut reader = self.reader();
            match reader.fill_buf() {
                Ok(data) => {
                    let count = data.len().min(most);
                    take(&data[..count]);
                    reader.consume(count);
                    return Ok(count);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // The end without a notice. An incomplete request is noticed by its length.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                Err(error) => return Err(error),
            }
            self.read_tls(&mut Socket(socket))?;
            if let Err(error) = self.process_new_packets() {
                // The client is told the reason.
                let _ = self.flush(socket);
                return Err(io::Error::new(ErrorKind::InvalidData, error));
            }
        }
    }

    fn write(&mut self, socket: &TcpStream, data: &[u8]) -> io::Result<usize> {
        loop {
            // Its buffer is limited, so it may take nothing.
            let count = self.writer().write(data)?;
            let flushed = self.flush(socket)?;
            if count > 0 {
                return Ok(count);
            }
            if !flushed {
                return Err(ErrorKind::WouldBlock.into());
            }
        }
    }

    fn flush(&mut self, socket: &TcpStream) -> io::Result<bool> {
        while self.wants_write() {
            match self.write_tls(&mut Socket(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn end(&mut self, socket: &TcpStream) {
        self.send_close_notify();
        let _ = self.flush(socket);
    }
}

/// Socket that is read and written without waiting.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.try_write(data)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
