//! Rare states, which runs count to show that the checks had something to check.

macro_rules! rare {
    ($($name:ident $text:literal)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Rare { $($name),* }

        impl Rare {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),*];

            pub(crate) const fn text(self) -> &'static str {
                match self { $(Self::$name => $text),* }
            }
        }
    };
}

rare! {
    Split "a shard was split"
    NewPolicy "a shard got another policy"
    Moved "a shard moved to other hosts"
    LeftFirst "database 0 left the first log"
    Redirected "the view redirected a client during faults"
    Down "the view rightly said that a shard is down"
    Drain "a drain opened changes"
    Rebalance "a rebalance opened changes"
    OwnSplit "a cluster split a shard by itself"
    OwnPolicy "a cluster tried a change of policy again"
    Recreated "a data set was dropped, and its number used again"
    GivenUp "a shard was given up while its log still ran"
    InheritedMove "a catalog was taken over during a move"
    InheritedCopy "a catalog was taken over during a copy"
    InheritedMemory "a catalog was taken over with a log in memory"
    Excluded "a catalog was taken over without a dead host"
    FollowerGrant "a follower gave a grant while a link was cut"
    Abandoned "the planner undid a copy without a sign of life"
    Concurrent "a change was refused because of another one"
    UndoneFrozen "a copy was undone while its slots were frozen"
    UndoneMove "a move was undone while its new hosts voted"
    UndoneDown "a change was undone while one of its hosts was down"
    Resumed "a move went on under a new leader"
    SlowFetch "a new host took seven seconds to fetch a shard"
    LateFinish "a change was finished after it was undone"
    LateUndo "a change was undone after it was finished"
    LateChunk "a chunk arrived again behind a later one"
    LateGrant "an old grant arrived while slots were frozen"
    LateFreeze "a freeze arrived after the end of its copy"
    LateMembers "a late order changed the members"
    Deposed "a deposed leader gave an order"
    Skewed "a freeze was refused because of the clocks"
    Rounds "a copy was too large for one round"
    Purges "a purge took several steps"
    Expired "a key expired while it was copied"
    FrozenWrite "a frozen slot refused a write"
    StaleWrite "the former owner refused a write"
    StaleRead "the former owner refused a read"
    CrashFrozen "the host that copies was killed while the slots were frozen"
    WrongState "the host that copies had a wrong state while the slots were frozen"
    Elected "a shard got another leader while its keys were copied"
    SkippedSplit "a member skipped a whole split"
    OldCatalog "a host started with an older catalog"
    RemovedLog "a host started with the log of a removed shard"
    LostDisk "a voter lost its disk"
    OlderCopy "a host got back its copy from the time as the only voter"
    LostEntries "a promotion lost entries"
    LostFreeze "a promotion lost a freeze"
    LostMemory "a log in memory lost everything"
    LostFrozen "a log in memory was lost while its slots were frozen"
    Reborn "a log in memory was founded again"
    LostShard "a shard on disk lost its only copy"
    LostBeside "the copy of a lost log was open beside the next"
    Reelected "a primary was elected again after it had lost entries"
    Rival "a second host claimed a copy"
    DamagedChunk "a chunk was damaged"
    Forgotten "the end of a change arrived after the catalog had forgotten it"
    Flushed "a shard was flushed after a copy"
    FrozenTrial "a write lost its slots after it was evaluated"
    StaleTrial "a key changed after a write was evaluated"
    WatchHeld "a watch let a transaction run"
    MovedWatch "a watched key moved and was written"
    DroppedWatches "a shard had too many watches"
    RepeatedWrite "a session repeated a write after its key had moved"
    RebuiltSplit "a member replayed a change of its slots"
    Linearizable "keys were checked for linearizability after a copy under faults"
}
