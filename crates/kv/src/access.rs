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
    source: Source,
}

#[derive(Clone)]
enum Source {
    Users(PathBuf),
    Secret(PathBuf),
}

/// Returns the logins, if clients need one. Fails if the port would let other machines in unasked.
pub(crate) fn logins(
    options: &ProcessOptions,
    settings: &Settings,
    tls: Option<&ForClients>,
) -> Result<Option<Logins>, End> {
    let address = &settings.client_addr;
    if let Some(file) = &options.member.users {
        return Source::Users(file.clone()).open().map(Some);
    } else if tls.is_some_and(ForClients::verifies_clients) || !is_exposed(address) {
        return Ok(None);
    }
    let source = options.secret.clone().map(Source::Secret);
    let logins = source.map(Source::open).transpose()?;
    if options.insecure.unwrap_or(false) {
        let risk = "insecure: whoever reaches this port can read and change all data";
        tracing::warn!(address, "{risk}");
        return Ok(logins.map(|Logins { users, source }| Logins {
            users: users.optional(),
            source,
        }));
    } else if logins.is_none() {
        return Err(exposed("--client-addr", address, CLIENTS_ADVICE));
    }
    Ok(logins)
}

impl Source {
    fn open(self) -> Result<Logins, End> {
        Ok(Logins {
            users: self.read()?,
            source: self,
        })
    }

    fn read(&self) -> Result<Users, End> {
        match self {
            Self::Users(file) => read_users(file),
            Self::Secret(file) => Ok(Users::of_secret(&secret::passwords(file)?)),
        }
    }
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

fn reload(logins: &Logins) -> Result<(), End> {
    logins.users.replace(&logins.source.read()?);
    Ok(())
}

/// Reads the file of the `logins` again at each SIGHUP, which no longer ends the process. TLS needs
/// no signal: each handshake looks whether its files have changed.
pub(crate) fn reload_on_hangup(mut hangups: Signal, logins: Option<Logins>) {
    spawn(async move {
        while hangups.recv().await.is_some() {
            match logins.as_ref().map(reload) {
                None => tracing::info!("SIGHUP: there are no --users to read again"),
                Some(Ok(())) => tracing::info!("SIGHUP: the users were read again"),
                Some(Err(End { why, .. })) => tracing::error!(why, "SIGHUP: the former users stay"),
            }
        }
    });
}
