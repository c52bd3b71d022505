//! Backups, restored to their position and to a later one, and what is left without a quorum.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use crate::cluster::Cluster;
use crate::process::{Member, field, run, start_three, succeed};

const ANY: [&str; 2] = ["--peer-addr", "127.0.0.1:0"];

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn a_backup_of_a_running_member_starts_a_new_cluster(protocol: &str, number: u8) {
    let dir = tempfile::tempdir().unwrap();
    let [old, file, new, later] = ["old", "file", "new", "later"].map(|name| dir.path().join(name));
    let more = [&ANY[..], &["--protocol", protocol]].concat();
    let member = Member::start(1, &old, &more);
    member.until("SET a 1\n", "+OK\r\n");
    let said = succeed(&["backup", &member.client, text(&file)]);
    assert!(
        field(&said, "position").parse::<u64>().unwrap() > 0,
        "{said}"
    );
    assert_ne!(
        run(&["backup", &member.client, text(&file)]).status.code(),
        Some(0)
    );
    let named = [number, 0, 0, 0, 0, 0, 0, 0];
    assert_eq!(
        fs::read(&file).unwrap()[32..40],
        named,
        "as crates/journal/FORMAT.md says"
    );
    let indexed = member.ask("SET a 2\nQUORATE INDEX\nSET a 3\n");
    let until = indexed
        .split("\r\n")
        .nth(1)
        .unwrap()
        .trim_start_matches(':');
    member.stop();

    let settings = |data| ["--id", "1", "--data", data];
    let said = succeed(&[&["restore", text(&file)][..], &settings(text(&new))].concat());
    let cluster = field(&said, "cluster").to_owned();
    let replay = [
        "restore",
        text(&file),
        "--replay",
        text(&old),
        "--until",
        until,
    ];
    let said = succeed(&[&replay[..], &settings(text(&later))].concat());
    assert_eq!(field(&said, "position"), until);
    let wrong = if protocol == "raft" { "paxos" } else { "raft" };
    for dir in [&new, &old] {
        let refused = run(&[&settings(text(dir))[..], &ANY, &["--protocol", wrong]].concat());
        let said = String::from_utf8(refused.stderr).unwrap();
        assert!(
            said.ends_with(&format!("--protocol {protocol}\n")),
            "{said}"
        );
    }
    for (dir, value) in [(&new, 1), (&later, 2)] {
        for value in value..value + 2 {
            let member = Member::start(1, dir, &more);
            member.until("GET a\n", &format!("$1\r\n{value}\r\n"));
            assert_eq!(member.ask("INCR a\n"), format!(":{}\r\n", value + 1));
            member.stop();
        }
    }
    // Another member replays the same directory, but not that of another cluster.
    let (second, third) = (dir.path().join("second"), dir.path().join("third"));
    succeed(
        &[
            &replay[..],
            &["--id", "2", "--data", text(&second), "--protocol", protocol],
        ]
        .concat(),
    );
    let other = dir.path().join("other");
    let member = Member::start(1, &other, &more);
    (0..9).for_each(|_| member.until("SET b 1\n", "+OK\r\n"));
    member.stop();
    let foreign = run(&[&replay[..3], &[text(&other)], &settings(text(&third))].concat());
    assert!(String::from_utf8_lossy(&foreign.stderr).contains("another cluster"));
    // A member of the old cluster, or one with its settings, does not take the new one's place.
    let flags = [&settings(text(&new))[..], &more, &["--cluster", "1"]].concat();
    let refused = run(&flags);
    assert_eq!(refused.status.code(), Some(78));
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains(&cluster), "{said}");
}

#[test]
fn a_backup_is_restored_with_raft() {
    a_backup_of_a_running_member_starts_a_new_cluster("raft", 1);
}

#[test]
fn a_backup_is_restored_with_paxos() {
    a_backup_of_a_running_member_starts_a_new_cluster("paxos", 2);
}

#[test]
fn a_backup_is_restored_with_primary_backup() {
    a_backup_of_a_running_member_starts_a_new_cluster("primary-backup", 3);
}

