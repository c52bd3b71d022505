//! Messages between a client and a member. `crates/transport/FORMAT.md` describes their bytes.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::parts::strip_hash;
use quorate_core::{ClusterId, NodeId, Position, ReadLevel, RequestError, SessionId, Timestamp};
use quorate_engine::HistoryId;
use quorate_node::log::retries::NO_ANSWER;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::remote::feed::Page;

/// Largest head of a message, in bytes.
pub(super) const HEAD_BYTES_MAX: u32 = 96;
/// Largest body of an answer, in bytes.
pub(super) const ANSWER_BYTES_MAX: u32 = 128 << 20;

/// Body of a [`Call::Feed`] that asks for the log times, too.
pub(super) const WITH_TIMES: Bytes = Bytes::from_static(&[1]);

/// Body of a [`Call::Feed`] that asks only for the index behind the last applied one.
pub(super) const WITHOUT_COMMANDS: Bytes = Bytes::from_static(&[2]);
/// Body of a [`Call::Feed`] that asks for the log times, and for the commands with their hashes.
/// In a [`Call::Export`], it asks for the hash of the state.
pub(super) const WITH_HASHES: Bytes = Bytes::from_static(&[3]);
/// Body of a [`Call::Hello`], and the end of its answer, if the sender reads values with a hash.
pub(super) const READS_HASHES: Bytes = Bytes::from_static(&[1]);
/// Answer to a [`Call::Export`] whose pieces have the lengths of the chunks.
pub(super) const WITH_LENGTHS: Bytes = Bytes::from_static(&[1]);

/// Request of a client. New ones go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Must come first. The answer is the largest body of a request, or zero for another cluster,
    /// and the [history](write_history). Both may add [`READS_HASHES`].
    Hello { cluster: ClusterId },
    /// The answer is the id of a new session.
    Open { ttl: Duration },
    /// The answer is zero.
    Close { session: SessionId },
    /// The body is a command of this `version`. The answer is its log index and the reply.
    Apply {
        /// Session, number of the command, and number up to which all replies were received.
        place: (SessionId, u64, u64),
        version: u16,
    },
    /// The body is a query. The answer is the log index of the state and the query's answer.
    Read { level: ReadLevel, after: Position },
    /// No client sends it, and a member refuses it. It keeps the numbers of the later calls.
    State { level: ReadLevel, after: Position },
    /// The answer is the log index to continue at, or zero if `from` was dropped, and a list of
    /// commands. It comes at the latest after `wait`. The body is empty, [`WITH_TIMES`],
    /// [`WITH_HASHES`] or [`WITHOUT_COMMANDS`].
    Feed { from: Position, wait: Duration },
    /// Another call follows, which is for this log of a cluster.
    To(Target),
    /// The body is a [`Lookup`]. The answer is zero and a [`Found`].
    Find,
    /// The body is a query. The answer is one if the state machine works on it now, or on a slow
    /// query before it, and else zero.
    IsRunning,
    /// Takes a snapshot under an id that the client has drawn. The answer is its log index, with an
    /// empty body or [`WITH_LENGTHS`].
    Export {
        id: u64,
        level: ReadLevel,
        after: Position,
    },
    /// The answer is zero and a piece of that snapshot, which is empty behind the last.
    Piece { id: u64, number: u64 },
    /// Frees that snapshot. The answer is zero.
    EndExport { id: u64 },
    /// A [`Call::Read`] at the level of the log's policy. A host whose catalog may be outdated
    /// refuses it as undecodable.
    Query { after: Position },
    /// The answer is zero and the reason for which the state machine has halted, which is empty if it
    /// has not. [`RequestError`] has no room for that.
    WhyHalted,
    /// Has the id of a query whose caller has gone, and gets no answer.
    Cancel,
    /// Commits an entry without effect. The answer is a log index that includes it, and the origin
    /// of a restored log.
    Touch,
    /// The body is a request about a copy that may not run, so no [`Call::To`] precedes it, nor
    /// the calls for its export.
    Stopped,
    /// The body is a [list](super::comparison) of queries. The answer is a log index from `after` on,
    /// and a verdict for each of the first queries, from that state or a later one.
    Compare { after: Position },
}

impl Call {
    /// Returns `true` if its body is a command or a query, and that of its answer may be a reply.
    pub(super) const fn has_values(self) -> bool {
        matches!(
            self,
            Self::Apply { .. } | Self::Read { .. } | Self::Query { .. } | Self::IsRunning
        )
    }

    /// Returns `true` if an overloaded host may refuse it. Other calls only continue what was
    /// admitted, or wait without work.
    pub(crate) const fn is_new_work(self) -> bool {
        self.is_query() || matches!(self, Self::Apply { .. } | Self::Export { .. })
    }

