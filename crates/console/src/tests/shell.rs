//! Tests of the console in a shell: pipes, links, scripts, signals and the forms of settings.

use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{Seats, Site, resolve};
use crate::arguments::{self, Arguments};
use crate::{Console, socket};

async fn until(mut is_so: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_so().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), wait).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_goes_through_streams_and_links_and_is_private() {
    let site = Site::start(1).await;
    site.ok(&["create", "a", "--kind", "seats"]).await;
    site.seat("a", 0..2).await;
    let [file, link, pipe] = ["file", "link", "pipe"].map(|name| site.file(name));
    symlink(&file, &link).unwrap();
    for _ in 0..2 {
        site.ok(&["backup", "a", "--to", &link]).await;
        assert!(Path::new(&link).is_symlink());
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let source = pipe.clone();
    let reader = std::thread::spawn(|| fs::read(source).unwrap());
    site.ok(&["backup", "a", "--to", &pipe]).await;
    assert!(fs::metadata(&pipe).unwrap().file_type().is_fifo());

    let (_, output) = site
        .piped(&["backup", "a", "--to", "-"], None, Vec::new())
        .await;
    for (name, bytes) in [("b", output), ("c", reader.join().unwrap())] {
        let (said, _) = site
            .piped(&["restore", name, "--file", "-"], None, bytes)
            .await;
        assert_eq!(said.code, 0, "{said:?}");
        assert_eq!(site.json(&["query", name]).await, 2);
    }
    site.fails(&["backup", "a", "--to", "s3://shop/a"], 78, "--to")
        .await;
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_takes_scripts_dumps_and_files() {
    let site = Site::start(1).await;
    site.ok(&["create", "db", "--kind", "sql"]).await;
    let dump = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n\
        CREATE TABLE child (id REFERENCES parent ON DELETE CASCADE);\nINSERT INTO child VALUES(1);\n\
        CREATE TABLE parent (id PRIMARY KEY);\nINSERT INTO parent VALUES(1);\nCOMMIT;\n";
    let (said, _) = site
        .piped(&["sql", "db", "--write", "-"], None, dump.into())
        .await;
    assert_eq!(said.code, 0, "{said:?}");
    let failing = "DELETE FROM parent; DELETE FROM missing";
    site.fails(&["sql", "db", "--write", failing], 1, "missing")
        .await;
    let script = "-- tidy\nBEGIN; DELETE FROM parent; SELECT count(*) FROM child; COMMIT;";
    let result = site.json(&["sql", "db", script, "--write"]).await;
    assert_eq!(
        (&result["rows"], &result["changes"]),
        (&json!([[0]]), &json!(1))
    );

    let time = "CREATE TABLE t AS SELECT '2001-09-09T01:46:40' AS at";
    site.ok(&["sql", "db", "--write", time]).await;
    let [backup, file] = ["backup", "file"].map(|name| site.file(name));
    site.ok(&["backup", "db", "--to", &backup]).await;
    quorate_sqlite::export(&backup, "sql", &file).unwrap();
    site.fails(&["restore", "copy", "--file", &file], 65, "--keep-times")
        .await;
    site.ok(&["restore", "copy", "--file", &file, "--keep-times"])
        .await;
    assert!(
        site.ok(&["sql", "copy", "SELECT * FROM t"])
            .await
            .contains("09T01")
    );
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_are_checked_and_names_stay_readable() {
    let site = Site::start(1).await;
    for address in ["http://127.0.0.1:7002", "a b:7002", ":7002", "127.0.0.1:0"] {
        site.fails(&["add", "2", address], 1, address).await;
    }
    site.fails(&["query", "हिन्दी"], 1, "हिन्दी").await;
    let said = site.ok(&["create", "हिन्दी", "--kind", "seats"]).await;
    assert_eq!(said, "log \"हिन्दी\" serves\n");
    site.seat("हिन्दी", 0..4).await;
    let last = ["commands", "हिन्दी", "--since", "10m ago", "--last", "2"];
    let last = site.json(&last).await;
    assert_eq!([0, 1].map(|at| &last[at]["command"][0][1]), [2, 3]);
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_wait_fails_if_another_order_replaces_its_goal() {
    let mut site = Site::start(4).await;
    for name in ["a", "b"] {
        site.ok(&["create", name, "--kind", "seats"]).await;
        site.ok(&["move", name, "1,2,3", "--wait"]).await;
    }
    site.cluster.stop(4).await;
    for (name, other) in [("a", ["drop", "a"]), ("b", ["drain", "4"])] {
        let words = ["move", name, "2,3,4", "--wait"];
        let replace = async {
            let catalog = || site.cluster.host(1).catalog();
            until(async || catalog().find(name).unwrap().1.wanted_hosts.len() == 3).await;
            site.ok(&[&other[..], &["--yes"]].concat()).await;
        };
        tokio::join!(site.fails(&words, 1, "the goal was replaced"), replace);
    }
    site.cluster.shutdown().await;
}

#[test]
fn the_settings_of_a_program_arrive_as_they_were_given() {
    #[derive(Debug, PartialEq, clap::Args)]
    struct Own {
        #[arg(short, long, action = clap::ArgAction::Count)]
        verbose: u8,
        #[arg(long, num_args = 2)]
        range: Vec<u32>,
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("host.toml").display().to_string();
    fs::write(&file, "verbose = 3\nrange = [1, 2]").unwrap();
    for given in [&["-vvv", "--range", "1", "2"][..], &["--config", &file]] {
        let words = [&["shop", "run", "--id=1", "--seeds=1=a:1,2=b:1"], given].concat();
        let arguments = Arguments::<Own>::parse_from("1", words.iter().map(Into::into));
        let own = arguments.unwrap().resolve().unwrap().settings.unwrap();
        assert_eq!((own.verbose, own.range), (3, vec![1, 2]));
    }
}

#[tokio::test]
async fn the_budget_of_a_host_is_a_setting() {
    let dir = tempfile::tempdir().unwrap();
    let words = [
        "run",
        "--id=1",
        "--seeds=1=127.0.0.1:0",
        "--budget-bytes=1000",
    ];
    let arguments::Command::Run(settings) = resolve(&words).unwrap().line.command else {
        panic!("the command is `run`");
    };
    let config = settings.config(&Console::new("1"), dir.path()).unwrap();
    let error = quorate::Cluster::start(config).await.unwrap_err();
    assert!(error.to_string().contains("budget"), "{error}");
}

/// Variable with the words for [`program`], one in each line.
const WORDS: &str = "CONSOLE_TEST_WORDS";

/// Is a program with a console, if [`in_process`] has started it.
#[tokio::test(flavor = "multi_thread")]
async fn program() {
    if let Ok(words) = std::env::var(WORDS) {
        let arguments = Arguments::<()>::parse_from("1", words.lines().map(Into::into));
        let console = Console::new("1").machine("seats", Seats::default);
        let code = console.carry_out(arguments.unwrap(), async |_, ()| Ok(()));
        assert_eq!(code.await, std::process::ExitCode::SUCCESS);
    }
}

fn in_process(dir: &Path, words: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let words = format!("shop\n--dir={}\n{}", dir.display(), words.join("\n"));
    command.args(["tests::shell::program", "--exact"]);
    command.env_clear().env(WORDS, words).stdout(Stdio::null());
    command
}

fn send(signal: &str, process: &std::process::Child) {
    let kill = format!("kill -{signal} {}", process.id());
    assert!(
        Command::new("sh")
            .args(["-c", &kill])
            .status()
            .unwrap()
            .success()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_starts_in_a_pod_and_outlives_a_hangup() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = in_process(dir.path(), &["run", "--id=1", "--seeds=1=127.0.0.1:0"]);
    run.env("QUORATE_KV_SERVICE_HOST", "127.0.0.1");
    run.env("QUORATE_KV_PORT", "tcp://127.0.0.1:17001");
    let mut host = run.stderr(Stdio::null()).spawn().unwrap();
    until(async || socket::connect(dir.path()).await.is_ok()).await;
    send("HUP", &host);
    let mut show = in_process(dir.path(), &["show", "a"]);
    let shown = show
        .env("TMPDIR", dir.path().join("none"))
        .output()
        .unwrap();
    send("TERM", &host);
    assert!(host.wait().unwrap().success());
    assert!(String::from_utf8_lossy(&shown.stderr).contains("TMPDIR"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_leaves_no_part_of_a_backup() {
    let [dir, backups] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // This host never answers.
    let _listener = socket::Listener::bind(dir.path()).await.unwrap();
    let target = backups.path().join("a").display().to_string();
    let count = || fs::read_dir(backups.path()).unwrap().count();
    let mut backup = in_process(dir.path(), &["backup", "a", "--to", &target]);
    let mut backup = backup.stderr(Stdio::null()).spawn().unwrap();
    until(async || count() == 1).await;
    send("TERM", &backup);
    assert_eq!((backup.wait().unwrap().code(), count()), (Some(143), 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn the_status_of_a_frozen_host_ends_with_advice() {
    let site = Site::start(1).await;
    let dir = site.file("frozen");
    let _accepts_nobody = socket::Listener::bind(Path::new(&dir)).await.unwrap();
    site.fails(&["--socket-dir", &dir, "status"], 69, "ask another host")
        .await;
}
