//! Passwords and rights of clients.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use crate::process::{Member, NEW, command, refused, run, until};

/// Returns the hash that the binary prints for a password.
fn hash(password: &str) -> String {
    let mut command = Command::new(NEW);
    command
        .arg("password")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    writeln!(stdin, "{password}").unwrap();
    drop(stdin);
    String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn users_have_the_rights_that_the_file_gives() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("users"));
    let hash = hash("secret");
    std::fs::write(&file, format!("default admin {hash}ana read {hash}")).unwrap();
    let more = [
        "--peer-addr",
        "127.0.0.1:0",
        "--users",
        file.to_str().unwrap(),
    ];
    let member = Member::start(1, &data, &more);
    let answers =
        |user: &str, requests: &str| member.ask(&format!("AUTH {user} secret\n{requests}"));
    assert!(member.ask("GET a\n").starts_with("-NOAUTH"));
    assert!(member.ask("AUTH ana other\n").starts_with("-WRONGPASS"));
    member.until("AUTH secret\nSET a 1\n", "+OK\r\n+OK\r\n");
    assert_eq!(answers("ana", "GET a\n"), "+OK\r\n$1\r\n1\r\n");
    assert!(answers("ana", "SET a 2\n").starts_with("+OK\r\n-NOPERM"));
    assert!(answers("ana", "QUORATE SNAPSHOT\n").starts_with("+OK\r\n-NOPERM"));
    let discarded = answers("ana", "MULTI\nSET a 2\nEXEC\n");
    assert!(discarded.contains("EXECABORT"), "{discarded}");
    assert!(
        member
            .ask("HELLO 2 AUTH ana secret\nGET a\n")
            .ends_with("$1\r\n1\r\n")
    );
    assert!(member.ask("HELLO 2\n").starts_with("-NOAUTH"));
    let backup = dir.path().join("backup");
    for name in ["backup", "restore"] {
        let run_as = |user| {
            let mut command = command(NEW, &[name, "--all", "--user", user, &member.client]);
            refused(command.arg(&backup).env("REDISCLI_AUTH", "secret"))
        };
        let (code, said) = run_as("ana");
        assert!(code == 69 && said.contains("NOPERM"), "{said}");
        let (code, said) = run_as("default");
        assert!(code == 0 || said.contains("has keys"), "{said}");
    }

    // A removed user loses its right, also on a connection that is open.
    let mut open = BufReader::new(TcpStream::connect(&member.client).unwrap());
    let mut ask = |request: &str| {
        writeln!(open.get_mut(), "{request}").unwrap();
        (&mut open).lines().next().unwrap().unwrap()
    };
    assert_eq!(ask("AUTH ana secret"), "+OK");
    std::fs::write(&file, format!("bob read {hash}")).unwrap();
    member.signal("-HUP");
    member.until("AUTH bob secret\n", "+OK\r\n");
    assert!(ask("EXISTS a").starts_with("-NOAUTH"));

    // A file without users leaves the former ones.
    drop(member);
    let log = dir.path().join("log");
    let member = Member::start_with(1, &data, &more, std::fs::File::create(&log).unwrap().into());
    std::fs::write(&file, "# nobody\n").unwrap();
    member.signal("-HUP");
    until(|| std::fs::read_to_string(&log).unwrap().contains("SIGHUP"));
    assert_eq!(member.ask("AUTH bob secret\n"), "+OK\r\n");

    drop(member);
    let (code, said) = refused(&mut crate::process::member(NEW, 1, &data, &more));
    assert!(code == 78 && said.contains("names no user"), "{said}");

    let refused = run(&["--id", "1", "--durability", "memory", "--users", "/nowhere"]);
    assert_eq!(refused.status.code(), Some(78));
}
