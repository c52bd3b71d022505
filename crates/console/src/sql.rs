//! Logs that are SQLite databases.

use std::fmt::Write;

use async_trait::async_trait;
use quorate::{Client, ErrorKind};
use quorate_sqlite::{Database, Error, Output, SqlError, Sqlite, Statement, Value};
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::Result;
use crate::failure::Failure;
use crate::machines::Format;
use crate::output::{counted, table};

pub(crate) struct Sql;

#[async_trait]
impl Format<Sqlite> for Sql {
    const SCHEMA: Option<&str> = Some(
        "SELECT type, name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY tbl_name, type DESC",
    );

    fn query(text: &str) -> Result<Statement> {
        Ok(Statement::new(text, Vec::new()))
    }

    fn answer(answer: Result<Output, SqlError>, is_json: bool) -> Result<String> {
        let output = answer.map_err(|error| match error {
            SqlError::Refused(_) => Failure::refused(format_args!(
                "{error}\nOn the command line, only `sql --write` writes, and only to the present."
            )),
            other => Failure::refused(other),
        })?;
        Ok(show(&output, is_json))
    }

    fn describe(command: &[u8]) -> Option<String> {
        Some(json!(quorate_sqlite::describe_command(command)?).to_string())
    }

    async fn execute(log: Client<Sqlite>, text: &str, is_json: bool) -> Result<String> {
        let outputs = match Database::new(log).execute_script(text).await {
            Ok(outputs) => outputs,
            Err(Error::Log(error)) if error.kind() == ErrorKind::TooLarge => {
                return Err(Failure::refused(format_args!(
                    "{error}\nLoad a larger script into a file with `sqlite3`, and that with \
                     `restore LOG --file`."
                )));
            }
            Err(Error::Log(error)) => return Err(error.into()),
            Err(other) => return Err(Failure::refused(other)),
        };
        let changes = outputs.iter().map(|output| output.changes).sum();
        if is_json {
            let mut last = outputs.into_iter().next_back().unwrap_or_default();
            last.changes = changes;
            return Ok(show(&last, true));
        } else if outputs.is_empty() {
            return Ok("the script has run\n".to_owned());
        }
        let mut shown: String = outputs.iter().map(|output| show(output, false)).collect();
        let _ = writeln!(shown, "changed {}", counted(changes as usize, "row"));
        Ok(shown)
    }
}

fn show(output: &Output, is_json: bool) -> String {
    let rows = output.values.iter();
    if is_json {
        let rows: Vec<_> = rows.map(|row| Row(row)).collect();
        let rows = serde_json::to_string(&rows).expect("texts and numbers can be encoded");
        let (columns, changes) = (json!(output.columns), output.changes);
        format!("{{\"changes\":{changes},\"columns\":{columns},\"rows\":{rows}}}\n")
    } else if output.columns.is_empty() {
        String::new()
    } else {
        let rows = rows.map(|row| row.iter().map(as_text).collect::<Vec<_>>());
        table(&output.columns, rows)
    }
}

/// A row as JSON. A tree of all rows would take many times their size.
struct Row<'a>(&'a [Value]);

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(as_json))
    }
}

fn as_text(value: &Value) -> String {
    match value {
        Value::Integer(integer) => integer.to_string(),
        Value::Real(real) => format!("{real:?}"),
        Value::Text(text) => text.clone(),
        Value::Blob(bytes) => format!("x'{}'", hex(bytes)),
        _ => "NULL".to_owned(),
    }
}

fn as_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Integer(integer) => json!(integer),
        Value::Real(real) if real.is_finite() => json!(real),
        Value::Real(_) | Value::Text(_) => json!(as_text(value)),
        Value::Blob(bytes) => json!({ "hex": hex(bytes) }),
        _ => serde_json::Value::Null,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
