//! Text for people and for scripts. All of it passes [`Terminal`], so users' text stays text.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::io::{self, BufWriter, IsTerminal, Read, Write};
use std::path::Path;
use std::time::Duration;

use quorate::archive::{ArchiveError, LogReport};
use serde_json::json;
use tabwriter::TabWriter;

use crate::Result;
use crate::arguments::program;
use crate::failure::{FILE, Failure};

/// Time between two lines on the progress of long work.
pub(crate) const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// The operator's side of a command.
pub(crate) struct Terminal {
    pub(crate) input: Box<dyn Read + Send>,
    pub(crate) output: Box<dyn Write + Send>,
    /// `true` if the output is a screen, which takes no backup.
    pub(crate) is_screen: bool,
    pub(crate) notes: Box<dyn Write + Send>,
    /// Reads the answer to a question, and blocks. `None` if nobody is there to ask.
    pub(crate) answer: Option<fn() -> String>,
    /// `true` if a failure is also written to the output, as JSON.
    pub(crate) is_json: bool,
}

impl Terminal {
    pub(crate) fn of_process() -> Self {
        let read: fn() -> String = || {
            io::stdin()
                .lines()
                .map_while(io::Result::ok)
                .next()
                .unwrap_or_default()
        };
        Self {
            input: Box::new(io::stdin()),
            output: Box::new(BufWriter::new(io::stdout())),
            is_screen: io::stdout().is_terminal(),
            notes: Box::new(io::stderr()),
            answer: io::stdin().is_terminal().then_some(read),
            is_json: false,
        }
    }

    pub(crate) fn print(&mut self, text: &str) -> Result {
        write_text(self, text)
    }

    pub(crate) fn note(&mut self, line: &str) {
        self.prompt(&format!("{line}\n"));
    }

    pub(crate) fn prompt(&mut self, text: &str) {
        // There is no other place to tell of that failure.
        let _ = self
            .notes
            .write_all(escape(&with_marks(text), true).as_bytes());
    }

    /// Tells of a failure, and returns the exit code.
    pub(crate) fn finish(&mut self, outcome: Result) -> u8 {
        let flushed = self.flush().map_err(unwritten);
        let Err(Failure { code, why }) = outcome.and(flushed) else {
            return 0;
        };
        if !why.is_empty() {
            self.note(&format!("{}: {why}", program()));
            if self.is_json {
                let error = json!({ "error": why, "exit_code": code });
                let _ = self.print(&format!("{error}\n"));
            }
        }
        code
    }
}

/// Each write has to be whole characters.
impl Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        self.output.write_all(escape(&text, true).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

pub(crate) fn write_text(output: &mut dyn Write, text: &str) -> Result {
    let written = output.write_all(text.as_bytes());
    written.and_then(|()| output.flush()).map_err(unwritten)
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(crate) fn unwritten(error: io::Error) -> Failure {
    match error.kind() {
        // A reader such as `head` has had enough. Shells give this code for SIGPIPE.
        io::ErrorKind::BrokenPipe => Failure::new(141, ""),
        _ => Failure::new(FILE, format_args!("cannot write the output: {error}")),
    }
}

/// Writes the characters that would steer a terminal as JSON does, so that JSON keeps its meaning.
pub(crate) fn escape(text: &str, keeps_lines: bool) -> Cow<'_, str> {
    let steers = |char: char| {
        let reorders = matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        (char.is_control() || reorders) && !(keeps_lines && char == '\n')
    };
    if !text.contains(steers) {
        return text.into();
    }
    let mut escaped = String::new();
    for char in text.chars() {
        match char {
            '\n' if !keeps_lines => escaped.push_str("\\n"),
            _ if steers(char) => _ = write!(escaped, "\\u{:04x}", u32::from(char)),
            _ => escaped.push(char),
        }
    }
    escaped.into()
}

/// Returns a path as one word of a POSIX shell.
pub(crate) fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_./:@+".contains(char);
    if text.chars().all(is_plain) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Puts back the combining marks that `{:?}` has escaped. Words in Hindi or Thai consist of them.
pub(crate) fn with_marks(message: &str) -> String {
    let mark_at = |text: &str| {
        let (digits, _) = text.strip_prefix("u{")?.split_once('}')?;
        let char = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
        let is_in_script = matches!(char, '\u{300}'..='\u{1dff}' | '\u{3099}' | '\u{309a}');
        (is_in_script && !char.is_whitespace()).then_some((char, digits.len() + "u{}".len()))
    };
    let mut text = String::new();
    let mut rest = message;
    while let Some((before, behind)) = rest.split_once('\\') {
        text += before;
        rest = behind;
        if let Some((mark, length)) = mark_at(behind) {
            text.push(mark);
            rest = &behind[length..];
        } else if let Some(behind) = behind.strip_prefix('\\') {
            text += r"\\";
            rest = behind;
        } else {
            text.push('\\');
        }
    }
    text + rest
}

/// Returns aligned columns, with one line for each row. A huge table has only tabs between them.
pub(crate) fn table<R: AsRef<[String]>>(
    head: &[impl AsRef<str>],
    rows: impl IntoIterator<Item = R>,
) -> String {
    /// A longer cell would widen all rows, so its row gets no alignment.
    const ALIGNED_BYTES_MAX: usize = 200;
    /// Size of the largest table with its padding, which a host may have to hold.
    const PADDED_BYTES_MAX: usize = 16 << 20;
    let mut text = String::new();
    let mut widths = vec![0; head.len()];
    let mut lines = 0;
    let mut add = |cells: &mut dyn Iterator<Item = &str>| {
        let cells: Vec<_> = cells.map(|cell| escape(cell, false)).collect();
        let padded = &cells[..cells.len().saturating_sub(1)];
        if padded.iter().any(|cell| cell.len() > ALIGNED_BYTES_MAX) {
            text += &cells.join("  ");
        } else {
            text += &cells.join("\t");
            for (width, cell) in widths.iter_mut().zip(padded) {
                *width = (cell.len() + 2).max(*width);
            }
        }
        text.push('\n');
        lines += 1;
    };
    add(&mut head.iter().map(AsRef::as_ref));
    for row in rows {
        add(&mut row.as_ref().iter().map(String::as_str));
    }
    if lines * widths.iter().sum::<usize>() > PADDED_BYTES_MAX {
        return text;
    }
    let mut table = TabWriter::new(Vec::new());
    table
        .write_all(text.as_bytes())
        .expect("memory takes any write");
    let bytes = table.into_inner().expect("memory takes any write");
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let power = (bytes.max(1).ilog2() as usize / 10).min(UNITS.len() - 1);
    let value = bytes as f64 / (1_u64 << (10 * power)) as f64;
    let decimals = usize::from(power > 0 && value < 10.0);
    format!("{value:.decimals$} {}", UNITS[power])
}

/// Returns a number with its noun, such as "1 log" or "2 logs".
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub(crate) fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(",")
}