    /// Returns `true` if it runs queries, which are not worth finishing once their caller has gone.
    pub(super) const fn is_query(self) -> bool {
        matches!(
            self,
            Self::Read { .. } | Self::Query { .. } | Self::Compare { .. }
        )
    }
}

/// One history of one log of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) log: u32,
    /// Number of the foundings of the log before this one.
    pub(crate) birth: u32,
    pub(crate) history: HistoryId,
}

/// Question to a host of a cluster. New ones go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Lookup {
    /// Asks only for the hosts.
    Hosts,
    /// Asks for the log that has this name now.
    Name(String),
    /// Asks for the hosts of a log in the cluster whose catalog has this history.
    Log(u64, Target),
}

/// Answer to a [`Lookup`]. Hosts are given by their addresses for clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Found {
    /// History of the catalog.
    pub(crate) cluster: u64,
    /// Serial number of the catalog.
    pub(crate) serial: u64,
    /// All hosts. The one that answers is the first.
    pub(crate) hosts: Vec<String>,
    /// The log and its hosts, of which the first should lead. `None` if there is no such log.
    pub(crate) log: Option<(Target, Vec<String>)>,
    /// It travels behind the rest, as an `Option` that is never `None`.
    #[serde(skip)]
    pub(crate) details: Details,
}

/// Part of a [`Found`] that tells where the hosts are, and what the log is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Details {
    /// `false` if the host hears no leader of the catalog, so that others may have a later one.
    pub(crate) is_current: bool,
    /// One for each of [`Found::hosts`].
    pub(crate) places: Vec<Place>,
    pub(crate) log: Option<LogDetails>,
}

/// Place of a host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Place {
    /// Its id. Addresses for clients may be equal, for example on loopback.
    pub(crate) id: NodeId,
    pub(crate) zone: String,
    /// Its address for the calls of other hosts, if the sender knows that.
    pub(crate) address_for_calls: Option<String>,
}

/// Facts about the log in a [`Found`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LogDetails {
    pub(crate) kind: String,
    /// Name of the type of its state machine, if the program of the host has that kind.
    pub(crate) type_name: Option<String>,
    pub(crate) read_level: ReadLevel,
    /// Its hosts, in the order of [`Found::log`].
    pub(crate) hosts: Vec<NodeId>,
    /// Number of its hosts with live copies. They come first.
    pub(crate) live_copies: usize,
}

impl Found {
    pub(crate) fn encode(&self) -> Bytes {
        quorate_core::encode_command(&(self, Some(&self.details)))
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut found, rest) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        found.details = postcard::from_bytes::<Option<Details>>(rest).ok()??;
        Some(found)
    }

    /// Returns the index in [`Self::hosts`] of the host that has this `rank` among those of the log.
    pub(super) fn index_of_copy(&self, rank: usize) -> Option<usize> {
        let id = self.log_details()?.hosts.get(rank)?;
        self.details.places.iter().position(|place| place.id == *id)
    }

    pub(crate) const fn log_details(&self) -> Option<&LogDetails> {
        self.details.log.as_ref()
    }

    /// Returns `false` if another host may have a later catalog, or know the type of the log.
    pub(super) fn is_complete(&self) -> bool {
        self.details.is_current && self.log_details().is_none_or(|log| log.type_name.is_some())
    }
}

/// Request as a port has received it.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) to: Option<Target>,
    pub(crate) call: Call,
    pub(crate) body: Bytes,
}

impl Request {
    /// Takes a call and the bytes behind it. Returns `None` if they are of a later version.
    pub(super) fn read((call, body): (Call, Bytes)) -> Option<Self> {
        let Call::To(target) = call else {
            return Some(Self {
                to: None,
                call,
                body,
            });
        };
        let (call, rest) = postcard::take_from_bytes(&body).ok()?;
        Some(Self {
            to: Some(target),
            call,
            body: body.slice_ref(rest),
        })
    }

    /// Returns this request for a member that knows no hashes.
    pub(super) fn without_hashes(mut self) -> Self {
        if self.call.has_values() {
            self.body = strip_hash(self.body);
        } else if matches!(self.call, Call::Feed { .. }) && self.body == WITH_HASHES {
            self.body = WITH_TIMES;
        }
        self
    }

    /// Appends the head of this request to `head`.
    pub(super) fn write_head(&self, id: u64, head: &mut Vec<u8>) {
        match self.to {
            Some(target) => write_head(id, &(Call::To(target), self.call), head),
            None => write_head(id, &self.call, head),
        }
    }
}

