//! Calls to a log whose machine has had another type, or is about to get one.
//!
//! 1. A client begins with its oldest type, and names no version, as older programs do.
//! 2. Once a later type runs, the log refuses such a call as outdated, without effect.
//! 3. The client encodes the call again, and names the version of its next type. It never goes back.
//!
//! So only a client converts values, and each answer has the type of its call.

use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use quorate_core::parts::{cross, split_version, with_version};
use quorate_core::{RequestError, StateMachine};
use quorate_node::Applied;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ClientError;
use super::former::{Exchange, Value};
use super::machine::{Codec, Query, Started};

/// Outcome of a command or a query.
pub(super) type Outcome<T> = Result<Applied<T>, ClientError>;

/// Command or query, ready to be sent.
pub(super) struct Encoded {
    pub(super) bytes: Bytes,
    /// Version that has to be in force for a command.
    pub(super) needs: u16,
}

/// Knowledge of a process about the versions of one log.
#[derive(Default)]
pub(crate) struct KnownVersions {
    /// Lowest version that a call may name. Zero while calls need to name none.
    lowest: AtomicU16,
    /// Version that the catalog is known to have in force.
    in_force: AtomicU16,
}

/// Type in which one attempt at a call is encoded.
pub(super) struct Form {
    /// Version of the client's own type.
    own: u16,
    /// Version that the call names.
    name: Option<u16>,
    route: Route,
}

enum Route {
    Own,
    /// The former type has encoded the call, and this decodes its answer.
    Former(fn(Outcome<Bytes>) -> Outcome<Value>),
    /// The call does not fit the former type, for this reason. The log may have switched by now.
    Trial(Box<str>),
}

/// Encodes a call in the own type, or in the former one, under a version if one is given.
type EncodeOwn<'a> = &'a dyn Fn(Option<u16>) -> Result<Encoded, ClientError>;
type EncodeFormer<'a> = &'a dyn Fn(Exchange, Option<u16>) -> Result<Encoded, String>;

impl KnownVersions {
    /// Takes over what a catalog says, which saves a refusal.
    pub(crate) fn learn(&self, in_force: u16, named: u16) {
        self.in_force.fetch_max(in_force, Ordering::Relaxed);
        self.lowest.fetch_max(named, Ordering::Relaxed);
    }

    /// Encodes a call for the type that the log was last known to have.
    pub(super) fn encode(
        &self,
        own: u16,
        former: Option<(u16, Exchange)>,
        encode_own: EncodeOwn<'_>,
        encode_former: EncodeFormer<'_>,
    ) -> Result<(Form, Encoded), ClientError> {
        let lowest = self.lowest.load(Ordering::Relaxed);
        let name_for = |version| (lowest > 0).then_some(version);
        let may_run =
            |(version, _): &(u16, _)| lowest.max(self.in_force.load(Ordering::Relaxed)) <= *version;
        let (name, route) = match former.filter(may_run) {
            None => (name_for(own), Route::Own),
            Some((version, exchange)) => match encode_former(exchange, name_for(version)) {
                Ok(encoded) => {
                    let name = name_for(version);
                    let route = Route::Former(exchange.decode);
                    return Ok((Form { own, name, route }, encoded));
                }
                Err(why) => (Some(own), Route::Trial(why.into())),
            },
        };
        let mut encoded = encode_own(name)?;
        encoded.needs = name.unwrap_or(encoded.needs);
        Ok((Form { own, name, route }, encoded))
    }

    /// Returns `true` if a call has failed only because of its `form`, and the client has a later one.
    pub(super) fn should_repeat<T>(&self, form: &Form, outcome: &Result<T, ClientError>) -> bool {
        let Err(ClientError::Request(RequestError::OUTDATED | RequestError::SUPERSEDED)) = outcome
        else {
            return false;
        };
        let refused = form.name.unwrap_or(1);
        self.lowest
            .fetch_max(refused.saturating_add(1), Ordering::Relaxed);
        refused < form.own
    }
}