#[test]
fn a_prepared_directory_is_filled_with_private_files_and_a_higher_index() {
    let dir = tempfile::tempdir().unwrap();
    let [old, file, real, link] = ["old", "file", "real", "link"].map(|name| dir.path().join(name));
    let member = Member::start(1, &old, &ANY);
    member.until("SET a 1\n", "+OK\r\n");
    succeed(&["backup", &member.client, text(&file)]);
    fs::create_dir_all(real.join("lost+found")).unwrap();
    fs::create_dir_all(real.join("restore.unfinished/left")).unwrap();
    fs::set_permissions(&real, fs::Permissions::from_mode(0o750)).unwrap();
    symlink(&real, &link).unwrap();
    let restore = ["restore", text(&file), "--id", "1", "--data", text(&link)];
    succeed(&restore);
    assert_eq!(run(&restore).status.code(), Some(78), "it is not empty");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let modes = [&real, &real.join("head"), &file, &old].map(|path| mode(path));
    assert_eq!(modes, [0o750, 0o600, 0o600, 0o700]);
    assert!(link.is_symlink() && !real.join("restore.unfinished").exists());

    let member = Member::start(1, &link, &ANY);
    member.until("GET a\n", "$1\r\n1\r\n");
    let said = member.ask("SET a 2\nQUORATE INDEX\n");
    let index = said.trim_start_matches("+OK\r\n:").trim_end();
    assert!(index.parse::<u64>().unwrap() > 1 << 36, "{said}");
}

#[test]
fn primary_backup_is_restored_without_its_protocol_and_its_founders() {
    let dir = tempfile::tempdir().unwrap();
    let (old, file) = (dir.path().join("old"), dir.path().join("file"));
    let protocol = ["--protocol", "primary-backup"];
    let member = Member::start(1, &old, &[ANY, protocol].concat());
    member.until("SET a 1\n", "+OK\r\n");
    succeed(&["backup", &member.client, text(&file)]);
    for id in ["1", "2", "3"] {
        succeed(&[
            "restore",
            text(&file),
            "--id",
            id,
            "--data",
            text(&dir.path().join(id)),
        ]);
    }
    let members = start_three(dir.path(), &protocol);
    members[2].until("GET a\n", "$1\r\n1\r\n");
    members[1].until("SET a 2\n", "+OK\r\n");
    assert_eq!(members[0].status("role"), "leader");
}

#[test]
fn a_replay_of_a_damaged_log_fails_unless_its_end_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let [old, file] = ["old", "file"].map(|name| dir.path().join(name));
    let member = Member::start(1, &old, &ANY);
    member.until("SET a 1\n", "+OK\r\n");
    succeed(&["backup", &member.client, text(&file)]);
    member.stop();
    let replay = |name, more: &[&str]| {
        let new = dir.path().join(name);
        let replay = ["restore", text(&file), "--replay", text(&old)];
        run(&[&replay[..], &["--id", "1", "--data", text(&new)], more].concat())
    };
    assert!(replay("whole", &[]).status.success());
    fs::remove_file(old.join("watermark")).unwrap();
    let refused = replay("damaged", &[]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(65), "{said}");
    let end = said.split_whitespace().last().unwrap();
    assert!(replay("damaged", &["--until", end]).status.success());
}

pub(crate) fn write_golden(file: &Path, digits: &str) {
    let digits = digits.trim();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    let bytes: Vec<_> = (0..digits.len()).step_by(2).map(byte).collect();
    fs::write(file, bytes).unwrap();
}

#[test]
fn a_backup_that_names_data_set_1_is_restored_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("file"));
    write_golden(&file, include_str!("../golden/v4/backup.txt"));
    let restore = ["restore", text(&file), "--id", "1", "--data", text(&data)];
    assert_eq!(run(&restore).status.code(), Some(78));
    succeed(&[&restore[..], &["--from-database", "1"]].concat());
    Member::start(1, &data, &ANY).until("GET a\n", "$1\r\n1\r\n");
}

