//! Input of a connection: received bytes, and the requests in them.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::RequestError;
use tokio::time::{Instant, sleep};

use super::Shared;
use super::admission::AdmissionResult;
use super::wire::{Frame, ProtocolError, Scanner};
use crate::server::admin::metrics::ServerMetrics;
use crate::server::commands::answer::failure;
use crate::server::commands::arguments::Sizes;
use crate::server::commands::table::{Access, COMMANDS, index_of};
use crate::server::commands::{Request, Write, parse_as};
use crate::server::config::Limits;

/// Maximum number of requests in a round.
const ROUND_REQUESTS_MAX: usize = 1024;
/// Size of requests and their possible answers at which a round ends, in bytes.
pub(crate) const ROUND_WEIGHT_MAX: usize = 8 << 20;
/// Largest size that counts for the answer to a write, in bytes. The value in such an answer was part of the state
/// before.
const ANSWER_WEIGHT_MAX: usize = 1 << 20;
/// Smallest read from the socket, in bytes.
pub(crate) const READ_BYTES: usize = 16 << 10;
/// Time limit for a large request to wait until others are completed.
const BUDGET_WAIT: Duration = Duration::from_secs(1);
/// Size of the input that a connection may hold without taking it from the budget, in bytes.
const FREE_INPUT_BYTES: usize = 64 << 10;
/// Bytes that count for each argument beside its own, because a command with many short keys is no small one.
const ARGUMENT_BYTES: usize = 32;

/// Requests that are carried out together.
#[derive(Default)]
pub(crate) struct Round {
    pub(crate) requests: Vec<Request>,
    /// Error behind the last request.
    pub(crate) malformed: Option<ProtocolError>,
    /// Size of the requests as they were received, in bytes.
    pub(crate) bytes: usize,
    /// Size of their arguments and of their possible answers, in bytes.
    weight: usize,
}

impl Round {
    /// Returns `true` if a further request may join.
    pub(crate) fn has_room(&self) -> bool {
        self.malformed.is_none()
            && self.requests.len() < ROUND_REQUESTS_MAX
            && self.weight < ROUND_WEIGHT_MAX
    }
}

/// Input of a connection.
pub(crate) struct Input {
    pub(crate) buffer: BytesMut,
    scanner: Scanner,
    sizes: Sizes,
    metrics: ServerMetrics,
    /// Bytes that this connection holds of the budget for large requests.
    charged: usize,
    /// Result of the last admission.
    pub(crate) admitted: AdmissionResult,
    /// `true` if the client has ever sent a command on data.
    pub(crate) asks_for_data: bool,
    /// `true` after the first request with an immediate answer, such as `PING`.
    has_greeted: bool,
    /// Size of the last read from the socket, of its arguments and of the answers since, in bytes.
    pub(crate) recent_bytes: usize,
}

impl Input {
    pub(crate) fn new(limits: &Limits, metrics: ServerMetrics) -> Self {
        Self {
            buffer: BytesMut::new(),
            scanner: Scanner::new(limits.request_bytes_max),
            sizes: Sizes::new(limits),
            metrics,
            charged: 0,
            admitted: AdmissionResult::Served,
            asks_for_data: false,
            has_greeted: false,
            recent_bytes: 0,
        }
    }

    /// Removes and returns the complete requests, up to the limits of a round, and the error after them, if any.
    pub(crate) fn take_round(&mut self) -> Round {
        let mut round = Round::default();
        self.add_to(&mut round);
        round
    }

    /// Moves complete requests into a round, up to its limits.
    pub(crate) fn add_to(&mut self, round: &mut Round) {
        let had = self.buffer.len();
        while round.has_room() {
            match self.scanner.next(&mut self.buffer) {
                Ok(Some(frame)) => {
                    self.recent_bytes += frame.count() * ARGUMENT_BYTES;
                    let (request, bytes) = self.request(frame);
                    self.asks_for_data |= match request {
                        Request::Alone(_) => false,
                        // Many programs test a new connection with `PING`. More of them can be a load.
                        Request::Ready(_) => std::mem::replace(&mut self.has_greeted, true),
                        _ => true,
                    };
                    round.requests.push(request);
                    round.weight += bytes;
                }
                Ok(None) => break,
                Err(error) => round.malformed = Some(error),
            }
        }
        round.bytes += had - self.buffer.len();
    }

    /// Returns the request in a frame, and the largest size of it and its answer. A rejected connection's request is not
    /// parsed.
    fn request(&self, frame: Frame) -> (Request, usize) {
        let index = index_of(frame.name());
        let spec = index.map(|index| {
            self.metrics.on_command(index);
            &COMMANDS[index]
        });
        let refused = match self.admitted {
            AdmissionResult::Served => None,
            AdmissionResult::Refused { retry_after } => {
                Some(RequestError::Overloaded { retry_after })
            }
        };
        if let Some(refused) = refused
            && spec.is_some_and(|spec| spec.access != Access::Server)
        {
            // As part of a transaction, it is not queued.
            return (Request::Unfit(failure(refused)), 0);
        }
        let arguments = frame.arguments();
        let request = match (parse_as(spec, &arguments, &self.sizes), refused) {
            // `QUORATE READ …` and the like.
            (Request::Write(_) | Request::Read(..), Some(refused)) => {
                Request::Ready(failure(refused))
            }
            (request, _) => request,
        };
        let weight = arguments.iter().map(Bytes::len).sum::<usize>();
        let answer = match request {
            Request::Write(Write {
                answers_value: true,
                ..
            }) => self.sizes.value_bytes_max.min(ANSWER_WEIGHT_MAX),
            Request::Ready(ref answer) => 8 * answer.work(),
            _ => 0,
        };
        (request, weight + answer)
    }

