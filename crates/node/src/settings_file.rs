//! Paths in the file of settings of a console or a server.

use std::path::{Path, PathBuf};

/// Returns the place that a `path` in a `file` of settings means: it counts from the file's folder.
///
/// # Errors
/// A message for the operator if only the working folder has that path. Releases up to 0.1.5 count
/// from there, and a host must not leave its data behind.
#[doc(hidden)]
#[allow(clippy::disallowed_methods, reason = "it is never simulated")]
pub fn path_in_settings(file: &Path, path: &Path) -> Result<PathBuf, String> {
    if path.as_os_str().is_empty() {
        return Ok(PathBuf::new());
    }
    let place = file.with_file_name("").join(path);
    if path.exists() && !place.exists() {
        return Err(format!(
            "{} counts from the folder of this file, but only the working folder has it: write the \
             whole path",
            path.display()
        ));
    }
    Ok(place)
}

#[test]
fn a_path_counts_from_the_file_unless_only_the_working_folder_has_it() {
    let place = |file: &str, path: &str| path_in_settings(file.as_ref(), path.as_ref());
    assert_eq!(place("/none/a.toml", "data"), Ok("/none/data".into()));
    assert_eq!(place("/none/a.toml", "/data"), Ok("/data".into()));
    assert_eq!(place("a.toml", "src"), Ok("src".into()));
    assert!(place("/none/a.toml", "src").is_err());
}
