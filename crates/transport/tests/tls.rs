//! Members that show each other certificates.

use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use crate::common::*;
use quorate_core::NodeId;
use quorate_fixtures::authority::Authority;
use quorate_transport::{
    ClientTls, HandshakeError, LinkError, Network, PeerTls, Port, ServerTls, TlsFiles, Transport,
    TransportConfig, client_config,
};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, date_time_ymd};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

fn open(authority: &Authority, files: &TlsFiles) -> Result<PeerTls, String> {
    PeerTls::open(files.clone(), authority.path()).map_err(|error| error.to_string())
}

/// Returns the settings of a member with a certificate of its own.
fn member(authority: &Authority, id: u64) -> TransportConfig {
    let files = authority.sign(&id.to_string(), any);
    with(id, Network::Tls(open(authority, &files).unwrap()))
}

pub(crate) fn with(id: u64, network: Network) -> TransportConfig {
    TransportConfig {
        network,
        ..config(id)
    }
}

fn any(_: &mut CertificateParams) {}

/// Waits until the last attempt in one direction has failed because of TLS, with a reason that contains `why`.
pub(crate) async fn refused(transport: &Transport, why: &str) {
    let said = || {
        let links = transport.links();
        links.iter().any(|link| match &link.outgoing.last_error {
            Some(LinkError::Handshake(HandshakeError::Tls(said))) => said.contains(why),
            _ => false,
        })
    };
    until(why, said).await;
}

#[tokio::test]
async fn members_of_one_authority_talk() {
    let authority = Authority::new();
    let [(a, mut from_b), (b, mut from_a)] =
        pair_of(member(&authority, 1), member(&authority, 2)).await;
    for number in 0..100 {
        a.send(NodeId(2), bulk(number, number as usize * 3000))
            .unwrap();
        b.send(NodeId(1), control(number)).unwrap();
    }
    for expected in 0..100 {
        let received = next(&mut from_a).await;
        assert_eq!(
            (number(&received), received.payload.len()),
            (expected, 8 + expected as usize * 3000)
        );
        assert_eq!(number(&next(&mut from_b).await), expected);
    }
    assert_eq!(a.shutdown(LONG).await, 0);
}

#[tokio::test]
async fn a_member_of_another_authority_is_refused_until_its_files_are_replaced() {
    let (ours, other) = (Authority::new(), Authority::new());
    let files = other.sign("2", any);
    let stranger = with(2, Network::Tls(open(&other, &files).unwrap()));
    let (a, _incoming) = Transport::bind(member(&ours, 1)).await.unwrap();
    let (b, _incoming) = Transport::bind(stranger).await.unwrap();
    a.set_peer(NodeId(2), b.address());
    refused(&a, "none of the authorities").await;
    for side in [&a, &b] {
        let is_listed = || side.refusals().concat().contains("certificate");
        until("both sides list the refusal", is_listed).await;
    }
    b.set_peer(NodeId(1), a.address());
    refused(&b, "none of the authorities").await;

    let replace = |from: &Path, to: &Path| {
        // At once, as a half-written file would be reported.
        let new = to.with_extension("new");
        fs::copy(from, &new).unwrap();
        fs::rename(new, to).unwrap();
    };
    let new = ours.sign("2", any);
    replace(&new.key, &files.key);
    replace(&new.cert, &files.cert);
    replace(&ours.path(), &other.path());
    connected(&a, 2).await;
    connected(&b, 1).await;
}

#[tokio::test]
async fn plain_and_encrypted_members_hear_why_they_do_not_meet() {
    let (a, _incoming) = Transport::bind(member(&Authority::new(), 1)).await.unwrap();
    let (b, _incoming) = Transport::bind(config(2)).await.unwrap();
    a.set_peer(NodeId(2), b.address());
    b.set_peer(NodeId(1), a.address());
    refused(&a, "does not use TLS").await;
    refused(&b, "this member does not").await;
}

#[tokio::test]
async fn a_certificate_for_another_host_or_for_clients_is_refused() {
    let authority = Authority::new();
    let elsewhere = authority.sign("2", |params| {
        params.subject_alt_names = CertificateParams::new(["b.example".to_owned()])
            .unwrap()
            .subject_alt_names;
    });
    let elsewhere = with(2, Network::Tls(open(&authority, &elsewhere).unwrap()));
    let (a, _incoming) = Transport::bind(member(&authority, 1)).await.unwrap();
    let (b, _incoming) = Transport::bind(elsewhere).await.unwrap();
    a.set_peer(NodeId(2), b.address());
    refused(&a, "b.example").await;
    let client = |params: &mut CertificateParams| {
        params.extended_key_usages = [ExtendedKeyUsagePurpose::ClientAuth].to_vec();
    };
    let error = open(&authority, &authority.sign("client", client)).unwrap_err();
    assert!(error.contains("server authentication"), "{error}");
}

