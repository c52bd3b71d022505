//! Contacts: a short text that each member tells all others, such as its address for clients.
//!
//! It follows the member's credentials, so it needs neither a leader nor an entry of the log.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::parts::MemberMap;
use quorate_core::{NodeId, StateMachine};

use crate::log::node::Node;

/// Tags of the fields behind the credentials, in their order.
const CONTACT: u8 = 1;
const ALIAS: u8 = 2;
const REPORT: u8 = 3;

/// Contact of this member, and the last one of each peer.
#[derive(Default)]
pub(crate) struct Contacts(Mutex<Known>);

#[derive(Default)]
struct Known {
    own: Contact,
    peers: MemberMap<Contact>,
}

/// Texts of one member. An empty one is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Contact {
    text: String,
    alias: String,
    report: Vec<u8>,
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
        let fields = [
            (CONTACT, own.text.as_bytes()),
            (ALIAS, own.alias.as_bytes()),
            (REPORT, &own.report),
        ];
        for (tag, bytes) in fields {
            if let Ok(length @ 1..) = u8::try_from(bytes.len()) {
                credentials.extend([tag, length]);
                credentials.extend(bytes);
            }
        }
        credentials.into()
    }

    /// Stores the contact in the `fields` behind the credentials of a peer.
    pub(crate) fn hear(&self, id: NodeId, mut fields: &[u8]) {
        let mut take = |wanted| {
            let ([tag, length], rest) = fields.split_first_chunk()?;
            let field = rest.split_at_checked(usize::from(*length));
            let (bytes, rest) = field.filter(|_| *tag == wanted)?;
            fields = rest;
            Some(bytes.to_vec())
        };
        let [text, alias, report] =
            [CONTACT, ALIAS, REPORT].map(|tag| take(tag).unwrap_or_default());
        let contact = Contact {
            text: String::from_utf8(text).unwrap_or_default(),
            alias: String::from_utf8(alias).unwrap_or_default(),
            report,
        };
        self.lock().peers.insert(id, contact);
    }
}

impl<S: StateMachine> Node<S> {
    /// Tells all members how to reach this one, for example at which address it takes clients.
    ///
    /// A contact that is empty or has more than 255 bytes is not told.
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    #[doc(hidden)]
    pub async fn set_contact(&self, contact: impl Into<String>) {
        self.set_contact_with_alias(contact.into(), String::new())
            .await;
    }

    /// Tells a contact together with a second text of up to 255 bytes, such as a host name beside
    /// an address.
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    #[doc(hidden)]
    pub async fn set_contact_with_alias(&self, contact: String, alias: String) {
        let run = self.handle.run();
        {
            let own = &mut run.verifier.contacts.lock().own;
            own.text = contact;
            own.alias = alias;
        }
        run.verifier.renew(&run.connections).await;
    }

    /// Tells all members up to 255 bytes about the state of this one, unless it has told the same.
    #[doc(hidden)]
    pub async fn set_report(&self, report: Vec<u8>) {
        let run = self.handle.run();
        if run.verifier.contacts.lock().own.report != report {
            run.verifier.contacts.lock().own.report = report;
            run.verifier.renew(&run.connections).await;
        }
    }

    /// Returns the last report of a member.
    #[doc(hidden)]
    pub fn report(&self, id: NodeId) -> Option<Vec<u8>> {
        Some(self.known_contact(id)?.report).filter(|report| !report.is_empty())
    }

    /// Returns the contact that a member had when this one last met it.
    #[doc(hidden)]
    pub fn contact(&self, id: NodeId) -> Option<String> {
        Some(self.known_contact(id)?.text).filter(|it| !it.is_empty())
    }

    /// Returns the alias that a member has told together with its contact.
    #[doc(hidden)]
    pub fn contact_alias(&self, id: NodeId) -> Option<String> {
        Some(self.known_contact(id)?.alias).filter(|it| !it.is_empty())
    }

    fn known_contact(&self, id: NodeId) -> Option<Contact> {
        let is_own = id == self.look(|copy| copy.id);
        let run = self.handle.run();
        let known = run.verifier.contacts.lock();
        let own = is_own.then_some(&known.own);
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
        contacts.lock().own.text = "a:1".into();
        assert_eq!(contacts.append_to(vec![7]), b"\x07\x01\x03a:1"[..]);
        contacts.lock().own.alias = "b".into();
        assert_eq!(contacts.append_to(vec![]), b"\x01\x03a:1\x02\x01b"[..]);
        for (fields, text, alias) in [
            (&b"\x01\x03a:1\x02\x01b"[..], "a:1", "b"),
            (b"\x01\x03a:1\x09\x01b", "a:1", ""),
            (b"\x01\x04a:1", "", ""),
        ] {
            contacts.hear(NodeId(2), fields);
            let known = contacts.lock();
            let heard = known.peers.get(&NodeId(2)).expect("it was heard");
            assert_eq!([&heard.text, &heard.alias], [text, alias]);
        }
    }

    #[test]
    fn a_report_follows_the_contact() {
        let contacts = Contacts::default();
        contacts.lock().own.text = "a".into();
        contacts.lock().own.report = vec![0, 255];
        let fields = contacts.append_to(Vec::new());
        assert_eq!(fields, b"\x01\x01a\x03\x02\0\xff"[..]);
        contacts.hear(NodeId(2), &fields);
        let known = contacts.lock();
        assert_eq!(known.peers.get(&NodeId(2)), Some(&known.own));
    }
}
