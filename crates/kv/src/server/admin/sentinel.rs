//! `SENTINEL`: lets clients with a list of fixed addresses find the primary of their data set.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_placement::pause_after;
use tokio::time::{Instant, sleep};

use super::member::Member;
use super::redis_cluster::Viewpoint;
use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::wrong_number;
use crate::server::shard::address::ClientAddress;
use crate::server::shard::router::Router;

/// Name of the service, by which some clients look for it.
const NAME: &str = "mymaster";
/// Time for which a member waits for the address of a leader that has only just started.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Returns the primary of a data set, or of its first slots, unless it does not serve.
fn primary(router: &Router<impl Member>, database: u16) -> Option<NodeId> {
    let map = router.map();
    if map.is_first_log(database) {
        return router.first.member.leadership().borrow().leader;
    }
    let id = map.owner(database, 0).filter(|id| map.is_served(*id))?;
    map.primary(id)
}

fn known_address(router: &Router<impl Member>, host: NodeId) -> Option<ClientAddress> {
    // Without a catalog, the map has no hosts.
    (router.map().address(host, 0)).or_else(|| router.first.member.client_address(host))
}

/// Returns the client port of a host. Waits a moment if the host has not told it yet.
async fn address_of(router: &Router<impl Member>, host: NodeId) -> Option<ClientAddress> {
    let begun = Instant::now();
    loop {
        let address = known_address(router, host);
        if address.is_some() || begun.elapsed() >= WAIT_MAX {
            return address;
        }
        sleep(pause_after(begun.elapsed())).await;
    }
}

/// Tells subscribers of each new primary of their data set. Never returns.
pub(crate) async fn announce_primaries(router: &Router<impl Member>) -> Infallible {
    let (mut leadership, mut maps) = (router.first.member.leadership(), router.maps.subscribe());
    let mut announced = BTreeMap::new();
    loop {
        let map = router.map();
        for &database in map.catalog.data_sets.keys() {
            if let Some(new) = primary(router, database)
                && let former = announced.insert(database, new)
                && former != Some(new)
            {
                announce(router, database, former.unwrap_or(new), new).await;
            }
        }
        tokio::select! {
            Ok(()) = leadership.changed() => {}
            Ok(()) = maps.changed() => {}
            else => std::future::pending().await,
        }
    }
}

async fn announce(router: &Router<impl Member>, database: u16, old: NodeId, new: NodeId) {
    // Clients that have subscribed while this host had no shard of their data set are with the
    // first log.
    let (map, first) = (router.map(), &router.first.state);
    let mut states = map.routes.values().map(|route| &route.state);
    let own = states.find(|it| database > 0 && it.events.database == database);
    for events in own.into_iter().chain([first]).map(|state| &state.events) {
        if !events.follows_primary(database).await {
            continue;
        }
        let (new, old) = (address_of(router, new).await, known_address(router, old));
        let text = |offset| {
            let [old, new] = [old.as_ref().or(new.as_ref())?, new.as_ref()?];
            let [old, new] = [old, new].map(|it| it.with_offset(offset));
            Some(format!(
                "{NAME} {} {} {} {}",
                old.host, old.port, new.host, new.port
            ))
        };
        events.announce_primary(database, text).await;
    }
}

/// Answers `SENTINEL …`.
pub(crate) async fn answer(
    words: &[Bytes],
    router: &Router<impl Member>,
    client: Viewpoint,
) -> Answer {
    let leader = async {
        let primary = primary(router, client.database)?;
        match client
            .reached
            .filter(|_| primary == router.first.member.id())
        {
            Some(own) => Some(own.into()),
            None => Some(
                address_of(router, primary)
                    .await?
                    .with_offset(client.offset),
            ),
        }
    };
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
