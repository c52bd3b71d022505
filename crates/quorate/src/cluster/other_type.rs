//! The name of a state's type in the error for a snapshot that another type has written.

use std::collections::BTreeMap;
use std::sync::Mutex;

use quorate_core::MalformedSnapshot;
use quorate_node::runtime::lock;

/// Adds the name of the type to such an error. A host may have machines of many types.
pub(super) fn name_type(error: MalformedSnapshot, name: &'static str) -> MalformedSnapshot {
    // The error holds a static text, and a copy tries again and again. So each text is made once.
    static TEXTS: Mutex<BTreeMap<&str, &str>> = Mutex::new(BTreeMap::new());

    if error != MalformedSnapshot::OTHER_TYPE {
        return error;
    }
    let text = || &*format!("`{name}`: {}", error.0).leak();
    MalformedSnapshot(lock(&TEXTS).entry(name).or_insert_with(text))
}
