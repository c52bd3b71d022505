//! Keeps the time zone of a host out of commands.
//!
//! Only SQLite's built-in date functions can stand in an index, and their modifier `'localtime'`
//! can come from any value. SQLite has one hook for local time, for the whole process. Outside a
//! command, the hook does what SQLite does without it.
#![allow(unsafe_code, reason = "rusqlite has no interface for that hook")]

use std::ffi::{c_int, c_void};
use std::sync::LazyLock;

use quorate::Timestamp;
use rusqlite::{Connection, ffi};

use crate::SqlError;
use crate::vfs::{has_log_time, with_time};

/// SQLite's message after the hook has failed.
pub(crate) const UNAVAILABLE: &str = "local time unavailable";

/// Lets each use of the time zone within a command fail from now on.
pub(crate) fn hide() -> Result<(), SqlError> {
    static IS_HIDDEN: LazyLock<bool> = LazyLock::new(|| {
        const USE_HOOK: c_int = 2;
        let hook: unsafe extern "C" fn(*const c_void, *mut c_void) -> c_int = local_time;
        // SAFETY: This operation takes an integer and a function of this type.
        unsafe { ffi::sqlite3_test_control(ffi::SQLITE_TESTCTRL_LOCALTIME_FAULT, USE_HOOK, hook) };
        // SQLite does not promise the hook, so a build without it must not apply commands.
        let trial = || {
            Connection::open_in_memory()?.query_row(
                "SELECT date('2000-01-01', 'localtime')",
                [],
                |_| Ok(()),
            )
        };
        with_time(Timestamp(0), trial).is_err_and(|error| error.to_string() == UNAVAILABLE)
    });
    let why = "this SQLite cannot hide the time zone: build it without `SQLITE_UNTESTABLE`";
    IS_HIDDEN
        .then_some(())
        .ok_or_else(|| SqlError::Host(why.into()))
}

unsafe extern "C" fn local_time(time: *const c_void, fields: *mut c_void) -> c_int {
    if has_log_time() {
        return 1;
    }
    #[cfg(unix)]
    // SAFETY: SQLite passes a `time_t`, and a `tm` to fill.
    let has_failed = unsafe { libc::localtime_r(time.cast(), fields.cast()) }.is_null();
    #[cfg(windows)]
    // SAFETY: As above.
    let has_failed = unsafe { libc::localtime_s(fields.cast(), time.cast()) } != 0;
    has_failed.into()
}
