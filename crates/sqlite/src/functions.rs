//! Functions of SQLite that are replaced for writes, so that they give the same on every copy.
//!
//! Unlike rewriting the SQL, this also reaches parameters, defaults of columns, views and triggers.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Mutex};

use quorate::ApplyContext;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value as Owned, ValueRef};
use rusqlite::{Result, params_from_iter};

use crate::connection::{Connection, NO_INSERT, VALUE_BYTES_MAX};
use crate::guard::{Guard, lock, too_much_work};
use crate::random::Generator;
use crate::rules::Rules;
use crate::state::State;
use crate::{SqlError, Value, math, rules};

/// Functions on time: their names, and those of the built-in ones that do the work.
const ON_TIME: [(&str, &str); 10] = [
    ("current_date", "date"),
    ("current_time", "time"),
    ("current_timestamp", "datetime"),
    ("date", "date"),
    ("datetime", "datetime"),
    ("julianday", "julianday"),
    ("strftime", "strftime"),
    ("time", "time"),
    ("timediff", "timediff"),
    ("unixepoch", "unixepoch"),
];
/// Number of such calls whose results a command remembers.
const KNOWN_MAX: usize = 8;
/// Steps that any other call counts as.
const STEPS_OF_TIME: u64 = 50;

/// Time and random numbers of the command that is being applied.
#[derive(Default)]
pub(crate) struct Sources {
    millis: u64,
    generator: Generator,
    /// The first calls on time with their results. A `WHERE` clause repeats its call for each row.
    known: Vec<(&'static str, Vec<Value>, Owned)>,
}

impl Sources {
    pub(crate) fn new(at: ApplyContext, generator: Generator) -> Self {
        Self {
            millis: at.time.as_millis(),
            generator,
            known: Vec::new(),
        }
    }

