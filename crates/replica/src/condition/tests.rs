use alloc::vec::Vec;

use quorate_core::{Epoch, NodeId};

use super::*;

const SNAPSHOT: SnapshotMeta = SnapshotMeta {
    position: Position(3),
    epoch: Epoch {
        round: 1,
        node: NodeId(1),
    },
    bytes: 1,
    checksum: 0,
};
const AT: Position = Position(7);
const COMMITTED: Position = Position(20);

/// Events from a healthy state on, and what is allowed after them.
///
/// `share` is a read by other members only.
/// `urgent` is a snapshot for a full log. `retry` and `stopped` are the errors of a new command.
/// `rebuild..N` applies the log again up to index N. `ends` and `differs` are reasons to exit.
#[rustfmt::skip]
const TABLE: &[(&str, &str)] = &[
    ("",                                     "apply queue read snapshot urgent compare propose"),
    ("install",                              "queue compare propose"),
    ("install replaced",                     "apply queue read snapshot urgent compare propose"),
    ("save",                                 "queue read snapshot urgent compare propose"),
    ("save ready",                           "apply queue read snapshot urgent compare propose"),
    ("save install replaced",                "apply queue read snapshot urgent compare propose"),
    ("halt",                                 "queue read snapshot urgent compare propose ends"),
    ("save halt ready",                      "queue read snapshot urgent compare propose ends"),
    ("install halt",                         "queue compare propose ends"),
    ("halt install replaced",                "apply queue read snapshot urgent compare propose"),
    ("reload panic",                         "compare stopped rebuild..7"),
    ("reload panic replaced",                "apply read snapshot urgent compare stopped rebuild..7"),
    ("panic rebuilt",                        "apply read snapshot urgent compare stopped"),
    ("panic install replaced",               "apply queue read snapshot urgent compare propose"),
    ("mismatch halt",                        "queue urgent compare retry ends"),
    ("mismatch reload rebuild",              "retry rebuild..21"),
    ("mismatch reload rebuild replaced",     "apply retry rebuild..21"),
    ("mismatch rebuild match",               "apply retry rebuild..21"),
    ("mismatch rebuild rebuilt",             "apply queue urgent compare retry"),
    ("mismatch rebuild rebuilt match",       "apply queue read snapshot urgent compare propose"),
    ("mismatch rebuild rebuilt lost",        "queue urgent compare retry differs"),
    ("mismatch rebuild install",             "queue compare propose"),
    ("mismatch rebuild install replaced",    "apply queue read snapshot urgent compare propose"),
    ("mismatch rebuild panic",               "apply compare stopped rebuild..7"),
    ("mismatch rebuild panic rebuilt",       "apply urgent compare stopped"),
    ("mismatch rebuild panic rebuilt match", "apply read snapshot urgent compare stopped"),
    ("unchecked",                            "apply queue share snapshot urgent compare propose"),
    ("unchecked contradiction",              "apply queue compare retry"),
    ("contradiction install replaced",       "apply queue compare retry"),
    ("unchecked contradiction vindicated",   "apply queue read snapshot urgent compare propose"),
    ("dispute",                              "apply queue share snapshot urgent compare retry"),
];

fn after(events: &str) -> Condition {
    let mut condition = Condition::default();
    for event in events.split_whitespace() {
        match event {
            "install" => condition.on_install(SNAPSHOT),
            "reload" => condition.on_reload(SNAPSHOT),
            "replaced" => condition.on_replaced(),
            "save" => condition.on_save_due(),
            "ready" => condition.on_save_ready(),
            "halt" => condition.on_machine_halt(AT),
            "panic" => condition.on_panic(AT, event.into()),
            "mismatch" => condition.on_mismatch(AT),
            "rebuild" => condition.on_rebuild(),
            "rebuilt" => condition.on_rebuilt(),
            "unchecked" => condition.on_unchecked(true),
            "contradiction" => condition.on_contradiction(AT),
            "vindicated" => condition.on_vindicated(),
            "dispute" => condition.on_disputed(true),
            "match" => condition.on_match(),
            "lost" => condition.on_lost(AT, event.into()),
            _ => panic!("no event is called {event}"),
        }
    }
    condition
}

fn answers(condition: &Condition) -> String {
    let proposal = match condition.may_propose(Duration::ZERO) {
        Ok(()) => "propose",
        Err(RequestError::Overloaded { .. }) => "retry",
        Err(RequestError::Stopped) => "stopped",
        Err(other) => panic!("{other}"),
    };
    let end = condition.rebuild_end(COMMITTED);
    let rebuild = alloc::format!("rebuild..{}", end.unwrap_or_default().get());
    let differs = condition.halted(|| None).map(|halted| halted.differs);
    let all = [
        (condition.may_apply(), "apply"),
        (condition.may_queue(), "queue"),
        (condition.may_serve(), "read"),
        (condition.may_read() && !condition.may_serve(), "share"),
        (condition.may_snapshot(false), "snapshot"),
        (condition.may_snapshot(true), "urgent"),
        (condition.may_compare(), "compare"),
        (true, proposal),
        (condition.is_rebuilding(), &rebuild),
        (differs == Some(false), "ends"),
        (differs == Some(true), "differs"),
    ];
    let given = all.iter().filter(|(yes, _)| *yes).map(|(_, word)| *word);
    given.collect::<Vec<_>>().join(" ")
}

#[test]
fn each_combination_allows_what_the_table_says() {
    for (events, expected) in TABLE {
        assert_eq!(answers(&after(events)), *expected, "after `{events}`");
    }
}

#[test]
fn the_machine_gives_the_reason_only_for_its_own_halt() {
    for (events, reason) in [("halt", "the machine's"), ("mismatch lost", "lost")] {
        let condition = after(events);
        let halted = condition.halted(|| Some("the machine's")).expect("it ends");
        assert_eq!((halted.position, &*halted.reason), (AT, reason));
    }
}
