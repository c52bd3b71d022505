//! The former type of a state machine, as a client needs it. Values cross to it by their names.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::parts::{Crossable, cross, value_for};
use quorate_core::{ApplyContext, Encoding, StateMachine, TypedStateMachine};
use quorate_node::Applied;

use super::Queryable;
use super::client::{decode_answer, decode_reply, encode_command, encode_query};
use super::versions::{Encoded, Outcome};

/// Value of one of the former types.
pub(crate) type Value = Box<dyn Crossable>;
/// Function of the program that makes a later state from a former one.
pub(crate) type Conversion = Arc<dyn Fn(Value) -> Value + Send + Sync>;

/// Former state machine, without its type.
#[derive(Clone)]
pub(crate) struct Former {
    pub(crate) version: u16,
    pub(super) commands: Exchange,
    pub(super) queries: Exchange,
    /// Decodes a command in a log.
    pub(super) logged: fn(&[u8]) -> Option<Value>,
    /// Decodes a snapshot, and returns the state as the switch would find it.
    pub(super) state: fn(Vec<Bytes>, ApplyContext) -> Option<Value>,
    /// `None` if the state crosses by its names.
    pub(crate) conversion: Option<Conversion>,
}

/// Commands with their replies, or queries with their answers.
#[derive(Clone, Copy)]
pub(super) struct Exchange {
    /// Encodes a value of the later type as the former one, under a version if one is given.
    pub(super) encode: fn(&dyn Crossable, Option<u16>) -> Result<Encoded, String>,
    pub(super) decode: fn(Outcome<Bytes>) -> Outcome<Value>,
}

impl Former {
    pub(crate) fn of<F: Queryable>() -> Self {
        Self {
            version: F::VERSION,
            commands: Exchange {
                encode: |command, name| {
                    encode_command::<F>(&cross(command)?, name).map_err(|error| error.to_string())
                },
                decode: |outcome| decode_reply::<F>(outcome).map(erased),
            },
            queries: Exchange {
                encode: |query, name| {
                    encode_query::<F>(&cross(query)?, name).map_err(|error| error.to_string())
                },
                decode: |outcome| decode_answer::<F>(outcome).map(erased),
            },
            logged: |command| Some(Box::new(decode_logged::<F>(command).ok()?)),
            state: |chunks, at| Some(completed(F::restore(&mut chunks.into_iter()).ok()?, at)),
            conversion: None,
        }
    }

    /// Passes a former state through the program's conversion, if it has one.
    pub(crate) fn convert(&self, state: Value) -> Value {
        match &self.conversion {
            Some(conversion) => conversion(state),
            None => state,
        }
    }
}

fn erased<T: Crossable>(answer: Applied<T>) -> Applied<Value> {
    let reply: Value = Box::new(answer.reply);
    let position = answer.position;
    Applied { position, reply }
}

/// Decodes a command in a log, unless that names another version.
pub(super) fn decode_logged<S: TypedStateMachine>(command: &[u8]) -> Result<S::Command, String> {
    let value = value_for(S::VERSION, command).map_err(|_| "it names another version")?;
    Encoding::decode(value).map_err(|error| error.to_string())
}

/// Puts the latest version of a former type in force, because only that is converted.
pub(crate) fn completed<F: TypedStateMachine>(mut state: F, at: ApplyContext) -> Value {
    if state.version_in_force() < F::VERSION {
        state.apply_switch(at, F::VERSION);
    }
    Box::new(state)
}

/// Returns a state as an `S`. It crosses by its names unless it has that type already.
pub(crate) fn adopt<S: TypedStateMachine>(state: Value) -> Result<S, String> {
    if !(&*state as &dyn Any).is::<S>() {
        return cross(&*state);
    }
    let state: Box<dyn Any> = state;
    Ok(*state.downcast().expect("it has this type"))
}
