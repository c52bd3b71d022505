//! Replication without a protocol: three members that only pass a command on, write it and sync it.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Builder;

use super::RawFile;

const FILE_BYTES: u64 = 16 << 20;

/// A leader and two followers, each with a thread and a file, connected over loopback. They end when this is dropped.
#[derive(Debug)]
pub struct RawRelay {
    commands: Sender<()>,
    commits: Receiver<()>,
}

impl RawRelay {
    /// Starts the members, for commands of `size` bytes, with files in `dir`.
    ///
    /// # Errors
    /// Those of the system.
    pub fn start(dir: &Path, size: usize) -> io::Result<Self> {
        let file = |id: u8| RawFile::create(&dir.join(format!("relay-{id}")), FILE_BYTES);
        let connect = |file| {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            let near = TcpStream::connect(listener.local_addr()?)?;
            let (far, _) = listener.accept()?;
            near.set_nodelay(true).and(far.set_nodelay(true))?;
            thread::spawn(move || follow(far, file));
            near.set_nonblocking(true).map(|()| near)
        };
        let (own, links) = (file(1)?, [connect(file(2)?)?, connect(file(3)?)?]);
        let ((commands, asked), (done, commits)) = (mpsc::channel(), mpsc::channel());
        let runtime = Builder::new_current_thread().enable_io().build()?;
        thread::spawn(move || runtime.block_on(lead((asked, done), links, own, size)));
        Ok(Self { commands, commits })
    }

    /// Waits until the leader and one follower have synced a new command.
    ///
    /// # Errors
    /// A member has failed.
    pub fn commit(&self) -> io::Result<()> {
        self.commands.send(()).map_err(io::Error::other)?;
        self.commits.recv().map_err(io::Error::other)
    }
}

async fn lead(
    (asked, done): (Receiver<()>, Sender<()>),
    links: [TcpStream; 2],
    mut file: RawFile,
    size: usize,
) -> io::Result<()> {
    let [one, other] = links.map(tokio::net::TcpStream::from_std);
    let (mut one, mut other, command) = (one?, other?, vec![7; size]);
    let (mut sent, mut confirmed, mut buffers) = (0, [0; 2], [[0; 4096]; 2]);
    for () in asked {
        one.write_all(&command).await?;
        other.write_all(&command).await?;
        file.append(&command)?;
        sent += size;
        while confirmed.iter().all(|bytes| *bytes < sent) {
            let [first, second] = &mut buffers;
            let (follower, bytes) = tokio::select! {
                bytes = one.read(first) => (0, bytes?),
                bytes = other.read(second) => (1, bytes?),
            };
            if bytes == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            confirmed[follower] += bytes;
        }
        done.send(()).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Syncs all that has arrived, and confirms it by sending it back.
fn follow(mut link: TcpStream, mut file: RawFile) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let bytes @ 1.. = link.read(&mut buffer)? {
        file.append(&buffer[..bytes])?;
        link.write_all(&buffer[..bytes])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_in_the_files_of_the_leader_and_of_a_follower() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let relay = RawRelay::start(dir.path(), 100)?;
        (0..3).try_for_each(|_| relay.commit())?;
        let has_all = |id: u8| {
            let file = std::fs::read(dir.path().join(format!("relay-{id}")));
            file.is_ok_and(|bytes| bytes[..300] == [7; 300] && bytes[300] == 0)
        };
        assert!(has_all(1) && (has_all(2) || has_all(3)));
        Ok(())
    }
}