    fn draw(&mut self, guard: &Guard) -> Result<[u8; 8]> {
        self.generator.draw().map_err(|why| guard.refuse(why))
    }
}

/// Removes the functions and modules that the second rules do not list.
#[allow(unsafe_code, reason = "rusqlite has no method that drops modules")]
fn remove_unknown(raw: &rusqlite::Connection) -> Result<()> {
    static KNOWN: LazyLock<BTreeSet<&str>> =
        LazyLock::new(|| rules::KNOWN_FUNCTIONS.split(' ').collect());
    let mut unknown = Vec::new();
    raw.pragma_query(None, "function_list", |row| {
        let name = row.get_ref(0)?.as_str()?;
        // `remove_ranking` needs that one, and then removes it.
        if !KNOWN.contains(name) && name != "fts5" {
            unknown.push((name.to_owned(), row.get::<_, i32>("narg")?));
        }
        Ok(())
    })?;
    for (name, arguments) in unknown {
        raw.remove_function(name.as_str(), arguments.max(-1))?;
    }
    let mut kept = rules::KNOWN_MODULES.map(std::ffi::CStr::as_ptr).to_vec();
    kept.push(std::ptr::null());
    // SAFETY: The handle is open, and the list of strings ends with a null pointer.
    unsafe { rusqlite::ffi::sqlite3_drop_modules(raw.handle(), kept.as_mut_ptr()) };
    Ok(())
}

/// Gives the writer's connection the functions of its rules, which draw on `shared`.
pub(crate) fn replace(
    connection: &Connection,
    state: &State,
    shared: &Arc<Mutex<Sources>>,
) -> Result<()> {
    type Function = dyn Fn(&Context<'_>, &Guard, &mut Sources) -> Result<Owned> + Send;

    if state.rules > Rules::First {
        remove_unknown(&connection.raw)?;
        math::define(&connection.raw)?;
    }
    let define = |name: &str, arguments, function: Box<Function>| {
        let (guard, sources) = (connection.guard.clone(), Arc::clone(shared));
        // Not marked as deterministic: an index on `date(column)` would break at the value 'now'.
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
        connection
            .raw
            .create_scalar_function(name, arguments, flags, move |call| {
                function(call, &guard, &mut lock(&sources))
            })
    };
    // `abs` fails at the lowest integer, so SQLite never draws it either.
    define(
        "random",
        0,
        Box::new(|_, guard, sources| {
            Ok(i64::from_le_bytes(sources.draw(guard)?)
                .max(-i64::MAX)
                .into())
        }),
    )?;
    define("randomblob", 1, Box::new(random_blob))?;
    if state.rules >= Rules::Fourth {
        define("last_insert_rowid", 0, Box::new(last_insert_rowid))?;
    }
    // Otherwise, the built-in functions get the time of the log from the VFS.
    if state.rules == Rules::First || state.keeps_replaced_dates {
        for (name, built_in) in ON_TIME {
            define(
                name,
                -1,
                Box::new(move |call, guard, sources| remembered(built_in, call, guard, sources)),
            )?;
        }
    }
    for (name, why) in state.rules.refused_functions() {
        define(
            name,
            -1,
            Box::new(move |_, guard, _| Err(guard.refuse(rules::refused_call(name, why)))),
        )?;
    }
    Ok(())
}

#[allow(unsafe_code, reason = "rusqlite has no safe way to the connection")]
fn last_insert_rowid(call: &Context<'_>, guard: &Guard, _: &mut Sources) -> Result<Owned> {
    // SAFETY: The reference stays on this thread, and ends within the call.
    let id = unsafe { call.get_connection() }?.last_insert_rowid();
    if id == NO_INSERT {
        return Err(guard.refuse(rules::refused(rules::EARLIER_CALL)));
    }
    Ok(id.into())
}

fn random_blob(call: &Context<'_>, guard: &Guard, sources: &mut Sources) -> Result<Owned> {
    let length = match call.get_raw(0) {
        ValueRef::Integer(length) => length,
        other => evaluate("SELECT CAST(? AS INTEGER)", &[other])?
            .borrowed()
            .as_i64()
            .unwrap_or(1),
    };
    if length > VALUE_BYTES_MAX.into() {
        return Err(guard.refuse(SqlError::Limit("string or blob too big".into())));
    }
    let length = length.max(1).unsigned_abs();
    if guard.spend(length / 8) {
        return Err(guard.refuse(too_much_work()));
    }
    let mut blob = vec![0; length as usize];
    for part in blob.chunks_mut(8) {
        part.copy_from_slice(&sources.draw(guard)?[..part.len()]);
    }
    Ok(blob.into())
}

fn remembered(
    name: &'static str,
    call: &Context<'_>,
    guard: &Guard,
    sources: &mut Sources,
) -> Result<Owned> {
    let arguments = || (0..call.len()).map(|place| call.get_raw(place));
    for (known_name, known_arguments, result) in &sources.known {
        if *known_name == name && known_arguments.iter().map(Value::borrowed).eq(arguments()) {
            return Ok(result.clone());
        }
    }
    let result = on_time(name, call, guard, sources)?;
    if sources.known.len() < KNOWN_MAX {
        sources
            .known
            .push((name, arguments().map(Value::of).collect(), result.clone()));
    }
    Ok(result)
}

/// Calls a built-in function on time, with the time of the log for each argument that means now.
fn on_time(name: &str, call: &Context<'_>, guard: &Guard, sources: &Sources) -> Result<Owned> {
    const SUBSECONDS: [&str; 2] = ["subsec", "subsecond"];
    guard.spend(STEPS_OF_TIME);
    let times = match name {
        "strftime" => 1..2,
        "timediff" => 0..2,
        _ => 0..1,
    };
    let mut arguments: Vec<_> = (0..call.len()).map(|place| call.get_raw(place)).collect();
    if arguments.len() == times.start {
        arguments.push("now".into());
    }
    if name != "timediff"
        && arguments
            .get(times.start)
            .is_some_and(|time| is_one_of(*time, &SUBSECONDS))
    {
        arguments.push("subsec".into());
    }
    let mut expressions = vec!["?"; arguments.len()];
    for (place, argument) in arguments.iter_mut().enumerate().skip(times.start) {
        if place >= times.end && is_one_of(*argument, &["localtime", "utc"]) {
            return Err(guard.refuse(rules::refused(rules::TIME_ZONE)));
        }
        if place < times.end
            && (is_one_of(*argument, &["now"]) || is_one_of(*argument, &SUBSECONDS))
        {
            expressions[place] = "datetime(? / 1000.0, 'unixepoch', 'subsec')";
            *argument = ValueRef::Integer(sources.millis.cast_signed());
        }
    }
    Ok(
        match evaluate(
            &format!("SELECT {name}({})", expressions.join(",")),
            &arguments,
        )? {
            Value::Null | Value::Named(_) | Value::Invalid(_) => Owned::Null,
            Value::Integer(integer) => integer.into(),
            Value::Real(real) => real.into(),
            Value::Text(text) => text.into(),
            Value::Blob(bytes) => bytes.into(),
        },
    )
}

/// Compares an argument as SQLite does, which also takes a blob for text, and ends that at a NUL.
fn is_one_of(argument: ValueRef<'_>, words: &[&str]) -> bool {
    let text = argument
        .as_bytes()
        .ok()
        .and_then(|bytes| bytes.split(|byte| *byte == 0).next());
    text.is_some_and(|text| {
        words
            .iter()
            .any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
    })
}

/// Runs a query on an empty database, which still has the built-in functions.
fn evaluate(sql: &str, arguments: &[ValueRef<'_>]) -> Result<Value> {
    thread_local! {
        static PLAIN: OnceCell<rusqlite::Connection> = const { OnceCell::new() };
    }
    PLAIN.with(|cell| {
        let plain = if let Some(plain) = cell.get() {
            plain
        } else {
            let opened = rusqlite::Connection::open_in_memory()?;
            cell.get_or_init(|| opened)
        };
        let arguments = params_from_iter(arguments);
        plain
            .prepare_cached(sql)?
            .query_row(arguments, |row| row.get_ref(0).map(Value::of))
    })
}
