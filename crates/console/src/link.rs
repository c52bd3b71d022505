//! The connection between the console's process and a host.
//!
//! During an upgrade, the two run different releases. So the frames are a format: new variants go
//! to the end, and need a new [`VERSION`]. All else travels as the words of a command line.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};
use tokio_util::sync::CancellationToken;

use crate::Result;
use crate::failure::{Failure, UNAVAILABLE};
use crate::store::{Lent, Reply, Request};

pub(crate) const VERSION: u16 = 1;
/// Size of the largest frame. It holds any object of an archive.
const FRAME_BYTES_MAX: usize = 256 << 20;
/// Size of the parts in which files and long outputs travel.
pub(crate) const PART_BYTES: usize = 1 << 20;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// First frame of the console.
    Hello(u16),
    /// The host is to carry out this command line.
    Run(Vec<String>),
    /// The host is to answer requests for its archive, once that has the writes to this log.
    LendArchive(Option<String>),
    /// The host's answer to that, with the id of its cluster.
    Archive(Option<u64>),
    Output(String),
    /// A line for the operator, beside the output.
    Note(String),
    Question,
    Answer(bool),
    /// An order has begun, and goes on without the console.
    Begun,
    /// The console is to send the file that the command names.
    SendFile,
    /// Part of a file. An empty one is its end.
    Data(Bytes),
    /// Last frame of the host: the exit code, and its reason.
    Exit(u8, String),
    /// Either side may ask the other's store. The number pairs a reply with its request.
    Request(u64, Request),
    Reply(u64, Reply),
}

type Writer = FramedWrite<Box<dyn AsyncWrite + Send + Unpin>, LengthDelimitedCodec>;

/// One end of a connection. Dropping it closes that.
pub(crate) struct Link {
    pub(crate) peer: Arc<Peer>,
    frames: mpsc::Receiver<Frame>,
}

/// The part of a link that several tasks use.
pub(crate) struct Peer {
    writer: tokio::sync::Mutex<Writer>,
    pub(crate) closed: CancellationToken,
    /// The store that the other side may use.
    pub(crate) lent: OnceLock<Lent>,
    next_request: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<Reply>>>,
}

fn codec() -> LengthDelimitedCodec {
    let mut codec = LengthDelimitedCodec::new();
    codec.set_max_frame_length(FRAME_BYTES_MAX);
    codec
}

