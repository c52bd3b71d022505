//! Stands in for encrypted connections in a build without the feature `tls`.

use std::future::Ready;
use std::io;

use tokio::net::TcpStream;

use super::stream::Stream;

#[derive(Clone, Debug)]
pub(crate) enum ServerTls {}

impl ServerTls {
    pub(crate) const fn verifies_clients(&self) -> bool {
        match *self {}
    }
}

pub(crate) fn accept(_: TcpStream, tls: &ServerTls) -> Ready<io::Result<Stream>> {
    match *tls {}
}
