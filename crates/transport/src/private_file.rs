//! Files that other users must not read.

use std::fs::File;
use std::io::{self, Read};
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

/// Number of bytes that are read. A longer file holds no secret, and may be a device.
const BYTES_MAX: u64 = 4096;

/// Returns the text of a file. Fails on Unix if other users can read or change it.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let file = File::open(path)?;
    #[cfg(unix)]
    {
        let metadata = file.metadata()?;
        if metadata.is_file() && !is_private(metadata.mode(), metadata.uid()) {
            return Err(io::Error::other(format!(
                "other users can read or change it (mode {:o}): run `chmod 600` on it",
                metadata.mode() & 0o777
            )));
        }
    }
    let mut text = String::new();
    file.take(BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// Makes the standard output private, if it is a file.
#[cfg_attr(not(unix), allow(clippy::unnecessary_wraps, reason = "for Unix"))]
pub(crate) fn protect_output() -> io::Result<()> {
    #[cfg(unix)]
    {
        use std::os::fd::AsFd;

        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let metadata = file.metadata()?;
        if metadata.is_file() && !is_private(metadata.mode(), metadata.uid()) {
            file.set_permissions(PermissionsExt::from_mode(0o600))?;
        }
    }
    Ok(())
}

/// Applies the rule of Postgres for its key: a group may read only a file of root. That is how
/// systemd and Kubernetes give a secret to a process.
#[cfg(unix)]
const fn is_private(mode: u32, owner: u32) -> bool {
    let forbidden = if owner == 0 { 0o026 } else { 0o066 };
    mode & forbidden == 0
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn only_root_may_share_a_file_with_a_group() {
        let modes = [0o400, 0o600, 0o440, 0o640, 0o660, 0o604, 0o602];
        let private = |owner| modes.map(|mode| is_private(mode, owner));
        assert_eq!(private(0), [true, true, true, true, false, false, false]);
        assert_eq!(private(7), [true, true, false, false, false, false, false]);
    }
}
