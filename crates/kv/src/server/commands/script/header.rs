//! The first line of a script, if it names the engine: `#!lua flags=no-writes`.

use bytes::Bytes;

use crate::server::commands::answer::Answer;

/// Flags that Redis knows. All but the last concern states that this server does not have.
const FLAGS: [&[u8]; 5] = [
    b"allow-oom",
    b"allow-stale",
    b"allow-cross-slot-keys",
    b"no-cluster",
    NO_WRITES,
];
const NO_WRITES: &[u8] = b"no-writes";

/// Returns the script without this line, and `true` if the line allows writes.
pub(super) fn split(script: Bytes) -> Result<(Bytes, bool), Answer> {
    if !script.starts_with(b"#!") {
        return Ok((script, true));
    }
    let end = script.iter().position(|byte| *byte == b'\n');
    // The line break stays, so that errors have the right line numbers.
    let rest = script.slice(end.unwrap_or(script.len())..);
    let line = &script[2..script.len() - rest.len()];
    let mut words = line
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    let refuse = |what: &str, word: &[u8]| {
        let word = word[..word.len().min(64)].escape_ascii();
        Err(Answer::err(format_args!("{what}: {word}")))
    };
    match words.next() {
        Some(b"lua") => {}
        engine => {
            return refuse(
                "Unexpected engine in script shebang",
                engine.unwrap_or_default(),
            );
        }
    }
    let mut may_write = true;
    for word in words {
        let Some(flags) = word.strip_prefix(b"flags=") else {
            return refuse("Unknown lua shebang option", word);
        };
        for flag in flags.split(|byte| *byte == b',') {
            if !FLAGS.contains(&flag) {
                return refuse("Unexpected flag in script shebang", flag);
            }
            may_write &= flag != NO_WRITES;
        }
    }
    Ok((rest, may_write))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_may_name_the_engine_and_flags() {
        let found = |script: &'static str| split(script.into());
        assert_eq!(found("return 1"), Ok(("return 1".into(), true)));
        assert_eq!(found("#!lua\nreturn 1"), Ok(("\nreturn 1".into(), true)));
        let flagged = found("#!lua flags=no-writes,allow-stale\r\nreturn 1");
        assert_eq!(flagged, Ok(("\nreturn 1".into(), false)));
        for refused in ["#!", "#!js\n", "#!lua name=x\n", "#!lua flags=fast\n"] {
            assert!(found(refused).is_err(), "{refused}");
        }
    }
}
