//! The way of a machine from and to its folder, and its snapshots.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::{fs, io};

use bytes::Bytes;
use crc32c::crc32c;
use quorate::{EncodingError, LogContext, SnapshotSource, Timestamp, encode_command};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::changes::Changes;
use super::summary::Summary;
use super::{Machine, Settings, keys};
use crate::code::{Fault, State, Versions};
use crate::format::Header;
use crate::names::LogName;
use crate::store::{Closed, RowReader, Store};

/// First bytes of a snapshot and of [`CLOSED`], with the version of their format.
const FORMAT: &[u8] = b"QRTOBJ\x01";
/// File that a clean stop adds to the store.
const CLOSED: &str = "closed";
/// Number of the objects that a start decodes, so that an edited type stops the first updated host.
const SAMPLES: usize = 32;

/// All of a machine but its rows.
#[derive(Serialize, Deserialize)]
struct Head {
    summary: Summary,
    time: Timestamp,
}

/// The surroundings of a machine that is about to be made.
pub(super) struct Place<'a> {
    pub(super) log: &'a str,
    pub(super) folder: &'a Path,
    pub(super) versions: Versions,
    pub(super) cache_bytes: usize,
    pub(super) waker: Arc<Notify>,
}

fn unsupported(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, why.into())
}

fn unfit(fault: Fault) -> io::Error {
    match fault {
        Fault::Copy(why) => unsupported(why),
        Fault::Command(failure) => unsupported(crate::ObjectError::from(failure).to_string()),
    }
}

fn behind_format(bytes: &[u8]) -> io::Result<&[u8]> {
    let rest = bytes.strip_prefix(FORMAT);
    rest.ok_or_else(|| unsupported("it has no objects, or a later quorate-objects wrote it"))
}

impl<'a> Place<'a> {
    pub(super) fn new(
        log: &'a LogContext,
        folder: &'a Path,
        collection: &str,
        logs: u16,
        versions: Versions,
    ) -> io::Result<Self> {
        let name = LogName::parse(&log.name);
        let Some(name) = name.filter(|name| (name.collection, name.logs) == (collection, logs))
        else {
            return Err(unsupported(format!(
                "{:?} is none of the {logs} logs of {collection:?}: neither a log of objects nor \
                 `LOGS` can change",
                log.name
            )));
        };
        let settings = log.settings::<Settings>();
        let settings = settings.ok_or_else(|| unsupported("add a collection with `Objects`"))?;
        Ok(Self {
            log: &log.name,
            folder,
            versions,
            cache_bytes: settings.cache_bytes,
            waker: Arc::clone(&settings.wakers[usize::from(name.place)]),
        })
    }

    pub(super) fn open(self) -> io::Result<Machine> {
        let bytes = match fs::read(self.folder.join(CLOSED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let summary = Summary::new(self.log);
                let time = Timestamp::ZERO;
                return self.with(Head { summary, time }, Closed::default());
            }
            bytes => bytes?,
        };
        let checked = bytes.split_last_chunk();
        let checked = checked.filter(|(content, sum)| crc32c(content).to_le_bytes() == **sum);
        let (content, _) = checked.ok_or_else(|| io::Error::other("`closed` is damaged"))?;
        let (head, closed) = keys::read(behind_format(content)?)?;
        self.with(head, closed)?.checked()
    }

    pub(super) fn load(self, chunks: &mut dyn Iterator<Item = Bytes>) -> io::Result<Machine> {
        let head = keys::read(behind_format(&chunks.next().unwrap_or_default())?)?;
        let mut machine = self.with(head, Closed::default())?;
        for chunk in chunks {
            machine.store.import(&chunk)?;
        }
        machine.checked()
    }

    fn with(self, Head { summary, time }: Head, closed: Closed) -> io::Result<Machine> {
        if summary.log != self.log {
            let why = format!("this is the state of {:?}, with other keys", summary.log);
            return Err(unsupported(why));
        }
        // An empty log of a former version only waits for its switch.
        if summary.objects > 0 || summary.version > self.versions.latest.version {
            self.versions.get(summary.version).map_err(unfit)?;
        }
        if let Some(rest) = &summary.unconverted {
            self.versions.get(rest.version).map_err(unfit)?;
        }
        Ok(Machine {
            versions: self.versions,
            store: Store::open(self.folder, closed, self.cache_bytes)?,
            changes: Changes::behind(summary.last_change),
            summary,
            time,
            waker: self.waker,
            state: State::default(),
            fault: OnceLock::new(),
        })
    }
}

impl Machine {
    fn checked(self) -> io::Result<Self> {
        let mut left = SAMPLES;
        self.store.scan(keys::OBJECTS, &[], &mut |_, row| {
            let (header, state): (Header, _) = keys::split(row)?;
            let code = self.versions.get(header.version).map_err(unfit)?;
            if let Err(fault @ Fault::Copy(_)) = (code.check_state)(state) {
                return Err(unfit(fault));
            }
            left -= 1;
            Ok(left > 0)
        })?;
        // The courier may have read from the machine that this one replaces.
        self.waker.notify_one();
        Ok(self)
    }

    fn head(&self) -> Head {
        Head {
            summary: self.summary.clone(),
            time: self.time,
        }
    }

    pub(super) fn close(self) -> io::Result<()> {
        let head = self.head();
        let path = self.store.folder().join(CLOSED);
        let mut bytes = [FORMAT, &encode_command(&(head, self.store.close()?))].concat();
        bytes.extend(crc32c(&bytes).to_le_bytes());
        fs::write(path, bytes)
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot {
            head: Some([FORMAT, &encode_command(&self.head())].concat().into()),
            rows: self.store.export(),
        }
    }
}

/// The state of a log at one moment: a chunk with its head, and then chunks of rows.
pub struct Snapshot {
    head: Option<Bytes>,
    rows: io::Result<RowReader>,
}

impl SnapshotSource for Snapshot {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        self.rows.as_ref().map(drop).map_err(EncodingError::io)
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        self.head.take().or_else(|| {
            let rows = self.rows.as_mut().expect("it was prepared");
            // A snapshot with a gap must not be taken for a whole one.
            rows.next_chunk(bytes_max)
                .expect("the file of the objects can be read")
        })
    }
}
