//! Orders about members and leaders, with what they mean for the catalog.

use quorate_core::{AutoPromotion, Change, Configuration, Member as Entry, NodeId, ReadLevel};
use quorate_node::{Leadership, OrderError};
use quorate_placement::{HostRecord, HostState, Order as Placing};

use super::member::Member;
use super::members::{MemberOrder, Ordered, ordered};
use super::orders::{Orders, wait_for};
use crate::catalog::{ClusterCatalog, ClusterOrder, ShardId};
use crate::server::commands::answer::Answer;
use crate::server::shard::router::Route;

/// Executes an order for the log of `route`.
pub(super) async fn execute<M: Member>(
    orders: &Orders<'_, M>,
    route: &Route<M>,
    order: MemberOrder,
) -> Result<Answer, Answer> {
    tracing::info!(?order, "ordered by a client");
    let MemberOrder::Change(change) = order else {
        return Ok(transfer(orders, route, order).await);
    };
    let members = route.member.status().await.configuration;
    let (change, removed) = without_new_vote(&members, change);
    let answer = change_members(orders, &members, change).await?;
    match removed {
        Some(old) => {
            let members = route.member.status().await.configuration;
            change_members(orders, &members, Change::Remove(old)).await
        }
        None => Ok(answer),
    }
}

/// Executes an order that changes no members. A cluster that manages itself would take a leadership
/// back, so it learns of the new leader.
async fn transfer<M: Member>(
    orders: &Orders<'_, M>,
    route: &Route<M>,
    order: MemberOrder,
) -> Answer {
    let (outcome, known) = (
        route.member.order(order).await,
        orders.router.keeping.catalog(),
    );
    if let Ok(Ordered::Transferred(transferred)) = outcome
        && route.id != ShardId::FIRST
        && known.is_some_and(|it| it.placement.is_managed)
    {
        let lead = ClusterOrder::Place(vec![Placing::Lead(route.id.into(), transferred.to)]);
        // The transfer is done either way.
        let _ = orders.propose(&lead).await;
    }
    ordered(outcome)
}

/// Returns the change that replaces a learner by a learner, with the member to remove after it. Any
/// other change stays as it is.
fn without_new_vote(members: &Configuration, change: Change) -> (Change, Option<NodeId>) {
    let learners = members.learners();
    match change {
        Change::Replace { old, new }
            if old != new && [old, new].iter().all(|it| learners.contains(it)) =>
        {
            (Change::Remove(old), None)
        }
        Change::Add(new) => match new.wish {
            Some(AutoPromotion::Replace(old)) if learners.contains(&old) => {
                (Change::Add(Entry { wish: None, ..new }), Some(old))
            }
            _ => (Change::Add(new), None),
        },
        change => (change, None),
    }
}

/// Returns the catalog with all that was ordered before, if the cluster has one.
async fn present_catalog<M: Member>(
    orders: &Orders<'_, M>,
) -> Result<Option<ClusterCatalog>, Answer> {
    let router = orders.router;
    if router.map().stored_catalog().is_some() {
        return orders.read(ReadLevel::Linearizable).await;
    } else if router.can_shard().is_err() {
        return Ok(None);
    }
    // After a start, the catalog may be in entries that this host has not applied yet.
    let Leadership { leader, epoch, .. } = *router.first.member.leadership().borrow();
    if leader.is_none() {
        return Err(ordered(Err(OrderError::NotLeader { leader, epoch })));
    }
    let behind = "TRYAGAIN members not changed: this member has not caught up with a leader. \
                  Ask again, or ask another member";
    let known = orders.read(ReadLevel::Linearizable).await;
    known.map_err(|_| Answer::Error(behind.into()))
}