impl Form {
    /// Returns the answer to a call of this form, as a value of the client's own type.
    pub(super) fn decode<T: Serialize + DeserializeOwned>(
        &self,
        outcome: Outcome<Bytes>,
        decode_own: fn(Outcome<Bytes>) -> Outcome<T>,
    ) -> Outcome<T> {
        let outcome = outcome.map_err(|error| self.explain(error));
        let Route::Former(decode_former) = self.route else {
            return decode_own(outcome);
        };
        let Applied { position, reply } = decode_former(outcome)?;
        let reply = cross(&*reply);
        let reply = reply.map_err(|why| ClientError::FormerAnswer { position, why })?;
        Ok(Applied { position, reply })
    }

    fn explain(&self, error: ClientError) -> ClientError {
        match (&self.route, error) {
            // A host on Quorate 0.1.5 cannot decode a call that names its version.
            (
                Route::Trial(why),
                ClientError::Request(RequestError::NOT_SWITCHED | RequestError::UNDECODABLE),
            ) => ClientError::NeedsSwitch(why.to_string()),
            (_, ClientError::Request(RequestError::SUPERSEDED)) => RequestError::OUTDATED.into(),
            (_, error) => error,
        }
    }
}

impl<M: StateMachine> Codec<M> {
    /// Returns the version that a call names, and its value. Only typed machines have such calls.
    fn split<'a>(&self, call: &'a [u8]) -> Result<(Option<u16>, &'a [u8]), RequestError> {
        if self.needs_its_chunks {
            return Ok((None, call));
        }
        let (name, value) = split_version(call);
        // Each decoder skips a version, so further ones would hide a value from the limit on nesting.
        match split_version(value) {
            (None, _) => Ok((name, value)),
            (Some(_), _) => Err(RequestError::UNDECODABLE),
        }
    }

    /// Returns the codec of the type that has this version.
    fn of_version(&self, version: u16) -> Result<&Self, RequestError> {
        match self.former.as_deref() {
            _ if version == self.version => Ok(self),
            _ if version > self.version => Err(RequestError::NOT_SWITCHED),
            Some(former) if version == former.version => Ok(former),
            _ => Err(RequestError::OUTDATED),
        }
    }

    /// Returns the bytes to propose for a command that `needs` a version to be in force.
    pub(super) fn accept(&self, needs: u16, command: Bytes) -> Result<Bytes, RequestError> {
        let (Some(name), value) = self.split(&command)? else {
            let former = self.former.as_deref().filter(|_| needs < self.version);
            return (former.unwrap_or(self).command)(command);
        };
        let codec = match self.of_version(name) {
            // The log refuses it, unless an earlier attempt has a reply.
            Err(RequestError::OUTDATED) => return Ok(command),
            codec => codec?,
        };
        let accepted = (codec.command)(command.slice_ref(value))?;
        // Most commands are accepted as they are, and need no copy.
        if accepted.as_ptr_range() == value.as_ptr_range() {
            return Ok(command);
        }
        Ok(with_version(name, &accepted))
    }

    /// Decodes a query. It fails later if the state that it meets has another type.
    pub(super) fn decode_query(&self, query: &[u8]) -> Result<Query<M>, RequestError> {
        let (name, value) = self.split(query)?;
        let codec = self.of_version(name.unwrap_or(self.version))?;
        let query = (codec.query)(value).ok_or_else(|| RequestError::unreadable(value))?;
        if self.former.is_none() {
            return Ok(query);
        }
        let latest = self.version;
        let is_latest = codec.version == latest;
        Ok(Box::new(move |machine| {
            let refusal = match (is_latest, machine.version_in_use() >= latest) {
                (true, false) => RequestError::NOT_SWITCHED,
                (false, true) => RequestError::OUTDATED,
                _ => return query(machine),
            };
            Started {
                finish: Box::new(move || Err(refusal)),
                has_view: false,
            }
        }))
    }
}