pub(crate) fn lost() -> Failure {
    Failure::new(
        UNAVAILABLE,
        "the connection between console and host has ended",
    )
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Link {
    pub(crate) fn new(
        reader: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        let writer: Writer = FramedWrite::new(Box::new(writer), codec());
        let peer = Arc::new(Peer {
            writer: writer.into(),
            closed: CancellationToken::new(),
            lent: OnceLock::new(),
            next_request: AtomicU64::new(0),
            waiting: Mutex::default(),
        });
        let (sender, frames) = mpsc::channel(2);
        let shared = Arc::clone(&peer);
        tokio::spawn(async move {
            let read = shared.read(reader, sender);
            shared.closed.run_until_cancelled(read).await;
            shared.closed.cancel();
        });
        Self { peer, frames }
    }

    pub(crate) async fn next(&mut self) -> Result<Frame> {
        self.frames.recv().await.ok_or_else(lost)
    }

    /// Writes the `first` part of a file and all that follow, and syncs the file.
    pub(crate) async fn receive_file(&mut self, first: Bytes, path: &Path) -> Result {
        let mut options = File::options();
        #[cfg(unix)]
        options.mode(0o600);
        let file = options.write(true).create_new(true).open(path).await;
        let mut file = file.map_err(Failure::at(path))?;
        let mut part = first;
        while !part.is_empty() {
            file.write_all(&part).await.map_err(Failure::at(path))?;
            part = match self.next().await? {
                Frame::Data(part) => part,
                Frame::Exit(code, why) => return Err(Failure { code, why }),
                _ => return Err(lost()),
            };
        }
        file.flush().await.map_err(Failure::at(path))?;
        file.sync_all().await.map_err(Failure::at(path))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.peer.closed.cancel();
    }
}

impl Peer {
    /// Passes the frames on, until the other side has ended or sends what this release cannot read.
    async fn read(
        self: &Arc<Self>,
        reader: impl AsyncRead + Unpin,
        frames: mpsc::Sender<Frame>,
    ) -> Option<()> {
        let mut reader = FramedRead::new(reader, codec());
        loop {
            let bytes = reader.next().await?.ok()?;
            match postcard::from_bytes(&bytes).ok()? {
                Frame::Request(number, request) => {
                    let lent = self.lent.get()?.clone();
                    let this = Arc::clone(self);
                    tokio::spawn(async move {
                        let reply = Frame::Reply(number, lent.answer(request).await);
                        if this.send(&reply).await.is_err() {
                            this.closed.cancel();
                        }
                    });
                }
                Frame::Reply(number, reply) => {
                    // The request may have been given up.
                    let waiting = lock(&self.waiting).remove(&number);
                    waiting.map(|waiting| waiting.send(reply));
                }
                frame => frames.send(frame).await.ok()?,
            }
        }
    }

    pub(crate) async fn send(&self, frame: &Frame) -> Result {
        let bytes = postcard::to_vec(frame).expect("texts and numbers can be encoded");
        let send = async { self.writer.lock().await.send(Bytes::from(bytes)).await };
        let outcome = self.closed.run_until_cancelled(send).await;
        outcome.and_then(Result::ok).ok_or_else(lost)
    }

    pub(crate) async fn send_file(&self, path: &Path) -> Result {
        let mut file = File::open(path).await.map_err(Failure::at(path))?;
        loop {
            let mut part = BytesMut::with_capacity(PART_BYTES);
            let bytes = file.read_buf(&mut part).await.map_err(Failure::at(path))?;
            self.send(&Frame::Data(part.freeze())).await?;
            if bytes == 0 {
                return Ok(());
            }
        }
    }

    pub(crate) async fn ask(&self, request: Request) -> Result<Reply> {
        let number = self.next_request.fetch_add(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        lock(&self.waiting).insert(number, sender);
        self.send(&Frame::Request(number, request)).await?;
        let reply = self.closed.run_until_cancelled(reply).await;
        reply.and_then(Result::ok).ok_or_else(lost)
    }
}

/// All later releases must read these.
#[test]
fn frames_have_these_bytes() {
    let text = || "a".to_owned();
    let bytes = || Bytes::from("b");
    let listed = || vec![(text(), 9)];
    let request = |request| Frame::Request(7, request);
    let reply = |reply| Frame::Reply(7, reply);
    let golden: [(_, &[u8]); 24] = [
        (Frame::Hello(VERSION), b"\0\x01"),
        (Frame::Run(vec![text()]), b"\x01\x01\x01a"),
        (Frame::LendArchive(Some(text())), b"\x02\x01\x01a"),
        (Frame::Archive(Some(5)), b"\x03\x01\x05"),
        (Frame::Output(text()), b"\x04\x01a"),
        (Frame::Note(text()), b"\x05\x01a"),
        (Frame::Question, b"\x06"),
        (Frame::Answer(true), b"\x07\x01"),
        (Frame::Begun, b"\x08"),
        (Frame::SendFile, b"\x09"),
        (Frame::Data(bytes()), b"\x0a\x01b"),
        (Frame::Exit(69, text()), b"\x0b\x45\x01a"),
        (request(Request::Head(text())), b"\x0c\x07\0\x01a"),
        (
            request(Request::Get(text(), Some(1..2))),
            b"\x0c\x07\x01\x01a\x01\x01\x02",
        ),
        (
            request(Request::List(text(), Some(text()))),
            b"\x0c\x07\x02\x01a\x01\x01a",
        ),
        (request(Request::Children(text())), b"\x0c\x07\x03\x01a"),
        (
            request(Request::Put(text(), bytes())),
            b"\x0c\x07\x04\x01a\x01b",
        ),
        (request(Request::Delete(text())), b"\x0c\x07\x05\x01a"),
        (reply(Reply::Done), b"\x0d\x07\0"),
        (reply(Reply::NotFound), b"\x0d\x07\x01"),
        (reply(Reply::Failed(text())), b"\x0d\x07\x02\x01a"),
        (reply(Reply::Object(9, bytes())), b"\x0d\x07\x03\x09\x01b"),
        (
            reply(Reply::Listed(listed(), vec![])),
            b"\x0d\x07\x04\x01\x01a\x09\0",
        ),
        (
            reply(Reply::Listed(vec![], vec![text()])),
            b"\x0d\x07\x04\0\x01\x01a",
        ),
    ];
    for (frame, bytes) in golden {
        assert_eq!(postcard::to_vec(&frame).as_deref(), Ok(bytes));
        assert_eq!(postcard::from_bytes(bytes), Ok(frame));
    }
}
