//! Users, and ports that are open to others.

use std::net::IpAddr;
use std::path::Path;

use quorate_kv::config::{Options, Settings};
use quorate_kv::server::Users;
use quorate_node::tasks::spawn;
use quorate_transport::Network;
use tokio::signal::unix::Signal;

use crate::End;

/// Reads the users that these options name.
pub(crate) fn users(options: &Options) -> Result<Option<Users>, End> {
    options.users.as_deref().map(read_users).transpose()
}

fn read_users(path: &Path) -> Result<Users, End> {
    let refused = |why: &dyn std::fmt::Display| {
        End::new(78, format_args!("--users {}: {why}", path.display()))
    };
    let text = std::fs::read_to_string(path).map_err(|error| refused(&error))?;
    let users = Users::parse(&text).map_err(|error| refused(&error))?;
    // A template that has failed, or an editor that rewrites the file, would lock everybody out.
    if users.is_empty() {
        return Err(refused(
            &"it names no user, so nobody could log in: add one",
        ));
    }
    Ok(users)
}

fn reload(path: &Path, users: &Users) -> Result<(), End> {
    users.replace(&read_users(path)?);
    Ok(())
}

/// Reads the file of `users` again at each SIGHUP, which no longer ends the process. Certificates
/// need no signal: each handshake looks whether their files have changed.
pub(crate) fn reload_on_hangup(mut hangups: Signal, options: &Options, users: Option<Users>) {
    let file = options.users.clone().zip(users);
    spawn(async move {
        while hangups.recv().await.is_some() {
            match file.as_ref().map(|(path, users)| reload(path, users)) {
                None => tracing::info!("SIGHUP: there are no --users to read again"),
                Some(Ok(())) => tracing::info!("SIGHUP: the users were read again"),
                Some(Err(End { why, .. })) => tracing::error!(why, "SIGHUP: the former users stay"),
            }
        }
    });
}

/// Warns of each port that others can reach and that asks nobody who they are.
pub(crate) fn warn_of_open_ports(settings: &Settings, knows_clients: bool) {
    let client = &settings.client_addr;
    if !knows_clients && !is_local(client) {
        tracing::warn!(
            address = client,
            "everybody who reaches this port can read and write all data: set --users or --tls-ca, or keep it private"
        );
    }
    let peer = &settings.node.listen;
    if matches!(settings.node.network, Network::Sockets) && !is_local(peer) {
        tracing::warn!(
            address = peer,
            "everybody who reaches this port can pose as a member: set --peer-tls-cert, or keep it private"
        );
    }
}

/// Returns `true` if only this host can reach the address.
fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
