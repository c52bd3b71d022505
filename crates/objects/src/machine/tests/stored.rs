//! Logs, snapshots, archives and backups have these bytes.

use std::fmt::Write;

use expect_test::expect_file;

use super::*;
use crate::format::{Mark, Receipt, Slot};
use crate::names::Id;

fn hex(title: &str, values: &[Bytes]) -> String {
    let mut text = format!("# {title}\n");
    for value in values {
        value.iter().for_each(|byte| _ = write!(text, "{byte:02x}"));
        text.push('\n');
    }
    text
}

/// Returns a log with rows of each kind.
fn full_log() -> Log {
    let mut log = Log::new();
    log.call_once("ada", Some("k"), &write("one"));
    log.call("ada", &send("bob", Command::Panic));
    log.call("ada", &Command::After(5, write("timer").into()));
    log.call("ada", &Command::Mail);
    log.apply_bytes(&log.queue()[0]);
    log.wait(5);
    log
}

#[test]
fn entries_and_snapshots_keep_their_bytes() {
    let log = full_log();
    let id = Id { index: 3, part: 4 };
    let mark = Mark { id, number: 5 };
    let receipt = Receipt {
        upto: id,
        position: Position(6),
        time: Timestamp(7),
    };
    let call = Call {
        key: "ada",
        version: 1,
        command: Some(&encode(&write("one"))),
        once: Some((
            "k",
            Fingerprint::of(1, &write("one"), &encode(&write("one"))),
        )),
    };
    let others = [
        Entry::Call(call),
        Entry::Remove(vec![(LOG, receipt)]),
        Entry::Missed(LOG, mark),
        Entry::Forgot(LOG, mark),
        Entry::AcknowledgeLosses,
        Entry::EndEffect {
            name: "mail",
            slot: Slot::default(),
            is_done: true,
        },
        Entry::Repeat("bob", id),
        Entry::Discard("bob", id),
        Entry::Expire,
        Entry::Convert,
        Entry::Renewed(2),
        Entry::Vacuum,
        Entry::Upload {
            upload: 1,
            part: 2,
            bytes: b"x",
        },
        Entry::Replace {
            key: "ada",
            upload: 1,
        },
    ];
    let mut entries = [log.queue(), log.work().timers].concat();
    entries.extend(others.iter().map(Entry::encode));
    let digest = format!("# digest\n{:016x}\n", log.digest());
    let text = hex("entries", &entries) + &hex("snapshot", &log.chunks()) + &digest;
    expect_file!["golden-1.txt"].assert_eq(&text);
}

#[test]
fn a_copy_goes_on_alike_from_a_snapshot_and_from_its_files() -> io::Result<()> {
    let mut original = full_log();
    let mut loaded = original.copy::<Diary>()?;
    let Log {
        machine,
        at,
        folder,
    } = original.copy::<Diary>()?;
    machine.close()?;
    let reopen = |place: Place<'_>| {
        let folder = folder.path();
        Place { folder, ..place }.open()
    };
    let mut reopened = Log::made::<Diary>(1 << 20, reopen)?;
    reopened.at = at;
    for log in [&mut original, &mut loaded, &mut reopened] {
        assert_eq!(log.call_once("ada", Some("k"), &write("one")), value(1));
        log.apply_bytes(&log.work().timers[0]);
        log.call("ada", &send("bob", write("two")));
        assert_eq!(log.lines("ada"), "one timer");
    }
    assert_eq!([loaded.digest(), reopened.digest()], [original.digest(); 2]);
    assert_eq!(loaded.chunks(), original.chunks());
    loaded.call("ada", &write("differs"));
    original.call("ada", &write("other"));
    assert_ne!(loaded.digest(), original.digest());
    Ok(())
}
