//! `SENTINEL`: lets clients with a list of fixed addresses find the leader.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::member::Admin;
use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::wrong_number;
use crate::server::events::Events;
use crate::server::shard::address::ClientAddress;

/// Name of the service, by which some clients look for it.
const NAME: &str = "mymaster";
/// Time for which a member waits for the address of a leader that has only just started.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Tells each new leader to subscribers. Never returns.
pub(crate) async fn announce_leaders(events: &Events, member: &impl Admin) -> Infallible {
    let mut leadership = member.leadership();
    let mut announced = leadership.borrow().leader;
    while leadership.changed().await.is_ok() {
        let leader = leadership.borrow_and_update().leader;
        if leader.is_none() || leader == announced {
            continue;
        }
        let former = std::mem::replace(&mut announced, leader);
        if events.follows_leader().await {
            let Some(new) = find_leader(member, None).await else {
                // A client that connects again also asks again.
                events.end_following().await;
                continue;
            };
            let old = former.and_then(|id| member.client_address(id));
            let old = old.as_ref().unwrap_or(&new);
            let text = format!("{NAME} {} {} {} {}", old.host, old.port, new.host, new.port);
            events.announce_leader(&text).await;
        }
    }
    pending().await
}

/// Returns the address of the leader. `own` is the one at which a client has reached this member.
async fn find_leader(member: &impl Admin, own: Option<SocketAddr>) -> Option<ClientAddress> {
    let until = Instant::now() + WAIT_MAX;
    loop {
        let leader = member.leadership().borrow().leader?;
        let own = own
            .filter(|_| leader == member.id())
            .map(ClientAddress::from);
        let address = own.or_else(|| member.client_address(leader));
        if address.is_some() || Instant::now() >= until {
            return address;
        }
        sleep(WAIT_MAX / 25).await;
    }
}

/// Answers `SENTINEL …`. `own` is the address at which the client has reached this member.
pub(crate) async fn answer(
    words: &[Bytes],
    member: &impl Admin,
    own: Option<SocketAddr>,
) -> Answer {
    let leader = find_leader(member, own);
    match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
        (b"get-master-addr-by-name", [_]) => {
            leader
                .await
                .map_or(Answer::NilArray, |ClientAddress { host, port }| {
                    Answer::Array(vec![Answer::text(host), Answer::text(port.to_string())])
                })
        }
        (b"masters", []) => Answer::Array(leader.await.map(master).into_iter().collect()),
        (b"master", [_]) => leader
            .await
            .map_or_else(|| Answer::err("No such master with that name"), master),
        // Clients already have all addresses.
        (b"replicas" | b"slaves" | b"sentinels", [_]) => Answer::Array(Vec::new()),
        (
            b"get-master-addr-by-name"
            | b"masters"
            | b"master"
            | b"replicas"
            | b"slaves"
            | b"sentinels",
            _,
        ) => wrong_number("sentinel"),
        _ => Answer::err(
            "of the commands of SENTINEL, only those are offered by which clients find a server",
        ),
    }
}

fn master(ClientAddress { host, port }: ClientAddress) -> Answer {
    let fields = [
        ("name", NAME.to_owned()),
        ("ip", host),
        ("port", port.to_string()),
        ("runid", String::new()),
        ("flags", "master".to_owned()),
        ("num-slaves", "0".to_owned()),
        ("num-other-sentinels", "0".to_owned()),
        ("quorum", "1".to_owned()),
    ];
    super::map(fields.into())
}
