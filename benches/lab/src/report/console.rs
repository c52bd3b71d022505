//! Output for people: a progress bar and colours on a terminal, plain lines anywhere else.

use std::io::{IsTerminal, Write, stderr, stdout};
use std::time::{Duration, Instant};

/// Interval between two lines about the progress, if the output is no terminal.
const PLAIN_INTERVAL: Duration = Duration::from_secs(5);
/// The width of an output that is no terminal.
const PLAIN_WIDTH: u16 = 100;
/// The width of a progress bar.
const BAR: usize = 40;

/// The output of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Console {
    terminal: bool,
    colours: bool,
}

/// The meaning of a text, shown as its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// A heading.
    Strong,
    /// A success.
    Good,
    /// A failure.
    Bad,
    /// Less important.
    Faint,
}

impl Console {
    /// Returns the console of this process's standard output.
    pub(crate) fn detect() -> Self {
        let terminal = stdout().is_terminal() && stderr().is_terminal();
        Self {
            terminal,
            colours: terminal && std::env::var_os("NO_COLOR").is_none(),
        }
    }

    /// Returns a console without colours and progress bars, whatever the output is.
    #[cfg(test)]
    pub(crate) fn plain() -> Self {
        Self {
            terminal: false,
            colours: false,
        }
    }

    /// Returns `text` in the colour of `tone`, if there are colours.
    pub(crate) fn paint(self, tone: Tone, text: &str) -> String {
        if !self.colours {
            return text.to_owned();
        }
        let code = match tone {
            Tone::Strong => "1",
            Tone::Good => "32",
            Tone::Bad => "31;1",
            Tone::Faint => "2",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    /// Returns the number of columns.
    pub(crate) fn width(self) -> u16 {
        match rustix::termios::tcgetwinsize(stdout()) {
            Ok(size) if self.terminal && size.ws_col > 0 => size.ws_col,
            _ => PLAIN_WIDTH,
        }
    }

    /// Returns the progress of something that begins now and takes about `length`.
    pub(crate) fn progress(self, length: Duration) -> Progress {
        Progress {
            console: self,
            began: Instant::now(),
            length,
            next_line: PLAIN_INTERVAL,
        }
    }
}

/// A bar on a terminal; elsewhere a line now and then.
pub(crate) struct Progress {
    console: Console,
    began: Instant,
    length: Duration,
    next_line: Duration,
}

impl Progress {
    /// Shows `message`, and the time that has passed.
    pub(crate) fn update(&mut self, message: &str) {
        let passed = self.began.elapsed();
        if self.console.terminal {
            let length = self.length.as_millis().max(1);
            let done = passed.as_millis().min(length) as usize * BAR / length as usize;
            let done = "━".repeat(done);
            let room = usize::from(self.console.width()).saturating_sub(BAR + 2);
            let message: String = message.chars().take(room).collect();
            let bar = self.console.paint(Tone::Good, &format!("{done:BAR$}"));
            self.clear();
            eprint!("{bar} {message}");
        } else if passed >= self.next_line {
            println!("  {:>4} s  {message}", passed.as_secs());
            self.next_line += PLAIN_INTERVAL;
        }
    }

    /// Prints a line above the bar.
    pub(crate) fn line(&self, text: &str) {
        self.clear();
        println!("{text}");
    }

    /// Removes the bar.
    pub(crate) fn clear(&self) {
        if self.console.terminal {
            eprint!("\r\x1b[2K");
            // The bar is a help for people: if it cannot be shown, the command goes on.
            let _ = stderr().flush();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
