//! Settings of `quorate-kv`: flags, environment variables and a file, under the same names.

mod cluster;
mod flags;
mod members;
mod options;
mod settings;

#[doc(hidden)]
pub use flags::with_flags;
pub use members::InitialMembers;
pub use options::{Options, ProcessOptions};
pub use settings::{LogConfig, Settings};

/// Error for invalid settings.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("--config {file}: {error}")]
    File {
        /// Path.
        file: String,
        /// Reason.
        error: std::io::Error,
    },
    /// The file is not TOML, or has keys or values that are not known.
    #[error("--config {file}: {error}")]
    Toml {
        /// Path.
        file: String,
        /// Place and reason.
        error: Box<toml::de::Error>,
    },
    /// The environment has a variable that begins with `QUORATE_` and is no setting.
    #[error("the environment has {0}, which is no setting (see --help)")]
    Variable(String),
    /// A required setting is missing.
    #[error("--{0} is needed (or {env}, or `{0} = …` in the file)", env = variable(.0))]
    Missing(&'static str),
    /// A setting is invalid.
    #[error("--{name} {value}: {why}")]
    Absurd {
        /// Name of the setting.
        name: &'static str,
        /// Value that was given.
        value: String,
        /// Reason.
        why: String,
    },
}

/// Returns the environment variable of a setting.
fn variable(name: &str) -> String {
    format!("QUORATE_{}", name.to_uppercase().replace('-', "_"))
}
