//! The test that a state machine still reads and applies its commands as it did.
#![allow(
    clippy::disallowed_methods,
    reason = "its files are part of the source"
)]

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{env, fs};

use quorate_core::TypedStateMachine;
use quorate_core::parts::check_record;

/// First lines of a new file.
const HEADING: &str = "\
# Commands and their results, as `assert_unchanged` has recorded them.
# Keep this file in version control. Do not edit it, and never delete it to make the test pass.
";

const WAY_OUT: &str = "\
A cluster that has stored such a command would refuse this program, or get other results. Undo the \
change, or make it in a new version. List new commands behind the recorded ones. Delete the file \
only if this version has never been released.";

/// Checks in a test that a machine reads and applies `commands` as it did when they were recorded.
///
/// The record is the text file `{path}.v{VERSION}.txt`, which belongs into version control. It has
/// each command, its reply and the state after it, also as the bytes that a cluster stores. The
/// first run writes it, and later runs append the commands that are new at the end of the list.
///
/// The commands are applied to `empty`, a second of log time apart. A machine that still behaves
/// as its former [versions](TypedStateMachine::version_in_force) has a file for each, with the
/// commands that this version knows.
///
/// ```no_run
/// # use quorate::TypedStateMachine;
/// # fn test<Counter: TypedStateMachine<Command = u64> + Default>() {
/// quorate::assert_unchanged("tests/counter", &Counter::default(), &[7, 500]);
/// # }
/// ```
///
/// # Panics
/// If a recorded value is read as another, if a reply or a state differs, or if a file cannot be
/// used. If the variable `CI` is set, it writes nothing, and panics if a command is not recorded.
#[track_caller]
pub fn assert_unchanged<S: TypedStateMachine>(
    path: impl AsRef<Path>,
    empty: &S,
    commands: &[S::Command],
) {
    assert!(!commands.is_empty(), "list at least one command");
    for version in empty.version_in_force()..=S::VERSION {
        let check = |record: &str| check_record(record, empty, version, commands);
        assert_record(path.as_ref(), version, &check);
    }
}

/// Passes the record of a `version` to `check`, and appends the text that this returns.
///
/// # Panics
/// As [`assert_unchanged`].
#[track_caller]
pub fn assert_record(path: &Path, version: u16, check: &dyn Fn(&str) -> Result<String, String>) {
    let is_ci = env::var_os("CI").is_some_and(|ci| !ci.is_empty() && ci != "0" && ci != "false");
    let mut file = path.as_os_str().to_owned();
    file.push(format!(".v{version}.txt"));
    let file = PathBuf::from(file);
    if let Err(why) = check_file(&file, is_ci, check) {
        panic!("{}: {why}", file.display());
    }
}

fn check_file(
    file: &Path,
    is_ci: bool,
    check: &dyn Fn(&str) -> Result<String, String>,
) -> Result<(), String> {
    let mut record = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => HEADING.to_owned(),
        read => read.map_err(|error| format!("cannot read it: {error}"))?,
    };
    let additions = check(&record).map_err(|why| format!("{why}\n\n{WAY_OUT}"))?;
    if additions.is_empty() {
        return Ok(());
    }
    if is_ci {
        return Err(
            "not all commands are recorded, and the variable `CI` is set: run the test \
                    without it, and commit this file"
                .into(),
        );
    }
    record.push_str(&additions);
    check(&record).map_err(|why| format!("a second run gives other results: {why}"))?;
    let folder = file.parent().unwrap_or(Path::new(""));
    let written = fs::create_dir_all(folder).and_then(|()| fs::write(file, record));
    written.map_err(|error| format!("cannot write it: {error}"))
}

#[cfg(test)]
#[test]
fn missing_commands_are_recorded_except_in_ci() -> std::io::Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("new/sum.v1.txt");
    let add = |record: &str| Ok(if record.ends_with("step") { "" } else { "step" }.to_owned());
    assert!(check_file(&file, true, &add).is_err_and(|why| why.contains("commit this file")));
    assert!(!file.exists());
    for is_ci in [false, false, true] {
        assert_eq!(check_file(&file, is_ci, &add), Ok(()));
        assert_eq!(fs::read_to_string(&file)?, format!("{HEADING}step"));
    }
    let differs = check_file(&file, false, &|_| Err("the reply differs".into()));
    assert_eq!(differs, Err(format!("the reply differs\n\n{WAY_OUT}")));
    assert_eq!(fs::read_to_string(&file)?, format!("{HEADING}step"));
    Ok(())
}
