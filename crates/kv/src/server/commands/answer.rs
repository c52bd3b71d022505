//! Answers to clients, and their encoding in RESP2 and RESP3.

use bytes::{Bytes, BytesMut};
use quorate_core::{Epoch, NodeId, RequestError, SessionError};
use redis_protocol::{resp2, resp3};

use crate::store::{CommandError, Reply};

/// Error of a read that no leader has answered in time.
pub(crate) const NO_ANSWER: RequestError = RequestError::NotLeader {
    leader: None,
    epoch: Epoch {
        round: 0,
        node: NodeId(0),
    },
};

/// Answer to requests that were not started in time.
pub(crate) const LATE: &str =
    "TRYAGAIN OVERLOADED not carried out: the requests before it took the time that it had";

/// Protocol version of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Protocol {
    pub(crate) const fn number(self) -> i64 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// Answer to a client.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Answer {
    Simple(&'static str),
    /// Status returned by a script, encoded like [`Self::Simple`].
    #[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "for scripts"))]
    Status(String),
    Bulk(Bytes),
    Nil,
    /// Missing array, which RESP2 distinguishes from [`Self::Nil`].
    NilArray,
    Integer(i64),
    /// Values that only a script returns. RESP2 has a string and an integer for them.
    #[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "for scripts"))]
    Double(f64),
    #[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "for scripts"))]
    Boolean(bool),
    Array(Vec<Answer>),
    /// Message that answers no request, with the content of an array.
    Push(Vec<Answer>),
    /// Map. In RESP2, an array in which keys and values alternate.
    Map(Vec<(Answer, Answer)>),
    /// Error: one line that begins with its class.
    Error(String),
}

impl Answer {
    pub(crate) const OK: Self = Self::Simple("OK");

    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Bulk(text.into().into())
    }

    /// Returns an error of the class `ERR`, which says that nothing was applied.
    pub(crate) fn err(text: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {text}"))
    }

    pub(crate) fn count(count: u64) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Returns the approximate size of the encoded answer, in bytes.
    pub(crate) fn weight(&self) -> usize {
        const FRAME: usize = 16;
        FRAME
            + match self {
                Self::Bulk(bytes) => bytes.len(),
                Self::Error(text) | Self::Status(text) => text.len(),
                Self::Array(answers) | Self::Push(answers) => {
                    answers.iter().map(Self::weight).sum()
                }
                Self::Map(pairs) => pairs
                    .iter()
                    .map(|(key, value)| key.weight() + value.weight())
                    .sum(),
                Self::Simple(_)
                | Self::Nil
                | Self::NilArray
                | Self::Integer(_)
                | Self::Double(_)
                | Self::Boolean(_) => 0,
            }
    }

    /// Returns the number of bytes that can be copied in the time that it takes to make or encode it.
    pub(crate) fn work(&self) -> usize {
        /// Time of one frame, which is allocated and formatted.
        const FRAME: usize = 256;
        FRAME
            + match self {
                Self::Array(answers) | Self::Push(answers) => answers.iter().map(Self::work).sum(),
                Self::Map(pairs) => pairs
                    .iter()
                    .map(|(key, value)| key.work() + value.work())
                    .sum(),
                single => single.weight(),
            }
    }

    /// Appends the encoded answer to `out`.
    pub(crate) fn encode(self, protocol: Protocol, out: &mut BytesMut) {
        if matches!(self, Self::Simple("OK")) {
            return out.extend_from_slice(b"+OK\r\n");
        }
        if (&self, protocol) == (&Self::NilArray, Protocol::Resp2) {
            return out.extend_from_slice(b"*-1\r\n");
        }
        let encoded = match protocol {
            Protocol::Resp2 => resp2::encode::extend_encode(out, &self.into_resp2(), false),
            Protocol::Resp3 => {
                resp3::encode::complete::extend_encode(out, &self.into_resp3(), false)
            }
        };
        encoded.expect("the buffer was extended by what the frame takes");
    }

    fn into_resp2(self) -> resp2::types::BytesFrame {
        use resp2::types::BytesFrame as Frame;
        match self {
            Self::Simple(text) => Frame::SimpleString(Bytes::from_static(text.as_bytes())),
            Self::Status(text) => Frame::SimpleString(one_line(text).into()),
            Self::Bulk(bytes) => Frame::BulkString(bytes),
            Self::Nil | Self::NilArray => Frame::Null,
            Self::Integer(number) => Frame::Integer(number),
            Self::Double(number) => Frame::BulkString(number.to_string().to_lowercase().into()),
            Self::Boolean(holds) => Frame::Integer(holds.into()),
            Self::Array(answers) | Self::Push(answers) => {
                Frame::Array(answers.into_iter().map(Self::into_resp2).collect())
            }
            Self::Map(pairs) => {
                let flat = pairs.into_iter().flat_map(|(key, value)| [key, value]);
                Frame::Array(flat.map(Self::into_resp2).collect())
            }
            Self::Error(text) => Frame::Error(one_line(text).into()),
        }
    }

    fn into_resp3(self) -> resp3::types::BytesFrame {
        use resp3::types::BytesFrame as Frame;
        let attributes = None;
        match self {
            Self::Simple(text) => Frame::SimpleString {
                data: Bytes::from_static(text.as_bytes()),
                attributes,
            },
            Self::Status(text) => Frame::SimpleString {
                data: one_line(text).into(),
                attributes,
            },
            Self::Bulk(data) => Frame::BlobString { data, attributes },
            Self::Nil | Self::NilArray => Frame::Null,
            Self::Integer(data) => Frame::Number { data, attributes },
            Self::Double(data) => Frame::Double { data, attributes },
            Self::Boolean(data) => Frame::Boolean { data, attributes },
            Self::Array(answers) => Frame::Array {
                data: answers.into_iter().map(Self::into_resp3).collect(),
                attributes,
            },
            Self::Push(answers) => Frame::Push {
                data: answers.into_iter().map(Self::into_resp3).collect(),
                attributes,
            },
            Self::Map(pairs) => Frame::Map {
                data: pairs
                    .into_iter()
                    .map(|(key, value)| (key.into_resp3(), value.into_resp3()))
                    .collect(),
                attributes,
            },
            Self::Error(text) => Frame::SimpleError {
                data: one_line(text).into(),
                attributes,
            },
        }
    }
}

