//! Commands that this host does not run, because the same bytes have stopped a log.
//!
//! | ban | begins when | is stored in | new commands | stored commands |
//! |---|---|---|---|---|
//! | in one log | an operator skips the command | the catalog | are refused | |
//! | in all logs of a kind | two logs are blamed for the command | the record | are refused | halt their copies |
//!
//! No ban holds for another program, and an operator's retry of a log ends both kinds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use quorate_core::parts::hash_of;
use quorate_node::runtime::lock;
use quorate_placement::{Ban, Catalog, LogId};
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

    pub(super) const fn ban_for(self, program: u64) -> Ban {
        Ban {
            program,
            command: self.0,
        }
    }
}

/// Bytes that serde shows as a whole. The hash of a sequence would ignore their order.
struct InOrder<'a>(&'a [u8]);

impl Serialize for InOrder<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// The bans as the guards of all copies see them. Without any, a command takes no lock and no hash.
#[derive(Default)]
pub(super) struct SharedBans {
    /// Fingerprint of the program that runs.
    program: u64,
    has_any_in_one_log: AtomicBool,
    has_any_in_all_logs: AtomicBool,
    in_one_log: Mutex<Arc<BTreeMap<LogId, Vec<Ban>>>>,
    in_all_logs: Mutex<BTreeSet<Fingerprint>>,
}

impl SharedBans {
    pub(super) fn new(program: u64) -> Self {
        Self {
            program,
            ..Self::default()
        }
    }

    pub(super) const fn program(&self) -> u64 {
        self.program
    }

    pub(super) fn follow(&self, catalog: &Catalog) {
        let mut known = lock(&self.in_one_log);
        if !Arc::ptr_eq(&known, catalog.bans()) {
            *known = Arc::clone(catalog.bans());
            let mut all = known.values().flatten();
            let has_any = all.any(|ban| ban.program == self.program);
            self.has_any_in_one_log.store(has_any, Ordering::Relaxed);
        }
    }

    pub(super) fn set_in_all_logs(&self, commands: &BTreeSet<Fingerprint>) {
        lock(&self.in_all_logs).clone_from(commands);
        let has_any = !commands.is_empty();
        self.has_any_in_all_logs.store(has_any, Ordering::Relaxed);
    }

    /// Returns `true` if any stored command may have to be held back.
    #[inline]
    pub(super) fn holds_any_back(&self) -> bool {
        self.has_any_in_all_logs.load(Ordering::Relaxed)
    }

    pub(super) fn holds_back(&self, command: Fingerprint) -> bool {
        lock(&self.in_all_logs).contains(&command)
    }

    /// Returns `true` if a log must not take a new command.
    #[inline]
    pub(super) fn refuses(&self, log: LogId, command: impl FnOnce() -> Fingerprint) -> bool {
        let has_own = self.has_any_in_one_log.load(Ordering::Relaxed)
            && lock(&self.in_one_log).contains_key(&log);
        if !has_own && !self.holds_any_back() {
            return false;
        }
        let command = command();
        let is_banned = |own: &Vec<Ban>| own.contains(&command.ban_for(self.program));
        self.holds_back(command) || lock(&self.in_one_log).get(&log).is_some_and(is_banned)
    }
}

#[test]
fn a_fingerprint_depends_on_the_kind_and_on_the_order_of_the_bytes() {
    let one = Fingerprint::of("k", b"ab");
    assert_eq!(one, Fingerprint::of("k", b"ab"));
    assert_ne!(one, Fingerprint::of("k", b"ba"));
    assert_ne!(one, Fingerprint::of("l", b"ab"));
}
