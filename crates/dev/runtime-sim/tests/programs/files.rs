//! Files of the calling process. On its simulated disk, the name of a file is its whole path.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_journal::Disk;
use quorate_node::runtime::simulated::{disk, root};

/// A directory that ends with its simulation.
pub(crate) struct TempDir {
    /// Number of the directories that were made before it.
    pub(crate) number: u64,
    path: PathBuf,
}

impl TempDir {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

pub(crate) fn temp_dir() -> TempDir {
    let parent = root().join("temp");
    let number = list(&parent).len() as u64;
    let path = parent.join(number.to_string());
    write(&path.join("taken"), "");
    TempDir { number, path }
}

pub(crate) fn read(path: &Path) -> Vec<u8> {
    disk().contents(&name(path)).unwrap()
}

pub(crate) fn write(path: &Path, text: &str) {
    disk().set_contents(&name(path), text.into());
}

/// Returns the names of the files and directories in `dir`.
pub(crate) fn list(dir: &Path) -> BTreeSet<String> {
    let files = files_below(dir);
    let names = files.iter().filter_map(|file| file.split('/').next());
    names
        .filter(|name| *name != ".")
        .map(str::to_owned)
        .collect()
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    for file in files_below(from) {
        let contents = disk().contents(&format!("{}/{file}", name(from)));
        disk().set_contents(&format!("{}/{file}", name(to)), contents.unwrap());
    }
}

pub(crate) fn remove_dir(dir: &Path) {
    let files = files_below(dir);
    assert!(!files.is_empty(), "{} does not exist", dir.display());
    for file in files {
        disk().remove(&format!("{}/{file}", name(dir))).unwrap();
    }
}

/// Returns the paths of all files at any depth, relative to `dir`.
fn files_below(dir: &Path) -> Vec<String> {
    let prefix = format!("{}/", name(dir));
    let all = disk().list().unwrap();
    let own = all.iter().filter_map(|file| file.strip_prefix(&prefix));
    own.map(str::to_owned).collect()
}

fn name(path: &Path) -> String {
    let relative = path.strip_prefix(root()).unwrap();
    relative.to_str().unwrap().replace('\\', "/")
}