#[test]
fn a_backup_of_version_0_1_1_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("file"));
    write_golden(&file, include_str!("../golden/v2/backup.txt"));
    let said = succeed(&["restore", text(&file), "--id", "1", "--data", text(&data)]);
    assert_eq!(field(&said, "protocol"), "raft");
    Member::start(1, &data, &ANY).until("GET a\n", "$1\r\n1\r\n");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn one_of_three_members_that_is_left_founds_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let members = start_three(dir.path(), &[]);
    members[0].until("SET a 1\n", "+OK\r\n");
    // It has reached every member.
    members[2].until("GET a\n", "$1\r\n1\r\n");
    drop(members);
    for lost in ["1", "2"] {
        fs::remove_dir_all(dir.path().join(lost)).unwrap();
    }
    let (left, file) = (dir.path().join("3"), dir.path().join("file"));
    let said = succeed(&["recover", text(&left)]);
    assert!(said.contains("Without member 1, 2"), "{said}");
    assert!(said.contains("may be missing"), "{said}");
    assert!(said.contains(" keys=1 data="), "{said}");
    let last = field(&said, "last");
    let garbage = Some([7; 2000]);
    for (names, content) in [
        (&["founders"][..], garbage),
        (&["founders"], None),
        (&["founders", "history"], None),
        (&["watermark"], garbage),
        (&["watermark"], None),
    ] {
        let paths = names.iter().map(|name| left.join(name));
        let whole: Vec<_> = paths.map(|it| (fs::read(&it).unwrap(), it)).collect();
        for (_, path) in &whole {
            fs::remove_file(path).unwrap();
            content.inspect(|content| fs::write(path, content).unwrap());
        }
        let said = succeed(&["recover", text(&left)]);
        assert_eq!(field(&said, "last"), last, "{names:?}");
        // Without its watermark, the end of the journal may be missing.
        let own = if names == ["watermark"] { ", 3," } else { "," };
        let warning = format!("Without member 1, 2{own} writes");
        assert!(said.contains(&warning), "{names:?}: {said}");
        for (content, path) in whole {
            fs::write(path, content).unwrap();
        }
    }
    let accept = |position| {
        run(&[
            "recover",
            text(&left),
            "--accept",
            position,
            "--to",
            text(&file),
        ])
    };
    assert_eq!(accept("1").status.code(), Some(78), "not what it has");
    assert!(accept(last).status.success());

    let new = dir.path().join("new");
    for id in ["1", "2", "3"] {
        let data = new.join(id);
        fs::create_dir_all(&new).unwrap();
        succeed(&["restore", text(&file), "--id", id, "--data", text(&data)]);
    }
    let members = start_three(&new, &[]);
    members[1].until("GET a\n", "$1\r\n1\r\n");
    members[2].until("SET a 2\n", "+OK\r\n");
    members[0].until("GET a\n", "$1\r\n2\r\n");
}

#[test]
fn recover_prints_the_log_time_of_a_log_that_ends_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(1, dir.path(), &ANY);
    member.until("SET a 1\n", "+OK\r\n");
    member.ask("QUORATE SNAPSHOT\n");
    member.stop();
    // The first entry of the next term has no time.
    let member = Member::start(1, dir.path(), &ANY);
    member.until("GET a\n", "$1\r\n1\r\n");
    member.stop();
    assert_ne!(field(&succeed(&["recover", text(dir.path())]), "time"), "0");
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_restored_cluster_tells_its_number_to_a_member_that_lost_its_disk() {
    let cluster = Cluster::new();
    let [old, file] = ["old", "file"].map(|name| cluster.dir.path().join(name));
    let member = Member::start(1, &old, &ANY);
    member.until("SET a 1\n", "+OK\r\n");
    succeed(&["backup", &member.client, text(&file)]);
    let data = |id| cluster.data(id);
    let restore = |id: u64| {
        succeed(&[
            "restore",
            text(&file),
            "--id",
            &id.to_string(),
            "--data",
            text(&data(id)),
        ])
    };
    let start = |id| cluster.start_founder(id, &["--repair"]);
    // A restored majority founds, also with --repair. The third member has nothing.
    let number = field(&[1, 2].map(restore)[0], "cluster").to_owned();
    let members = [1, 2, 3].map(start);
    members[2].until("GET a\n", "$1\r\n1\r\n");
    assert!(members[2].ask("QUORATE STATUS\n").contains(&number));
    drop(members);

    fs::remove_dir_all(data(2)).unwrap();
    start(2).stop();
    let said = succeed(&["recover", text(&data(1)), text(&data(2))]);
    assert!(
        said.contains("Without member 2, 3"),
        "an empty one counts: {said}"
    );
    fs::remove_file(data(1).join("0000000000000001.segment")).unwrap();
    let said = succeed(&["recover", text(&data(1)), text(&data(3))]);
    assert!(said.contains("Without member 1, 2"), "{said}");
    let mixed = run(&["recover", text(&data(3)), text(&old)]);
    assert!(String::from_utf8_lossy(&mixed.stderr).contains("different histories"));
}
