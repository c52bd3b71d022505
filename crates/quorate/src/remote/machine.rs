//! State machines that clients call, and the little code that is compiled for each of them.

use std::any::type_name;
use std::pin::Pin;

use bytes::Bytes;
use quorate_core::parts::Crossable;
use quorate_core::{Encoding, EncodingError, RequestError, StateMachine, TypedStateMachine};
use quorate_node::log::retries::NO_ANSWER;
use quorate_node::runtime::buffers;
use quorate_node::runtime::tasks::leave_worker;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::nesting::is_too_deep;

/// A typed state machine that answers the reads of a [`Client`](crate::Client), which cannot send a
/// closure.
pub trait Queryable: TypedStateMachine {
    /// Question of a client. While clients and members run different programs, change it only by
    /// new variants at the end. After other changes, they refuse each other's values.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// Answer to a query. The same rule holds.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// `true` if a command, a query or a clone of the state may take more than a few milliseconds.
    ///
    /// A `Cluster` then frees the worker of tokio before each such call, so that other logs and the
    /// program's own tasks go on. That costs a change of threads for each batch. Default: `false`.
    const MAY_BE_SLOW: bool = false;

    /// Answers a query. The copy applies no command meanwhile, so it should be short.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Returns a view of the present state, which then answers `_query` on another thread, in place
    /// of [`Self::query`]. A slow query then delays no command. The default offers none.
    ///
    /// The view must not see later commands: use a cheap clone, or a read transaction. A copy has
    /// at most eight views at once, a host runs at most 192, and further queries wait.
    fn query_view(&self, _query: &Self::Query) -> Option<QueryView<Self::Query, Self::Answer>> {
        None
    }
}

/// Function that answers one query `Q` from the state that its machine had when it made the function.
pub type QueryView<Q, A> = Box<dyn FnOnce(Q) -> A + Send>;

/// Any state machine that a `Cluster` runs and clients read. Each [`Queryable`] is one.
///
/// Implement it only for a [`StateMachine`] with its own encoding and snapshots. Clients send the
/// commands of such a machine with [`Client::propose`](crate::Client::propose).
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not answer the queries of clients",
    note = "implement `Queryable` for a `TypedStateMachine`, or else `ClusterMachine`"
)]
pub trait ClusterMachine: StateMachine {
    /// As [`Queryable::Query`].
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// As [`Queryable::Answer`].
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Latest version to which a `Cluster` can switch the logs of this machine. Default: 1.
    ///
    /// A machine with a later version still begins in version 1. It implements:
    /// - [`command_version`](StateMachine::command_version), which returns this constant while a
    ///   former version is in use;
    /// - [`switch_in`](StateMachine::switch_in), [`apply_switch`](StateMachine::apply_switch) and
    ///   [`version_in_use`](StateMachine::version_in_use);
    /// - [`reject`](StateMachine::reject), which refuses a switch that a client sends as a command.
    ///
    /// Clients send its new commands with [`Client::propose_since`](crate::Client::propose_since).
    const LATEST_VERSION: u16 = 1;

    /// `true` if a `Cluster` switches to [`Self::LATEST_VERSION`] as soon as all hosts have it,
    /// without a call of `switch_version`. No host can go back after that. Default: `false`.
    const SWITCHES_BY_ITSELF: bool = false;

    /// As [`Queryable::MAY_BE_SLOW`]. A machine on disk need not say so.
    const MAY_BE_SLOW: bool = false;

    /// As [`Queryable::query`].
    fn answer_query(&self, query: Self::Query) -> Self::Answer;

    /// As [`Queryable::query_view`].
    fn view_for(&self, _query: &Self::Query) -> Option<QueryView<Self::Query, Self::Answer>> {
        None
    }

    /// Returns `true` if `_answer` only says that this copy is damaged. The client then does not
    /// get it, and asks another copy. Let [`halted`](StateMachine::halted) report the damage, too,
    /// so that this copy is restored. The default returns `false`.
    fn reports_damage(_answer: &Self::Answer) -> bool {
        false
    }

    /// Returns the bytes to propose for the command of a client, or refuses that command. The host
    /// that takes the call runs this, so it need not be deterministic. The default takes all.
    fn accept_command(command: Bytes) -> Result<Bytes, RequestError> {
        Ok(command)
    }

    /// Removes deleted data that the state of a log still holds, at the start of an erasure.
    #[doc(hidden)]
    fn vacuum(
        _log: crate::Client<Self>,
    ) -> Pin<Box<dyn Future<Output = Result<(), crate::ClusterError>> + Send>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Makes a machine from the state of a former version. Only a typed machine can.
    #[doc(hidden)]
    fn adopt(_state: Box<dyn Crossable>) -> Result<Self, String> {
        Err("the machine has an encoding of its own".into())
    }
}

impl<S: Queryable> ClusterMachine for S {
    type Query = S::Query;
    type Answer = S::Answer;

    const LATEST_VERSION: u16 = S::VERSION;
    const MAY_BE_SLOW: bool = <S as Queryable>::MAY_BE_SLOW;

