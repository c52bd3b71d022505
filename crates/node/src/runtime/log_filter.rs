//! The setting `log` of the console and the server.

use tracing::level_filters::LevelFilter;

/// Returns the directives for an `EnvFilter`. By itself, that takes a mistyped level for a module,
/// and hides all else.
///
/// # Errors
/// The forms that it takes.
pub fn log_directives(text: &str) -> Result<String, &'static str> {
    let mut level = None;
    let mut others = Vec::new();
    let parts = text.split(',').map(str::trim);
    for part in parts.filter(|part| !part.is_empty()) {
        if part.contains(['=', '[', ']']) {
            others.push(part);
        } else if part.eq_ignore_ascii_case("warning") {
            level = Some(LevelFilter::WARN);
        } else {
            let forms = "write off, error, warn, info, debug or trace, and MODULE=LEVEL";
            level = Some(part.parse().map_err(|_| forms)?);
        }
    }
    let default = if others.is_empty() {
        LevelFilter::INFO
    } else {
        LevelFilter::WARN
    };
    let level = level.unwrap_or(default).to_string();
    others.insert(0, &level);
    Ok(others.join(","))
}
