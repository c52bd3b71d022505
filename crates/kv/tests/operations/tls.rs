//! Encrypted connections between members, and with clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_fixtures::authority::Authority;
use quorate_transport::{TlsFiles, client_config};
use rcgen::date_time_ymd;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::cluster::Cluster;
use crate::metrics::get;
use crate::process::{field, peers, run, succeed, until};

/// Returns the answers to these inline requests as text, or what ended the connection.
fn ask(address: &str, config: &Arc<ClientConfig>, requests: &str) -> std::io::Result<String> {
    let host = "127.0.0.1".try_into().unwrap();
    let session = ClientConnection::new(Arc::clone(config), host).unwrap();
    let mut client = StreamOwned::new(session, TcpStream::connect(address)?);
    client.write_all(format!("{requests}QUIT\n").as_bytes())?;
    let mut answers = String::new();
    client.read_to_string(&mut answers)?;
    Ok(answers)
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Returns the flags for a set of certificates.
fn flags<'a>(names: [&'a str; 3], files: &'a TlsFiles, ca: &'a Path) -> [&'a str; 6] {
    let [cert, key, authorities] = names;
    [
        cert,
        text(&files.cert),
        key,
        text(&files.key),
        authorities,
        text(ca),
    ]
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_cluster_with_certificates_serves_clients_that_have_one() {
    let (authority, cluster) = (Authority::new(), Cluster::new());
    let (files, ca) = (authority.sign("all", |_| ()), authority.path());
    let clients = ["--tls-cert", "--tls-key", "--tls-ca"];
    let own = flags(clients, &files, &ca);
    let peer = flags(
        ["--peer-tls-cert", "--peer-tls-key", "--peer-tls-ca"],
        &files,
        &ca,
    );
    let members = [1, 2, 3].map(|id| cluster.start_founder(id, &[own, peer].concat()));
    let client = client_config(&ca, Some(&files)).unwrap();
    let begun = Instant::now();
    while ask(&members[0].client, &client, "SET a 1\n").unwrap() != "+OK\r\n+OK\r\n" {
        assert!(
            begun.elapsed() < Duration::from_secs(60),
            "no write succeeds"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    // More than the buffer of an encrypted connection holds.
    let value = "v".repeat(1 << 20);
    let length = value.len();
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nb\r\n${length}\r\n{value}\r\nGET b\nGET a\n");
    let said = ask(&members[1].client, &client, &set).unwrap();
    let expected = format!("+OK\r\n${length}\r\n{value}\r\n$1\r\n1\r\n+OK\r\n");
    assert!(said == expected, "{said:.200}");

    let nameless = client_config(&ca, None).unwrap();
    assert!(ask(&members[0].client, &nameless, "GET a\n").is_err());
    assert_eq!(members[0].ask("GET a\n"), "-ERR this port needs TLS\r\n");
    let backup = authority.dir.path().join("backup");
    let words = ["backup", &members[2].client, text(&backup)];
    let said = succeed(&[&words[..], &own].concat());
    assert!(field(&said, "bytes").parse::<usize>().unwrap() > length);
    let all = authority.dir.path().join("all");
    let words = ["--all", &members[2].client, text(&all)];
    succeed(&[&["backup"], &words[..], &own].concat());
    succeed(&[&["restore", "--resume"], &words[..], &own].concat());
    until(|| {
        run(&[&["status", &members[2].client][..], &own].concat())
            .status
            .success()
    });
}

#[test]
fn a_member_does_not_start_with_an_expired_certificate_or_without_its_key() {
    let authority = Authority::new();
    let old = authority.sign("old", |params| params.not_after = date_time_ymd(2020, 1, 1));
    for name in ["--tls", "--peer-tls"] {
        let names = ["cert", "key", "ca"].map(|end| format!("{name}-{end}"));
        let path = authority.path();
        let flags = flags([&names[0], &names[1], &names[2]], &old, &path);
        for (flags, why) in [(&flags[..], "expired"), (&flags[..2], "-tls-key is needed")] {
            let start = [
                "--id",
                "1",
                "--durability",
                "memory",
                "--client-addr",
                "127.0.0.1:0",
            ];
            let refused = run(&[&start[..], flags].concat());
            let said = String::from_utf8(refused.stderr).unwrap();
            assert_eq!(refused.status.code(), Some(78), "{said}");
            assert!(said.contains(why), "{said}");
        }
    }
}

#[test]
fn a_member_does_not_start_with_a_certificate_for_another_host() {
    let authority = Authority::new();
    let (files, ca) = (authority.sign("odd", |_| ()), authority.path());
    let peer = flags(
        ["--peer-tls-cert", "--peer-tls-key", "--peer-tls-ca"],
        &files,
        &ca,
    );
    // Without the check, the address for clients ends the start with another code.
    let words = [
        "--id",
        "1",
        "--durability",
        "memory",
        "--address",
        "127.0.0.2:1",
        "--peer-addr",
        "127.0.0.1:0",
    ];
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = [
        "--metrics-addr",
        "off",
        "--client-addr",
        &taken.local_addr().unwrap().to_string(),
    ];
    let refused = run(&[&words[..], &client, &peer].concat());
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(78), "{said}");
    assert!(
        said.contains(text(&files.cert)) && said.contains("not for 127.0.0.2"),
        "{said}"
    );
}

#[test]
fn files_with_byte_order_marks_and_a_certificate_that_is_an_authority_are_served() {
    let (authority, other) = (Authority::new(), Authority::new());
    let is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let (files, ca) = (
        authority.sign("own", |params| params.is_ca = is_ca),
        authority.path(),
    );
    let marked = |path: &Path| format!("\u{feff}{}", std::fs::read_to_string(path).unwrap());
    std::fs::write(&ca, marked(&other.path()) + &marked(&ca)).unwrap();
    for path in [&files.cert, &files.key] {
        std::fs::write(path, marked(path)).unwrap();
    }
    quorate_transport::ServerTls::open(files.clone(), Some(ca.clone())).unwrap();
    let refused = quorate_transport::PeerTls::open(files, ca.clone()).unwrap_err();
    assert!(refused.why.contains("CA:FALSE"), "{refused}");
    quorate_transport::PeerTls::open(authority.sign("member", |_| ()), ca).unwrap();
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn the_health_names_a_certificate_that_expires_soon_until_it_is_replaced() {
    let authority = Authority::new();
    let issue = |days: u64| {
        let end = UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(days * 24);
        authority.sign("member", |params| {
            params.not_after = date_time_ymd(1970, 1, 1) + end;
        })
    };
    // A cluster with a catalog has another source for its health.
    for founders in ["--peers", "--seeds"] {
        let (mut cluster, files, ca) = (Cluster::new(), issue(3), authority.path());
        let names = ["--peer-tls-cert", "--peer-tls-key", "--peer-tls-ca"];
        let alone = cluster.peers(&[1]);
        let page = peers().1.remove(0);
        let more = [founders, &alone, "--metrics-addr", &page];
        cluster.run(1, &[&flags(names, &files, &ca)[..], &more].concat());
        let is_named = || get(&page, "/health").1.contains("expires within 3 day");
        cluster.host(1).until("SET a 1\n", "+OK\r\n");
        until(is_named);
        issue(90);
        until(|| !is_named());
    }
}
