//! Ports for hosts whose addresses have to be known before they start.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns an address of 127.0.0.1 that is free. Its port is below those that the system hands out,
/// so it also stays free while its host restarts.
pub(crate) fn free_address() -> String {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let next = || std::process::id() % 311 * 64 + TRIED.fetch_add(1, Ordering::Relaxed);
    let addresses = (0..1000).map(|_| format!("127.0.0.1:{}", 10_000 + next()));
    let mut free = addresses.filter(|address| TcpListener::bind(address).is_ok());
    free.next().expect("one of a thousand ports is free")
}
