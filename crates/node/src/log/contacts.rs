//! Contacts: a short text that each member tells all others, such as its address for clients.
//!
//! It follows the member's credentials, so it needs neither a leader nor an entry of the log.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::{NodeId, StateMachine};

use crate::log::node::Node;

/// Tag of the field behind the credentials.
const TAG: u8 = 1;

/// Contact of this member, and the last one of each peer.
#[derive(Default)]
pub(crate) struct Contacts(Mutex<Known>);

#[derive(Default)]
struct Known {
    own: String,
    peers: BTreeMap<NodeId, String>,
}

impl Contacts {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the own contact of an earlier run.
    pub(crate) fn inherit(&self, earlier: &Self) {
        self.lock().own.clone_from(&earlier.lock().own);
    }

    /// Returns encoded credentials with the own contact behind them.
    pub(crate) fn append_to(&self, mut credentials: Vec<u8>) -> Bytes {
        let own = &self.lock().own;
        if let Ok(length @ 1..) = u8::try_from(own.len()) {
            credentials.extend([TAG, length]);
            credentials.extend(own.as_bytes());
        }
        credentials.into()
    }

    /// Stores the contact in the `fields` behind the credentials of a peer.
    pub(crate) fn hear(&self, id: NodeId, fields: &[u8]) {
        if let [TAG, length, rest @ ..] = fields
            && let Some(Ok(contact)) = rest.get(..usize::from(*length)).map(str::from_utf8)
        {
            self.lock().peers.insert(id, contact.to_owned());
        } else {
            self.lock().peers.remove(&id);
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Tells all members how to reach this one, for example at which address it takes clients.
    ///
    /// A contact that is empty or has more than 255 bytes is not told.
    pub async fn set_contact(&self, contact: impl Into<String>) {
        let run = self.handle.run();
        run.verifier.contacts.lock().own = contact.into();
        run.verifier.renew(&run.connections).await;
    }

    /// Returns the contact that a member had when this one last met it. Members of version 0.1.1 and
    /// before have none.
    pub fn contact(&self, id: NodeId) -> Option<String> {
        let is_own = id == self.handle.status.borrow().id;
        let run = self.handle.run();
        let known = run.verifier.contacts.lock();
        let own = Some(&known.own).filter(|own| is_own && !own.is_empty());
        own.or_else(|| known.peers.get(&id)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contact_is_a_field_behind_the_credentials() {
        let contacts = Contacts::default();
        assert_eq!(contacts.append_to(vec![7]), [7][..]);
        contacts.lock().own = "a:1".into();
        assert_eq!(contacts.append_to(vec![7]), b"\x07\x01\x03a:1"[..]);
        contacts.hear(NodeId(2), b"\x01\x03a:1\x09\x00");
        contacts.hear(NodeId(3), b"\x01\x04a:1");
        assert_eq!(contacts.lock().peers, [(NodeId(2), "a:1".into())].into());
    }
}