/// Replaces line breaks, because an error is one line and may quote the client.
fn one_line(text: String) -> String {
    if text.contains(['\r', '\n']) {
        text.replace(['\r', '\n'], " ")
    } else {
        text
    }
}

/// Answer to a request whose keys no shard has served in time.
pub(crate) const MOVING: &str =
    "TRYAGAIN the keys are moving, or their shard does not serve here: nothing was done";
pub(crate) const NO_DATABASE: &str = "DB index is out of range";

/// Conversion of a write's reply to an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The reply as it is. Some errors contain the name of the command.
    Plain(&'static str),
    /// 1 for done, 0 for not done.
    DoneOrNot,
}

impl Shape {
    pub(crate) fn say(self, reply: Reply) -> Answer {
        match (reply, self) {
            (Reply::Ok, Self::Plain(_)) => Answer::OK,
            (Reply::Nil, Self::Plain(_)) => Answer::Nil,
            (Reply::Ok, Self::DoneOrNot) => Answer::Integer(1),
            (Reply::Nil, Self::DoneOrNot) => Answer::Integer(0),
            (Reply::Bulk(value), _) => Answer::Bulk(value),
            (Reply::Integer(number), _) => Answer::Integer(number),
            (Reply::Refused(CommandError::ExpireTime), Self::Plain(name)) => invalid_expire(name),
            (crate::store::NOT_SERVED, _) => Answer::Error(MOVING.into()),
            (Reply::Refused(refusal), _) => Answer::err(refusal),
        }
    }
}

pub(crate) fn invalid_expire(name: &str) -> Answer {
    Answer::err(format_args!("invalid expire time in '{name}' command"))
}

