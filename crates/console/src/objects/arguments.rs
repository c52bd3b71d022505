//! The commands that only collections have.

use clap::{Args, Subcommand, ValueEnum};
use quorate_objects::Id;

#[derive(Debug, Subcommand)]
pub(crate) enum ObjectCommand {
    /// Lists the objects of a collection, or the largest ones
    Keys(Keys),
    /// Lists the messages that objects could not apply
    SetAside(Receivers),
    /// Applies messages that are set aside
    Repeat(Messages),
    /// Drops messages that are set aside, for good
    Discard(Messages),
    /// Ends the findings on messages that the restore of single logs has lost
    AcknowledgeLosses { collection: String },
}

#[derive(Debug, Args)]
pub(crate) struct Keys {
    /// With a prefix, it lists only the keys that begin with that
    #[arg(value_name = "COLLECTION[/PREFIX]")]
    pub(crate) target: String,
    /// Lists only the keys behind this one
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    pub(crate) after: Option<String>,
    /// Order of the list. `size` reads all objects, and begins with the largest
    #[arg(long, default_value = "key")]
    pub(crate) sort: KeyOrder,
    /// Lists only the first N
    #[arg(long, value_name = "N", default_value = "100", value_parser = parse_limit)]
    pub(crate) limit: usize,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum KeyOrder {
    Key,
    Size,
}

#[derive(Debug, Args)]
pub(crate) struct Receivers {
    /// The receiver, or all objects of a collection
    #[arg(value_name = "COLLECTION[/KEY]")]
    pub(crate) target: String,
    /// Takes only the first N messages
    #[arg(long, value_name = "N", default_value = "100", value_parser = parse_limit)]
    pub(crate) limit: usize,
}

#[derive(Debug, Args)]
pub(crate) struct Messages {
    #[command(flatten)]
    pub(crate) receivers: Receivers,
    /// Takes only this message to that object, as `set-aside` lists it
    pub(crate) id: Option<Id>,
}

/// The host holds a whole list in its memory.
fn parse_limit(text: &str) -> Result<usize, &'static str> {
    let limit = text.parse().ok();
    let limit = limit.filter(|limit| (1..=100_000).contains(limit));
    limit.ok_or("choose a number from 1 to 100000")
}
