//! The operator's files, pipes and devices: backups that go there, and those that come from there.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use quorate::Cluster;
use serde_json::json;

use super::Client;
use super::conversation::Files;
use crate::arguments::Words;
use crate::failure::{Failure, SETTINGS};
use crate::link::{Frame, Link, lost};
use crate::output::{size, unwritten, with_marks};
use crate::{Result, store};

/// Name of standard input or output.
pub(super) const STANDARD: &str = "-";

impl Client<'_> {
    /// Saves the log with this `name` to a file, or streams it to whatever else `place` is.
    pub(super) async fn back_up_log(
        &mut self,
        link: Link,
        words: &Words,
        name: &str,
        place: &str,
    ) -> Result {
        store::check_path(place).map_err(|why| {
            let place = store::without_secrets(place);
            Failure::new(SETTINGS, format_args!("--to {place:?}: {why}"))
        })?;
        let path = Path::new(place);
        let is_output = place == STANDARD || is_standard_output(path);
        let (index, bytes) = if is_output {
            if self.terminal.is_screen {
                return Err(Failure::new(
                    SETTINGS,
                    "a backup is no text: redirect the output",
                ));
            }
            (None, self.stream(link, words, None).await?)
        } else if path.is_file() || !(path.exists() || path.is_symlink()) {
            self.save(link, words, path).await?
        } else {
            let file = create_private(path).map_err(Failure::at(path))?;
            (None, self.stream(link, words, Some(file)).await?)
        };
        let upto = index.map_or_default(|index| format!(" up to index {index}"));
        let summary = if self.global.json {
            json!({ "log": name, "index": index, "bytes": bytes }).to_string()
        } else {
            with_marks(&format!("saved {name:?}{upto}, in {}", size(bytes)))
        };
        if is_output {
            self.terminal.note(&summary);
            return Ok(());
        }
        self.terminal.print(&format!("{summary}\n"))
    }

    /// Returns the last log index in the backup, and its size.
    async fn save(&mut self, link: Link, words: &Words, path: &Path) -> Result<(Option<u64>, u64)> {
        // A link stays one.
        let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path));
        let target = target.map_err(Failure::at(path))?;
        // Beside its place, so that only a whole file replaces an earlier one.
        let parent = target.parent().unwrap_or(&target);
        let path = self.folder_in(parent)?.join("backup");
        let files = Files {
            received: Some(&path),
            ..Files::default()
        };
        self.ask(link, words, files).await?;
        let backup = Cluster::describe_backup(&path).map_err(Failure::at(&path))?;
        let bytes = path.metadata().map_err(Failure::at(&path))?.len();
        fs::rename(&path, &target).map_err(Failure::at(&target))?;
        let synced = File::open(parent).and_then(|parent| parent.sync_all());
        synced.map_err(Failure::at(parent))?;
        Ok((Some(backup.position.get()), bytes))
    }

    /// Writes a backup to a file as it arrives, or else to the output. Returns its size.
    async fn stream(
        &mut self,
        mut link: Link,
        words: &Words,
        mut file: Option<File>,
    ) -> Result<u64> {
        link.peer.send(&Frame::Run(words.texts())).await?;
        let mut bytes = 0;
        loop {
            let part = match self.converse(&mut link, Files::default()).await? {
                Frame::Data(part) => part,
                Frame::Exit(0, _) => break,
                Frame::Exit(code, why) => return Err(Failure { code, why }),
                _ => return Err(lost()),
            };
            let written = match &mut file {
                Some(file) => file.write_all(&part),
                None => self.terminal.output.write_all(&part),
            };
            written.map_err(unwritten)?;
            bytes += part.len() as u64;
        }
        let finished = file.map_or_else(|| self.terminal.flush(), |file| file.sync_all());
        match finished {
            // A pipe and most devices have nothing to sync.
            Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(unwritten(error)),
            _ => Ok(bytes),
        }
    }

    /// Returns a backup with the state in `source`, which may also be a stream or an SQLite file.
    pub(super) fn backup_in(&mut self, source: &Path, keeps_times: bool) -> Result<PathBuf> {
        let mut path = source.to_owned();
        if source == STANDARD || !source.is_file() {
            path = self.temporary_folder()?.join("input");
            let mut copy = create_private(&path).map_err(Failure::at(&path))?;
            let copied = if source == STANDARD {
                io::copy(&mut self.terminal.input, &mut copy)
            } else {
                File::open(source).and_then(|mut stream| io::copy(&mut stream, &mut copy))
            };
            copied.map_err(Failure::at(source))?;
        }
        let mut head = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(16).read_to_end(&mut head));
        read.map_err(Failure::at(source))?;
        if head == b"SQLite format 3\0" {
            return self.import(&path, keeps_times);
        }
        Ok(path)
    }

    #[cfg(feature = "sqlite")]
    fn import(&self, file: &Path, keeps_times: bool) -> Result<PathBuf> {
        let kind = self.console.machines.database_kind();
        let kind = kind.ok_or_else(has_no_databases)?;
        let backup = self.temporary_folder()?.join("backup");
        let mut options = quorate_sqlite::ImportOptions::default();
        options.keeps_times = keeps_times;
        match quorate_sqlite::import_with(file, kind, &backup, options) {
            Ok(()) => Ok(backup),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(Failure::of_library(crate::failure::DAMAGED, &error))
            }
            Err(error) => Err(Failure::at(file)(error)),
        }
    }

    #[cfg(not(feature = "sqlite"))]
    #[expect(clippy::unused_self, reason = "only the feature needs it")]
    fn import(&self, _: &Path, _: bool) -> Result<PathBuf> {
        Err(has_no_databases())
    }

    /// Returns the text of a command or of SQL, which `-` takes from the input.
    pub(super) fn text_of(&mut self, word: &str) -> Result<String> {
        if word != STANDARD {
            return Ok(word.to_owned());
        }
        let text = io::read_to_string(&mut self.terminal.input);
        let text = text.map_err(Failure::at(Path::new("the standard input")))?;
        Ok(text.trim_start_matches('\u{feff}').trim_end().to_owned())
    }
}

fn has_no_databases() -> Failure {
    Failure::refused("that is an SQLite file, and this program has no databases")
}

/// Opens a file for writing. If that is new, only its owner can read it.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create(true).truncate(false).open(path)
}

/// Returns `true` for a path such as `/dev/stdout`, whatever the output is.
#[cfg(unix)]
fn is_standard_output(path: &Path) -> bool {
    use std::os::fd::AsFd;
    use std::os::unix::fs::MetadataExt;

    let output = io::stdout().as_fd().try_clone_to_owned();
    let output = output.and_then(|output| File::from(output).metadata());
    let both = output.ok().zip(path.metadata().ok());
    both.is_some_and(|(one, other)| (one.dev(), one.ino()) == (other.dev(), other.ino()))
}

#[cfg(not(unix))]
fn is_standard_output(_: &Path) -> bool {
    false
}
