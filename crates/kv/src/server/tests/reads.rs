//! Reads of large values: where they run, and what they cost the log.

use super::{UNLIMITED, updated};

#[tokio::test]
async fn each_slow_read_of_a_pipeline_is_a_request_of_its_own_and_all_are_answered_in_order() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    client.ask("SETRANGE a 1100000 3").await;
    let before = member.seen().len();
    let said = client
        .ask("STRLEN a\nBITCOUNT a\nBITCOUNT a\nGETBIT a 0\nEXISTS a")
        .await;
    assert_eq!(
        (&*said, &member.seen()[before..]),
        (":1100001 :4 :4 :0 :1", "rrrr")
    );
    let said = client
        .ask("MULTI\nBITCOUNT a\nDBSIZE\nEXEC\nMULTI\nBITCOUNT a\nAPPEND a 1\nBITCOUNT a\nEXEC")
        .await;
    assert_eq!(
        said.replace("+QUEUED ", ""),
        "+OK *2 :4 :1 +OK *3 :4 :1100002 :7"
    );
}

#[tokio::test]
async fn small_reads_among_writes_copy_no_large_value_into_a_reply() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    client.ask("SETRANGE a 1100000 3").await;
    let said = client
        .ask("APPEND a 1\nSTRLEN a\nGETBIT a 8800015\nAPPEND a 2\nGETRANGE a -3 -1")
        .await;
    assert_eq!(said, ":1100002 :1100002 :1 :1100003 $3 312");
    assert!(member.seen().ends_with("wwwww"));
    let bytes = member.state.lock().unwrap().bytes;
    assert!(bytes < 1000, "{bytes}");
}

#[tokio::test]
async fn a_change_to_a_large_value_begins_version_3_and_plain_writes_do_not() {
    use quorate_core::StateMachine;

    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    let version = || member.state.lock().unwrap().store.version_in_use();
    client.ask("APPEND small x\nEXPIRE small 9").await;
    client.call(&["SET", "large", &"x".repeat(20_000)]).await;
    assert_eq!(version(), 1);
    client.ask("EXPIRE large 9").await;
    assert_eq!(version(), 3);
}

#[tokio::test]
async fn a_transaction_that_returns_many_former_values_copies_none_into_a_reply() {
    let (member, _server, mut client) = updated(3, UNLIMITED).await;
    client.ask("SETRANGE a 20000 3").await;
    let said = client
        .ask(&format!("MULTI\n{}EXEC", "SET a 1 NX GET\n".repeat(3)))
        .await;
    assert_eq!(said.matches("$20001 ").count(), 3);
    assert!(member.state.lock().unwrap().bytes < 1000);
}
