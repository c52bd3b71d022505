//! Name of the build of SQLite in this program.

use std::sync::LazyLock;

use xxhash_rust::xxh3::xxh3_64;

use crate::SqlError;

/// All that can change the result of a statement. Another compiler or system is no other build.
const TRAITS: &str = "SELECT group_concat(line, ';' ORDER BY line) FROM (
    SELECT sqlite_source_id() AS line
    UNION SELECT compile_options FROM pragma_compile_options
        WHERE substr(compile_options, 1, 6) NOT IN ('COMPIL', 'MUTEX_', 'ATOMIC')
    UNION SELECT concat_ws(' ', name, builtin, narg) FROM pragma_function_list
    UNION SELECT name FROM pragma_collation_list
    UNION SELECT name FROM pragma_module_list WHERE name NOT GLOB 'pragma_*')";

/// The version, and a hash of the options and of the extensions that each connection gets.
pub(crate) static BUILD_NAME: LazyLock<String> = LazyLock::new(|| {
    let traits: String = rusqlite::Connection::open_in_memory()
        .and_then(|plain| plain.query_row(TRAITS, [], |row| row.get(0)))
        // A build may have been compiled without those lists.
        .unwrap_or_default();
    let hash = xxh3_64(traits.as_bytes()) as u32;
    format!("sqlite-{}-{hash:08x}", rusqlite::version())
});

/// The build of the releases 0.1.4 and 0.1.5.
const FORMER_BUILD: &str = "sqlite-3.53.2-802af52f";
/// The build that was compared with it. A test fails once the crate has another.
const COMPARED_BUILD: &str = "sqlite-3.55.0-891d052c";

/// Returns `true` if this build runs commands as the `former` one does, with two exceptions: it
/// rounds the coordinates of an R-tree otherwise, and [limits nesting](is_new_limit).
pub(crate) fn succeeds(former: &str) -> bool {
    former == FORMER_BUILD && *BUILD_NAME == COMPARED_BUILD
}

/// Returns `true` if the former build may have run the statement that has failed so.
pub(crate) fn is_new_limit(error: &SqlError) -> bool {
    matches!(error, SqlError::Invalid(why) if why.contains("nested too deep") && !why.contains("JSON"))
}

#[cfg(target_os = "linux")]
#[test]
fn this_build_was_compared_with_the_former_one() {
    assert_eq!(*BUILD_NAME, COMPARED_BUILD);
}