async fn change_members<M: Member>(
    orders: &Orders<'_, M>,
    members: &Configuration,
    change: Change,
) -> Result<Answer, Answer> {
    let first = &orders.router.first.member;
    let reconfigure = |change| async {
        let changed = first.order(MemberOrder::Change(change)).await;
        changed
            .map(|done| ordered(Ok(done)))
            .map_err(|error| ordered(Err(error)))
    };
    let Some(known) = present_catalog(orders).await? else {
        return reconfigure(change).await;
    };
    let (placement, is_inherited) = (&known.placement, known.placement.is_inherited);
    if let Change::Remove(id) = change
        && placement.state_of(id) != HostState::Removed
    {
        return remove(orders, &known, id).await;
    }
    let Ok(next) = members.changed(&change) else {
        return reconfigure(change).await;
    };
    let mut gone: Vec<_> = members.members().iter().map(|it| it.id).collect();
    let is_replaced =
        |id| matches!(&change, Change::Add(new) if new.wish == Some(AutoPromotion::Replace(id)));
    gone.retain(|id| !next.contains(*id) || is_replaced(*id));
    for id in gone.iter().filter(|_| !placement.is_managed) {
        known.catalog.check_removal(*id).map_err(Answer::err)?;
    }
    let new = next.members().iter().filter(|it| !members.contains(it.id));
    let (before, after) = (members.voters().len(), next.voters().len());
    let add = |it: &Entry| Placing::Add(it.id, HostRecord::at(&it.address));
    let voters = Placing::Voters(after as u64);
    // The planner would undo these at once: it removes a removed host, and replaces a lost voter.
    let early = new
        .clone()
        .filter(|it| placement.hosts.contains_key(&it.id))
        .map(add);
    let is_added_again = early.clone().next().is_some() && !is_inherited;
    let early: Vec<_> = early
        .chain((after < before).then(|| voters.clone()))
        .collect();
    if !early.is_empty() && !is_inherited {
        orders.propose(&ClusterOrder::Place(early)).await?;
    }
    let answer = match reconfigure(change.clone()).await {
        // The keepers follow the catalog, and may have been quicker.
        Err(refusal) if is_added_again => await_members(orders, &next).await.ok_or(refusal)?,
        answer => answer?,
    };
    let late = new
        .map(add)
        .chain((after > before.max(placement.voters.into())).then_some(voters));
    let late: Vec<_> = late
        .chain(gone.iter().map(|id| Placing::Host(*id, HostState::Leaving)))
        .collect();
    if !late.is_empty() && !is_inherited {
        // The members have changed either way. The health shows a host that is left over.
        let _ = orders.propose(&ClusterOrder::Place(late)).await;
    }
    Ok(answer)
}

/// Waits until the first log has all members of `wanted`, and those that vote there vote.
async fn await_members<M: Member>(
    orders: &Orders<'_, M>,
    wanted: &Configuration,
) -> Option<Answer> {
    wait_for(|| async {
        let status = orders.router.first.member.status().await;
        let (present, log) = (&status.configuration, &status.node.log);
        let has = |id| present.contains(id) && (present.votes(id) || !wanted.votes(id));
        let is_done = wanted.members().iter().all(|member| has(member.id));
        (is_done && log.configured <= log.committed)
            .then(|| ordered(Ok(Ordered::Changed(log.configured))))
    })
    .await
}

/// Lets a host leave. Its vote and its shards go to other hosts first.
async fn remove<M: Member>(
    orders: &Orders<'_, M>,
    known: &ClusterCatalog,
    id: NodeId,
) -> Result<Answer, Answer> {
    orders.propose(&ClusterOrder::Remove(id)).await?;
    let leaving = super::map(vec![("leaving", id.to_string())]);
    if !known.catalog.logs_of(id).is_empty() {
        return Ok(leaving);
    }
    let router = orders.router;
    let left = wait_for(|| async {
        let (status, known) = (
            router.first.member.status().await,
            router.keeping.catalog()?,
        );
        // The last entry need not reach the host that it removes.
        let is_out = id == status.node.id || !status.configuration.contains(id);
        let is_removed = known.placement.state_of(id) == HostState::Removed;
        (is_removed && is_out).then_some(status.node.log.configured)
    });
    Ok(left
        .await
        .map_or(leaving, |at| ordered(Ok(Ordered::Changed(at)))))
}