/// Answer of a member: a number, whose meaning depends on the [`Call`], and a body.
pub(crate) type Answer = Result<(u64, Bytes), RequestError>;

/// Appends the head of a message to `bytes`. `id` relates an answer to its request.
pub(super) fn write_head(id: u64, head: &impl Serialize, bytes: &mut Vec<u8>) {
    let written = postcard::serialize_with_flavor(&(id, head), std::mem::take(bytes));
    *bytes = written.expect("numbers always serialize");
}

/// Decodes a message into id, head and body. The head is `None` if it is of a later version.
pub(super) fn split<H: DeserializeOwned>(payload: &Bytes) -> Option<(u64, Option<(H, Bytes)>)> {
    let (id, rest) = postcard::take_from_bytes(payload).ok()?;
    let head = postcard::take_from_bytes(rest).ok();
    Some((id, head.map(|(head, body)| (head, payload.slice_ref(body)))))
}

/// History of a member, or the error that it has none yet. `Ok(None)` if it is older than such ids.
pub(crate) type History = Result<Option<HistoryId>, RequestError>;

/// Encodes the history of a member.
pub(crate) fn write_history(history: History) -> Bytes {
    let bytes = postcard::to_vec(&history.ok());
    bytes.expect("numbers always serialize").into()
}

/// Decodes the history of a member.
pub(super) fn read_history(bytes: &[u8]) -> History {
    let history = postcard::from_bytes(bytes).unwrap_or(None);
    history.ok_or(NO_ANSWER)
}

/// Returns `true` if the answer to a [`Call::Hello`] says that the member reads hashes.
pub(super) fn reads_hashes(hello: &[u8]) -> bool {
    let history = postcard::take_from_bytes::<Option<Option<HistoryId>>>(hello);
    history.is_ok_and(|(_, rest)| rest.starts_with(&READS_HASHES))
}

/// Encodes the commands of a feed, each as its log index and its bytes.
pub(super) fn write_commands(commands: impl Iterator<Item = (Position, Bytes)>) -> Bytes {
    let list = commands.fold(Vec::new(), |list, (at, command)| {
        let list = postcard::serialize_with_flavor(&(at, command.len()), list);
        let mut list = list.expect("numbers always serialize");
        list.extend_from_slice(&command);
        list
    });
    list.into()
}

/// Encodes the log times of a page as a command at index zero, which goes behind the others.
pub(super) fn write_times(times: impl Iterator<Item = (Position, Timestamp)>) -> (Position, Bytes) {
    let bytes = postcard::to_vec(&times.collect::<Vec<_>>());
    let bytes = bytes.expect("numbers always serialize");
    (Position::ZERO, bytes.into())
}

/// Decodes the answer to a [`Call::Feed`].
pub(super) fn read_page(next: Position, list: &Bytes) -> Option<Page> {
    let mut commands = read_commands(list)?;
    let times = match commands.pop_if(|(at, _)| *at == Position::ZERO) {
        Some((_, times)) => postcard::from_bytes(&times).ok()?,
        None => Vec::new(),
    };
    Some(Page::new(commands, next, times))
}

