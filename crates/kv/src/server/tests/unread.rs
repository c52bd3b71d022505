//! Clients that send much before they read, or stop reading.

use std::time::Duration;

use tokio::time::timeout;

use super::{Client, Fake, Server, UNLIMITED, config, run, serve};

const MEGABYTE: usize = 1 << 20;

/// A value of one megabyte that names its number.
fn value(number: usize) -> String {
    format!("{number:08}").repeat(MEGABYTE / 8)
}

/// Sets the key to a value and asks for the former one.
fn exchange(number: usize) -> String {
    let value = value(number);
    format!("*4\r\n$3\r\nSET\r\n$1\r\nk\r\n${MEGABYTE}\r\n{value}\r\n$3\r\nGET\r\n")
}

fn former(number: usize) -> String {
    format!("${MEGABYTE}\r\n{}\r\n", value(number))
}

#[tokio::test]
async fn thirty_megabytes_each_way_are_sent_before_any_are_read() {
    let server = serve(&Fake::new(UNLIMITED), config()).await;
    let mut client = Client::connect(&server).await;
    let send = async {
        for number in 0..=30 {
            client.send(exchange(number)).await;
        }
    };
    timeout(Duration::from_secs(30), send)
        .await
        .expect("the server reads on while nobody reads its answers");
    client.expect("$-1\r\n").await;
    for number in 0..30 {
        client.expect(&former(number)).await;
    }
}

#[tokio::test]
async fn who_sends_more_than_fits_reads_what_was_done_and_why_no_more() {
    let member = Fake::new(UNLIMITED);
    let mut config = config();
    config.limits.large_requests_bytes_max = 16 * MEGABYTE;
    let mut server = Server::bind("127.0.0.1:0", config).await.unwrap();
    server.unread_max = Duration::from_millis(100);
    let server = run(&member, server);
    let mut client = Client::connect(&server).await;
    let send = async {
        for number in 0..=60 {
            client.send(exchange(number)).await;
        }
    };
    timeout(Duration::from_secs(30), send)
        .await
        .expect("what is not carried out is still taken");
    let applied = member.seen().len();
    assert!((10..60).contains(&applied), "{applied}");
    client.expect("$-1\r\n").await;
    for number in 0..applied - 1 {
        client.expect(&former(number)).await;
    }
    let reason =
        "-OVERLOADED answers are not read: this request and all behind it were not carried out";
    client.expect(reason).await;
    assert!(client.rest().await.ends_with("\\r\\n"));
    assert_eq!(member.seen().len(), applied);
    // The budget is free again.
    let mut next = Client::connect(&server).await;
    next.send(exchange(7)).await;
    next.expect(&former(applied - 1)).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn tcp_asks_silent_clients_whether_they_are_there() {
    let server = serve(&Fake::new(UNLIMITED), config()).await;
    let mut client = Client::connect(&server).await;
    client.send("PING\n").await;
    client.expect("+PONG\r\n").await;
    let port = client.0.local_addr().unwrap().port();
    let remote = format!("0100007F:{port:04X}");
    // A connection of another process may have had the same remote port.
    let local = format!("0100007F:{:04X}", client.0.peer_addr().unwrap().port());
    // The kernel's list of connections: addresses, then queues, then the timer that runs. 02 is that of keepalive.
    let timer = || {
        let list = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
        let mut lines = list
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        let line = lines
            .find(|words| words[1] == local && words[2] == remote)
            .expect("the server's end");
        line[5][..2].to_owned()
    };
    let runs = async {
        // Until the answer is acknowledged, the timer of its transmission runs.
        while timer() != "02" {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(5), runs)
        .await
        .expect("keepalive is on");
}
