//! Stands in for `certificates` in a build without the feature `tls`: refuses every setting that names one.

use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use quorate_kv::config::Options;
use quorate_kv::server::Server;
use quorate_transport::Network;

use crate::End;
use crate::tools::Stream;

pub(crate) enum ForClients {}

impl ForClients {
    pub(crate) fn open(options: &Options) -> Result<Option<Self>, End> {
        let Options {
            tls_cert,
            tls_key,
            tls_ca,
            ..
        } = options;
        refuse([tls_cert, tls_key, tls_ca].map(Option::as_deref)).map(|()| None)
    }

    pub(crate) fn verifies_clients(&self) -> bool {
        match *self {}
    }

    pub(crate) fn protect(self, _: Server) -> Server {
        match self {}
    }
}

pub(crate) fn network(options: &Options, _: &str) -> Result<Network, End> {
    let Options {
        peer_tls_cert,
        peer_tls_key,
        peer_tls_ca,
        ..
    } = options;
    refuse([peer_tls_cert, peer_tls_key, peer_tls_ca].map(Option::as_deref))
        .map(|()| Network::Sockets)
}

#[derive(Clone)]
pub(crate) struct InUse;

impl InUse {
    pub(crate) const fn new(_: Option<&ForClients>, _: &Network) -> Self {
        Self
    }

    #[allow(clippy::unused_self, reason = "the other version has certificates")]
    pub(crate) const fn report_to(self, server: Server) -> Server {
        server
    }

    #[cfg(feature = "metrics")]
    #[allow(clippy::unused_self, reason = "the other version has certificates")]
    pub(crate) const fn write(&self, _: &mut quorate_placement::metrics::Metrics) {}
}

pub(crate) enum ToServer {}

impl ToServer {
    pub(crate) fn open(
        authorities: Option<&Path>,
        _: Option<(PathBuf, PathBuf)>,
    ) -> Result<Option<Self>, End> {
        refuse([authorities]).map(|()| None)
    }

    pub(crate) fn encrypt(&self, _: &str, _: TcpStream) -> io::Result<Box<dyn Stream>> {
        match *self {}
    }
}

fn refuse<const N: usize>(files: [Option<&Path>; N]) -> Result<(), End> {
    if files.iter().all(Option::is_none) {
        return Ok(());
    }
    Err(unsupported())
}

pub(crate) fn unsupported() -> End {
    let why = "TLS: this program was built without it; build quorate-kv with its feature 'tls'";
    End::new(78, why)
}
