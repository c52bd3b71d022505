//! A state machine whose entries expire, in two releases.

use std::collections::BTreeMap;

use quorate::{
    ApplyContext, EncodingError, MalformedSnapshot, Queryable, Timestamp, TypedStateMachine,
    decode_command,
};
use serde::{Deserialize, Serialize};

/// The end of each lease, by its id.
pub(crate) type Ends = BTreeMap<u64, Timestamp>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Leases<const RELEASE: u16> {
    ends: Ends,
    is_switched: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) id: u64,
    pub(crate) millis: u64,
    /// The version that has to be in force for it.
    pub(crate) version: u16,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Granted {
    pub(crate) end: Timestamp,
    /// The version that has applied the command.
    pub(crate) version: u16,
}

impl<const RELEASE: u16> TypedStateMachine for Leases<RELEASE> {
    type Command = Grant;
    type Reply = Granted;

    const VERSION: u16 = RELEASE;

    fn apply(&mut self, at: ApplyContext, grant: Grant) -> Granted {
        let version = self.version_in_force();
        assert!(
            grant.version <= version,
            "a new command waits for the switch: {grant:?} is applied before it"
        );
        TypedStateMachine::advance(self, at.time);
        let end = at.time.plus_millis(grant.millis);
        self.ends.insert(grant.id, end);
        Granted { end, version }
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.ends.values().copied().min()
    }

    fn advance(&mut self, time: Timestamp) {
        self.ends.retain(|_, end| *end > time);
    }

    fn version_in_force(&self) -> u16 {
        1 + u16::from(self.is_switched)
    }

    fn on_switch(&mut self, _: ApplyContext, _version: u16) {
        self.is_switched = true;
    }

    fn version_of(grant: &Grant) -> u16 {
        grant.version
    }

    fn downgrade(&self) -> Result<Vec<u8>, EncodingError> {
        Self::ENCODING.encode(self)
    }

    fn upgrade(_version: u16, state: &[u8]) -> Result<Self, MalformedSnapshot> {
        decode_command(state).ok_or(MalformedSnapshot("not version 1"))
    }
}

impl<const RELEASE: u16> Queryable for Leases<RELEASE> {
    type Query = ();
    type Answer = Ends;

    fn query(&self, (): ()) -> Ends {
        self.ends.clone()
    }
}
