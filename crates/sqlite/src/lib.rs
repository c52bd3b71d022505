#![doc = include_str!("../README.md")]
#![deny(unsafe_code)]

mod build_name;
mod checksums;
mod closed;
mod connection;
mod conversions;
mod database;
mod digest;
mod disk_space;
mod error;
mod files;
mod functions;
mod guard;
mod machine;
mod math;
mod memory;
mod migration;
mod parameters;
mod portability;
mod random;
mod readers;
mod rows;
mod rules;
mod schema;
mod scratch;
mod script;
mod snapshot;
mod stack;
mod state;
mod statement;
mod streamed_pages;
mod time_zone;
#[cfg(any(feature = "chrono", feature = "jiff", feature = "time"))]
mod times;
mod tokens;
mod transact;
mod value;
mod vfs;
mod virtual_tables;
mod watch;
mod writer;

#[cfg(feature = "serde_json")]
pub use conversions::json::Json;
pub use database::Database;
pub use error::{ConstraintKind, Error, SqlError};
pub use files::{ImportOptions, export, import, import_migrated, import_with};
pub use machine::Sqlite;
pub use rows::Output;
pub use statement::{Statement, describe_command};
pub use transact::Reads;
pub use value::Value;
pub use watch::RowsWatch;
