//! Stands in for `secret` in a build without the feature `tls`.

use std::path::Path;

use quorate_kv::server::Users;
use quorate_transport::Network;

use crate::End;
use crate::certificates::unsupported;

pub(crate) fn network(_: &Path, _: bool) -> Result<Network, End> {
    Err(unsupported())
}

pub(crate) fn users(_: &Path) -> Result<Users, End> {
    Err(unsupported())
}

pub(crate) fn password(_: &Path) -> Result<String, End> {
    Err(unsupported())
}

pub(crate) fn to_print(_: Option<&Path>) -> Result<String, End> {
    Err(unsupported())
}
