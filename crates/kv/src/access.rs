//! Access control for the two ports.

use std::path::{Path, PathBuf};

use quorate_kv::config::{ProcessOptions, Settings};
use quorate_kv::server::Users;
use quorate_node::tasks::spawn;
use quorate_transport::{BindError, Network, is_exposed};
use tokio::signal::unix::Signal;

use crate::certificates::{self, ForClients};
use crate::{End, secret};

const MEMBERS_ADVICE: &str = "Make one with `quorate-kv secret > FILE`, and start all hosts with \
                              --secret FILE. Or accept that risk with --insecure";
const CLIENTS_ADVICE: &str = "Make one with `quorate-kv secret > FILE`, and start all hosts with \
                              --secret FILE: clients then need the password from `quorate-kv \
                              secret --password FILE`. Or set --users, or accept that risk with \
                              --insecure";

/// Returns the network for other members. Fails if it would let other machines in unasked.
pub(crate) fn network(options: &ProcessOptions, settings: &Settings) -> Result<Network, End> {
    let is_insecure = options.insecure.unwrap_or(false);
    let certified = certificates::network(&options.member, &settings.node.advertise)?;
    let network = match (certified, &options.secret) {
        (Network::Sockets, Some(file)) => secret::network(file, is_insecure)?,
        (Network::Sockets, None) if is_insecure => Network::Insecure,
        (network, _) => network,
    };
    let listen = &settings.node.listen;
    if network.check(listen).is_err() {
        return Err(exposed("--peer-addr", listen, MEMBERS_ADVICE));
    }
    Ok(network)
}

fn exposed(flag: &str, address: &str, advice: &'static str) -> End {
    let address = format!("{flag} {address}");
    End::new(78, BindError::Exposed { address, advice })
}

/// Users that may log in, and where they come from.
#[derive(Clone)]
pub(crate) struct Logins {
    pub(crate) users: Users,
    /// File of `--users`. `None` for the secret, which follows its file by itself.
    file: Option<PathBuf>,
}

/// Returns the logins, if clients need one. Fails if the port would let other machines in unasked.
pub(crate) fn logins(
    options: &ProcessOptions,
    settings: &Settings,
    tls: Option<&ForClients>,
) -> Result<Option<Logins>, End> {
    let address = &settings.client_addr;
    if let Some(file) = &options.member.users {
        return Ok(Some(Logins {
            users: read_users(file)?,
            file: Some(file.clone()),
        }));
    } else if tls.is_some_and(ForClients::verifies_clients) || !is_exposed(address) {
        return Ok(None);
    }
    let mut users = options.secret.as_deref().map(secret::users).transpose()?;
    if options.insecure.unwrap_or(false) {
        let risk = "insecure: whoever reaches this port can read and change all data";
        tracing::warn!(address, "{risk}");
        users = users.map(Users::optional);
    } else if users.is_none() {
        return Err(exposed("--client-addr", address, CLIENTS_ADVICE));
    }
    Ok(users.map(|users| Logins { users, file: None }))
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

/// Returns `None` if there is no file of users.
fn reload(logins: &Logins) -> Option<Result<(), End>> {
    let read = read_users(logins.file.as_deref()?);
    Some(read.map(|users| logins.users.replace(&users)))
}

/// Reads the file of the `logins` again at each SIGHUP, which no longer ends the process. The secret
/// and certificates need no signal: each use looks whether their files have changed.
pub(crate) fn reload_on_hangup(mut hangups: Signal, logins: Option<Logins>) {
    spawn(async move {
        while hangups.recv().await.is_some() {
            match logins.as_ref().and_then(reload) {
                None => tracing::info!("SIGHUP: there are no --users to read again"),
                Some(Ok(())) => tracing::info!("SIGHUP: the users were read again"),
                Some(Err(End { why, .. })) => tracing::error!(why, "SIGHUP: the former users stay"),
            }
        }
    });
}
