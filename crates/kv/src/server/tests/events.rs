//! Clients that subscribe to keyspace events.

use quorate_core::{StateMachine, Timestamp};

use super::{Client, Fake, UNLIMITED, config, serve, updated};

#[tokio::test]
async fn a_client_that_listens_is_told_what_happens_to_keys_and_may_ask_little_else() {
    let member = Fake::new(UNLIMITED);
    let server = serve(&member, config()).await;
    let mut writer = Client::connect(&server).await;
    writer.send("SET a 0\n").await;
    writer.expect("+OK\r\n").await;
    let mut client = Client::connect(&server).await;
    client
        .send("SUBSCRIBE __keyspace@0__:a\nPSUBSCRIBE *:del\n")
        .await;
    client
        .expect("*3\r\n$9\r\nsubscribe\r\n$16\r\n__keyspace@0__:a\r\n:1\r\n")
        .await;
    client
        .expect("*3\r\n$10\r\npsubscribe\r\n$5\r\n*:del\r\n:2\r\n")
        .await;
    client.send("PING\nGET a\nSUBSCRIBE news\n").await;
    client
        .expect("*2\r\n$4\r\npong\r\n$0\r\n\r\n-ERR only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING")
        .await;
    client
        .expect(" / QUIT / RESET are allowed in this context\r\n-ERR nothing is ever said on 'news': there are only ")
        .await;
    client
        .expect("__keyspace@0__:KEY and __keyevent@0__:EVENT\r\n")
        .await;
    writer.send("SET a 1\nSET b 1\n").await;
    writer.expect("+OK\r\n+OK\r\n").await;
    client
        .expect("*3\r\n$7\r\nmessage\r\n$16\r\n__keyspace@0__:a\r\n$3\r\nset\r\n")
        .await;
    writer.send("DEL b\n").await;
    client
        .expect("*4\r\n$8\r\npmessage\r\n$5\r\n*:del\r\n$18\r\n__keyevent@0__:del\r\n$1\r\nb\r\n")
        .await;
    client.send("UNSUBSCRIBE\nPUNSUBSCRIBE\nGET a\n").await;
    client
        .expect("*3\r\n$11\r\nunsubscribe\r\n$16\r\n__keyspace@0__:a\r\n:1\r\n")
        .await;
    client
        .expect("*3\r\n$12\r\npunsubscribe\r\n$5\r\n*:del\r\n:0\r\n$1\r\n1\r\n")
        .await;
}

#[tokio::test]
async fn a_client_that_listens_to_a_member_without_a_leader_is_sent_away() {
    let member = Fake::new(UNLIMITED);
    let server = serve(&member, config()).await;
    let mut client = Client::connect(&server).await;
    client.send("HELLO 3\nPSUBSCRIBE *\nGET a\n").await;
    member.saw("rr").await;
    member.state.lock().unwrap().leaderless = true;
    let rest = client.rest().await;
    assert!(
        rest.contains(">3\\r\\n$10\\r\\npsubscribe\\r\\n$1\\r\\n*\\r\\n:1\\r\\n_\\r\\n"),
        "{rest}"
    );
    assert!(rest.contains("-LOADING NOTLEADER"), "{rest}");
}

const END: &str = "__keyspace@0__:end\r\n$3\r\nset\r\n";

/// Returns the keys and names of the events before that of the key `end`.
async fn events(listener: &mut Client) -> String {
    let said = listener.until(END).await;
    let events = said
        .split(" __keyspace@0__:")
        .skip(1)
        .filter(|it| !it.starts_with('*'));
    let event = |text: &str| {
        text.split(' ')
            .step_by(2)
            .take(2)
            .collect::<Vec<_>>()
            .join(" ")
    };
    events.map(event).collect::<Vec<_>>().join(", ")
}

#[tokio::test]
async fn every_write_has_an_event_and_the_last_one_says_what_became_of_its_key() {
    let (member, server, mut writer) = updated(3, UNLIMITED).await;
    writer.ask("SET before 1").await;
    let mut listener = Client::connect(&server).await;
    listener.send("PSUBSCRIBE __keyspace@0__:*\n").await;
    listener.until(":1\r\n").await;
    for (commands, expected) in [
        (
            "SET a 1\nSET a 1\nSETNX a 2\nDEL a a",
            "a set, a set, a del",
        ),
        (
            "INCR a\nEXPIRE a 9\nPERSIST a\nAPPEND a 1\nEXPIRE a 0",
            "a set, a expire, a persist, a set, a del",
        ),
        ("MULTI\nSETBIT a 0 1\nGETDEL a\nEXEC", "a set, a del"),
        ("RENAME before b", "b set, before del"),
        ("GETEX b PX 5", "b expire"),
    ] {
        writer.ask(commands).await;
        writer.ask("SET end 1").await;
        assert_eq!(events(&mut listener).await, expected);
    }
    member.state.lock().unwrap().store.advance(Timestamp(50));
    writer.ask("FLUSHALL\nSET end 1").await;
    assert_eq!(events(&mut listener).await, "b expired, end del");
}

#[tokio::test]
async fn subscribers_are_disconnected_when_a_snapshot_hides_changes_and_new_ones_are_served() {
    let (member, server, mut writer) = updated(3, UNLIMITED).await;
    for _ in 0..2 {
        let mut listener = Client::connect(&server).await;
        listener.send("PSUBSCRIBE __keyspace@0__:*\n").await;
        listener.until(":1\r\n").await;
        writer.ask("SET a 1\nSET end 1").await;
        assert_eq!(events(&mut listener).await, "a set");
        {
            let (store, mut loaded) = (
                &mut member.state.lock().unwrap().store,
                crate::KvStore::new(),
            );
            loaded.on_replace(store);
            *store = loaded;
        }
        assert!(
            listener
                .rest()
                .await
                .starts_with("-OVERLOADED events are lost")
        );
    }
}
