//! Ports of data sets.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_node::tasks::boxed;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::server::shard::Shard;
use crate::server::shard::address::Entrance;
use crate::server::shard::router::Router;
use crate::server::support::lock;

/// Time after which a port that is taken is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Client that has connected at the port of a data set.
pub(crate) type Arrival = (TcpStream, SocketAddr, Entrance);

/// Listens at the port of each data set that has one. Its offset counts from `address`.
pub(super) async fn keep_ports<M: Shard>(
    router: &Router<M>,
    address: SocketAddr,
    arrivals: mpsc::Sender<Arrival>,
) -> Infallible {
    let (mut ports, mut maps) = (BTreeMap::new(), router.maps.subscribe());
    loop {
        let catalog = Arc::clone(&maps.borrow_and_update().catalog);
        let all = catalog
            .data_sets
            .iter()
            .filter(|_| !router.refuses_clients());
        let wanted: BTreeSet<_> = all.map(|(number, it)| (*number, it.port_offset)).collect();
        ports.retain(|port, _| wanted.contains(port));
        let mut taken = BTreeMap::new();
        for (database, offset) in wanted {
            if offset == 0 || ports.contains_key(&(database, offset)) {
                continue;
            }
            match listen(address, Entrance { database, offset }, arrivals.clone()).await {
                Ok(task) => drop(ports.insert((database, offset), task)),
                Err(error) => {
                    if !lock(&router.keeping.taken_ports).contains_key(&database) {
                        tracing::error!(database, offset, %error, "cannot listen at the port of a data set");
                    }
                    let port = u32::from(address.port()) + u32::from(offset);
                    taken.insert(database, format!("port {port}: {error}"));
                }
            }
        }
        *lock(&router.keeping.taken_ports) = taken;
        let _ = timeout(RETRY_AFTER, maps.changed()).await;
    }
}

async fn listen(
    client_port: SocketAddr,
    entrance: Entrance,
    arrivals: mpsc::Sender<Arrival>,
) -> io::Result<JoinSet<()>> {
    let port = client_port.port().checked_add(entrance.offset);
    let port = port.ok_or_else(|| io::Error::other("it is above 65535"))?;
    let (listener, mut task) = (
        TcpListener::bind((client_port.ip(), port)).await?,
        JoinSet::new(),
    );
    task.spawn(boxed(async move {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => drop(arrivals.send((stream, address, entrance)).await),
                Err(error) => on_accept_error(&error).await,
            }
        }
    }));
    Ok(task)
}

/// Waits a moment if a connection could not be accepted, because file descriptors may be used up. There is no need to
/// wait if the client has already left.
pub(crate) async fn on_accept_error(error: &io::Error) {
    tracing::warn!(%error, "cannot accept a client");
    if !matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
    ) {
        sleep(Duration::from_millis(50)).await;
    }
}
