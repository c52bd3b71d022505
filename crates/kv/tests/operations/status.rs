//! `quorate-kv status`, and the health of members.

use std::fs::{self, File};

use crate::process::{Member, peers, run, set, start_three, until};

/// Returns the exit code of the command, and the lines of its table with single spaces.
pub(crate) fn status(addresses: &[&str]) -> (i32, Vec<String>) {
    let output = run(&[&["status"], addresses].concat());
    let table = String::from_utf8(output.stdout).unwrap();
    let lines = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    (output.status.code().unwrap(), lines.collect())
}

#[test]
fn one_address_gives_the_table_of_all_members_also_without_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = start_three(dir.path(), &[]);
    let addresses: Vec<_> = members.iter().map(|member| member.client.clone()).collect();
    let row = |id: usize, role: &str| {
        format!(
            "{id} {} {role} {}",
            addresses[id - 1],
            env!("CARGO_PKG_VERSION")
        )
    };
    let expected = [
        "ID ADDRESS ROLE VERSION LAG HEALTH NEXT STEP".to_owned(),
        row(1, "follower") + " 0 ok",
        row(2, "leader") + " 0 ok",
        row(3, "follower") + " 0 ok",
    ];
    until(|| {
        if members[1].status("role") != "leader" {
            members[1].ask("QUORATE TRANSFER 2\n");
        }
        status(&[&addresses[0]]) == (0, expected.to_vec())
    });

    members.truncate(1);
    until(|| {
        members[0].status("leader") == "none" && members[0].status("links") == "2=down,3=down"
    });
    let (code, table) = status(&[&addresses[1], &addresses[0]]);
    assert_eq!((code, table.len()), (1, 4), "{table:?}");
    assert!(
        table[1].contains("- no leader start a majority"),
        "{table:?}"
    );
    assert!(
        table[3].starts_with(&format!("3 {} - - - down start it", addresses[2])),
        "{table:?}"
    );
    assert_eq!(status(&[&addresses[1]]), (69, Vec::new()));
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_member_whose_snapshot_arrives_too_slowly_names_the_setting() {
    let (dir, (_, addresses)) = (tempfile::tempdir().unwrap(), peers());
    let slow = [
        ["--peer-addr", &addresses[0]],
        ["--budget-bytes", "67108864"],
        ["--max-request-bytes", "2000000"],
        ["--snapshot-bytes-per-second", "20000"],
    ];
    let first = Member::start(1, &dir.path().join("1"), slow.as_flattened());
    let write = |key| first.until(&set(key, 1_000_000), "+OK\r\n");
    ('a'..='l').for_each(write);
    until(|| {
        write('a');
        first.status("log_compacted") != "0"
    });
    let (voters, log) = (format!("1={}", addresses[0]), dir.path().join("log"));
    let joins = ["--peer-addr", &addresses[1], "--join", &voters];
    let second = Member::start_with(
        2,
        &dir.path().join("2"),
        &joins,
        File::create(&log).unwrap().into(),
    );
    let added = first.ask(&format!("QUORATE ADD 2 {}\n", addresses[1]));
    assert!(added.contains("configured"), "{added}");
    until(|| second.status("health") == "catching up");
    let progress = second.status("snapshot_fetch");
    assert!(
        progress.ends_with("from member 1 in attempt 1"),
        "{progress}"
    );
    until(|| {
        write('a');
        second.status("health") == "cannot catch up"
    });
    let setting = "--snapshot-bytes-per-second";
    until(|| status(&[&first.client]).1[2].contains(setting));
    until(|| fs::read_to_string(&log).unwrap().contains(setting));
}
