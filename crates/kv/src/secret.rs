//! The secret that the settings name.

use std::path::Path;

use quorate_kv::server::Users;
use quorate_transport::{Network, Secret};

use crate::End;

/// Returns the network for members that have the secret in `file`.
pub(crate) fn network(file: &Path, is_optional: bool) -> Result<Network, End> {
    let mut secret = open(file)?;
    if is_optional {
        secret = secret.optional();
    }
    Ok(Network::from(&secret))
}

/// Returns the users whose passwords follow from the secrets that `file` has at their login.
pub(crate) fn users(file: &Path) -> Result<Users, End> {
    let secret = open(file)?;
    Ok(Users::of_secret(move || secret.passwords()))
}

/// Returns the password with which a client logs in.
pub(crate) fn password(file: &Path) -> Result<String, End> {
    Ok(open(file)?.passwords().remove(0))
}

/// Returns a new secret, or the password of the one in `file`, once the output may take it.
pub(crate) fn to_print(file: Option<&Path>) -> Result<String, End> {
    let line = match file {
        Some(file) => password(file)?,
        None => Secret::generate(),
    };
    Secret::protect_output().map_err(|error| {
        let why = format!("cannot keep other users from reading the output: {error}");
        End::new(74, why)
    })?;
    Ok(line)
}

fn open(file: &Path) -> Result<Secret, End> {
    Secret::open(file).map_err(|error| {
        let why = format!(
            "--secret {error}. All hosts need the same file. For a new cluster, make it with \
             `quorate-kv secret > FILE`"
        );
        End::new(78, why)
    })
}
