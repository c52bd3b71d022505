//! Transactions, scripts, and reads that are proposed to the log.

use quorate_core::RequestError;

use super::{Client, Fake, UNLIMITED, config, serve, updated};

#[tokio::test]
async fn a_transaction_is_one_command_of_the_log() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    client
        .send("MULTI\nSET a 1\nINCR a\nGET a\nMGET a b\nPTTL a\nINCRBY a x\nDBSIZE\nPING\n")
        .await;
    client
        .expect(&format!("+OK\r\n{}", "+QUEUED\r\n".repeat(8)))
        .await;
    member.saw("").await;
    client.send("EXEC\nEXEC\n").await;
    client
        .expect(
            "*8\r\n+OK\r\n:2\r\n$1\r\n2\r\n*2\r\n$1\r\n2\r\n$-1\r\n:-1\r\n\
             -ERR value is not an integer or out of range\r\n:1\r\n+PONG\r\n-ERR EXEC without MULTI\r\n",
        )
        .await;
    // The server asks once if all members know transactions.
    member.saw("ww").await;
    // One that only reads needs no place in the log.
    client.send("MULTI\nGET a\nSTRLEN a\nEXEC\n").await;
    client
        .expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n$1\r\n2\r\n:1\r\n")
        .await;
    member.saw("wwr").await;
}

#[tokio::test]
async fn a_read_whose_values_were_missed_says_so() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    let transaction = "MULTI\nINCR a\nGET a\nEXEC";
    assert!(client.ask(transaction).await.ends_with("*2 :1 $1 1"));
    // As after a repair, nobody observes this store.
    member.state.lock().unwrap().store = crate::KvStore::new();
    let said = client.ask(transaction).await;
    assert!(
        said.contains("*2 :1 -ERR the other commands were applied"),
        "{said}"
    );
}

#[tokio::test]
async fn transactions_in_a_row_do_not_wait_for_each_other() {
    let (member, _server, mut client) = updated(3, 0).await;
    let transaction = "MULTI\nINCR a\nEXEC\n";
    client.send(transaction.repeat(3)).await;
    // The server asks once if all members know transactions.
    member.saw("w").await;
    member.allowed.add_permits(1);
    member.saw("wwww").await;
    member.allowed.add_permits(3);
    for count in 1..=3 {
        let answers = format!("+OK\r\n+QUEUED\r\n*1\r\n:{count}\r\n");
        client.expect(&answers).await;
    }
}

#[tokio::test]
async fn nothing_of_a_discarded_transaction_is_applied() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    client.send("MULTI\nINCR a\nNOSUCH\nINCR a\nEXEC\n").await;
    client
        .expect(
            "+OK\r\n+QUEUED\r\n-ERR unknown command 'NOSUCH', with args beginning with: \r\n+QUEUED\r\n\
             -EXECABORT Transaction discarded because of previous errors.\r\n",
        )
        .await;
    client
        .send("MULTI\nINCR a\nROLE\nEXEC\nMULTI\nINCR a\nDISCARD\nDISCARD\n")
        .await;
    client
        .expect(
            "+OK\r\n+QUEUED\r\n-ERR Command not allowed inside a transaction\r\n\
             -EXECABORT Transaction discarded because of previous errors.\r\n\
             +OK\r\n+QUEUED\r\n+OK\r\n-ERR DISCARD without MULTI\r\n",
        )
        .await;
    client
        .send("MULTI\nMULTI\nWATCH a\nUNWATCH\nRESET\nEXEC\n")
        .await;
    client
        .expect(
            "+OK\r\n-ERR MULTI calls can not be nested\r\n-ERR WATCH inside MULTI is not allowed\r\n+QUEUED\r\n\
             +RESET\r\n-ERR EXEC without MULTI\r\n",
        )
        .await;
    member.saw("").await;
}

#[tokio::test]
async fn a_watched_key_that_has_changed_ends_the_transaction() {
    let (member, server, mut client) = updated(3, UNLIMITED).await;
    let mut other = Client::connect(&server).await;
    client.send("WATCH a b\nMULTI\nSET c 1\n").await;
    client.expect("+OK\r\n+OK\r\n+QUEUED\r\n").await;
    other.send("SET b 1\n").await;
    other.expect("+OK\r\n").await;
    client.send("EXEC\nMULTI\nSET c 2\nEXEC\n").await;
    client
        .expect("*-1\r\n+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n")
        .await;
    member.saw("wwwww").await;
    client.send("WATCH b\nUNWATCH\nWATCH b\n").await;
    client.expect("+OK\r\n+OK\r\n+OK\r\n").await;
    other.send("EXPIRE b 100\n").await;
    other.expect(":1\r\n").await;
    client.send("HELLO 3\nMULTI\nGET b\nEXEC\n").await;
    let rest = async {
        client.send("QUIT\n").await;
        client.rest().await
    };
    let rest = rest.await;
    assert!(
        rest.ends_with("+OK\\r\\n+QUEUED\\r\\n_\\r\\n+OK\\r\\n"),
        "{rest}"
    );
}

