//! One address for two transports, over sockets or over the connections of a program.
//!
//! A connection for [`PortUser::Logs`] begins with eight bytes that say so, before TLS and the
//! handshake. One for [`PortUser::Node`] has no such bytes, so its other end may be any transport.
//! Other eight bytes begin a channel on which one host calls another.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::accept::{ACCEPT_PAUSE, PendingHandshakes};
use crate::calls::IncomingCall;
use crate::names::Resolver;
use crate::network::Listener;
use crate::sync::lock;
use crate::wire::Wire;
use crate::{BindError, CredentialVerifier, Faults, Sink, Transport, TransportConfig};

/// First bytes of a connection for [`PortUser::Logs`]. Neither a handshake nor TLS begins with `L`.
const MARK_LOGS: [u8; 8] = *b"LOGS\0\0\0\x01";

/// First bytes of a channel for calls.
pub(crate) const MARK_CALLS: [u8; 8] = *b"LOGCALL\x01";

type Dialling = crate::BoxFuture<'static, io::Result<Wire>>;

/// Function of a program that connects to an address, in the place of TCP.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(String) -> Dialling + Send + Sync>);

impl Dialer {
    /// Wraps `dial`. The other end has to pass its side of the stream to [`Port::accept`].
    pub fn new<F, S>(dial: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        Self(Arc::new(move |address| {
            let stream = dial(address.clone());
            Box::pin(async move { Ok(Wire::of(stream.await?, &address)) })
        }))
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}

/// Transport at a [`Port`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PortUser {
    /// That of a single log, as without a port.
    Node,
    /// That which the logs of a host share.
    Logs,
}

/// Address at which transports come and go. Clones are cheap, and dropping the last one frees it.
#[derive(Clone)]
pub struct Port {
    shared: Arc<Shared>,
    _closer: Arc<DropGuard>,
}

struct Shared {
    config: TransportConfig,
    address: String,
    dialer: Option<Dialer>,
    faults: Arc<Faults>,
    /// Queue to the present transport of each [`PortUser`].
    users: Mutex<[Option<mpsc::Sender<Wire>>; 2]>,
    calls: Mutex<Option<mpsc::Sender<IncomingCall>>>,
    pending: Mutex<PendingHandshakes>,
    closed: CancellationToken,
    tasks: TaskTracker,
}

impl Port {
    /// Listens on `config.listen`. With a `dialer`, it listens nowhere, and that is only its name.
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn open(config: TransportConfig, dialer: Option<Dialer>) -> Result<Self, BindError> {
        config.check()?;
        let (listener, address) = if dialer.is_none() {
            let (listener, address) = config.network.open(&config.listen).await?;
            (Some(listener), address)
        } else {
            (None, config.listen.clone())
        };
        let shared = Arc::new(Shared {
            address,
            dialer,
            faults: Arc::new(Faults::new(config.seed)),
            users: Mutex::default(),
            calls: Mutex::default(),
            pending: Mutex::new(PendingHandshakes::new(config.handshakes_max)),
            closed: CancellationToken::new(),
            tasks: TaskTracker::new(),
            config,
        });
        if let Some(listener) = listener {
            shared.tasks.spawn(Arc::clone(&shared).listen(listener));
        }
        let closer = Arc::new(shared.closed.clone().drop_guard());
        Ok(Self {
            shared,
            _closer: closer,
        })
    }

    /// Starts a transport at this address, as [`Transport::bind_with_verifier`] does. It takes the
    /// place of the last one for `user`. All transports of a port have the same [`Faults`].
    ///
    /// # Errors
    /// [`BindError`].
    pub async fn bind(
        &self,
        user: PortUser,
        config: TransportConfig,
        sink: Arc<dyn Sink>,
        verifier: Arc<dyn CredentialVerifier>,
    ) -> Result<Transport, BindError> {
        Transport::start(config, Some((self.clone(), user)), sink, verifier).await
    }

    /// Takes a stream that the [`Dialer`] of a peer has opened. Must be called within a tokio runtime.
    pub fn accept(&self, stream: impl AsyncRead + AsyncWrite + Send + 'static) {
        self.shared.pass_on(Wire::of(stream, "the program"));
    }

    /// Returns the address. Port 0 is replaced by the actual port.
    pub fn address(&self) -> &str {
        &self.shared.address
    }

    /// Frees the address. Connections that a transport has taken stay open.
    pub async fn close(&self) {
        self.shared.closed.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }

    /// Returns the connections on which other hosts call. Until then, they are closed at once.
    #[doc(hidden)]
    pub fn calls(&self) -> mpsc::Receiver<IncomingCall> {
        let (sender, calls) = mpsc::channel(self.shared.config.handshakes_max);
        *lock(&self.shared.calls) = Some(sender);
        calls
    }

    pub(crate) fn faults(&self) -> Arc<Faults> {
        Arc::clone(&self.shared.faults)
    }

    pub(crate) fn listener(&self, user: PortUser) -> Listener {
        let (sender, calls) = mpsc::channel(self.shared.config.handshakes_max);
        lock(&self.shared.users)[user as usize] = Some(sender);
        let name = self.address().to_owned();
        Listener::Memory { calls, name }
    }

    pub(crate) async fn dial(
        &self,
        user: PortUser,
        address: &str,
        dials: u64,
        resolver: &mut Resolver,
    ) -> io::Result<Wire> {
        let Shared { config, dialer, .. } = &*self.shared;
        let limit = config.timing.dial_timeout;
        let mut wire = match dialer {
            Some(Dialer(dial)) => timeout(limit, dial(address.to_owned())).await??,
            None => config.network.dial(address, dials, resolver, limit).await?,
        };
        if user == PortUser::Logs {
            timeout(limit, wire.write.write_all(&MARK_LOGS)).await??;
        }
        Ok(wire)
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Port").field(&self.address()).finish()
    }
}

impl Shared {
    async fn listen(self: Arc<Self>, mut listener: Listener) {
        let accept = async {
            loop {
                match listener.accept().await {
                    Ok(wire) => self.pass_on(wire),
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept");
                        sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        };
        self.closed.run_until_cancelled(accept).await;
    }

    /// Passes a connection to the transport that its first bytes name, or closes it.
    fn pass_on(self: &Arc<Self>, wire: Wire) {
        let (this, slot) = (Arc::clone(self), lock(&self.pending).enter(&self.closed));
        self.tasks.spawn(async move {
            let slot = slot;
            let sorted = timeout(this.config.timing.handshake_timeout, this.sort(wire));
            slot.pushed_out.run_until_cancelled(sorted).await;
        });
    }

    /// Returns `None` if nobody takes the connection. The peer dials again then.
    async fn sort(&self, mut wire: Wire) -> Option<()> {
        let mut mark = [wire.read.read_u8().await.ok()?; 8];
        let user = if mark[0] == MARK_LOGS[0] {
            wire.read.read_exact(&mut mark[1..]).await.ok()?;
            if mark == MARK_CALLS {
                let call = IncomingCall {
                    wire,
                    #[cfg(feature = "tls")]
                    network: self.config.network.clone(),
                };
                return lock(&self.calls).as_ref()?.try_send(call).ok();
            }
            (mark == MARK_LOGS).then_some(PortUser::Logs)?
        } else {
            wire.unread(mark[0]);
            PortUser::Node
        };
        lock(&self.users)[user as usize]
            .as_ref()?
            .try_send(wire)
            .ok()
    }
}
