//! Connections within a simulation of `turmoil`.
//!
//! A runtime drops its tasks in an order that depends on all other threads of the process. So the
//! sockets of a host that crashes are collected, and closed later in the order of their addresses.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::TcpStream;

use crate::wire::Wire;

/// Both addresses of a connection, and `true` for the half that writes.
type Key = ([SocketAddr; 2], bool);

thread_local! {
    static COLLECTED: RefCell<Option<OpenSockets>> = const { RefCell::new(None) };
    /// Pairs of a caller and the host whose ports it cannot reach, with the readers that wait.
    static BLOCKED: RefCell<BTreeMap<[IpAddr; 2], BTreeMap<Key, Waker>>> = const {
        RefCell::new(BTreeMap::new())
    };
}

/// Firewalls before the ports of the hosts in the simulation on this thread.
pub struct Firewall;

impl Firewall {
    /// Holds back all that `from` sends on the connections that it has opened to `to`.
    pub fn block(from: IpAddr, to: IpAddr) {
        BLOCKED.with_borrow_mut(|blocked| _ = blocked.entry([from, to]).or_default());
    }

    /// Ends the blocks for whose `from` and `to` this returns `true`.
    pub fn open(is_meant: impl Fn(IpAddr, IpAddr) -> bool) {
        let (opened, rest): (BTreeMap<_, _>, _) =
            (BLOCKED.take().into_iter()).partition(|([from, to], _)| is_meant(*from, *to));
        BLOCKED.set(rest);
        let waiting = opened.into_values().flat_map(BTreeMap::into_values);
        waiting.for_each(Waker::wake);
    }

    /// Returns `true` if the reader of an accepted connection has to wait.
    fn holds_back(key: Key, context: &Context<'_>) -> bool {
        let ([own, caller], _) = key;
        BLOCKED.with_borrow_mut(|blocked| {
            let waiting = blocked.get_mut(&[caller.ip(), own.ip()]);
            waiting
                .map(|all| all.insert(key, context.waker().clone()))
                .is_some()
        })
    }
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

pub(crate) fn wire(stream: TcpStream, remote: String, is_accepted: bool) -> io::Result<Wire> {
    let ends = [stream.local_addr()?, stream.peer_addr()?];
    let (read, write) = stream.into_split();
    Ok(Wire {
        read: Box::new(Half {
            key: (ends, false),
            is_accepted,
            socket: Some(read),
        }),
        write: Box::new(Half {
            key: (ends, true),
            is_accepted,
            socket: Some(write),
        }),
        remote,
        direct_delivery: None,
    })
}

struct Half<T: 'static> {
    key: Key,
    is_accepted: bool,
    socket: Option<T>,
}

impl<T: Unpin> Half<T> {
    fn socket(&mut self) -> Pin<&mut T> {
        Pin::new(self.socket.as_mut().expect("only a drop takes it"))
    }
}

impl<T> Drop for Half<T> {
    fn drop(&mut self) {
        let _ = COLLECTED.try_with(|collected| {
            if let Some(sockets) = &mut *collected.borrow_mut() {
                sockets.0.push((self.key, Box::new(self.socket.take())));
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
        if self.is_accepted && Firewall::holds_back(self.key, context) {
            return Poll::Pending;
        }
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