#[tokio::test]
async fn a_transaction_is_refused_while_a_member_may_not_know_it() {
    let member = Fake::new(UNLIMITED);
    let server = serve(&member, config()).await;
    let mut client = Client::connect(&server).await;
    client
        .send("MULTI\nSET a 1\nEXEC\nGETEX a\nMSETNX a 1\n")
        .await;
    client
        .expect("+OK\r\n+QUEUED\r\n-ERR not every member is known to know version 2")
        .await;
    let rest = async {
        client.send("QUIT\n").await;
        client.rest().await
    };
    let rest = rest.await;
    assert!(rest.contains("$-1\\r\\n-ERR not every member"), "{rest}");
    assert_eq!(member.state.lock().unwrap().store.dbsize(), 0);
}

#[tokio::test]
async fn the_first_transaction_waits_until_every_member_is_known_to_know_it() {
    let member = Fake::new(UNLIMITED);
    let server = serve(&member, config()).await;
    let mut first = Client::connect(&server).await;
    first.send("SET a 1\nMULTI\nINCR a\nEXEC\nGET a\n").await;
    member.saw("w").await;
    let mut second = Client::connect(&server).await;
    second.send("SETRANGE b 1 x\n").await;
    member.saw("w").await;
    member.state.lock().unwrap().version = 3;
    first
        .expect("+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:2\r\n$1\r\n2\r\n")
        .await;
    second.expect(":2\r\n").await;
}

#[tokio::test]
async fn reads_among_writes_take_their_place_in_the_log() {
    let (member, _server, mut client) = updated(3, 0).await;
    client
        .send("SET a 1\nGET a\nSET a 22\nSTRLEN a\nDEL a\nMGET a b\nKEYS *\n")
        .await;
    // The server asks once if all members know such reads.
    member.saw("w").await;
    member.allowed.add_permits(1);
    member.saw("wwwwwww").await;
    member.allowed.add_permits(6);
    member.saw("wwwwwwwr").await;
    member.allowed.add_permits(1);
    client
        .expect("+OK\r\n$1\r\n1\r\n+OK\r\n:2\r\n:1\r\n*2\r\n$-1\r\n$-1\r\n*0\r\n")
        .await;
    // A read has no effect that could be in doubt.
    let failures = [RequestError::Unknown, RequestError::Unknown];
    member.state.lock().unwrap().failures.extend(failures);
    member.allowed.add_permits(2);
    client.send("SET a 1\nGET a\n").await;
    client
        .expect("-UNKNOWN the outcome is not known: it may have been applied, or may be later\r\n-CLUSTERDOWN NOTLEADER ")
        .await;
}

#[tokio::test]
async fn a_change_that_is_reversed_ends_a_watch_in_every_version_if_the_client_has_seen_it() {
    for version in [2, 3] {
        for (look, queued) in [
            ("GET n", "SET n 0"),
            ("SET x 1\nGET n", "SET n 0"),
            ("GETEX n", "SETRANGE n 0 0"),
        ] {
            let (_member, server, mut client) = updated(version, UNLIMITED).await;
            let mut other = Client::connect(&server).await;
            other.ask("SET n 100").await;
            client.ask("WATCH n").await;
            other.ask("INCRBY n 50").await;
            assert!(client.ask(look).await.ends_with("150"));
            other.ask("DECRBY n 50").await;
            let exec = format!("MULTI\n{queued}\nEXEC");
            assert_eq!(
                client.ask(&exec).await,
                "+OK +QUEUED *-1",
                "{version} {look}"
            );
            let again = client.ask(&format!("WATCH n\nGET n\n{exec}")).await;
            assert!(again.starts_with("+OK $3 100 +OK +QUEUED *1 "), "{again}");
        }
    }
}

#[tokio::test]
async fn a_transaction_may_hold_commands_about_all_keys() {
    let (_member, _server, mut client) = updated(3, UNLIMITED).await;
    let said = client
        .ask("SET a 1\nMULTI\nFLUSHALL\nSETBIT b 0 1\nKEYS *\nDBSIZE\nEXEC\nKEYS *")
        .await;
    assert!(said.ends_with("*4 +OK :0 *1 $1 b :1 *1 $1 b"), "{said}");
}

