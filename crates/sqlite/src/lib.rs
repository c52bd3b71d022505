#![doc = include_str!("../README.md")]
#![deny(unsafe_code)]

mod checksums;
mod closed;
mod connection;
mod database;
mod digest;
mod error;
mod files;
mod functions;
mod guard;
mod machine;
mod readers;
mod rows;
mod rules;
mod snapshot;
mod statement;
mod value;
mod vfs;
mod writer;

pub use database::Database;
pub use error::{Error, SqlError};
pub use files::{export, import};
pub use machine::Sqlite;
pub use rows::Output;
pub use statement::Statement;
pub use value::Value;
