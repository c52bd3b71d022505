//! The layer between SQLite and the operating system, which SQLite calls a VFS.
//!
//! Each database registers one. It passes all calls on to SQLite's own VFS, with three changes:
//!
//! - Each byte that is read is checked against the [checksums](crate::checksums) of its file.
//! - Temporary files are in the folder of the database. A container may have no other place.
//! - While a command is applied, the clock shows the time of the log.
//!
//! SQLite calls the `extern` functions with a VFS or an open file of this module, and with pointers
//! that are valid as <https://sqlite.org/c3ref/vfs.html> describes.
#![allow(unsafe_code, reason = "rusqlite has no interface for a VFS")]

use std::cell::{Cell, UnsafeCell};
use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock};
use std::{io, ptr, slice};

use quorate::Timestamp;
use rusqlite::OpenFlags;
use rusqlite::ffi::{self, SQLITE_OK, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};

use crate::SqlError;
use crate::checksums::{Checksums, DAMAGED, DatabaseChecksums, RawFile};
use crate::error::on_failed_write;
use crate::streamed_pages::Written;

/// SQLite's own VFS. `unix-excl` keeps other processes out, and saves the system calls for locks.
const BASE: &CStr = if cfg!(unix) { c"unix-excl" } else { c"win32" };
/// Start of 1970 on SQLite's clock, in milliseconds.
const UNIX_EPOCH: i64 = 210_866_760_000_000;

thread_local! {
    /// Time of the command that this thread applies. Queries run meanwhile, on the host's clock.
    static LOG_TIME: Cell<Option<Timestamp>> = const { Cell::new(None) };
}

/// Does `work` while SQLite's built-in functions take `time` for `'now'`.
pub(crate) fn with_time<T>(time: Timestamp, work: impl FnOnce() -> T) -> T {
    struct Reset(Option<Timestamp>);

    impl Drop for Reset {
        fn drop(&mut self) {
            LOG_TIME.set(self.0);
        }
    }
    let _reset = Reset(LOG_TIME.replace(Some(time)));
    work()
}

/// Returns `true` within [`with_time`].
pub(crate) fn has_log_time() -> bool {
    LOG_TIME.get().is_some()
}

fn unique_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Access to the files of one database.
#[repr(C)]
pub(crate) struct Vfs {
    /// The first field, so that SQLite's pointer to it also points to the whole.
    raw: UnsafeCell<sqlite3_vfs>,
    base: *mut sqlite3_vfs,
    name: CString,
    pub(crate) file: PathBuf,
    pub(crate) checksums: DatabaseChecksums,
    /// If set, it gets all writes in place of the files.
    pub(crate) diverted: OnceLock<SyncSender<Written>>,
    is_damaged: AtomicBool,
}

// SAFETY: `base` is static, and neither it nor `raw` belongs to a thread.
unsafe impl Send for Vfs {}
// SAFETY: Only SQLite changes `raw` and `base`, under a mutex of its own.
unsafe impl Sync for Vfs {}

impl Vfs {
    /// Registers the VFS for a database whose files have these checksums.
    pub(crate) fn new(file: PathBuf, checksums: DatabaseChecksums) -> io::Result<Arc<Self>> {
        let name = CString::new(format!("quorate-{}", unique_number()))?;
        // SAFETY: The name ends with a zero.
        let base = unsafe { ffi::sqlite3_vfs_find(BASE.as_ptr()) };
        if base.is_null() {
            return Err(io::Error::other("this build of SQLite cannot open files"));
        }
        // SAFETY: `base` is static, and only its `pNext` ever changes, which is not read. Its other
        // methods find the same fields in this copy.
        let raw = unsafe {
            sqlite3_vfs {
                szOsFile: (*base).szOsFile + c_int::from(size_of::<OpenFile>() as u16),
                pNext: ptr::null_mut(),
                zName: name.as_ptr(),
                xOpen: Some(open),
                xDelete: Some(delete),
                xCurrentTimeInt64: Some(current_time),
                ..*base
            }
        };
        let this = Arc::new(Self {
            raw: raw.into(),
            base,
            name,
            file,
            checksums,
            diverted: OnceLock::new(),
            is_damaged: false.into(),
        });
        // SAFETY: It stays at this address until `drop` unregisters it. The call cannot fail once
        // SQLite has found a VFS.
        unsafe { ffi::sqlite3_vfs_register(Arc::as_ptr(&this).cast_mut().cast(), 0) };
        Ok(this)
    }

