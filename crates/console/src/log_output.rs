//! The log output of a host.

use std::io::{self, IsTerminal};

use tracing::field::Field;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::{self, Writer};

use crate::Result;
use crate::failure::{Failure, SETTINGS};
use crate::output::{escape, with_marks};

/// Leaves a subscriber in place that the program has installed.
pub(crate) fn begin(filter: &str) -> Result {
    let subscriber = tracing_subscriber::fmt()
        .fmt_fields(format::debug_fn(write_field).delimited(" "))
        .with_env_filter(parse(filter)?)
        .with_writer(io::stderr)
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    let _ = subscriber.try_init();
    Ok(())
}

/// Keeps an event on one line, also if it quotes a client's text.
fn write_field(
    writer: &mut Writer<'_>,
    field: &Field,
    value: &dyn std::fmt::Debug,
) -> std::fmt::Result {
    if field.name() != "message" {
        write!(writer, "{field}=")?;
    }
    writer.write_str(&escape(&with_marks(&format!("{value:?}")), false))
}

fn parse(text: &str) -> Result<EnvFilter> {
    let invalid =
        |why: &dyn std::fmt::Display| Failure::new(SETTINGS, format_args!("--log {text:?}: {why}"));
    let directives = quorate::log_directives(text).map_err(|forms| invalid(&forms))?;
    EnvFilter::try_new(directives).map_err(|error| invalid(&error))
}

#[test]
fn no_filter_hides_the_warnings_by_mistake() {
    for (text, meant) in [
        ("warning", "warn"),
        ("INFO\n", "info"),
        ("", "info"),
        ("off", "off"),
        ("shop=debug", "shop=debug,warn"),
        ("error, shop=debug", "shop=debug,error"),
    ] {
        assert_eq!(
            parse(text).map(|filter| filter.to_string()).as_deref(),
            Ok(meant)
        );
    }
    assert!(parse("verbose").is_err());
}

#[test]
fn the_text_of_a_panic_stays_on_its_line() -> io::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let subscriber = tracing_subscriber::fmt()
        .fmt_fields(format::debug_fn(write_field).delimited(" "))
        .with_writer(file.reopen()?);
    tracing::subscriber::with_default(subscriber.finish(), || {
        tracing::error!(error = %"a\nINFO b", log = ?"हिन्दी", "halted");
    });
    let text = std::fs::read_to_string(file)?;
    assert!(
        text.ends_with("halted error=a\\nINFO b log=\"हिन्दी\"\n"),
        "{text}"
    );
    Ok(())
}
