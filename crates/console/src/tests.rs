//! Commands against hosts in this process. The test of the runbook has real processes.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod api;
mod former;
mod objects;
mod shell;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::archive::Archive;
use quorate::{ApplyContext, Queryable, TestCluster, TypedStateMachine};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::arguments::{Arguments, Call, Command};
use crate::link::{Frame, lock};
use crate::output::Terminal;
use crate::socket::{self, Listener};
use crate::{Console, Result, client};

/// Seats by their rows and numbers, which JSON cannot have as keys.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Seats(BTreeMap<(u8, u8), String>);

impl TypedStateMachine for Seats {
    type Command = ((u8, u8), String);
    type Reply = usize;

    fn apply(&mut self, _: ApplyContext, (seat, guest): Self::Command) -> usize {
        self.0.insert(seat, guest);
        self.0.len()
    }
}

impl Queryable for Seats {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        lock(&self.0).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug)]
struct Said {
    code: u8,
    output: String,
    notes: String,
}

fn resolve(words: &[&str]) -> Result<Call<()>> {
    let words = ["shop"].iter().chain(words).map(Into::into);
    Arguments::parse_from("1", words).unwrap().resolve()
}

struct Site {
    cluster: TestCluster,
    console: Console,
    files: tempfile::TempDir,
}

impl Site {
    async fn start(hosts: u64) -> Self {
        let files = tempfile::tempdir().unwrap();
        let archive = Archive::directory(files.path().join("archive")).unwrap();
        let console = Console::new("1.7")
            .command("shop")
            .machine("seats", Seats::default)
            .sqlite("sql");
        let program = console.clone();
        let cluster = TestCluster::start(hosts, move |config| {
            program.apply_to(config).archive(archive.clone())
        });
        let cluster = cluster.await.unwrap();
        let (served, host, dir) = (console.clone(), cluster.host(1).clone(), cluster.dir(1));
        tokio::spawn(async move { served.serve(&host, dir).await });
        let site = Self {
            cluster,
            console,
            files,
        };
        site.ok(&["wait"]).await;
        site
    }