    /// Opens the database.
    ///
    /// # Safety
    /// The connection has to be dropped before this VFS.
    pub(crate) unsafe fn connect(
        &self,
        flags: OpenFlags,
    ) -> rusqlite::Result<rusqlite::Connection> {
        rusqlite::Connection::open_with_flags_and_vfs(&self.file, flags, self.name.as_c_str())
    }

    /// Returns `true` once any connection has met damage.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Returns `outcome` unless there is damage. SQLite ignores some failed reads, and reports
    /// others as a fault of the statement.
    pub(crate) fn unless_damaged<T>(&self, outcome: Result<T, SqlError>) -> Result<T, SqlError> {
        if self.is_damaged() {
            return Err(SqlError::Host(DAMAGED.into()));
        }
        outcome
    }

    /// Returns the checksums that all connections share for the file with this full path.
    fn shared_checksums(&self, path: &CStr) -> Option<&Checksums> {
        let database = self.file.file_name()?.as_encoded_bytes();
        let (path, checksums) = match path.to_bytes().strip_suffix(b"-wal") {
            Some(path) => (path, &self.checksums.wal),
            None => (path.to_bytes(), &self.checksums.pages),
        };
        path.ends_with(database).then_some(checksums)
    }

    /// Returns a new path. `None` if there is no memory for it.
    fn temporary_path(&self) -> Option<FileName> {
        let suffix = format!("-temporary-{}\0", unique_number());
        let path = [self.file.as_os_str().as_encoded_bytes(), suffix.as_bytes()].concat();
        let none = c"".as_ptr();
        // SAFETY: The three strings end with a zero, and SQLite copies them.
        let name = unsafe {
            ffi::sqlite3_create_filename(path.as_ptr().cast(), none, none, 0, ptr::null_mut())
        };
        (!name.is_null()).then(|| FileName(name))
    }
}

/// Path in the form that a VFS takes. SQLite reads bytes before and behind the string.
struct FileName(ffi::sqlite3_filename);

impl Drop for FileName {
    fn drop(&mut self) {
        // SAFETY: It comes from `sqlite3_create_filename`, and its file is closed.
        unsafe { ffi::sqlite3_free_filename(self.0) }
    }
}

impl Drop for Vfs {
    fn drop(&mut self) {
        // SAFETY: All its connections are closed, as `connect` requires.
        unsafe { ffi::sqlite3_vfs_unregister(self.raw.get()) };
    }
}

/// File that SQLite has open. SQLite's allocation has the file of the base VFS behind it.
#[repr(C, align(8))]
struct OpenFile<'a> {
    raw: sqlite3_file,
    base: *mut sqlite3_file,
    vfs: &'a Vfs,
    shared: Option<&'a Checksums>,
    /// Used if there are no shared ones. Such a file begins empty, and has only this handle.
    private: Checksums,
    /// The base file points to it.
    _temporary_path: Option<FileName>,
}

/// Calls a method of a file of the base VFS.
macro_rules! call {
    ($base:expr, $method:ident $(, $argument:expr)*) => {
        (*(*$base).pMethods).$method.expect("SQLite's own files have it")($base $(, $argument)*)
    };
}

const fn result_of(code: c_int) -> Result<(), c_int> {
    if code == SQLITE_OK { Ok(()) } else { Err(code) }
}

