//! Commands that are queued in a transaction, or wait to be evaluated in a [`Trial`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::answer::{Answer, Shape};
use super::arguments::Sizes;
use super::block::Block;
use super::change::Change;
use super::read::{Read, Work};
use super::script::{Call, Scripts};
use super::{Request, Write};
use crate::store::{Command, CommandError, NotTried, Trial};

/// Time limit of a script, and of a transaction that is evaluated or only reads.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(1);
/// Answer to one that exceeded it.
pub(crate) const BUSY: &str =
    "BUSY the script or transaction took too long, or others run: nothing was applied";

/// Command on data.
#[derive(Debug)]
pub(crate) enum Item {
    Ready(Answer),
    /// Encoded command of the log.
    Write(Bytes, Shape),
    Read(Read),
    Change(Change),
    Call(Call),
    Exec(Block),
}

/// Limits for the evaluation of one item.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) sizes: Sizes,
    pub(crate) answer_bytes_max: usize,
    /// `true` if other clients wait for the same thread, so that the limits are tight.
    pub(crate) quick: bool,
    pub(crate) until: Instant,
}

/// Error of an item that has exceeded a limit, with the answer to it.
#[derive(Debug)]
pub(crate) struct Exceeded(pub(crate) Answer);

impl Exceeded {
    pub(crate) fn time() -> Self {
        Self(Answer::Error(BUSY.into()))
    }
}

impl Item {
    /// Converts a request that a transaction or a script may hold. Returns any other one.
    #[allow(clippy::result_large_err, reason = "a box would cost every request")]
    pub(crate) fn of(request: Request) -> Result<Self, Request> {
        Ok(match request {
            Request::Ready(answer) => Self::Ready(answer),
            Request::Write(Write {
                command,
                place: None,
                shape,
                ..
            }) => Self::Write(command, shape),
            Request::Read(read, terms) if terms.is_plain() => Self::Read(read),
            Request::Evaluate(item) => item,
            other => return Err(other),
        })
    }

    /// Returns its size without its own overhead, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Ready(answer) => answer.weight(),
            Self::Write(command, _) => command.len(),
            Self::Read(read) => read.bytes(),
            Self::Change(change) => change.bytes(),
            Self::Call(call) => call.bytes(),
            Self::Exec(block) => block.items.iter().map(Self::bytes).sum(),
        }
    }

    /// Copies what it shares with the buffer that it came in.
    pub(crate) fn detach(&mut self) {
        match self {
            Self::Read(read) => read.detach(),
            Self::Change(change) => change.detach(),
            Self::Call(call) => call.detach(),
            Self::Ready(_) | Self::Write(..) | Self::Exec(_) => {}
        }
    }

    /// Executes it in a trial.
    ///
    /// # Errors
    /// If it exceeds the `bounds` or the size of the trial. The caller must revert the trial then.
    pub(crate) fn evaluate(&self, trial: &mut Trial, bounds: &Bounds) -> Result<Answer, Exceeded> {
        if Instant::now() >= bounds.until {
            return Err(Exceeded::time());
        }
        let answer = match self {
            Self::Ready(answer) => answer.clone(),
            Self::Write(command, shape) => match Command::decode(command) {
                Some(command) => trial
                    .write(command)
                    .map_or_else(Answer::from, |it| shape.say(it)),
                None => Answer::err(CommandError::NotACommand),
            },
            Self::Read(read) => {
                let store = match read.keys() {
                    [] => trial.list(),
                    keys => trial.look(keys.iter().map(|key| &key[..])),
                };
                let mut work = if bounds.quick { Work::QUICK } else { Work::ANY };
                match store {
                    Ok(store) => read
                        .answer(store, store.time(), bounds.answer_bytes_max, &mut work)
                        .ok_or_else(Exceeded::time)?,
                    Err(reason) => reason.into(),
                }
            }
            Self::Change(change) => change.evaluate(trial, &bounds.sizes),
            Self::Call(call) => call.evaluate(trial, bounds)?,
            Self::Exec(block) => block.evaluate(trial, bounds)?,
        };
        if trial.is_full() {
            return Err(Exceeded(NotTried::TooMuch.into()));
        }
        Ok(answer)
    }
}