    fn file(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    async fn answering(&self, words: &[&str], answer: Option<fn() -> String>) -> Said {
        self.piped(words, answer, Vec::new()).await.0
    }

    /// Runs a command with this input. Also returns the bytes of its output.
    async fn piped(
        &self,
        words: &[&str],
        answer: Option<fn() -> String>,
        input: Vec<u8>,
    ) -> (Said, Vec<u8>) {
        let dir = self.cluster.dir(1).display().to_string();
        let call = resolve(&[&["--dir", &dir], words].concat()).unwrap();
        let (output, notes) = (Buffer::default(), Buffer::default());
        let mut terminal = Terminal {
            input: Box::new(io::Cursor::new(input)),
            output: Box::new(output.clone()),
            is_screen: false,
            notes: Box::new(notes.clone()),
            answer,
            is_json: false,
        };
        let outcome = client::carry_out(&self.console, call, &mut terminal).await;
        let text = |buffer: &Buffer| String::from_utf8_lossy(&lock(&buffer.0)).into_owned();
        let said = Said {
            code: terminal.finish(outcome),
            output: text(&output),
            notes: text(&notes),
        };
        (said, lock(&output.0).clone())
    }

    /// Returns the output of a command that asks nothing.
    async fn ok(&self, words: &[&str]) -> String {
        let said = self.answering(words, None).await;
        assert_eq!(said.code, 0, "{words:?}: {said:?}");
        said.output
    }

    async fn json(&self, words: &[&str]) -> Value {
        serde_json::from_str(&self.ok(&[&["--json"], words].concat()).await).unwrap()
    }

    /// Runs a command that fails with this code and this part of a message.
    async fn fails(&self, words: &[&str], code: u8, part: &str) {
        let said = self.answering(words, None).await;
        assert!(
            said.code == code && said.notes.contains(part),
            "{words:?}: {said:?}"
        );
    }

    /// Refuses a command that warns so, and then confirms it.
    async fn confirms(&self, words: &[&str], warning: &str) {
        self.fails(words, 1, warning).await;
        let refused = self.answering(words, Some(|| "y?".to_owned())).await;
        assert!(
            refused.code == 1 && refused.notes.contains("nothing was changed"),
            "{refused:?}"
        );
        let confirmed = self.answering(words, Some(|| "yes".to_owned())).await;
        assert!(
            confirmed.code == 0 && confirmed.notes.contains(warning),
            "{confirmed:?}"
        );
    }

    async fn seat(&self, log: &str, numbers: std::ops::Range<u8>) {
        for number in numbers {
            self.ok(&[
                "execute",
                "--",
                log,
                &json!([[1, number], "ada"]).to_string(),
            ])
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_counts_the_writes_that_it_discards() {
    let site = Site::start(1).await;
    site.ok(&["create", "a", "--kind", "seats"]).await;
    site.seat("a", 0..2).await;
    let file = site.file("a.backup");
    site.ok(&["backup", "a", "--to", &file]).await;
    site.seat("a", 2..30).await;

    let commands = site.json(&["commands", "a"]).await;
    assert_eq!(commands.as_array().unwrap().len(), 20);
    assert_eq!(commands[19]["command"], json!([[1, 29], "ada"]));
    let index = commands[17]["index"].to_string();
    assert_eq!(site.json(&["query", "a", "--before", &index]).await, 27);
    site.confirms(
        &["restore", "a", "--before", &index],
        "discards 3 later writes",
    )
    .await;
    site.seat("a", 50..51).await;
    assert_eq!(site.json(&["query", "a"]).await, 28);
    let said = site.answering(&["commands", "a"], None).await;
    let last: Vec<_> = said.output.lines().rev().take(3).collect();
    assert!(last[1].contains("commands above may be undone"), "{said:?}");
    assert!(last[2].ends_with(r#"[[1,29],"ada"]"#), "{said:?}");
    assert!(said.notes.contains("the last 20 commands"), "{said:?}");

    site.confirms(&["restore", "a", "--at", &index], "discards 1 later write since it was last restored or rebuilt, and up to 2 from before that")
        .await;
    site.confirms(
        &["restore", "a", "--file", &file],
        "discards 0 later writes since it was last restored or rebuilt, and up to 29",
    )
    .await;
    assert_eq!(
        site.json(&["show", "a"]).await,
        json!([[[1, 0], "ada"], [[1, 1], "ada"]])
    );
    let commands = site.json(&["commands", "a", "--last", "2"]).await;
    assert_eq!(commands[0]["command"][0], json!([1, 29]));
    site.seat("a", 60..62).await;
    let index = site.json(&["commands", "a"]).await[19]["index"].to_string();
    let restored = site
        .ok(&["restore", "a", "--yes", "--before", &index])
        .await;
    assert!(
        restored.ends_with("discarded 1 later write\n"),
        "{restored}"
    );
    assert_eq!(
        site.json(&["spans", "a"]).await.as_array().unwrap().len(),
        5
    );
    site.fails(&["restore", "a", "--file", &site.file("none")], 74, "none")
        .await;
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_restore_warns_of_the_data_of_an_earlier_log_with_that_name() {
    let site = Site::start(1).await;
    site.ok(&["create", "a", "--kind", "seats"]).await;
    site.seat("a", 0..2).await;
    let index = site.json(&["commands", "a"]).await[1]["index"].to_string();
    let id = site.json(&["logs"]).await[0]["id"].to_string();
    let drop = ["drop", "a", "--yes", "--log-id", &id];
    site.ok(&drop).await;
    site.ok(&["create", "a", "--kind", "seats"]).await;
    site.seat("a", 5..6).await;
    site.fails(&drop, 1, "is not the name of log").await;

    let restore = ["restore", "a", "--at", &index];
    site.fails(&restore, 1, "belongs to a former log").await;
    site.ok(&["drop", "a", "--yes"]).await;
    site.confirms(&restore, "belongs to a former log").await;
    assert_eq!(site.json(&["query", "a"]).await, 2);
    site.cluster.shutdown().await;
}

/// Returns the files below `dir` that have this text.
fn files_with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        found.extend(files_with(&path, text));
        let bytes = std::fs::read(&path).unwrap_or_default();
        if String::from_utf8_lossy(&bytes).contains(text) {
            found.push(path);
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn an_erasure_removes_a_deleted_row_from_all_files() {
    const SECRET: &str = "the address of a customer";
    let site = Site::start(3).await;
    site.ok(&["create", "db", "--kind", "sql"]).await;
    let create = format!("CREATE TABLE t AS SELECT 'stays' AS a UNION SELECT '{SECRET}'");
    site.ok(&["sql", "db", &create, "--write"]).await;
    let index = "CREATE VIRTUAL TABLE words USING fts5(a); INSERT INTO words SELECT a FROM t";
    site.ok(&["sql", "db", index, "--write"]).await;
    site.cluster.host(1).rewrite_snapshots().await.unwrap();
    // Its session keeps the reply.
    let delete =
        "DELETE FROM words WHERE a != 'stays'; DELETE FROM t WHERE a != 'stays' RETURNING a";
    site.ok(&["sql", "db", delete, "--write"]).await;
    assert!(!files_with(&site.cluster.dir(1), SECRET).is_empty());

    site.confirms(&["erase", "db"], "first vacuums").await;
    for host in 1..=3 {
        let files = files_with(&site.cluster.dir(host), "customer");
        assert!(files.is_empty(), "{files:?}");
    }
    assert_eq!(
        site.ok(&["sql", "db", "SELECT a FROM t"]).await,
        "a\nstays\n"
    );
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_of_the_operator_goes_through_the_socket() {
    let site = Site::start(1).await;
    site.ok(&["create", "a", "--kind", "seats"]).await;
    site.seat("a", 0..2).await;
    let saved = site.file("saved");
    assert_eq!(
        site.json(&["backup", "--all", "--to", &saved]).await["done"][0]["log"],
        "a"
    );
    site.confirms(&["drop", "a"], "all its writes, up to index")
        .await;
    site.fails(&["query", "a"], 1, "has no log").await;

    site.fails(
        &["restore", "--all", "--from", &site.file("typo")],
        74,
        "typo",
    )
    .await;
    assert!(!Path::new(&site.file("typo")).exists());
    site.ok(&["restore", "--all", "--from", &saved]).await;
    assert_eq!(site.json(&["query", "a"]).await, 2);
    assert!(
        site.ok(&["verify", "--from", &saved])
            .await
            .ends_with("verified 1 of 1 log\n")
    );
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_writes_only_when_asked_and_its_rows_stay_text() {
    let site = Site::start(1).await;
    site.fails(&["create", "db"], 78, "name one of the kinds")
        .await;
    site.ok(&["create", "db", "--kind", "sql"]).await;
    let create = "CREATE TABLE t AS SELECT char(27) || '[2J' || char(10) AS a, x'ff' AS b";
    site.fails(&["sql", "db", create], 1, "--write").await;
    site.ok(&["sql", "db", create, "--write"]).await;
    let table = "a            b\n\\u001b[2J\\n  x'ff'\n";
    assert_eq!(site.ok(&["sql", "db", "SELECT * FROM t"]).await, table);
    let rows = site
        .json(&["sql", "db", "SELECT * FROM t", "--at", "latest"])
        .await;
    assert_eq!(rows["rows"], json!([["\u{1b}[2J\n", { "hex": "ff" }]]));
    assert!(site.ok(&["show", "db"]).await.contains("CREATE TABLE t"));
    assert!(
        site.ok(&["commands", "db"])
            .await
            .contains("CREATE TABLE t")
    );
    site.fails(&["query", "db"], 1, "use `sql`").await;
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn orders_ask_before_they_lower_copies_and_the_advice_can_be_pasted() {
    const NAME: &str = "--it's $(a) log";
    let site = Site::start(3).await;
    site.ok(&["create", "--kind", "seats", "--", NAME]).await;
    site.ok(&["create", "--kind", "seats", "plain"]).await;
    site.confirms(&["copies", "--wait", "--", NAME, "1"], "from 3 to 1")
        .await;

    let status = site.json(&["status"]).await;
    let mut findings = status["findings"].as_array().unwrap().iter();
    let note = findings
        .find(|finding| finding["cause"] == "single_copies")
        .unwrap();
    let line = note["commands"][0]["line"].as_str().unwrap();
    assert!(site.ok(&["status"]).await.contains(line));
    let script = format!("shop() {{ printf '%s\\n' \"$@\"; }}; {line}");
    let words = std::process::Command::new("sh")
        .args(["-c", &script])
        .output();
    let words = String::from_utf8(words.unwrap().stdout).unwrap();
    site.ok(&words.lines().skip(2).collect::<Vec<_>>()).await;
    site.ok(&["wait"]).await;
    assert_eq!(site.json(&["logs", "it's"]).await[0]["live_copies"], 3);
    site.ok(&["drop", "--yes", "--", NAME]).await;

    site.confirms(
        &["drain", "3", "--wait"],
        "1 log and the catalog will have fewer",
    )
    .await;
    assert_eq!(site.json(&["logs", "--host", "3"]).await, json!([]));
    site.ok(&["undrain", "3", "--wait"]).await;
    site.ok(&["move", "plain", "3,2,1", "--wait"]).await;
    site.fails(&["promote", "plain"], 1, "elects its leader")
        .await;
    assert!(site.ok(&["retry", "plain"]).await.contains("serves"));
    site.confirms(
        &["policy", "plain", "primary-backup/push/one/local", "--wait"],
        "can lose",
    )
    .await;
    site.fails(&["promote", "plain", "--host", "2"], 1, "this is host 1")
        .await;
    site.fails(&["promote", "plain"], 1, "also an acknowledged one")
        .await;
    site.fails(&["restore", "plain", "--copies", "1"], 1, "from 3 to 1")
        .await;
    site.fails(&["drain", "9"], 1, "no host 9").await;
    assert_eq!(site.json(&["hosts"]).await[2]["release"], "1.7");
    site.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_goes_on_without_its_console_and_a_later_release_is_told_so() {
    let site = Site::start(1).await;
    let send = async |words: &[&str]| {
        let mut link = socket::connect(&site.cluster.dir(1)).await.unwrap();
        let words = words.iter().map(ToString::to_string).collect();
        link.peer.send(&Frame::Run(words)).await.unwrap();
        link.next().await.unwrap()
    };
    assert_eq!(send(&["create", "a", "--kind=seats"]).await, Frame::Begun);
    let created = async { while site.answering(&["query", "a"], None).await.code != 0 {} };
    tokio::time::timeout(Duration::from_secs(60), created)
        .await
        .unwrap();
    assert!(matches!(
        send(&["status", "--new-flag"]).await,
        Frame::Exit(76, _)
    ));
    site.cluster.shutdown().await;
}

#[tokio::test]
async fn the_socket_is_its_owners_alone_whatever_was_there_before() {
    let root = tempfile::tempdir().unwrap();
    let is_long = cfg!(target_os = "linux");
    let dir = root.path().join("a".repeat(if is_long { 200 } else { 1 }));
    let folder = dir.join("console");
    drop(Listener::bind(&dir).await.unwrap());
    assert_eq!(
        socket::connect(&dir)
            .await
            .err()
            .map(|failure| failure.code),
        Some(69)
    );

    std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o777)).unwrap();
    let left = socket::passing(&folder).unwrap().keep();
    let listener = Listener::bind(&dir).await.unwrap();
    assert_eq!(
        folder.metadata().unwrap().permissions().mode() & 0o777,
        0o700
    );
    assert!(!left.exists() && socket::connect(&dir).await.is_ok());
    assert!(Listener::bind(&dir).await.is_err());

    drop(listener);
    std::fs::write(folder.join("mine"), "").unwrap();
    assert!(Listener::bind(&dir).await.is_err() && folder.join("mine").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_off_loopback_names_the_flags_that_let_it_start() {
    let dir = tempfile::tempdir().unwrap();
    let start = async |more: &[&str]| {
        let words = [
            "run",
            "--id=1",
            "--seeds=1=127.0.0.1:0",
            "--listen-on=0.0.0.0",
        ];
        let Command::Run(settings) = resolve(&[&words, more].concat())?.line.command else {
            unreachable!("the command is `run`");
        };
        let config = settings.config(&Console::new("1"), &dir.path().join("data"))?;
        quorate::Cluster::start(config).await?.shutdown().await;
        Result::Ok(())
    };
    let file = dir.path().join("secret");
    std::fs::write(&file, quorate::Secret::generate()).unwrap();
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    let secret = ["--secret", file.to_str().unwrap()];
    for (more, part) in [(&[][..], "`--secret FILE`"), (&secret, "chmod 600")] {
        let failure: crate::Failure = start(more).await.unwrap_err();
        assert!(
            failure.code == 78 && failure.why.contains(part),
            "{failure:?}"
        );
    }
    start(&["--insecure"]).await.unwrap();
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
    start(&secret).await.unwrap();
}

#[test]
fn a_host_begins_in_the_default_directory_only_if_that_exists() {
    let run = ["run", "--id=1", "--seeds=1=a:1"];
    let failure = resolve(&run)
        .unwrap()
        .line
        .global
        .dir_of_host()
        .unwrap_err();
    assert!(
        failure.code == 78 && failure.why.contains("--dir"),
        "{failure:?}"
    );
    let named = resolve(&[&run[..], &["--dir=new"]].concat()).unwrap();
    assert_eq!(named.line.global.dir_of_host(), Ok("new".into()));
}

#[test]
fn a_flag_overrides_the_file_and_a_mistyped_key_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("host.toml");
    let with = |text: &str, words: &[&str]| {
        std::fs::write(&file, text).unwrap();
        resolve(&[words, &["--config", file.to_str().unwrap()]].concat())
    };
    let text =
        "\u{feff}id = 1\r\nseeds = ['1=a:1']\r\ndir = 'there'\r\nreuse-id = true\r\narchive = 'x'";
    let call = with(text, &["run", "--id", "2"]).unwrap();
    assert!(matches!(&call.line.command, Command::Run(settings) if settings.id == 2));
    let call = with(text, &["status"]).unwrap();
    assert_eq!(call.line.global.dir(), dir.path().join("there"));
    assert_eq!(call.archive.map(PathBuf::from), Some(dir.path().join("x")));
    assert_eq!(call.words.texts(), ["status", "--"]);

    for (text, part) in [
        ("zome = 'a'", "\"zome\" is no setting"),
        ("yes = true", "\"yes\" is no setting"),
        ("reuse-id = 'no'", "reuse-id has to be true or false"),
        ("id = 1", "--seeds"),
        ("archive = '~/archive'", "only a shell"),
        ("id = 1\nseeds = '1=a:1 2=b:1'", "with commas"),
        ("id = 'one'\nseeds = '1=a:1'", "--id"),
    ] {
        let failure = with(text, &["run"]).err().unwrap();
        assert!(
            failure.code == 78 && failure.why.contains(part),
            "{failure:?}"
        );
    }
    crate::arguments::definition::<()>().debug_assert();
}
