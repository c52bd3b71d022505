//! `SENTINEL`: lets clients with a list of fixed addresses find the leader.
//!
//! Members only know each other's addresses for members. So one that does not lead asks through the
//! log at which address the leader takes clients, once for each leader and only if a client asks.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, NodeId};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::wrong_number;
use crate::server::shard::{Member, ShardState};
use crate::server::shared::lock;
use crate::store::{Note, Update};

/// Name of the service, by which some clients look for it.
const NAME: &str = "mymaster";
/// Time for which a member waits for the address of the leader.
const ASK_MAX: Duration = Duration::from_millis(1500);

/// Host and port at which a member takes clients.
type Address = (String, u16);

/// Questions and answers about addresses, as this member has seen them in the log.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    asked: watch::Sender<Option<NodeId>>,
    told: watch::Sender<Option<(NodeId, SocketAddr)>>,
    /// Address of the leader of an epoch.
    known: Mutex<Option<(Epoch, Address)>>,
}

impl Addresses {
    pub(crate) fn on_question(&self, id: NodeId) {
        self.asked.send_replace(Some(id));
    }

    pub(crate) fn on_answer(&self, id: NodeId, address: &str) {
        self.told
            .send_replace(address.parse().ok().map(|address| (id, address)));
    }
}

/// Tells `own`, the address of this server, to members that ask, and each new leader to
/// subscribers. Never returns.
pub(crate) async fn serve(
    state: &Arc<ShardState>,
    member: &impl Member,
    own: Option<SocketAddr>,
) -> Infallible {
    let answer = async {
        let mut asked = state.addresses.asked.subscribe();
        while let (Ok(()), Some(own)) = (asked.changed().await, own) {
            if *asked.borrow_and_update() == Some(member.id()) {
                let text = own.to_string();
                let note = Note::Address(member.id(), &text);
                // Whoever gets no answer asks again.
                let _ = member
                    .propose(
                        None,
                        Update {
                            note,
                            ..Update::default()
                        }
                        .encode(),
                    )
                    .await;
            }
        }
    };
    let announce = async {
        let mut leadership = member.leadership();
        let mut announced = leadership.borrow().leader;
        while leadership.changed().await.is_ok() {
            let leader = leadership.borrow_and_update().leader;
            if leader.is_none() || leader == announced {
                continue;
            }
            announced = leader;
            if state.events.follows_leader().await {
                let former = lock(&state.addresses.known).clone();
                let Some(new) = find_leader(state, member, own).await else {
                    // A client that connects again also asks again.
                    state.events.end_following().await;
                    continue;
                };
                let old = former.map_or_else(|| new.clone(), |(_, address)| address);
                let text = format!("{NAME} {} {} {} {}", old.0, old.1, new.0, new.1);
                state.events.announce_leader(&text).await;
            }
        }
    };
    tokio::join!(answer, announce);
    pending().await
}

/// Returns the address of the leader. `own` is that of this member.
async fn find_leader(
    state: &Arc<ShardState>,
    member: &impl Member,
    own: Option<SocketAddr>,
) -> Option<Address> {
    let leadership = *member.leadership().borrow();
    let (leader, known) = (leadership.leader?, &state.addresses.known);
    let address = if leader == member.id() {
        own?
    } else if let Some((_, address)) = lock(known).clone().filter(|it| it.0 == leadership.epoch) {
        return Some(address);
    } else {
        timeout(ASK_MAX, ask(state, member, leader)).await.ok()??
    };
    let host = if address.ip().is_unspecified() {
        // It listens at all addresses of its host, so also at that for members.
        let peer = member.peer_address(leader)?;
        peer.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned()
    } else {
        address.ip().to_string()
    };
    *lock(known) = Some((leadership.epoch, (host.clone(), address.port())));
    Some((host, address.port()))
}

async fn ask(state: &Arc<ShardState>, member: &impl Member, leader: NodeId) -> Option<SocketAddr> {
    if state.await_version(member).await.ok()? < Update::VERSION {
        return None;
    }
    let (mut told, note) = (state.addresses.told.subscribe(), Note::AskAddress(leader));
    member
        .propose(
            None,
            Update {
                note,
                ..Update::default()
            }
            .encode(),
        )
        .await
        .ok()?;
    loop {
        told.changed().await.ok()?;
        if let Some((_, address)) = told.borrow_and_update().filter(|(id, _)| *id == leader) {
            return Some(address);
        }
    }
}

/// Answers `SENTINEL …`. `own` is the address at which the client has reached this member.
pub(crate) async fn answer(
    words: &[Bytes],
    state: &Arc<ShardState>,
    member: &impl Member,
    own: Option<SocketAddr>,
) -> Answer {
    let leader = find_leader(state, member, own);
    match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
        (b"get-master-addr-by-name", [_]) => {
            leader.await.map_or(Answer::NilArray, |(host, port)| {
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

fn master((host, port): Address) -> Answer {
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
    let fields = fields.map(|(name, value)| (Answer::text(name), Answer::text(value)));
    Answer::Map(fields.into())
}
