//! Rules that each order has to keep, whoever has sent it and however late it is.

use quorate_kv::catalog::{
    Catalog, Change, ClusterCatalog, ClusterOrder, Order, Shard, ShardId, State as Progress,
};
use quorate_kv::store::Slots;
use quorate_placement::Order as Placing;

/// Returns a rule that the catalog has broken when it took an order.
pub(super) fn broken_rule(
    order: &ClusterOrder,
    former: &ClusterCatalog,
    known: &ClusterCatalog,
) -> Option<&'static str> {
    let (old, new) = (&*former.catalog, &*known.catalog);
    // Among several orders, one may end a change and the next forget it.
    let is_one = !matches!(order, ClusterOrder::Place(all) if all.len() > 1);
    let is_kept = |(number, _)| new.changes.contains_key(&number);
    let has_new_number = |id: &ShardId| old.shards.contains_key(id) || *id > old.last_shard;
    let rules = [
        (
            is_due(order, former, known),
            "the catalog refuses a late order (K6)",
        ),
        (
            has_each_slot_once(new),
            "the catalog gives each slot to one shard (K1)",
        ),
        (
            has_sound_changes(new),
            "a shard has one open change, of its own slots (K6)",
        ),
        (
            !is_one || old.open_changes().all(is_kept),
            "no open change is forgotten (K6)",
        ),
        (
            new.last_change >= old.last_change && new.shards.keys().all(has_new_number),
            "no number is used again (K6)",
        ),
        (
            old.shards
                .keys()
                .all(|id| is_continued(order, *id, old, new)),
            "the end of a copy, and nothing else, makes a new grant (K1)",
        ),
    ];
    rules.into_iter().find(|it| !it.0).map(|it| it.1)
}

/// Returns `true` if the catalog was in the state for which the order was made.
fn is_due(order: &ClusterOrder, former: &ClusterCatalog, known: &ClusterCatalog) -> bool {
    let is_inherited = former.placement.is_inherited;
    let open = |number| former.catalog.changes.get(number).filter(|it| it.is_open());
    let is_waiting = |it: &Change| it.state == Progress::Waiting;
    match order {
        ClusterOrder::Shards(Order::Start(number, _)) => {
            open(number).is_some_and(|it| it.target.map_or(is_inherited, |_| is_waiting(it)))
        }
        ClusterOrder::Shards(Order::Progress(number, by, _)) => open(number)
            .is_some_and(|it| matches!(it.state, Progress::Running { host, .. } if host == *by)),
        ClusterOrder::Shards(Order::Finish(number, _)) => {
            let change = known.catalog.changes.get(number);
            change.is_some_and(|it| it.state == Progress::Done)
                && open(number).is_none_or(|it| it.target.is_some() || is_inherited)
        }
        ClusterOrder::Shards(Order::Undo(number, _)) | ClusterOrder::Cancel(number) => {
            open(number).is_some()
        }
        ClusterOrder::Shards(Order::Change { after, .. }) => {
            is_inherited && *after == former.catalog.last_change
        }
        ClusterOrder::Shards(Order::Create { .. }) => is_inherited,
        ClusterOrder::TakeOver { .. } => is_inherited || known == former,
        ClusterOrder::Place(all) => all.iter().all(|it| match it {
            Placing::Abandon(number, seen) => {
                let change = former.placement.changes.get(number);
                change.is_some_and(|it| it.state == *seen)
            }
            _ => true,
        }),
        _ => true,
    }
}

fn has_each_slot_once(catalog: &Catalog) -> bool {
    let is_listed = |it: &Shard| catalog.data_sets.contains_key(&it.data_set);
    let is_whole = catalog.data_sets.iter().all(|(number, data_set)| {
        let own = catalog.serving().filter(|it| it.1.data_set == *number);
        let mut ranges: Vec<_> = own.map(|it| it.1.slots).collect();
        ranges.sort_by_key(|it| it.start());
        let follows = |end, it: &Slots| (it.start() == end).then(|| it.end());
        ranges.iter().try_fold(0, follows) == Some(Slots::COUNT)
            && (data_set.is_cluster || ranges.len() == 1)
    });
    is_whole && catalog.shards.values().all(is_listed)
}

fn has_sound_changes(catalog: &Catalog) -> bool {
    let is_sound = |(number, change): (u32, &Change)| {
        let (source, goal) = (catalog.shards.get(&change.shard), change.goal.slots);
        let is_last = |it: &Shard| it.slots.end() == goal.end() && it.slots.contains(goal.start());
        let is_beside = |id| {
            let hosts = catalog.shards.get(&id).map(|it| &it.hosts);
            change.shard == ShardId::FIRST || hosts == source.map(|it| &it.hosts)
        };
        catalog
            .change_of(change.shard)
            .is_some_and(|it| it.0 == number)
            && source.is_some_and(is_last)
            && change.target.is_none_or(is_beside)
    };
    let is_used =
        |(id, it): (&ShardId, &Shard)| !it.slots.is_empty() || catalog.change_of(*id).is_some();
    catalog.open_changes().all(is_sound) && catalog.shards.iter().skip(1).all(is_used)
}

/// Returns `true` if a shard of the `old` catalog has only changed or gone for a reason.
fn is_continued(order: &ClusterOrder, id: ShardId, old: &Catalog, new: &Catalog) -> bool {
    let copy = old.change_of(id).filter(|it| it.1.target.is_some());
    let has_ended = copy.is_some_and(|it| !new.changes.get(&it.0).is_some_and(Change::is_open));
    let was = &old.shards[&id];
    match (new.shards.get(&id), order) {
        (Some(is), _) => {
            (is.data_set, is.policy) == (was.data_set, was.policy)
                && is.generation == was.generation + u64::from(has_ended)
                && (has_ended || (is.slots, is.index_base) == (was.slots, was.index_base))
        }
        (None, ClusterOrder::Drop(number)) => *number == was.data_set && *number != 0,
        (None, ClusterOrder::GiveUp(lost, _)) if *lost == id => id != ShardId::FIRST,
        (None, _) => has_ended,
    }
}
