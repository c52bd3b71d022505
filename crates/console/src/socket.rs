//! The socket of a host. It lies in a folder that only the host's user can enter.
//!
//! That folder has its rights before the socket exists, so no other user ever has a chance. It also
//! holds the files that pass through the socket.

use std::io;
use std::path::{Path, PathBuf};

use crate::Result;
use crate::failure::{Failure, UNAVAILABLE};
use crate::link::{Frame, Link, VERSION};

const FOLDER: &str = "console";
const SOCKET: &str = "socket";
/// Start of the names of the temporary folders beside the socket.
const PASSING: &str = "passing-";

pub(crate) fn warn(dir: &Path, error: &io::Error) {
    tracing::warn!(?dir, %error, "this host has no console: name another place with --socket-dir");
}

/// Connects to the host whose socket is in `dir`.
pub(crate) async fn connect(dir: &Path) -> Result<Link> {
    let link = system::connect(&dir.join(FOLDER)).await.map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::PermissionDenied => "run this as the host's user, or as root",
            _ => "start the host, or name its directory with --dir",
        };
        let why = format!("no host answers in {} ({error}): {advice}", dir.display());
        Failure::new(UNAVAILABLE, why)
    })?;
    link.peer.send(&Frame::Hello(VERSION)).await?;
    Ok(link)
}

pub(crate) struct Listener {
    socket: system::Socket,
    pub(crate) folder: PathBuf,
}

impl Listener {
    pub(crate) async fn bind(dir: &Path) -> io::Result<Self> {
        let folder = dir.join(FOLDER);
        if system::connect(&folder).await.is_ok() {
            return Err(io::Error::other("another host has its socket there"));
        }
        std::fs::create_dir_all(dir)?;
        // A folder that is already there may be open to others.
        clear(&folder)?;
        let socket = system::bind(&folder)?;
        Ok(Self { socket, folder })
    }

    pub(crate) async fn accept(&self) -> io::Result<Link> {
        system::accept(&self.socket).await
    }
}

/// Deletes the folder that an earlier process has left, unless it holds something else.
fn clear(folder: &Path) -> io::Result<()> {
    match std::fs::symlink_metadata(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Ok(found) if !found.is_dir() => return Err(io::ErrorKind::NotADirectory.into()),
        found => found?,
    };
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name() == SOCKET {
            std::fs::remove_file(entry.path())?;
        } else if entry.file_name().to_string_lossy().starts_with(PASSING) {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    std::fs::remove_dir(folder)
}

/// Returns a place in the socket's `folder` for a file that passes through the socket.
pub(crate) fn passing(folder: &Path) -> Result<tempfile::TempDir> {
    tempfile::TempDir::with_prefix_in(PASSING, folder).map_err(Failure::at(folder))
}

#[cfg(unix)]
mod system {
    use std::fs::{DirBuilder, File};
    use std::io;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::DirBuilderExt;
    use std::os::unix::net::SocketAddr;
    use std::path::{Path, PathBuf};

    pub(super) use tokio::net::UnixListener as Socket;
    use tokio::net::UnixStream;

    use super::{Link, SOCKET};

    /// Returns a path to the socket, which holds while the file stays open. The address of a socket
    /// has only about 100 bytes, and Linux offers a short way to any folder.
    fn address(folder: &Path) -> io::Result<(PathBuf, Option<File>)> {
        let path = folder.join(SOCKET);
        if SocketAddr::from_pathname(&path).is_ok() || !cfg!(target_os = "linux") {
            return Ok((path, None));
        }
        let folder = File::open(folder)?;
        let path = format!("/proc/self/fd/{}/{SOCKET}", folder.as_raw_fd());
        Ok((path.into(), Some(folder)))
    }

    pub(super) fn bind(folder: &Path) -> io::Result<Socket> {
        DirBuilder::new().mode(0o700).create(folder)?;
        let (path, _open) = address(folder)?;
        Socket::bind(path)
    }

    pub(super) async fn accept(socket: &Socket) -> io::Result<Link> {
        let (reader, writer) = socket.accept().await?.0.into_split();
        Ok(Link::new(reader, writer))
    }

    pub(super) async fn connect(folder: &Path) -> io::Result<Link> {
        let (path, _open) = address(folder)?;
        let (reader, writer) = UnixStream::connect(path).await?.into_split();
        Ok(Link::new(reader, writer))
    }
}

#[cfg(not(unix))]
mod system {
    use std::io;
    use std::path::Path;

    use super::Link;

    pub(super) enum Socket {}

    fn unsupported() -> io::Error {
        io::Error::new(io::ErrorKind::Unsupported, "the console needs Unix sockets")
    }

    pub(super) fn bind(_: &Path) -> io::Result<Socket> {
        Err(unsupported())
    }

    pub(super) async fn accept(socket: &Socket) -> io::Result<Link> {
        match *socket {}
    }

    pub(super) async fn connect(_: &Path) -> io::Result<Link> {
        Err(unsupported())
    }
}
