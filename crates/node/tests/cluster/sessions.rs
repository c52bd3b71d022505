//! Sessions: their stored replies, and their expiry.

use std::time::Duration;

use quorate_core::{NodeId, ReadLevel, RequestError, SessionError};
use quorate_node::{Session, SessionConfig};
use tokio::time::sleep;

use crate::harness::{Cluster, count, within};

#[tokio::test]
async fn a_retry_is_answered_from_what_is_kept_by_any_member() {
    let cluster = Cluster::start(3).await;
    cluster.leader().await;
    let [one, two, three] = [1, 2, 3].map(|id| cluster.member(NodeId(id)).clone());
    let id = within(one.open_session(Duration::from_secs(60)))
        .await
        .unwrap();
    let first = within(one.propose_in((id, 1, 0), "a".into()))
        .await
        .unwrap();
    for member in [&two, &three, &one] {
        let again = within(member.propose_in((id, 1, 0), "a".into()))
            .await
            .unwrap();
        assert_eq!(again, first);
    }
    assert_eq!(count(&two, ReadLevel::Linearizable, "a").await.0, 1);
    let second = within(two.propose_in((id, 2, 1), "a".into()))
        .await
        .unwrap();
    // A member that has not applied that yet still has the first reply.
    let applied = ReadLevel::Local.after(second.position);
    within(three.read(applied, |_, _| ())).await.unwrap();
    let gone = within(three.propose_in((id, 1, 0), "a".into())).await;
    assert_eq!(gone, Err(SessionError::Forgotten.into()));
    within(three.close_session(id)).await.unwrap();
    let closed = within(one.propose_in((id, 3, 2), "a".into())).await;
    assert_eq!(closed, Err(SessionError::Expired.into()));
    assert_eq!(count(&one, ReadLevel::Linearizable, "a").await.0, 2);
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_session_that_has_expired_is_opened_anew_when_nothing_is_in_doubt() {
    let cluster = Cluster::start(1).await;
    let only = cluster.member(NodeId(1)).clone();
    let short = SessionConfig {
        ttl: Duration::from_millis(200),
        ..SessionConfig::default()
    };
    let session = within(Session::open(vec![only.clone()], short))
        .await
        .unwrap();
    let first = session.id();
    assert_eq!(within(session.propose("a".into())).await.unwrap().reply, 1);
    // Without any client, log time must still advance until the session has expired.
    within(async {
        loop {
            let gone = only.propose_in((first, 9, 0), "b".into());
            if gone.await == Err(SessionError::Expired.into()) {
                return;
            }
            sleep(Duration::from_millis(250)).await;
        }
    })
    .await;
    assert_eq!(within(session.propose("a".into())).await.unwrap().reply, 2);
    assert_ne!(session.id(), first);
    cluster.stop().await;
    let stopped = within(session.propose("a".into())).await;
    assert_eq!(
        stopped.map(|applied| applied.reply),
        Err(RequestError::Stopped)
    );
}
