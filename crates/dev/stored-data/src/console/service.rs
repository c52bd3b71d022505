//! The service whose hosts have stored `console-a0a60e87`: a console, two typed machines and
//! SQLite.
//!
//! `Notes` has all defaults. `Stock` has CBOR, and has switched to its version 2.

use std::collections::{BTreeMap, HashMap};
use std::process::ExitCode;

use quorate::{ApplyContext, Encoding, Queryable, TypedStateMachine};
use quorate_console::Console;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Notes {
    by_name: HashMap<String, String>,
    edits: u64,
}

#[derive(Serialize, Deserialize)]
enum Edit {
    Append { name: String, text: String },
    Panic,
}

impl TypedStateMachine for Notes {
    type Command = Edit;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, edit: Edit) -> u64 {
        match edit {
            Edit::Append { name, text } => self.by_name.entry(name).or_default().push_str(&text),
            Edit::Panic => panic!("as ordered"),
        }
        self.edits += 1;
        self.edits
    }
}

impl Queryable for Notes {
    type Query = ();
    type Answer = (u64, BTreeMap<String, String>);

    fn query(&self, (): ()) -> Self::Answer {
        (self.edits, self.by_name.clone().into_iter().collect())
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Stock {
    count: u64,
    /// New in version 2, which also counts each delivery twice.
    #[serde(default)]
    deliveries: Option<u64>,
}

impl TypedStateMachine for Stock {
    type Command = u64;
    type Reply = u64;

    const VERSION: u16 = 2;
    const ENCODING: Encoding = Encoding::Cbor;
    const COMPARED: bool = true;

    fn apply(&mut self, _: ApplyContext, amount: u64) -> u64 {
        self.count += amount * u64::from(self.version_in_force());
        self.deliveries = self.deliveries.map(|deliveries| deliveries + 1);
        self.count
    }

    fn version_in_force(&self) -> u16 {
        1 + u16::from(self.deliveries.is_some())
    }

    fn on_switch(&mut self, _: ApplyContext, _: u16) {
        self.deliveries = Some(0);
    }
}

impl Queryable for Stock {
    type Query = ();
    type Answer = (u64, Option<u64>);

    fn query(&self, (): ()) -> Self::Answer {
        (self.count, self.deliveries)
    }
}

/// Runs a host, or the command of an operator, as the arguments of this process say.
#[tokio::main]
pub(crate) async fn main() -> ExitCode {
    let console = Console::new("2")
        .machine("notes", Notes::default)
        .sqlite("sqlite")
        .machine("stock", Stock::default);
    Box::pin(console.main(async |_| Ok(()))).await
}
