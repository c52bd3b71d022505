//! Members and clients that have a secret, or its key for clients.

use std::io;
use std::path::PathBuf;

use quorate_core::NodeId;
use quorate_fixtures::files::write_private;
use quorate_transport::{
    BindError, Caller, ChannelDialler, ChannelReader, ChannelWriter, ClientListener, ClientTls,
    Frame, Lane, Network, Port, Secret, ServerTls, Transport, TransportConfig,
};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::common::*;
use crate::tls::{refused, with};

/// Directory for the files of one test.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, lines: &[&str]) -> PathBuf {
        let path = self.0.path().join(name);
        write_private(&path, &(lines.join("\n") + "\n"));
        path
    }

    fn secret(&self, name: &str, lines: &[&str]) -> Secret {
        Secret::open(self.write(name, lines)).unwrap()
    }

    fn new_secret(&self, name: &str) -> Secret {
        self.secret(name, &[&Secret::generate()])
    }

    fn client(&self, name: &str, secret: &Secret) -> Caller {
        let file = self.write(name, &[&secret.client_key()]);
        Caller::TlsClient(ClientTls::open_key(file).unwrap())
    }
}

/// Checks that two members exchange frames, and open channels to each other.
async fn assert_talk(one: Network, two: Network) {
    for (caller, listener) in [(&one, &two), (&two, &one)] {
        let caller = Caller::Host(caller.clone());
        assert!(host_admits(listener.clone(), caller).await);
    }
    let [(a, mut from_b), (b, mut from_a)] = pair_of(with(1, one), with(2, two)).await;
    a.send(NodeId(2), bulk(1, 100_000)).unwrap();
    b.send(NodeId(1), control(2)).unwrap();
    assert_eq!(number(&next(&mut from_a).await), 1);
    assert_eq!(number(&next(&mut from_b).await), 2);
}

/// Returns `true` if a payload of `caller` arrives on a channel that `accept` opens.
async fn arrives(
    address: &str,
    caller: Caller,
    mut accept: impl AsyncFnMut() -> io::Result<(ChannelReader, ChannelWriter)>,
) -> bool {
    let send = async {
        let mut dialler = ChannelDialler::new(caller);
        let (mut reader, writer) = dialler.dial(address, LONG, 64).await?;
        let (frames, queue) = mpsc::channel(1);
        let frame = Frame::new(Lane::Bulk, "hello");
        frames.send(frame).await.unwrap();
        tokio::select! {
            ended = writer.send_all(queue) => ended,
            ended = reader.recv() => ended.map(drop),
        }
    };
    let receive = async {
        // A caller may connect a second time, without TLS.
        loop {
            if let Ok((mut reader, _writer)) = accept().await
                && let Ok(payload) = reader.recv().await
            {
                return payload;
            }
        }
    };
    tokio::select! {
        biased;
        payload = receive => payload == "hello",
        _ = send => false,
    }
}

async fn host_admits(network: Network, caller: Caller) -> bool {
    let port = Port::open(with(1, network), None).await.unwrap();
    let mut calls = port.calls();
    let accept = async || calls.recv().await.unwrap().open(64).await;
    arrives(port.address(), caller, accept).await
}

async fn client_port_admits(secret: &Secret, caller: Caller) -> bool {
    let (port, mut listener) = ClientListener::bind(LOOPBACK).await.unwrap();
    let tls = ServerTls::from(secret);
    let accept = async || listener.accept().await?.open_with(&tls, 64).await;
    arrives(&format!("127.0.0.1:{port}"), caller, accept).await
}

#[tokio::test]
async fn a_port_off_loopback_needs_a_secret_or_to_be_insecure() {
    let files = Files::new();
    let everywhere = |network| TransportConfig {
        listen: "0.0.0.0:0".to_owned(),
        ..with(1, network)
    };
    let port = Port::open(everywhere(Network::Sockets), None).await;
    assert!(matches!(port, Err(BindError::Exposed { .. })));
    let transport = Transport::bind(everywhere(Network::Sockets)).await;
    assert!(matches!(transport, Err(BindError::Exposed { .. })));
    for network in [Network::Insecure, Network::from(&files.new_secret("a"))] {
        Port::open(everywhere(network), None).await.unwrap();
    }
}

#[tokio::test]
async fn each_port_admits_only_the_key_that_is_meant_for_it() {
    let files = Files::new();
    let [ours, other] = ["ours", "other"].map(|name| files.new_secret(name));
    assert_talk(Network::from(&ours), Network::from(&ours)).await;
    for network in [Network::Sockets, Network::from(&other)] {
        assert!(!host_admits(Network::from(&ours), Caller::Host(network)).await);
    }

    let whole = ClientTls::open_key(files.0.path().join("ours")).unwrap();
    for (caller, is_admitted) in [
        (files.client("key", &ours), true),
        (Caller::TlsClient(whole), true),
        (Caller::TlsClient(ClientTls::from(&ours)), true),
        (files.client("other-key", &other), false),
        (Caller::Client, false),
    ] {
        assert_eq!(client_port_admits(&ours, caller).await, is_admitted);
    }

    let (host, _incoming) = Transport::bind(with(1, Network::from(&ours)))
        .await
        .unwrap();
    let mut dialler = ChannelDialler::new(files.client("key", &ours));
    let (mut reader, _writer) = dialler.dial(host.address(), LONG, 64).await.unwrap();
    let error = reader.recv().await.unwrap_err();
    assert!(error.to_string().contains("AccessDenied"), "{error}");
}

