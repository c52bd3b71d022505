//! Tells a host that is out of memory from a value that is too large for any host.
//!
//! SQLite has one error code for both. It refuses a request for 2 GB without asking the allocator,
//! and writes to its error log only if the allocator fails. That log has one hook for the whole
//! process.
#![allow(unsafe_code, reason = "rusqlite has no safe interface for that hook")]

use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr::null_mut;
use std::sync::Once;

use rusqlite::ffi;

thread_local! {
    /// `true` if the allocator has failed for SQLite on this thread.
    static HAS_FAILED: Cell<bool> = const { Cell::new(false) };
}

/// Notes each failed allocation from now on.
pub(crate) fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let hook: unsafe extern "C" fn(*mut c_void, c_int, *const c_char) = on_log;
        // SAFETY: This option takes a function of this type and its first argument. SQLite allows
        // it after its initialisation, too.
        unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_LOG, hook, null_mut::<c_void>()) };
    });
}

unsafe extern "C" fn on_log(_: *mut c_void, code: c_int, message: *const c_char) {
    // These only repeat the error of a statement. Any other wording counts as a failure, because a
    // copy that halts by mistake loses no write.
    const ECHOES: [&[u8]; 2] = [b"statement aborts", b"out of memory"];
    // SAFETY: SQLite passes a string.
    let message = unsafe { CStr::from_ptr(message) }.to_bytes();
    if code == ffi::SQLITE_NOMEM && !ECHOES.iter().any(|echo| message.starts_with(echo)) {
        HAS_FAILED.set(true);
    }
}

pub(crate) fn forget_failures() {
    HAS_FAILED.set(false);
}

fn log_failure(message: &CStr) {
    // SAFETY: The format takes one string.
    unsafe { ffi::sqlite3_log(ffi::SQLITE_NOMEM, c"%s".as_ptr(), message.as_ptr()) };
}

/// Returns `true` if the "out of memory" that this thread has just got is certain on every host.
pub(crate) fn is_limit() -> bool {
    // SAFETY: A negative argument only reads the limit, which the program may have set.
    if HAS_FAILED.get() || unsafe { ffi::sqlite3_hard_heap_limit64(-1) } > 0 {
        return false;
    }
    // Silence proves nothing if the program has taken the hook for itself.
    log_failure(c"quorate-sqlite tests whether it still gets this log");
    HAS_FAILED.replace(false)
}

#[test]
fn a_failed_allocation_is_no_limit() {
    watch();
    assert!(is_limit());
    log_failure(c"failed to allocate 4096 bytes of memory");
    assert!(!is_limit());
    forget_failures();
    assert!(is_limit());
}