/// Decodes the commands of a feed, without copying them.
fn read_commands(list: &Bytes) -> Option<Vec<(Position, Bytes)>> {
    let (mut commands, mut rest) = (Vec::new(), &list[..]);
    while !rest.is_empty() {
        let (at, command);
        ((at, command), rest) = postcard::take_from_bytes(rest).ok()?;
        commands.push((at, list.slice_ref(command)));
    }
    Some(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(head: &impl Serialize) -> Bytes {
        let mut bytes = Vec::new();
        write_head(5, head, &mut bytes);
        bytes.into()
    }

    #[test]
    fn messages_of_a_cluster_have_these_bytes() -> Result<(), Box<dyn std::error::Error>> {
        let target = Target {
            log: 2,
            birth: 3,
            history: HistoryId::new(4),
        };
        let close = Call::Close {
            session: SessionId(8),
        };
        for (to, call, golden) in [
            (Some(target), close, &b"\x05\x07\x02\x03\x04\x02\x08"[..]),
            (None, Call::Find, b"\x05\x08"),
            (None, Call::Cancel, b"\x05\x0f"),
            (None, Call::Touch, b"\x05\x10"),
            (None, Call::Stopped, b"\x05\x11"),
        ] {
            let body = Bytes::new();
            let mut head = Vec::new();
            Request { to, call, body }.write_head(5, &mut head);
            assert_eq!(head, golden);
            let read = split(&[golden, b"body"].concat().into());
            let read = read.and_then(|(_, request)| Request::read(request?));
            assert_eq!(
                read.map(|it| (it.to, it.call, it.body)),
                Some((to, call, "body".into()))
            );
        }
        let lookups = [
            Lookup::Hosts,
            Lookup::Name("a".into()),
            Lookup::Log(9, target),
        ];
        assert_eq!(
            postcard::to_vec(&lookups)?,
            b"\0\x01\x01a\x02\x09\x02\x03\x04"
        );
        let hosts = vec!["a".to_owned()];
        let log = Some((target, hosts.clone()));
        let details = Details {
            is_current: true,
            places: vec![Place {
                id: NodeId(6),
                zone: "z".into(),
                address_for_calls: Some("b".into()),
            }],
            log: Some(LogDetails {
                kind: "k".into(),
                type_name: Some("K".into()),
                read_level: ReadLevel::Local,
                hosts: vec![NodeId(6)],
                live_copies: 1,
            }),
        };
        let found = Found {
            details,
            cluster: 9,
            serial: 7,
            hosts,
            log,
        };
        let head = b"\x09\x07\x01\x01a\x01\x02\x03\x04\x01\x01a";
        let details = b"\x01\x01\x01\x06\x01z\x01\x01b\x01\x01k\x01\x01K\x05local\x01\x06\x01";
        assert_eq!(found.encode(), [&head[..], details].concat());
        assert!(Found::decode(head).is_none());
        assert!(Found::decode(&found.encode()).is_some_and(|found| found.is_complete()));
        Ok(())
    }

    /// Clients and members of all later versions must read these.
    #[test]
    fn messages_have_these_bytes() {
        let (cluster, session, at) = (ClusterId(7), SessionId(8), Position(9));
        let (level, after, time) = (ReadLevel::Local, at, Duration::new(1, 2));
        let (place, version) = ((session, 3, 2), 1);
        let calls: [(Call, &[u8]); 13] = [
            (Call::Compare { after }, b"\x05\x12\x09"),
            (Call::Query { after }, b"\x05\x0d\x09"),
            (Call::IsRunning, b"\x05\x09"),
            (
                Call::Export {
                    id: 1,
                    level,
                    after,
                },
                b"\x05\x0a\x01\x05local\x09",
            ),
            (Call::Piece { id: 1, number: 2 }, b"\x05\x0b\x01\x02"),
            (Call::EndExport { id: 1 }, b"\x05\x0c\x01"),
            (Call::Hello { cluster }, b"\x05\x00\x07"),
            (Call::Open { ttl: time }, b"\x05\x01\x01\x02"),
            (Call::Close { session }, b"\x05\x02\x08"),
            (Call::Apply { place, version }, b"\x05\x03\x08\x03\x02\x01"),
            (Call::Read { level, after }, b"\x05\x04\x05local\x09"),
            (Call::State { level, after }, b"\x05\x05\x05local\x09"),
            (
                Call::Feed {
                    from: at,
                    wait: time,
                },
                b"\x05\x06\x09\x01\x02",
            ),
        ];
        for (call, golden) in calls {
            assert_eq!(encoded(&call), golden);
            let read = split(&[golden, b"body"].concat().into());
            assert_eq!(read, Some((5, Some((call, "body".into())))));
        }
        assert_eq!(split::<Call>(&"\x05\x7f".into()), Some((5, None)));
        let answer = |head: Result<u64, RequestError>| encoded(&head);
        assert_eq!(answer(Ok(9)), "\x05\x00\x09");
        assert_eq!(answer(Err(RequestError::Unknown)), "\x05\x01\x04");
        let id = postcard::from_bytes(&[9]).ok();
        for (history, golden) in [
            (Err(NO_ANSWER), "\0"),
            (Ok(None), "\x01\0"),
            (Ok(id), "\x01\x01\x09"),
        ] {
            assert_eq!(write_history(history), golden);
            assert_eq!(read_history(golden.as_bytes()), history);
            let longer = [golden.as_bytes(), b"\x01"].concat();
            assert_eq!(read_history(&longer), history);
            assert!(reads_hashes(&longer) && !reads_hashes(golden.as_bytes()));
        }
        let commands = vec![(at, "ab".into()), (Position(11), Bytes::new())];
        let list = write_commands(commands.iter().cloned());
        assert_eq!(list, "\x09\x02ab\x0b\x00");
        assert_eq!(read_commands(&list), Some(commands));
        let times = [(Position::ZERO, Timestamp(4)), (at, Timestamp(5))];
        let list = write_commands([write_times(times.into_iter())].into_iter());
        assert_eq!(list, "\x00\x05\x02\x00\x04\x09\x05");
    }
}
