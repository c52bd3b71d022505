//! Log output that nobody reads.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use quorate_fixtures::ports::reserved_address;

use crate::metrics::get;
use crate::process::{ANY, LONG, Member, NEW, member, until};

/// Starts a member whose two outputs are one full socket, as with a journald that has stalled.
/// Returns the other end of that socket, too.
fn start_unread(dir: &Path, more: &[&str]) -> (Member, UnixStream) {
    let (mut output, collector) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while output.write(b"\n").is_ok() {}
    output.set_nonblocking(false).unwrap();
    collector.set_read_timeout(Some(LONG)).unwrap();
    let client = reserved_address();
    let addresses = ["--client-addr", &client, "--peer-addr", ANY];
    let child = member(NEW, 1, dir, &[&addresses, more].concat())
        .stdout(OwnedFd::from(output.try_clone().unwrap()))
        .stderr(OwnedFd::from(output))
        .spawn()
        .unwrap();
    let ready = String::new();
    (
        Member {
            child,
            ready,
            client,
        },
        collector,
    )
}

/// Starts such a member, and makes it log until it drops lines.
fn overflow(dir: &Path) -> (Member, UnixStream) {
    let metrics = reserved_address();
    let (member, collector) = start_unread(dir, &["--metrics-addr", &metrics]);
    until(|| TcpStream::connect(&member.client).is_ok());
    member.until("SET a 1\n", "+OK\r\n");
    until(|| {
        // Each order is logged.
        member.ask(&"QUORATE TRANSFER 9\n".repeat(500));
        let text = get(&metrics, "/metrics").1;
        let name = "quorate_output_lines_dropped_total ";
        text.lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap()
            != "0"
    });
    (member, collector)
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_full_output_stops_neither_the_start_nor_clients_nor_the_exit() {
    let dir = tempfile::tempdir().unwrap();
    let (mut member, _collector) = overflow(dir.path());
    member.until("GET a\n", "$1\r\n1\r\n");
    let (mut second, _collector) = start_unread(dir.path(), &[]);
    until(|| second.exit_code() == Some(78));
    member.signal("-TERM");
    until(|| member.exit_code() == Some(0));
}

#[test]
fn the_log_names_its_gap_and_keeps_its_last_line() {
    let dir = tempfile::tempdir().unwrap();
    let (member, collector) = overflow(dir.path());
    let mut lines = BufReader::new(collector).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("log lines were dropped")));
    member.signal("-TERM");
    assert!(lines.last().unwrap().ends_with("stopped"));
}
