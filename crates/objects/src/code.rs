//! The code of an object type behind plain functions, so that all else is compiled only once.

use std::any::type_name;
use std::io;

use quorate::parts::catch_panic;

use crate::context::{Actions, Facts};
use crate::format::Failure;
use crate::{Context, Object, values};

/// Length of the longest message of a panic that is kept.
const PANIC_BYTES_MAX: usize = 500;

/// Reason for which a command or a query has no result.
#[derive(Debug)]
pub(crate) enum Fault {
    /// It fails alone, and in the same way on all copies.
    Command(Failure),
    /// Other copies may succeed, so this one has to halt.
    Copy(String),
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self::Command(failure)
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::Copy(format!("cannot use the file of its objects: {error}"))
    }
}

/// An encoded state, with a hash that is the same on all copies.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) bytes: Vec<u8>,
    pub(crate) hash: u64,
}

/// One command, and the places for its results.
pub(crate) struct Run<'a> {
    pub(crate) facts: Facts<'a>,
    /// `None` if the object begins with this command.
    pub(crate) before: Option<&'a [u8]>,
    pub(crate) command: &'a [u8],
    pub(crate) after: &'a mut State,
    pub(crate) actions: &'a mut Actions,
}

/// Function that makes the state of a version from that of the former one.
pub(crate) type Conversion = fn(&[u8]) -> Result<State, Fault>;
type Query = fn(Option<&[u8]>, &[u8]) -> Result<Vec<u8>, Fault>;

/// One version of an object type.
#[derive(Clone, Copy)]
pub(crate) struct Code {
    pub(crate) version: u16,
    pub(crate) bytes_max: usize,
    pub(crate) is_too_deep: fn(&[u8]) -> bool,
    pub(crate) check_command: fn(&[u8]) -> Result<(), String>,
    pub(crate) check_state: fn(&[u8]) -> Result<(), Fault>,
    /// Returns the reply, which is empty for a message.
    pub(crate) apply: fn(&mut Run<'_>) -> Result<Vec<u8>, Fault>,
    pub(crate) query: Query,
}

impl Code {
    pub(crate) const fn of<O: Object>() -> Self {
        Self {
            version: O::VERSION,
            bytes_max: O::BYTES_MAX,
            is_too_deep: |command| {
                catch_panic(|| values::is_too_deep::<O::Command>(command)).unwrap_or(true)
            },
            check_command: |command| {
                catch_panic(|| values::decode::<O::Command>(command).map(drop)).flatten()
            },
            check_state: |state| guarded(|| decode::<O>(Some(state)).map(drop)),
            apply: |run| guarded(|| apply::<O>(run)),
            query: |state, question| guarded(|| query::<O>(state, question)),
        }
    }
}

/// The versions of an object type that a program has.
#[derive(Clone, Copy)]
pub(crate) struct Versions {
    pub(crate) latest: Code,
    pub(crate) former: Option<(Code, Conversion)>,
}

impl Versions {
    pub(crate) const fn of<O: Object>() -> Self {
        Self {
            latest: Code::of::<O>(),
            former: match O::FORMER {
                Some(former) => Some((former.code, former.conversion)),
                None => None,
            },
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = Code> + use<> {
        let former = self.former.map(|(code, _)| code);
        std::iter::once(self.latest).chain(former)
    }

    pub(crate) fn get(&self, version: u16) -> Result<Code, Fault> {
        let found = self.all().find(|code| code.version == version);
        found.ok_or_else(|| self.lacks(version))
    }

    /// Converts a state of this `version` to the latest one.
    pub(crate) fn convert(&self, version: u16, state: &[u8]) -> Result<State, Fault> {
        let former = self.former.filter(|(code, _)| code.version == version);
        let (_, conversion) = former.ok_or_else(|| self.lacks(version))?;
        conversion(state)
    }

    fn lacks(&self, version: u16) -> Fault {
        Fault::Copy(if version > self.latest.version {
            format!("it has objects of version {version}: install that version")
        } else {
            format!(
                "it still has objects or commands of version {version}: name that type in `FORMER`"
            )
        })
    }
}

fn guarded<T>(work: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
    catch_panic(work).unwrap_or_else(|mut message| {
        message.truncate(message.floor_char_boundary(PANIC_BYTES_MAX));
        Err(Failure::Panicked(message).into())
    })
}

pub(crate) fn decode<O: Object>(state: Option<&[u8]>) -> Result<O, Fault> {
    let Some(state) = state else {
        return Ok(O::default());
    };
    values::decode_state(state).ok_or_else(|| {
        Fault::Copy(format!(
            "`{}` differs from the type that wrote an object: fields or variants were added, \
             moved, renamed or retyped. Install the release that wrote it, and change the type \
             only in a new version",
            type_name::<O>()
        ))
    })
}

fn apply<O: Object>(run: &mut Run<'_>) -> Result<Vec<u8>, Fault> {
    let command = values::decode(run.command).map_err(Failure::Unfit)?;
    let mut object = decode::<O>(run.before)?;
    let reply = object.apply(&mut Context::new(run.facts, run.actions), command);
    let hash = values::encode_state(&object, &mut run.after.bytes);
    run.after.hash = hash.map_err(Failure::Unencodable)?;
    if run.facts.sender.is_some() {
        return Ok(Vec::new());
    }
    Ok(values::encode(&reply).map_err(Failure::Unencodable)?)
}

fn query<O: Object>(state: Option<&[u8]>, query: &[u8]) -> Result<Vec<u8>, Fault> {
    if values::is_too_deep::<O::Query>(query) {
        return Err(Failure::Invalid("the query is nested too deeply".to_owned()).into());
    }
    let query = values::decode(query).map_err(Failure::Unfit)?;
    let answer = decode::<O>(state)?.query(query);
    Ok(values::encode(&answer).map_err(Failure::Unencodable)?)
}

/// Passes a stored `F` through a conversion.
pub(crate) fn convert<F: Object, O: Object>(
    state: &[u8],
    conversion: fn(F) -> Result<O, String>,
) -> Result<State, Fault> {
    let former = decode::<F>(Some(state))?;
    let converted = catch_panic(|| {
        let mut bytes = Vec::new();
        let hash = values::encode_state(&conversion(former)?, &mut bytes)?;
        Ok(State { bytes, hash })
    });
    Ok(converted.flatten().map_err(Failure::Unconverted)?)
}
