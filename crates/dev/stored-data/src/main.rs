//! Opens the directories, archives and backups that earlier releases have stored.
//!
//! Without arguments, it checks all scenes. A word chooses the scenes that have it in their names.

mod archive;
mod cluster;
mod console;
mod hosts;
mod service;
mod support;

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use crate::support::{Result, same};

/// The files in `data`, without `.tar.gz`. The long ones come first, so that none runs alone at the
/// end.
const SCENES: [&str; 17] = [
    "console-a0a60e87/lost",
    "console-a0a60e87/killed",
    "console-a0a60e87/stopped",
    "archive-4ca77fbd/killed",
    "archive-4ca77fbd/stopped",
    "archive-4ca77fbd/lost",
    "archive-4ca77fbd/backups",
    "service-e125cb3b/sealed",
    "service-e125cb3b/killed",
    "service-e125cb3b/stopped",
    "service-e125cb3b/backups",
    "cluster-1d9b9bef/moving",
    "cluster-1d9b9bef/killed",
    "cluster-1d9b9bef/stopped",
    "cluster-1d9b9bef/backups",
    "hosts-6edbacbe/killed",
    "hosts-6edbacbe/stopped",
];
/// Number of scenes that run side by side. They mostly wait for elections and uploads.
const WORKERS: usize = 3;
const SCENE_TIMEOUT: Duration = Duration::from_secs(300);

fn main() -> ExitCode {
    if env::var_os(console::AS_SERVICE).is_some() {
        return console::service::main();
    }
    let arguments: Vec<_> = env::args().skip(1).collect();
    let outcome = match &arguments[..] {
        [] => run_all(""),
        [word] => run_all(word),
        [flag, scene, dir] if flag == "--unpacked" => open(scene, Path::new(dir)),
        _ => Err("give at most one word, which chooses scenes by their names".into()),
    };
    if let Err(error) = outcome {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs the scenes that have `word` in their names.
fn run_all(word: &str) -> Result<()> {
    if !SCENES.iter().any(|scene| scene.contains(word)) {
        return Err(format!("no scene has `{word}` in its name").into());
    }
    let queue = Mutex::new(SCENES.into_iter().filter(|scene| scene.contains(word)));
    let next = || queue.lock().expect("the filter does not panic").next();
    let has_failed = AtomicBool::new(false);
    let run_scenes = || {
        while let Some(scene) = next() {
            let begun = Instant::now();
            match run(scene) {
                Ok(()) => println!("{scene}: right, in {} s", begun.elapsed().as_secs()),
                Err(error) => {
                    println!("{scene}: WRONG: {error}");
                    has_failed.store(true, Ordering::Relaxed);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(run_scenes);
        }
    });
    if has_failed.into_inner() {
        return Err("some stored data does not open whole".into());
    }
    Ok(())
}

/// Unpacks a scene, lets another process [`open`] it, and checks what that process prints.
fn run(scene: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]);
    tar.arg(data().join(format!("{scene}.tar.gz")));
    output_of(tar.arg("-C").arg(dir.path()))?;

    // The stored catalogs name fixed ports, so each scene gets a network of its own.
    let mut isolated = Command::new("unshare");
    isolated.args(["-rn", "sh", "-c", r#"ip link set lo up && exec "$0" "$@""#]);
    isolated.arg(env::current_exe()?);
    let printed = output_of(isolated.args(["--unpacked", scene]).arg(dir.path()))?;

    // A repair would hide data that cannot be read.
    let mut find = Command::new("find");
    let set_aside = output_of(find.arg(dir.path()).args(["-name", "*set-aside*"]))?;
    if !set_aside.is_empty() {
        return Err(format!("a repair has set files aside:\n{set_aside}").into());
    }
    same("the output", &printed, &expected(scene)?)
}

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data")
}

/// Runs a command that must succeed, and returns what it prints.
fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output();
    let output = output.map_err(|error| format!("cannot start {command:?}: {error}"))?;
    let printed = String::from_utf8(output.stdout)?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}\n{printed}{errors}", output.status).into());
    }
    Ok(printed)
}

/// Splits `archive-4ca77fbd/lost` into `archive` and `lost`.
fn program_and_file(scene: &str) -> Result<(&str, &str)> {
    let (folder, file) = scene.split_once('/').ok_or("the scene has no folder")?;
    let (program, _) = folder.split_once('-').ok_or("the folder has no commit")?;
    Ok((program, file))
}

/// Returns the lines that a scene must print. A scene that `expected.txt` lacks prints nothing.
fn expected(scene: &str) -> Result<String> {
    let label = match program_and_file(scene)? {
        ("hosts", file) => format!("stored, {file}: "),
        (program, file) => format!("{program}, {file}: "),
    };
    let all = fs::read_to_string(data().join("expected.txt"))?;
    let lines: Vec<_> = all
        .lines()
        .filter_map(|line| line.strip_prefix(&label))
        .collect();
    Ok(lines.join("\n"))
}

/// Opens the unpacked files of a scene, and checks all that they hold.
fn open(scene: &str, dir: &Path) -> Result<()> {
    let check: Pin<Box<dyn Future<Output = Result<()>>>> = match program_and_file(scene)? {
        ("hosts", _) => Box::pin(hosts::check(dir)),
        ("cluster", "backups") => Box::pin(cluster::restore(dir)),
        ("cluster", _) => Box::pin(cluster::check(dir)),
        ("service", "backups") => Box::pin(service::restore(dir)),
        ("service", _) => Box::pin(service::check(dir)),
        ("archive", "backups") => Box::pin(archive::restore(dir)),
        ("archive", _) => Box::pin(archive::check(dir)),
        ("console", _) => Box::pin(console::check(dir)),
        _ => return Err(format!("{scene} has no check").into()),
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let outcome = runtime.block_on(async { tokio::time::timeout(SCENE_TIMEOUT, check).await });
    // After a timeout, a thread may still wait for something that never comes.
    runtime.shutdown_background();
    outcome.map_err(|_| format!("the check has not ended within {SCENE_TIMEOUT:?}"))?
}
