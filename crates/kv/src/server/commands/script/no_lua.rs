//! Stands in for Lua in a build without the feature `scripts`.

use super::{Call, Failure, Script};
use crate::server::commands::answer::Answer;
use crate::server::commands::item::Bounds;
use crate::store::Trial;

const ABSENT: &str = "this server was built without the feature 'scripts'";

pub(super) const fn sha1(_: &[u8]) -> String {
    String::new()
}

pub(super) fn check(_: &[u8]) -> Result<(), Answer> {
    Err(Answer::err(ABSENT))
}

pub(super) fn run(_: &Script, _: &Call, _: &mut Trial, _: &Bounds) -> Result<Answer, Failure> {
    Err(Failure::Raised(Answer::err(ABSENT)))
}
