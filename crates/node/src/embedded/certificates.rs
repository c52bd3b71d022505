//! The expiry of a host's certificates.

use std::time::Duration;

use quorate_transport::{Network, ServerTls};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::runtime::clock::unix_time;
use crate::runtime::tasks::{spawn, spawn_blocking};

/// Time between two looks at the files, which may have been replaced.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// TLS of the port for hosts, and of that for clients.
#[derive(Clone, Debug)]
pub struct Certificates(pub Network, pub Option<ServerTls>);

impl Certificates {
    /// Follows the time until the first one expires, for as long as there is a receiver. The channel
    /// closes if nothing can expire.
    pub fn watch(self) -> watch::Receiver<Option<Duration>> {
        let (sender, receiver) = watch::channel(None);
        if matches!(self.0, Network::Tls(_)) || self.1.is_some() {
            spawn(self.keep_telling(sender));
        }
        receiver
    }

    async fn keep_telling(self, sender: watch::Sender<Option<Duration>>) -> Option<()> {
        loop {
            let this = self.clone();
            let valid_for = spawn_blocking(move || this.valid_for()).await.ok()??;
            sender.send(Some(valid_for)).ok()?;
            sleep(LOOK_EVERY).await;
        }
    }

    /// Returns the time until the first one expires. Blocks on the disk.
    ///
    /// Authorities do not count, because no host checks their dates.
    fn valid_for(&self) -> Option<Duration> {
        let of_hosts = match &self.0 {
            Network::Tls(tls) => tls.expiry().own,
            _ => None,
        };
        let of_clients = self.1.as_ref().and_then(|tls| tls.expiry().own);
        let first = of_hosts.into_iter().chain(of_clients).min()?;
        Some(Duration::from_secs(first).saturating_sub(unix_time()))
    }
}