#[tokio::test]
async fn an_evaluated_command_that_was_overtaken_runs_again_while_other_writes_to_its_key_wait() {
    let (member, server, mut client) = updated(3, 3).await;
    // Another member sets the key right behind the state that the command gets.
    member.state.lock().unwrap().after_read = Some(crate::Command::set(b"a", b"12345").encode());
    client.send("SETRANGE a 0 xyz\n").await;
    member.saw("wrwr").await;
    let mut other = Client::connect(&server).await;
    other.send("SET b 1\nAPPEND a 6\n").await;
    member.saw("wrwrw").await;
    member.allowed.add_permits(UNLIMITED);
    client.expect(":5\r\n").await;
    other.expect("+OK\r\n:6\r\n").await;
    assert_eq!(member.seen(), "wrwrwww");
    assert_eq!(client.ask("GET a").await, "$6 xyz456");
}

#[tokio::test]
async fn an_absolute_expiry_stays_absolute_however_late_the_result_is_applied() {
    for version in [2, 3] {
        let (member, _server, mut client) = updated(version, UNLIMITED).await;
        for command in [
            "GETEX a PXAT 9000",
            "SET a 1 IFEQ 1 PXAT 9000",
            "MULTI\nPEXPIREAT a 9000\nSETBIT b 0 1\nEXEC",
        ] {
            client.ask("SET a 1").await;
            member.state.lock().unwrap().time += 100;
            client.ask(command).await;
            assert_eq!(client.ask("PEXPIRETIME a").await, ":9000", "{command}");
        }
    }
}

#[tokio::test]
async fn an_evaluated_command_is_unknown_only_once_its_result_is_proposed() {
    for (permits, answer, applied) in [(1, "-TRYAGAIN", false), (2, "-UNKNOWN", true)] {
        let member = Fake::new(permits);
        member.state.lock().unwrap().version = 3;
        let server = crate::server::Server::bind("127.0.0.1:0", config())
            .await
            .unwrap();
        let server = super::run(
            &member,
            server.with_answer_time(std::time::Duration::from_millis(500)),
        );
        let mut client = Client::connect(&server).await;
        assert!(client.ask("SETRANGE a 0 x").await.starts_with(answer));
        member.allowed.add_permits(UNLIMITED);
        // The evaluator takes this one only after it has finished with the first.
        assert_eq!(client.ask("GETEX a").await == "$1 x", applied);
    }
}

#[tokio::test]
async fn a_client_is_sent_away_from_a_member_without_a_leader() {
    let member = Fake::new(UNLIMITED);
    let server = serve(&member, config()).await;
    let mut client = Client::connect(&server).await;
    member.state.lock().unwrap().leaderless = true;
    client
        .send("PING\nQUORATE INDEX\nQUORATE READ LOCAL GET a\n")
        .await;
    client
        .expect("+PONG\r\n:0\r\n*8\r\n$5\r\nvalue\r\n$-1\r\n")
        .await;
    member.state.lock().unwrap().is_disk_full = true;
    client.send("SET a 1\nINFO\nGET a\n").await;
    let rest = client.rest().await;
    assert_eq!(rest.matches("-LOADING NOTLEADER ").count(), 2, "{rest}");
    assert_eq!(rest.matches("no room on disk").count(), 2, "{rest}");
    assert!(rest.contains("role:leader"), "{rest}");
    assert!(!member.seen().contains('w'));
}

#[tokio::test]
async fn an_http_request_ends_the_connection_before_anything_is_carried_out() {
    let member = Fake::new(UNLIMITED);
    let server = serve(&member, config()).await;
    for line in ["POST / HTTP/1.1", "GET / HTTP/1.1\r\nHost: example.org"] {
        let mut client = Client::connect(&server).await;
        client
            .send(format!("{line}\r\nAccept: a\r\n\r\nSET a 1\r\n"))
            .await;
        let rest = client.rest().await;
        assert!(!rest.contains("OK"), "{rest}");
    }
    assert!(!member.seen().contains('w'));
}

#[cfg(feature = "scripts")]
#[tokio::test]
async fn scripts_and_transactions_hold_a_limited_number_of_bytes() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    let limit = crate::store::Trial::BYTES_MAX;
    let refusal = format!(
        "-ERR the keys and values of this script or transaction take more than {limit} bytes\r\n"
    );
    for call in [
        "redis.call('SET', i, x)",
        "redis.call('SETRANGE', i, 99999, 'x')",
        "redis.call('APPEND', i, x)",
        "redis.call('SET', 1, x) redis.call('COPY', 1, i, 'REPLACE')",
        "redis.call('GET', x:sub(1, 60000) .. i)",
    ] {
        let script = format!("local x = ('x'):rep(100000) for i = 2, 1000 do {call} end");
        client.send(format!("EVAL \"{script}\" 0\n")).await;
        client.expect(&refusal).await;
    }
    let set = |key: usize| format!("SETRANGE {key} 99999 x\n");
    let many: String = (0..40).map(set).collect();
    client.send(format!("MULTI\n{many}EXEC\n")).await;
    let queued = "+QUEUED\r\n".repeat(40);
    client.expect(&format!("+OK\r\n{queued}{refusal}")).await;
    assert_eq!(member.state.lock().unwrap().store.dbsize(), 0);
}