    fn answer_query(&self, query: S::Query) -> S::Answer {
        self.query(query)
    }

    fn adopt(state: Box<dyn Crossable>) -> Result<Self, String> {
        super::former::adopt(state)
    }

    fn view_for(&self, query: &S::Query) -> Option<QueryView<S::Query, S::Answer>> {
        self.query_view(query)
    }

    fn accept_command(command: Bytes) -> Result<Bytes, RequestError> {
        if is_too_deep::<S::Command>(&command) {
            return Err(RequestError::UNDECODABLE);
        } else if Encoding::of(&command) == S::ENCODING {
            return Ok(command);
        }
        // After a change to CBOR, the log must get no more postcard, which the types may soon be
        // unable to read.
        let decoded = Encoding::decode(&command).map_err(|_| RequestError::unreadable(&command))?;
        quorate_node::log::typed::encode::<S>(&decoded)
    }
}

/// Query that no longer needs its machine.
pub(crate) struct Started {
    /// Encodes the answer. That work is kept from the event loop.
    pub(super) finish: Box<dyn FnOnce() -> Result<Bytes, RequestError> + Send>,
    /// `true` if `finish` also runs the query, and so may block.
    pub(super) has_view: bool,
}

/// Decoded query for a machine `M`.
pub(crate) type Query<M> = Box<dyn FnOnce(&M) -> Started + Send>;

/// Conversions between the bytes of clients and a machine `M`.
pub(crate) struct Codec<M: StateMachine> {
    pub(crate) command: fn(Bytes) -> Result<Bytes, RequestError>,
    pub(crate) reply: fn(&M::Reply) -> Result<Bytes, RequestError>,
    pub(crate) query: fn(&[u8]) -> Option<Query<M>>,
    pub(crate) needs_its_chunks: bool,
    /// Latest version of the machine.
    pub(crate) version: u16,
    /// Codec of the type that the machine has until it is switched to that version.
    pub(crate) former: Option<Box<Self>>,
}

impl<S: ClusterMachine> Codec<S> {
    pub(super) fn plain() -> Self {
        Self {
            command: S::accept_command,
            reply: encode_answer::<S, _>,
            query: |query| decode_query::<S, S>(query, |machine| (machine, S::MAY_BE_SLOW)),
            needs_its_chunks: S::NEEDS_ITS_CHUNKS,
            version: S::LATEST_VERSION,
            former: None,
        }
    }
}

/// Decodes a query for the machine `S`, which `inner` finds within an `M`. That also tells if it
/// may be slow.
pub(crate) fn decode_query<M: 'static, S: ClusterMachine>(
    query: &[u8],
    inner: fn(&M) -> (&S, bool),
) -> Option<Query<M>> {
    if is_too_deep::<S::Query>(query) {
        return None;
    }
    let query = Encoding::decode(query).ok()?;
    Some(Box::new(move |machine| {
        let (machine, may_be_slow) = inner(machine);
        if let Some(view) = machine.view_for(&query) {
            return Started {
                finish: Box::new(move || encode_unless_damaged::<S>(&view(query))),
                has_view: true,
            };
        }
        let answer = || machine.answer_query(query);
        let answer = if may_be_slow {
            leave_worker(answer)
        } else {
            answer()
        };
        Started {
            finish: Box::new(move || encode_unless_damaged::<S>(&answer)),
            has_view: false,
        }
    }))
}

fn encode_unless_damaged<S: ClusterMachine>(answer: &S::Answer) -> Result<Bytes, RequestError> {
    if S::reports_damage(answer) {
        return Err(NO_ANSWER);
    }
    encode_answer::<S, _>(answer)
}

/// Encodes a query, a reply or an answer of the machine `S`. A connection removes its hash if the
/// other end cannot read that.
pub(super) fn encode_value<S: StateMachine, T: Serialize + DeserializeOwned>(
    value: &T,
) -> Result<Bytes, EncodingError> {
    buffers::owned(&|bytes| {
        if S::HASHES_VALUES {
            Encoding::write_hashed_in_any(value, bytes)
        } else {
            Encoding::write_in_any(value, bytes)
        }
    })
}

pub(crate) fn encode_answer<S: StateMachine, T: Serialize + DeserializeOwned>(
    value: &T,
) -> Result<Bytes, RequestError> {
    encode_value::<S, T>(value).map_err(|error| {
        tracing::error!(%error, "cannot send an answer to a client");
        RequestError::UNDECODABLE
    })
}

/// Returns the name of a type without its modules, which differ between programs.
pub(crate) fn short_name<S>() -> String {
    without_modules(type_name::<S>())
}

fn without_modules(name: &str) -> String {
    let paths = name.split_inclusive(['<', '(', '[', ' ', '&']);
    paths.filter_map(|path| path.rsplit("::").next()).collect()
}

#[test]
fn a_short_name_keeps_the_arguments_of_a_type() {
    assert_eq!(
        without_modules("a::b::Map<c::Key, (u8, d::V)>"),
        "Map<Key, (u8, V)>"
    );
}
