//! Tests of single machines. They take the courier's steps by hand.

mod calls;
mod messages;
mod stored;
mod versions;

use std::io;
use std::time::Duration;

use bytes::Bytes;
use quorate::parts::hash_of;
use quorate::{Position, SnapshotSource};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::files::Place;
use super::*;
use crate::format::{Answer, Counts, Fingerprint, Query, Wanted, Work};
use crate::{Context, Effect, Object, Timer, values};

/// An object that records its commands.
#[derive(Default, Serialize, Deserialize)]
struct Diary {
    lines: Vec<String>,
    timer: Option<Timer>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Write(String),
    /// Writes, sends and then panics.
    Panic,
    Send(String, Box<Self>),
    After(u64, Box<Self>),
    SendAfter(u64, String, Box<Self>),
    Cancel,
    Mail,
    Delete,
}

#[derive(Serialize, Deserialize)]
struct Mail;

impl Effect for Mail {
    const NAME: &str = "mail";
}

impl Object for Diary {
    const NAME: &str = "diaries";
    const LOGS: u16 = 1;
    const BYTES_MAX: usize = 1000;

    type Command = Command;
    type Reply = usize;
    type Query = ();
    type Answer = String;

    fn apply(&mut self, context: &mut Context<Self>, command: Command) -> usize {
        match command {
            Command::Write(line) => self.lines.push(line),
            Command::Panic => {
                self.lines.push("half".to_owned());
                context.send::<Self>("other", &write("half"));
                panic!("on purpose");
            }
            Command::Send(key, command) => context.send::<Self>(&key, &command),
            Command::After(millis, command) => {
                self.timer = Some(context.after(Duration::from_millis(millis), &command));
            }
            Command::SendAfter(millis, key, command) => {
                let delay = Duration::from_millis(millis);
                self.timer = Some(context.send_after::<Self>(delay, &key, &command));
            }
            Command::Cancel => self
                .timer
                .into_iter()
                .for_each(|timer| context.cancel(timer)),
            Command::Mail => context.effect(&Mail),
            Command::Delete => context.delete(),
        }
        self.lines.len()
    }

    fn query(&self, (): ()) -> String {
        self.lines.join(" ")
    }
}

const LOG: &str = "diaries.1of1";

fn write(line: &str) -> Command {
    Command::Write(line.to_owned())
}

fn send(key: &str, command: Command) -> Command {
    Command::Send(key.to_owned(), command.into())
}

fn encode<T: Serialize + serde::de::DeserializeOwned>(value: &T) -> Vec<u8> {
    values::encode(value).expect("it is plain")
}

fn value(number: usize) -> Reply {
    Reply::Value(encode(&number).into())
}

/// One copy of a log, with its last index and time.
struct Log {
    machine: Machine,
    at: ApplyContext,
    folder: TempDir,
}

fn open(place: Place<'_>) -> io::Result<Machine> {
    place.open()
}

impl Log {
    fn new() -> Self {
        Self::made::<Diary>(1 << 20, open).expect("it opens")
    }

    fn made<O: Object>(
        cache_bytes: usize,
        make: impl FnOnce(Place<'_>) -> io::Result<Machine>,
    ) -> io::Result<Self> {
        let folder = tempfile::tempdir()?;
        let machine = make(Place {
            log: LOG,
            folder: folder.path(),
            versions: Versions::of::<O>(),
            cache_bytes,
            waker: Arc::default(),
        })?;
        Ok(Self {
            machine,
            at: ApplyContext {
                position: Position::ZERO,
                time: Timestamp(1000),
            },
            folder,
        })
    }

    fn chunks(&self) -> Vec<Bytes> {
        let mut snapshot = self.machine.snapshot();
        snapshot.prepare().expect("it can be read");
        std::iter::from_fn(|| snapshot.next_chunk(200)).collect()
    }

    /// Returns a copy from a snapshot, in a program whose type is `O`.
    fn copy<O: Object>(&self) -> io::Result<Self> {
        let load = |place: Place<'_>| place.load(&mut self.chunks().into_iter());
        let copy = Self::made::<O>(2 << 10, load)?;
        Ok(Self {
            at: self.at,
            ..copy
        })
    }

    fn digest(&self) -> u64 {
        self.machine.store.totals().digest ^ hash_of(&self.machine.summary)
    }

    fn apply_bytes(&mut self, entry: &[u8]) -> Reply {
        self.at.position = self.at.position.next();
        self.machine.apply(self.at, entry)
    }

    fn apply(&mut self, entry: &Entry<'_>) -> Reply {
        let reply = self.apply_bytes(&entry.encode());
        assert_eq!(self.machine.halted(), None);
        reply
    }

    fn call_once(&mut self, key: &str, once: Option<&str>, command: &Command) -> Reply {
        let encoded = encode(command);
        self.apply(&Entry::Call(Call {
            key,
            version: 1,
            command: Some(&encoded),
            once: once.map(|once| (once, Fingerprint::of(1, command, &encoded))),
        }))
    }

    fn call(&mut self, key: &str, command: &Command) -> Reply {
        self.call_once(key, None, command)
    }

    fn wait(&mut self, millis: u64) {
        self.at.time = self.at.time.plus_millis(millis);
        self.machine.advance(self.at.time);
    }

    fn lines(&self, key: &str) -> String {
        let query = Query::Object(key.to_owned(), encode(&()).into());
        match self.machine.answer(query) {
            Answer::Value(value) => values::decode(&value).expect("a text"),
            other => panic!("{other:?}"),
        }
    }

    fn work(&self) -> Work {
        let wanted = Wanted {
            timers: true,
            ..Wanted::default()
        };
        match self.machine.answer(Query::Work(wanted)) {
            Answer::Work(work) => *work,
            other => panic!("{other:?}"),
        }
    }

    fn counts(&self) -> Counts {
        self.work().counts
    }

    /// Returns the entries that deliver its queue.
    fn queue(&self) -> Vec<Bytes> {
        let batches = self.work().batches.into_iter();
        batches.flat_map(|batch| batch.entries).collect()
    }
}
