//! Connections within a simulation of `turmoil`.
//!
//! A runtime drops its tasks in an order that depends on all other threads of the process. So the
//! sockets of a host that crashes are collected, and closed later in the order of their addresses.

use std::any::Any;
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::TcpStream;

use crate::wire::Wire;

/// Both addresses of a connection, and `true` for the half that writes.
type Key = ([SocketAddr; 2], bool);

thread_local! {
    static COLLECTED: RefCell<Option<OpenSockets>> = const { RefCell::new(None) };
}

/// Sockets of a process that has ended. Drop this on its host to close them.
#[derive(Default)]
pub struct OpenSockets(Vec<(Key, Box<dyn Any>)>);

impl OpenSockets {
    /// Adds the sockets that `crash` drops.
    pub fn collect(self, crash: impl FnOnce()) -> Self {
        COLLECTED.set(Some(self));
        crash();
        let mut this = COLLECTED.take().unwrap_or_default();
        this.0.sort_by_key(|(key, _)| *key);
        this
    }
}

pub(crate) fn wire(stream: TcpStream, remote: String) -> io::Result<Wire> {
    let ends = [stream.local_addr()?, stream.peer_addr()?];
    let (read, write) = stream.into_split();
    Ok(Wire {
        read: Box::new(Half((ends, false), Some(read))),
        write: Box::new(Half((ends, true), Some(write))),
        remote,
        direct_delivery: None,
    })
}

struct Half<T: 'static>(Key, Option<T>);

impl<T: Unpin> Half<T> {
    fn socket(&mut self) -> Pin<&mut T> {
        Pin::new(self.1.as_mut().expect("only a drop takes it"))
    }
}

impl<T> Drop for Half<T> {
    fn drop(&mut self) {
        let _ = COLLECTED.try_with(|collected| {
            if let Some(sockets) = &mut *collected.borrow_mut() {
                sockets.0.push((self.0, Box::new(self.1.take())));
            }
        });
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Half<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.socket().poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Half<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // A destructor may still write while its host crashes.
        if COLLECTED.with_borrow(Option::is_some) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.socket().poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_shutdown(context)
    }
}
