//! A tenant that can be a bad neighbour.

use std::thread::sleep;
use std::time::Duration;

use quorate_core::{ApplyContext, TypedStateMachine};
use quorate_node::Queryable;
use serde::{Deserialize, Serialize};

/// Its state stays small. `SAYS_SO` is its [`Queryable::MAY_BE_SLOW`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tenant<const SAYS_SO: bool> {
    snapshot_takes: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    Write(String),
    Sleep(Duration),
    SlowSnapshots(Duration),
}

impl<const SAYS_SO: bool> Clone for Tenant<SAYS_SO> {
    fn clone(&self) -> Self {
        sleep(self.snapshot_takes);
        Self { ..*self }
    }
}

impl<const SAYS_SO: bool> TypedStateMachine for Tenant<SAYS_SO> {
    type Command = Command;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, command: Command) {
        match command {
            Command::Write(_) => {}
            Command::Sleep(time) => sleep(time),
            Command::SlowSnapshots(time) => self.snapshot_takes = time,
        }
    }
}

impl<const SAYS_SO: bool> Queryable for Tenant<SAYS_SO> {
    type Query = Duration;
    type Answer = ();

    const MAY_BE_SLOW: bool = SAYS_SO;

    fn query(&self, time: Duration) {
        sleep(time);
    }
}