/// Returns the output of a call for many logs, and its outcome.
pub(crate) fn reports(
    outcome: Result<Vec<LogReport>, ArchiveError>,
    verb: &str,
    is_json: bool,
) -> (String, Result) {
    let (done, failed) = match outcome {
        Ok(done) => (done, Vec::new()),
        Err(ArchiveError::Incomplete { done, failed, .. }) => (done, failed),
        Err(error) => return (String::new(), Err(error.into())),
    };
    let all = done.len() + failed.len();
    let failed: Vec<_> = failed
        .into_iter()
        .map(|(name, error)| (name, Failure::from(error)))
        .collect();
    let mut text = String::new();
    if is_json {
        let done = done.iter().map(|log| {
            let time = crate::moments::show(log.point.time);
            json!({ "log": log.name, "index": log.point.position, "time": time, "notes": log.notes })
        });
        let failed = failed
            .iter()
            .map(|(name, failure)| json!({ "log": name, "error": failure.why }));
        let _ = writeln!(
            text,
            "{}",
            json!({ "done": done.collect::<Vec<_>>(), "failed": failed.collect::<Vec<_>>() })
        );
    } else {
        for log in &done {
            let _ = writeln!(text, "{verb} {log}");
        }
        for (name, failure) in &failed {
            let _ = writeln!(text, "failed for {name:?}: {}", failure.why);
        }
        let _ = writeln!(text, "{verb} {} of {}", done.len(), counted(all, "log"));
        text = with_marks(&text);
    }
    let code = failed.iter().map(|(_, failure)| failure.code).max();
    (
        text,
        code.map_or(Ok(()), |code| Err(Failure::new(code, ""))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::json;

    #[test]
    fn one_wide_row_does_not_pad_a_long_table() {
        let wide = ["x".repeat(200), "x".repeat(200), "y".to_owned()];
        let rows = std::iter::repeat_n(["1", "2", "3"].map(String::from), 50_000);
        let text = table(&["A", "B", "C"], rows.chain([wide]));
        assert!(text.starts_with("A\tB\tC\n1\t2\t3\n") && text.len() < 400_000);
    }

    #[test]
    fn a_quoted_name_keeps_its_marks_and_nothing_else() {
        let text = format!("{:?}", "हिन्दी \u{202e} \\u{94d}");
        assert_eq!(with_marks(&text), r#""हिन्दी \u{202e} \\u{94d}""#);
    }

    #[test]
    fn escaped_json_steers_no_terminal_and_means_the_same() {
        let text = "\u{1b}[2J\u{9b}\u{7f}\u{202e}\n";
        let plain = json(&text, false).expect("it is text");
        let escaped = escape(&plain, true);
        assert!(
            escaped
                .trim_end()
                .chars()
                .all(|char| char.is_ascii_graphic())
        );
        assert_eq!(
            serde_json::from_str::<String>(&escaped).ok().as_deref(),
            Some(text)
        );
    }

    #[test]
    fn a_cell_stays_in_its_row_and_column() {
        let rows = [["a\tb\nc".to_owned(), "日本".to_owned()]];
        assert_eq!(
            table(&["A", "B"], rows),
            "A            B\na\\u0009b\\nc  日本\n"
        );
    }
}