#[tokio::test]
async fn the_certificate_of_a_client_opens_no_channel_on_the_port_for_hosts() {
    let authority = Authority::new();
    let port = Port::open(member(&authority, 1), None).await.unwrap();
    let mut calls = port.calls();
    let client = authority.sign("client", |params| {
        params.extended_key_usages = [ExtendedKeyUsagePurpose::ClientAuth].to_vec();
    });
    for (files, opens) in [(authority.sign("2", any), true), (client, false)] {
        let mut stream = TcpStream::connect(port.address()).await.unwrap();
        stream.write_all(b"LOGCALL\x01").await.unwrap();
        let tls = TlsConnector::from(client_config(&authority.path(), Some(&files)).unwrap());
        let dialled = tls.connect("127.0.0.1".try_into().unwrap(), stream);
        let call = calls.recv().await.unwrap();
        let (_stream, opened) = tokio::join!(dialled, call.open(1024));
        assert_eq!(opened.is_ok(), opens);
    }
}

#[test]
fn unusable_files_are_refused_with_the_reason() {
    let authority = Authority::new();
    let expired = authority.sign("old", |params| params.not_after = date_time_ymd(2020, 1, 1));
    let (one, two) = (authority.sign("1", any), authority.sign("2", any));
    let mixed = TlsFiles {
        key: two.key,
        ..one.clone()
    };
    let missing = TlsFiles {
        cert: "/nowhere".into(),
        ..one.clone()
    };
    let swapped = TlsFiles {
        cert: one.key.clone(),
        key: one.cert.clone(),
    };
    for (files, why) in [
        (&expired, "expired"),
        (&mixed, "does not belong"),
        (&missing, "/nowhere: No such file"),
        (&swapped, "holds no certificate"),
    ] {
        let member = open(&authority, files).unwrap_err();
        let server = ServerTls::open(files.clone(), None)
            .unwrap_err()
            .to_string();
        assert!(
            member.contains(why) && server.contains(why),
            "{member}, {server}"
        );
    }
    let other = open(&Authority::new(), &one).unwrap_err();
    assert!(other.contains("none of the authorities"), "{other}");
    ServerTls::open(one, None).unwrap();
}

#[tokio::test]
async fn a_peer_that_closes_at_once_is_no_problem_of_tls() {
    // A host does that while it reads its journal.
    let starting = Port::open(config(2), None).await.unwrap();
    let (a, _incoming) = Transport::bind(member(&Authority::new(), 1)).await.unwrap();
    a.set_peer(NodeId(2), starting.address());
    let error = || a.links()[0].outgoing.last_error.clone();
    until("a plain failure", || {
        matches!(error(), Some(LinkError::Handshake(HandshakeError::Io(_))))
    })
    .await;
}

#[tokio::test]
async fn a_refused_certificate_is_taken_once_it_is_valid_and_the_expiry_follows() {
    let authority = Authority::new();
    let sign = |begins, ends| {
        authority.sign("own", |params| {
            params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(begins);
            params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(ends);
        })
    };
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let server = ServerTls::open(sign(0, now + 1000), None).unwrap();
    sign(now + 1000, now + 2000);
    assert_eq!(server.expiry().own, Some(now + 1000));
    sign(now + 2, now + 3000);
    until("it is taken", || server.expiry().own == Some(now + 3000)).await;
}

#[tokio::test]
async fn a_client_takes_a_new_certificate_only_if_it_is_valid() {
    let authority = Authority::new();
    let expired = |params: &mut CertificateParams| params.not_after = date_time_ymd(2020, 1, 1);
    let server = ServerTls::open(authority.sign("server", any), Some(authority.path())).unwrap();
    let client = ClientTls::open(&authority.path(), Some(&authority.sign("own", expired))).unwrap();
    let is_accepted = async || {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::join!(server.accept(far), client.connect("127.0.0.1:1", near))
            .0
            .is_ok()
    };
    assert!(!is_accepted().await);
    authority.sign("own", any);
    assert!(is_accepted().await);
    authority.sign("own", expired);
    assert!(is_accepted().await);
}