#[tokio::test]
async fn both_sides_name_another_secret_although_theirs_are_optional() {
    let files = Files::new();
    let member = async |id: u64| {
        let secret = files.new_secret(&id.to_string()).optional();
        Transport::bind(with(id, Network::from(&secret)))
            .await
            .unwrap()
    };
    let (a, _incoming) = member(1).await;
    let (b, _incoming) = member(2).await;
    a.set_peer(NodeId(2), b.address());
    refused(&a, "another secret").await;
    let is_listed = || b.refusals().concat().contains("another secret");
    until("the other side lists the refusal", is_listed).await;
}

#[tokio::test]
async fn an_optional_secret_meets_those_with_it_and_those_without() {
    let files = Files::new();
    let secret = files.new_secret("secret");
    let optional = secret.clone().optional();
    for other in [Network::Sockets, (&optional).into(), (&secret).into()] {
        assert_talk(Network::from(&optional), other).await;
    }
    for caller in [Caller::Client, files.client("key", &secret)] {
        assert!(client_port_admits(&optional, caller).await);
    }
}

#[tokio::test]
async fn only_an_optional_secret_dials_without_tls_after_a_peer_has_closed() {
    let files = Files::new();
    let secret = files.new_secret("secret");
    for (secret, second) in [(secret.clone().optional(), b'Q'), (secret, 22)] {
        // A program without the feature `tls` closes such a connection.
        let peer = TcpListener::bind(LOOPBACK).await.unwrap();
        let (member, _incoming) = Transport::bind(with(1, (&secret).into())).await.unwrap();
        member.set_peer(NodeId(2), peer.local_addr().unwrap().to_string());
        let mut firsts = Vec::new();
        // Two lanes dial, so one of them has dialled twice by then.
        for _ in 0..3 {
            firsts.push(peer.accept().await.unwrap().0.read_u8().await.unwrap());
        }
        assert_eq!(firsts[0], 22);
        assert_eq!(firsts.into_iter().max(), Some(second));
    }
}

#[tokio::test]
async fn hosts_and_clients_meet_at_each_step_of_a_replacement() {
    let files = Files::new();
    let [old, new] = [Secret::generate(), Secret::generate()];
    let [first, second] = ["1", "2"].map(|name| files.secret(name, &[&old]));
    let old_client = files.client("old-key", &first);
    let new_client = files.client("new-key", &files.secret("new", &[&new]));
    let steps: [&[&str]; 3] = [&[&old, &new], &[&new, &old], &[&new]];
    for lines in steps {
        for name in ["1", "2"] {
            files.write(name, lines);
            assert_talk(Network::from(&first), Network::from(&second)).await;
        }
        assert!(client_port_admits(&first, new_client.clone()).await);
        let is_admitted = client_port_admits(&first, old_client.clone()).await;
        assert_eq!(is_admitted, lines.len() == 2);
    }
    let outdated = Caller::Host(Network::from(&files.secret("old", &[&old])));
    assert!(!host_admits(Network::from(&first), outdated).await);

    // A client follows its file, too, and a file that is half written changes nothing.
    files.client("old-key", &first);
    files.write("1", &[&new[..40]]);
    assert!(client_port_admits(&first, old_client).await);
}

#[test]
fn unusable_files_are_refused_without_quoting_them() {
    let files = Files::new();
    let line = Secret::generate();
    let key = files.secret("sound", &[&line]).client_key();
    let digits = &line[20..60];
    let cases: [(&[&str], _); 6] = [
        (&[], "one or two lines"),
        (&[&line[..line.len() - 1]], "whole secret"),
        (&[&line[..line.len() - 2]], "whole secret"),
        (&[&line, "a password"], "whole secret"),
        (&[&line, &line, &line], "more than two"),
        (&[&key], "key for clients"),
    ];
    for (lines, why) in cases {
        let error = Secret::open(files.write("bad", lines)).unwrap_err();
        let error = error.to_string();
        assert!(error.contains(why) && !error.contains(digits), "{error}");
    }
    let error = Secret::open(&line).unwrap_err().to_string();
    assert!(
        error.contains("name the file") && !error.contains(digits),
        "{error}"
    );
    assert!(ClientTls::open_key(files.write("bad", &[&key[..80]])).is_err());
    let secret = files.secret("windows", &[&format!("\u{feff}{line}\r")]);
    assert_eq!(secret.client_key(), key);
    assert!(!format!("{secret:?}").contains(digits));
}

#[cfg(unix)]
#[test]
fn a_file_that_others_can_read_is_refused() {
    use std::os::unix::fs::PermissionsExt;

    let files = Files::new();
    let file = files.write("secret", &[&Secret::generate()]);
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
    let for_host = Secret::open(&file).unwrap_err();
    assert!(for_host.why.contains("chmod 600"), "{for_host}");
    assert_eq!(ClientTls::open_key(&file).unwrap_err(), for_host);
}

/// The values are from Python's HMAC, and from OpenSSL.
#[test]
fn all_releases_derive_the_same_from_a_secret() {
    let files = Files::new();
    let secret = files.secret("secret", &[&format!("quorate-secret-{}", "11".repeat(32))]);
    let client = "52bcbe48596ca2cb6d54a8fa8d1a60e22f3d8899e782b6f252d4e2174609e086";
    let host =
        "302a300506032b6570032100a5f4d8885941f86e15aac325d601d3ec5fe1a5f06527881753e807a4c2ede9cc";
    assert_eq!(
        secret.client_key(),
        format!("quorate-client-{client}{host}")
    );
    let password = "1caa2a651a470102ac0c4df1a8bc36ec9b90968c76bfd37ec37b0f29a0effe59";
    assert_eq!(secret.passwords(), [password]);
    let token = "4c68140537e10d763ff5bd9bb40d22fa16a171519bfcc3467b0511658ce96f86";
    assert_eq!(secret.http_tokens(), [token]);
}