impl OpenFile<'_> {
    /// Returns SQLite's code for the outcome of `work`.
    fn checked(&self, work: impl FnOnce(&Checksums) -> Result<(), c_int>) -> c_int {
        let outcome = work(self.shared.unwrap_or(&self.private));
        outcome.err().unwrap_or(SQLITE_OK)
    }
}

impl RawFile for OpenFile<'_> {
    type Error = c_int;

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), c_int> {
        let length = c_int::try_from(buffer.len()).map_err(|_| ffi::SQLITE_IOERR_READ)?;
        let start = buffer.as_mut_ptr().cast();
        // SAFETY: The base file is open, and the buffer has this length.
        match unsafe { call!(self.base, xRead, start, length, offset.cast_signed()) } {
            SQLITE_OK | ffi::SQLITE_IOERR_SHORT_READ => Ok(()),
            // A sector that cannot be read needs the same repair as a wrong one.
            _ => Err(self.on_damage()),
        }
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> Result<(), c_int> {
        let length = c_int::try_from(data.len()).map_err(|_| ffi::SQLITE_IOERR_WRITE)?;
        let start = data.as_ptr().cast();
        // SAFETY: The base file is open, and the data has this length.
        result_of(unsafe { call!(self.base, xWrite, start, length, offset.cast_signed()) })
            .inspect_err(|_| on_failed_write())
    }

    fn on_damage(&self) -> c_int {
        self.vfs.is_damaged.store(true, Ordering::Relaxed);
        ffi::SQLITE_IOERR_DATA
    }
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    path: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    // SAFETY: `vfs` is a `Vfs` that outlives the file. `file` has `szOsFile` bytes, aligned to 8,
    // and does not move. `path` is null or a string that lasts until the file is closed.
    unsafe {
        let vfs = &*vfs.cast::<Vfs>();
        let base = file.byte_add(size_of::<OpenFile>());
        // SQLite closes a file that has methods, even if opening it has failed.
        (*file).pMethods = ptr::null();
        (*base).pMethods = ptr::null();
        let temporary = path.is_null().then(|| vfs.temporary_path()).flatten();
        let path = temporary.as_ref().map_or(path, |own| own.0);
        if path.is_null() {
            return ffi::SQLITE_CANTOPEN;
        }
        let open = (*vfs.base).xOpen.expect("SQLite's own VFS has it");
        let code = open(vfs.base, path, base, flags, flags_out);
        if !(*base).pMethods.is_null() {
            file.cast::<OpenFile>().write(OpenFile {
                raw: sqlite3_file {
                    pMethods: &raw const METHODS,
                },
                base,
                vfs,
                shared: vfs.shared_checksums(CStr::from_ptr(path)),
                private: Checksums::temporary(),
                _temporary_path: temporary,
            });
        }
        code
    }
}

unsafe extern "C" fn delete(vfs: *mut sqlite3_vfs, path: *const c_char, syncs: c_int) -> c_int {
    // SAFETY: `vfs` is a `Vfs`, and `path` is a string.
    unsafe {
        let vfs = &*vfs.cast::<Vfs>();
        let code = (*vfs.base).xDelete.expect("SQLite's own VFS has it")(vfs.base, path, syncs);
        if let (SQLITE_OK, Some(checksums)) = (code, vfs.shared_checksums(CStr::from_ptr(path))) {
            checksums.clear();
        }
        code
    }
}

