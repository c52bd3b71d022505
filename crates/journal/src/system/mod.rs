//! File calls that differ between operating systems. Each system has a module with these names:
//!
//! | name | task |
//! |---|---|
//! | `lock`, `LockedFile` | opens a file and locks it, or returns `None` if somebody else has |
//! | `create_dir`, `open_dir`, `open` | create and open, for the owner only where a mode can say so |
//! | `allocate` | gives an empty file its length and its space |
//! | `free_bytes` | returns the free space on the disk of a directory, if the system tells it |
//! | `read_at`, `write_at` | read and write at an offset |
//! | `sync_file`, `sync_dir` | flush to the medium, through the cache of the drive |
//! | `forget_cached`, `bypass_cache` | control the cache of the system |
//! | `remove` | removes a file, which may be open |
//! | `is_out_of_descriptors` | recognises the error for too many open files |

#[cfg(any(target_os = "linux", target_os = "android"))]
mod linux;
#[cfg(target_vendor = "apple")]
mod macos;
#[cfg(any(target_vendor = "apple", windows))]
mod portable;
#[cfg(any(target_os = "linux", target_os = "android"))]
mod removed_file;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(any(target_os = "linux", target_os = "android"))]
pub(crate) use linux::*;
#[cfg(target_vendor = "apple")]
pub(crate) use macos::*;
#[cfg(windows)]
pub(crate) use windows::*;
