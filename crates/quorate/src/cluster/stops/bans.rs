//! Commands that this host does not run, because the same bytes have stopped a log.
//!
//! | ban | begins when | new commands | stored commands |
//! |---|---|---|---|
//! | in one log | an operator skips the command | are refused | |
//! | in all logs of a kind | two logs are blamed for the command | are refused | halt their copies |
//!
//! All bans end when the program changes, or an operator retries a log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::parts::hash_of;
use quorate_node::runtime::lock;
use quorate_placement::LogId;
use serde::{Deserialize, Serialize, Serializer};

/// Hash of the bytes of a command, and of the kind of its log. Files and requests hold it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Fingerprint([u8; 8]);

impl Fingerprint {
    /// Stands for a call that is no command. Notes of 0.1.5 have these bytes in its place.
    pub(super) const NONE: Self = Self([0; 8]);

    pub(super) fn of(kind: &str, command: &[u8]) -> Self {
        Self(hash_of(&(kind, InOrder(command))).to_le_bytes())
    }
}

/// Bytes that serde shows as a whole. The hash of a sequence would ignore their order.
struct InOrder<'a>(&'a [u8]);

impl Serialize for InOrder<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// The banned commands of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Bans {
    pub(super) in_all_logs: BTreeSet<Fingerprint>,
    pub(super) in_one_log: BTreeMap<LogId, BTreeSet<Fingerprint>>,
}

/// The bans as the guards of all copies see them. Without any, a command takes no lock and no hash.
#[derive(Default)]
pub(super) struct SharedBans {
    has_any: AtomicBool,
    has_any_in_all_logs: AtomicBool,
    bans: Mutex<Bans>,
}

impl SharedBans {
    pub(super) fn set(&self, bans: &Bans) {
        lock(&self.bans).clone_from(bans);
        self.has_any
            .store(*bans != Bans::default(), Ordering::Relaxed);
        let has_any = !bans.in_all_logs.is_empty();
        self.has_any_in_all_logs.store(has_any, Ordering::Relaxed);
    }

    /// Returns `true` if any stored command may have to be held back.
    #[inline]
    pub(super) fn holds_any_back(&self) -> bool {
        self.has_any_in_all_logs.load(Ordering::Relaxed)
    }

    pub(super) fn holds_back(&self, command: Fingerprint) -> bool {
        lock(&self.bans).in_all_logs.contains(&command)
    }

    /// Returns `true` if a log must not take a new command.
    #[inline]
    pub(super) fn refuses(&self, log: LogId, command: impl FnOnce() -> Fingerprint) -> bool {
        if !self.has_any.load(Ordering::Relaxed) {
            return false;
        }
        let command = command();
        let bans = lock(&self.bans);
        let own = bans.in_one_log.get(&log);
        bans.in_all_logs.contains(&command) || own.is_some_and(|own| own.contains(&command))
    }
}

#[test]
fn a_fingerprint_depends_on_the_kind_and_on_the_order_of_the_bytes() {
    let one = Fingerprint::of("k", b"ab");
    assert_eq!(one, Fingerprint::of("k", b"ab"));
    assert_ne!(one, Fingerprint::of("k", b"ba"));
    assert_ne!(one, Fingerprint::of("l", b"ab"));
}