unsafe extern "C" fn current_time(vfs: *mut sqlite3_vfs, millis: *mut i64) -> c_int {
    // SAFETY: `vfs` is a `Vfs`, and `millis` can be written.
    unsafe {
        if let Some(time) = LOG_TIME.get() {
            *millis = UNIX_EPOCH.saturating_add_unsigned(time.as_millis());
            return SQLITE_OK;
        }
        let base = (*vfs.cast::<Vfs>()).base;
        (*base).xCurrentTimeInt64.expect("SQLite's own VFS has it")(base, millis)
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: `open` has written an `OpenFile` there, which SQLite does not use after this call.
    unsafe {
        let file = file.cast::<OpenFile>().read();
        call!(file.base, xClose)
    }
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    start: *mut c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    let length = length.unsigned_abs() as usize;
    let offset = offset.unsigned_abs();
    // SAFETY: `file` is an `OpenFile`. The buffer has this length, and is initialised here.
    let (file, buffer) = unsafe {
        start.cast::<u8>().write_bytes(0, length);
        let buffer = slice::from_raw_parts_mut(start.cast(), length);
        (&*file.cast::<OpenFile>(), buffer)
    };
    file.checked(|checksums| {
        checksums.read(file, offset, buffer)?;
        if offset + length as u64 > checksums.length() {
            return Err(ffi::SQLITE_IOERR_SHORT_READ);
        }
        Ok(())
    })
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    start: *const c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: `file` is an `OpenFile`, and the data has this length.
    let (file, data) = unsafe {
        let data = slice::from_raw_parts(start.cast(), length.unsigned_abs() as usize);
        (&*file.cast::<OpenFile>(), data)
    };
    let offset = offset.unsigned_abs();
    if let Some(pages) = file.vfs.diverted.get() {
        let data = data.to_vec().into();
        let sent = pages.send(Written::Page { offset, data });
        return sent.map_or(ffi::SQLITE_IOERR_WRITE, |()| SQLITE_OK);
    }
    file.checked(|checksums| checksums.write(file, offset, data))
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, length: i64) -> c_int {
    // SAFETY: `file` is an `OpenFile`.
    let file = unsafe { &*file.cast::<OpenFile>() };
    // SAFETY: Its base file is open.
    let truncate = || result_of(unsafe { call!(file.base, xTruncate, length) });
    file.checked(|checksums| checksums.truncate(file, length.unsigned_abs(), truncate))
}

/// Gives the length that was written. SQLite would not read, and so not miss, a lost end.
unsafe extern "C" fn file_size(file: *mut sqlite3_file, length: *mut i64) -> c_int {
    // SAFETY: `file` is an `OpenFile`, and `length` can be written.
    unsafe {
        (*file.cast::<OpenFile>()).checked(|checksums| {
            *length = checksums.length().cast_signed();
            Ok(())
        })
    }
}

/// Returns a method that only calls that of the base file.
macro_rules! forward {
    ($method:ident($($name:ident: $type:ty),*) $(-> $result:ty)?) => {{
        unsafe extern "C" fn forward(file: *mut sqlite3_file $(, $name: $type)*) $(-> $result)? {
            // SAFETY: `file` is an `OpenFile`, and the arguments are SQLite's own.
            unsafe { call!((*file.cast::<OpenFile>()).base, $method $(, $name)*) }
        }
        Some(forward)
    }};
}

static METHODS: sqlite3_io_methods = sqlite3_io_methods {
    // Version 3 could map pages into memory, past the checks.
    iVersion: 2,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xFileSize: Some(file_size),
    xSync: forward!(xSync(flags: c_int) -> c_int),
    xLock: forward!(xLock(level: c_int) -> c_int),
    xUnlock: forward!(xUnlock(level: c_int) -> c_int),
    xCheckReservedLock: forward!(xCheckReservedLock(is_held: *mut c_int) -> c_int),
    xFileControl: forward!(xFileControl(operation: c_int, argument: *mut c_void) -> c_int),
    xSectorSize: forward!(xSectorSize() -> c_int),
    xDeviceCharacteristics: forward!(xDeviceCharacteristics() -> c_int),
    xShmMap: forward!(xShmMap(at: c_int, size: c_int, grows: c_int, to: *mut *mut c_void) -> c_int),
    xShmLock: forward!(xShmLock(first: c_int, count: c_int, flags: c_int) -> c_int),
    xShmBarrier: forward!(xShmBarrier()),
    xShmUnmap: forward!(xShmUnmap(deletes: c_int) -> c_int),
    xFetch: None,
    xUnfetch: None,
};
