//! Move of a shard to other hosts, by changes of the members of its log.
//!
//! The new hosts first vote beside the old ones, and one of them leads. Then the catalog names them, and the old ones go.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use quorate_core::{Change, Epoch, Member, NodeId, Position, ReadLevel};

use super::{LogState, Logs, PATIENCE, RETRY, Why, check_room, failed, order, persist, run_change};
use crate::catalog::{Order, ShardId, sorted};

/// Time without a message after which a member counts as down.
const SILENCE: Duration = Duration::from_secs(1);

/// Log, and the epoch in which this host leads it.
type Led = (ShardId, Epoch);

/// Runs the change with this number, which moves a shard to other hosts. The next leader goes on if this one is replaced.
pub(super) async fn relocate(
    host: &impl Logs,
    led: Led,
    number: u32,
    hosts: &[NodeId],
) -> Result<(), Why> {
    let percent = AtomicU8::new(0);
    let work = async {
        let (mut all_answered, mut unchecked) = (host.now(), hosts.to_vec());
        // The room of a member says nothing, because it may hold some of the data already.
        unchecked.retain(|id| {
            host.state(led.0)
                .is_some_and(|it| !it.configuration.contains(*id))
        });
        loop {
            if host.state(led.0).and_then(|state| state.leads) != Some(led.1) {
                return Ok(());
            }
            check_new_hosts(host, led.0, &mut unchecked).await?;
            let up = answering(host, led.0).await;
            let why = match hand_over(host, led, (hosts, hosts[0]), &up).await {
                Ok(()) => break,
                Err(why) => why,
            };
            // A host may take any time to fetch the data.
            let down = hosts.iter().find(|it| !up.contains(it));
            if down.is_none() && steady(host, led).is_ok() {
                all_answered = host.now();
            } else if host.now().since(all_answered) >= PATIENCE {
                return Err(down.map_or(why, |down| format!("host {down} does not answer")));
            }
            percent.store(progress(host, led.0, hosts).await, Ordering::Relaxed);
            host.sleep(RETRY).await;
        }
        persist(host, || order(host, Order::Finish(number, Position::ZERO))).await?;
        Ok(())
    };
    run_change(host, number, &percent, work).await
}

/// Fails if the shard does not fit into the memory of one of the `unchecked` hosts. Removes those that have told their room.
async fn check_new_hosts(
    host: &impl Logs,
    id: ShardId,
    unchecked: &mut Vec<NodeId>,
) -> Result<(), Why> {
    for (member, room) in host.memory_room(id).await {
        if unchecked.contains(&member)
            && let Ok(bytes) = host
                .read(id, ReadLevel::Local, |store, _| store.memory_bytes())
                .await
        {
            check_room(member, room, bytes)?;
            unchecked.retain(|it| *it != member);
        }
    }
    Ok(())
}

/// Takes a step towards a log that has only these voters.
pub(super) async fn restore(host: &impl Logs, led: Led, hosts: &[NodeId]) -> Result<(), Why> {
    if hosts.contains(&host.id()) {
        return set_voters(host, led, hosts).await;
    }
    let mut up = answering(host, led.0).await;
    let ready: Vec<_> = hosts.iter().copied().filter(|it| up.contains(it)).collect();
    let Some(next) = ready.first() else {
        // They may not be members any more.
        up.extend(hosts);
        return set_voters(host, led, &sorted(&up)).await;
    };
    hand_over(host, led, (&ready, *next), &up).await
}

/// Gives `hosts` a vote beside the voters that are `up`, and lets `next` lead.
async fn hand_over(
    host: &impl Logs,
    led: Led,
    (hosts, next): (&[NodeId], NodeId),
    up: &[NodeId],
) -> Result<(), Why> {
    let mut voters = steady(host, led)?.configuration.voters();
    if !hosts.iter().all(|it| voters.contains(it)) {
        voters.retain(|it| up.contains(it));
        set_voters(host, led, &sorted(&[&voters[..], hosts].concat())).await?;
    }
    if next != host.id() {
        steady(host, led)?;
        let transferred = host.transfer(led.0, next).await;
        transferred.map_err(|why| failed(led.0, why))?;
    }
    Ok(())
}

/// Makes these hosts the only members. New ones are learners until they have caught up.
async fn set_voters(host: &impl Logs, led: Led, voters: &[NodeId]) -> Result<(), Why> {
    let change = |change| async move {
        // Orders are passed on to the leader, and a former one must give none.
        steady(host, led)?;
        let changed = host.reconfigure(led.0, change).await;
        changed.map_err(|why| failed(led.0, why))
    };
    for id in voters {
        if !steady(host, led)?.configuration.contains(*id) {
            change(Change::Add(Member::learner(*id, ""))).await?;
        }
    }
    let (peers, state) = (host.peers(led.0).await, steady(host, led)?);
    let is_new = |id| voters.contains(&id) && !state.configuration.votes(id);
    // The log would refuse, too, but with a warning each time.
    if let Some(peer) = peers
        .iter()
        .find(|it| is_new(it.id) && it.matched < state.configured)
    {
        return Err(failed(led.0, format_args!("host {} is behind", peer.id)));
    }
    let members = voters.iter().map(|id| Member::voter(*id, "")).collect();
    change(Change::Set(members)).await
}

/// Returns the state of a log if this host still leads it, and its configuration is committed.
pub(super) fn steady(host: &impl Logs, (id, epoch): Led) -> Result<LogState, Why> {
    match host.state(id).filter(|state| state.leads == Some(epoch)) {
        Some(state) if state.configured <= state.committed && !state.configuration.is_joint() => {
            Ok(state)
        }
        Some(_) => Err(failed(id, "a change of its members is under way")),
        None => Err(failed(id, "its leader has changed")),
    }
}

/// Returns the members that are up, with this one.
pub(super) async fn answering(host: &impl Logs, id: ShardId) -> Vec<NodeId> {
    let peers = host.peers(id).await.into_iter();
    let up = peers.filter(|peer| peer.silent_for < SILENCE);
    up.map(|peer| peer.id).chain([host.id()]).collect()
}

/// Returns the percentage of the log that `hosts` have, but less than all.
async fn progress(host: &impl Logs, id: ShardId, hosts: &[NodeId]) -> u8 {
    let peers = host.peers(id).await;
    let committed = host.state(id).map_or(0, |it| it.committed.get()).max(1);
    let has = |other: &NodeId| match peers.iter().find(|peer| peer.id == *other) {
        Some(peer) => 99 * peer.matched.get().min(committed) / committed,
        None => 99 * u64::from(*other == host.id()),
    };
    (hosts.iter().map(has).sum::<u64>() / hosts.len() as u64) as u8
}
