//! Unlisted members that connect (`TransportConfig::strangers_max`).

use std::time::Duration;

use crate::common::*;
use quorate_core::NodeId;
use quorate_transport::{Incoming, Lane, Transport, TransportConfig, TransportEvent};

/// Starts members 1 and 2. Only the first knows the address of the other.
async fn one_knows_two(strangers_max: usize) -> [(Transport, Incoming); 2] {
    let (a, from_b) = Transport::bind(config(1)).await.unwrap();
    let open = TransportConfig {
        strangers_max,
        ..config(2)
    };
    let (b, from_a) = Transport::bind(open).await.unwrap();
    a.set_peer(NodeId(2), b.address());
    [(a, from_b), (b, from_a)]
}

#[tokio::test]
async fn a_stranger_of_the_cluster_is_answered_where_it_says_it_is_and_forgotten_when_it_goes() {
    let [(a, mut from_b), (b, mut from_a)] = one_knows_two(4).await;
    connected(&a, 2).await;
    a.send(NodeId(2), control(1)).unwrap();
    assert_eq!(next(&mut from_a).await.from, NodeId(1));
    // Member 1 knows member 2 and accepts it. Member 2 dials the address in the hello.
    connected(&b, 1).await;
    assert!(b.links().iter().all(|link| link.stranger));
    b.send(NodeId(1), control(2)).unwrap();
    assert_eq!(number(&next(&mut from_b).await), 2);
    a.remove_peer(NodeId(2));
    until("1 is forgotten", || b.links().is_empty()).await;
}

#[tokio::test]
async fn a_stranger_that_becomes_a_peer_stays_when_it_goes() {
    let [(a, _from_b), (b, _from_a)] = one_knows_two(4).await;
    connected(&a, 2).await;
    b.set_peer(NodeId(1), "");
    assert!(b.links().iter().all(|link| !link.stranger));
    // No address was set, so the one from the hello is used.
    connected(&b, 1).await;
    a.shutdown(Duration::ZERO).await;
    until("the end is seen", || !b.is_connected(NodeId(1), Lane::Bulk)).await;
    assert_eq!(b.links().len(), 2);
}

#[tokio::test]
async fn no_more_strangers_are_let_in_than_there_is_room_for() {
    let (b, _incoming) = Transport::bind(TransportConfig {
        strangers_max: 1,
        ..config(9)
    })
    .await
    .unwrap();
    let mut first = config(1);
    first.peers.insert(NodeId(9), b.address().to_owned());
    let (first, _) = Transport::bind(first).await.unwrap();
    connected(&first, 9).await;
    let mut second = config(2);
    second.peers.insert(NodeId(9), b.address().to_owned());
    let (second, _) = Transport::bind(second).await.unwrap();
    until("the second is refused", || {
        b.count(TransportEvent::WrongMember) > 0
    })
    .await;
    assert!(!second.is_connected(NodeId(9), Lane::Control));
    // There is room again once the first has left.
    first.shutdown(Duration::ZERO).await;
    connected(&second, 9).await;
    assert_eq!(b.links().len(), 2);
}