    /// Frees the buffer, so that an idle client uses no memory for it.
    pub(crate) fn rest(&mut self, shared: &Shared) {
        self.buffer = BytesMut::new();
        shared.large_requests.give(self.charged);
        self.charged = 0;
    }

    /// Reserves space for the next read. For a large request, reserves the whole rest, so that the buffer does not grow beyond
    /// it.
    pub(crate) fn reserve(&mut self) {
        let had = self.buffer.len();
        if had == 0 {
            // The stream allocates what arrives.
            return;
        }
        let missing = match self.scanner.announced.checked_sub(had) {
            // A length alone costs its client nothing, so it has to send a part first.
            Some(missing) if had >= FREE_INPUT_BYTES => missing,
            _ => 0,
        };
        self.buffer.reserve(missing.max(READ_BYTES));
    }

    /// Reserves space for a small read, if the budget covers the buffer at once.
    pub(crate) fn try_reserve(&mut self, shared: &Shared) -> bool {
        if !self.buffer.is_empty() {
            self.buffer.reserve(READ_BYTES);
        }
        self.try_charge(shared)
    }

    /// Waits until the budget for large requests covers the buffer. Returns `false` if that takes too long.
    pub(crate) async fn charge(&mut self, shared: &Shared) -> bool {
        let mut until = None;
        while !self.try_charge(shared) {
            let now = Instant::now();
            if now >= *until.get_or_insert(now + BUDGET_WAIT) {
                return false;
            }
            sleep(BUDGET_WAIT / 100).await;
        }
        true
    }

    fn try_charge(&mut self, shared: &Shared) -> bool {
        let needed = self.buffer.capacity().saturating_sub(FREE_INPUT_BYTES);
        let more = needed.saturating_sub(self.charged);
        if more > 0 && !shared.large_requests.take(more) {
            return false;
        }
        self.charged += more;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn who_is_refused_is_still_answered_what_costs_the_member_nothing() {
        let mut input = Input::new(&Limits::default(), ServerMetrics::default());
        let asked = b"PING\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\nGET k\nQUORATE READ LOCAL GET k\nQUORATE STATUS\nSET";
        let mut take = |admitted| {
            input.buffer.extend_from_slice(asked);
            input.admitted = admitted;
            let Round {
                requests,
                malformed,
                ..
            } = input.take_round();
            assert_eq!(malformed, None);
            let kinds = requests.iter().map(|request| match request {
                Request::Write(_) => "write",
                Request::Read(..) => "read",
                Request::Unfit(_)
                | Request::Ready(crate::server::commands::answer::Answer::Error(_)) => "refused",
                Request::Ready(_) => "answered",
                Request::Alone(_) | Request::Evaluate(_) => "alone",
            });
            let kinds = kinds.collect::<Vec<_>>().join(" ");
            input.buffer.clear();
            kinds
        };
        let retry_after = Duration::from_secs(1);
        let refused = take(AdmissionResult::Refused { retry_after });
        assert_eq!(refused, "answered refused refused refused alone");
        assert_eq!(
            take(AdmissionResult::Served),
            "answered write read read alone"
        );
    }

    #[test]
    fn a_round_holds_few_answers_that_take_long_to_make() {
        let mut input = Input::new(&Limits::default(), ServerMetrics::default());
        input
            .buffer
            .extend_from_slice("COMMAND\n".repeat(100).as_bytes());
        assert!((1..=8).contains(&input.take_round().requests.len()));
    }

    #[test]
    fn many_short_keys_count_as_a_large_request_also_when_they_are_refused() {
        let retry_after = Duration::from_secs(1);
        let long = format!("*201\r\n$4\r\nMSET\r\n{}", "$1\r\nk\r\n".repeat(200));
        for admitted in [
            AdmissionResult::Served,
            AdmissionResult::Refused { retry_after },
        ] {
            let mut input = Input::new(&Limits::default(), ServerMetrics::default());
            input.admitted = admitted;
            input
                .buffer
                .extend_from_slice(format!("{long}GET k\n").as_bytes());
            assert_eq!(input.take_round().requests.len(), 2);
            assert_eq!(input.recent_bytes, 203 * ARGUMENT_BYTES);
        }
    }

    #[test]
    fn an_operator_is_told_from_a_client_by_what_it_asks() {
        let mut input = Input::new(&Limits::default(), ServerMetrics::default());
        for (asked, asks_for_data) in [
            ("HELLO 3\nCLIENT SETINFO LIB-NAME x\n", false),
            ("QUORATE STATUS\n", false),
            ("PING\nQUORATE STATUS\n", false),
            ("PING\n", true),
            ("QUORATE STATUS\n", true),
        ] {
            input.buffer.extend_from_slice(asked.as_bytes());
            assert!(!input.take_round().requests.is_empty());
            assert_eq!(input.asks_for_data, asks_for_data, "{asked}");
        }
    }
}