/// Returns the answer for a failed request. Only `UNKNOWN` means that it may have been applied.
pub(crate) fn failure(failure: RequestError) -> Answer {
    let text = match failure {
        RequestError::NotLeader { leader, epoch } => {
            let leader = leader.map_or("none known".into(), |leader| leader.to_string());
            format!("NOTLEADER {failure} (leader: {leader}, epoch: {epoch})")
        }
        RequestError::Overloaded { retry_after } => {
            format!(
                "OVERLOADED retry after {} ms",
                retry_after.as_millis().max(1)
            )
        }
        RequestError::NoRoom => {
            "ERR no room on disk: nothing was written. Add space, or delete keys if deletes are still taken".into()
        }
        RequestError::NO_MEMORY => {
            "OOM command not allowed when used memory > 'maxmemory' on a member: nothing was written. \
             Delete keys, or raise --max-memory"
                .into()
        }
        RequestError::TooLarge { .. } | RequestError::Session(SessionError::TooMany) => {
            format!("ERR {failure}")
        }
        RequestError::Unknown => {
            "UNKNOWN the outcome is not known: it may have been applied, or may be later".into()
        }
        RequestError::Session(SessionError::Expired) => format!("NOSESSION {failure}"),
        RequestError::Session(SessionError::Forgotten) => format!("NOREPLY {failure}"),
        RequestError::TooStale { .. } => format!("STALE {failure}"),
        RequestError::NotApplied { .. } => format!("NOTAPPLIED {failure}"),
        RequestError::Stopped => format!("STOPPED {failure} before it took the request"),
    };
    Answer::Error(text)
}

/// Returns the answer for a failed command on data. A first word that clients know makes them try again, and stands only
/// where nothing was applied.
pub(crate) fn refused(cause: RequestError) -> Answer {
    let word = match cause {
        RequestError::NotLeader { .. } => "CLUSTERDOWN",
        RequestError::Overloaded { .. } => "TRYAGAIN",
        _ => return failure(cause),
    };
    match failure(cause) {
        Answer::Error(text) => Answer::Error(format!("{word} {text}")),
        answer => answer,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn encoded(answer: Answer, protocol: Protocol) -> String {
        let mut out = BytesMut::from("+before\r\n");
        answer.encode(protocol, &mut out);
        let text = String::from_utf8(out.to_vec()).expect("these answers are text");
        text.strip_prefix("+before\r\n").expect("appended").into()
    }

    #[test]
    fn answers_are_said_in_both_versions() {
        let map = Answer::Map(vec![
            (Answer::text("b"), Answer::Integer(-7)),
            (Answer::text("a"), Answer::Nil),
        ]);
        let whole = Answer::Array(vec![Answer::OK, map, Answer::err("bad\r\n+injected")]);
        assert_eq!(
            encoded(whole.clone(), Protocol::Resp2),
            "*3\r\n+OK\r\n*4\r\n$1\r\nb\r\n:-7\r\n$1\r\na\r\n$-1\r\n-ERR bad  +injected\r\n"
        );
        assert_eq!(
            encoded(whole, Protocol::Resp3),
            "*3\r\n+OK\r\n%2\r\n$1\r\nb\r\n:-7\r\n$1\r\na\r\n_\r\n-ERR bad  +injected\r\n"
        );
    }

    #[test]
    fn every_failure_says_by_its_first_word_whether_it_may_have_happened() {
        let (leader, epoch) = (Some(NodeId(2)), Epoch::default());
        let retry_after = Duration::from_millis(50);
        let said = [
            (RequestError::NotLeader { leader, epoch }, "NOTLEADER "),
            (
                RequestError::Overloaded { retry_after },
                "OVERLOADED retry after 50 ms",
            ),
            (RequestError::NoRoom, "ERR no room on disk"),
            (RequestError::NO_MEMORY, "OOM "),
            (
                RequestError::TooLarge { bytes: 9, limit: 8 },
                "ERR request of 9 bytes",
            ),
            (RequestError::Unknown, "UNKNOWN "),
            (SessionError::Expired.into(), "NOSESSION no such session"),
            (SessionError::Forgotten.into(), "NOREPLY the reply"),
            (RequestError::Stopped, "STOPPED "),
        ];
        for (cause, words) in said {
            let Answer::Error(text) = failure(cause) else {
                panic!("{cause} is no error")
            };
            assert!(text.starts_with(words), "{text}");
        }
    }
}
