//! Trials, and the watches and edits that their effects rely on.

use quorate_core::{ApplyContext, Position, Rng, SnapshotSource, StateMachine};

use super::*;
use crate::store::{NOT_SERVED, Outcomes, ShardCommand, Slots};

const KEYS: [&[u8]; 3] = [b"a", b"b", b"c"];

fn apply(store: &mut KvStore, time: u64, command: &[u8]) -> Reply {
    let at = ApplyContext {
        position: Position(time),
        time: Timestamp(time),
    };
    store.apply(at, command)
}

/// Returns an empty store whose commands have this version.
fn store_of(version: u16) -> KvStore {
    let mut store = KvStore::new();
    if version == Update::VERSION {
        apply(&mut store, 1, &Update::default().encode());
    }
    store
}

fn trial(store: &KvStore, time: u64) -> Trial {
    Trial::new(store, Timestamp(time), Trial::BYTES_MAX)
}

fn effect(trial: &Trial) -> Option<Bytes> {
    trial.effect(Note::None).map(|effect| effect.command)
}

fn expire(key: &[u8], millis: i64, since: ExpireBase) -> Command<'_> {
    let (key, only) = (Raw(key), ExpireCondition::Always);
    Command::Expire {
        key,
        millis,
        since,
        only,
    }
}

fn append<'a>(key: &'a [u8], value: &'a [u8]) -> Command<'a> {
    Command::Append {
        key: Raw(key),
        value: Raw(value),
        bytes_max: u64::MAX,
    }
}

/// Executes a random write. Values lie on both sides of the size of a page.
fn write_any(rng: &mut Rng, trial: &mut Trial) {
    let [key, other] = [(); 2].map(|()| KEYS[rng.below(3) as usize]);
    let [length, offset] =
        [(); 2].map(|()| [0, 3, 600, PAGE_BYTES - 1, 2 * PAGE_BYTES + 9][rng.below(5) as usize]);
    let value = vec![rng.below(3) as u8; length];
    let command = match rng.below(30) {
        0..4 => Command::set(key, &value),
        4..7 => Command::delete(key),
        7..11 => append(key, &value[..length.min(700)]),
        11..15 => expire(
            key,
            1_000_000 + rng.below(2).cast_signed(),
            ExpireBase::Epoch,
        ),
        15..18 => Command::Persist { key: Raw(key) },
        18..23 => return trial.copy(&key.into(), other).expect("it fits"),
        23 if trial.has_updates => Command::Clear,
        _ => return trial.write_at(key, offset, &value).expect("it fits"),
    };
    trial.write(command).expect("it fits");
}

#[test]
fn the_effect_of_a_trial_leads_to_the_state_of_the_trial_however_late_it_is_applied() {
    for version in [Transaction::VERSION, Update::VERSION] {
        let (mut rng, mut store) = (Rng::new(version.into()), store_of(version));
        for round in 1..300 {
            let mut trial = trial(&store, 100 * round);
            for _ in 0..=rng.below(4) {
                let fails = rng.one_in(4);
                let _ = trial.all_or_nothing(|trial| {
                    write_any(&mut rng, trial);
                    if fails { Err(()) } else { Ok(()) }
                });
            }
            if let Some(effect) = effect(&trial) {
                assert!(Outcomes::of(&apply(&mut store, 100 * round + 77, &effect)).is_some());
            }
            for key in KEYS {
                let content = |store: &KvStore| (store.get(key), store.expiry(key));
                assert!(content(&store) == content(&trial.store), "round {round}");
            }
            let mut snapshot = store.snapshot();
            let restored = KvStore::restore(&mut std::iter::from_fn(|| snapshot.next_chunk(9000)));
            assert_eq!(
                restored.map(|it| it.digest()),
                Ok(store.digest()),
                "round {round}"
            );
        }
    }
}

#[test]
fn an_effect_is_only_applied_on_what_its_trial_has_seen() {
    for (other, lists, applies) in [
        (Command::set(b"read", b"2"), false, false),
        (expire(b"read", 99, ExpireBase::Now), false, false),
        (Command::set(b"new", b"2"), false, true),
        (Command::set(b"new", b"2"), true, false),
        (Command::delete(b"other"), true, false),
        (Command::set(b"other", b"2"), true, true),
    ] {
        let mut store = store_of(Update::VERSION);
        for key in [&b"read"[..], b"other"] {
            apply(&mut store, 2, &Command::set(key, b"1").encode());
        }
        let mut trial = trial(&store, 3);
        trial.look([&b"read"[..]]).expect("it fits");
        if lists {
            trial.list().expect("there are updates");
        }
        assert_eq!(effect(&trial), None, "it has only read");
        trial.write(Command::add(b"written", 1)).expect("it fits");
        apply(&mut store, 4, &other.encode());
        apply(&mut store, 5, &effect(&trial).expect("it has written"));
        assert_eq!(store.exists(b"written"), applies, "{other:?}");
    }
}

/// Returns `true` if `commands` end a watch of a key that is `present` or not.
fn ends_watch(present: bool, commands: &[Command<'_>], evaluated: bool) -> bool {
    let key = b"key";
    let mut store = store_of(Update::VERSION);
    if present {
        apply(&mut store, 2, &Command::set(key, b"1").encode());
    }
    let watch = Update::watch(vec![Raw(key)]).encode();
    let token = Update::tokens(&apply(&mut store, 3, &watch)).expect("a token")[0];
    let mut trial = trial(&store, 4);
    for command in commands {
        if evaluated {
            trial.write(command.clone()).expect("it fits");
        } else {
            apply(&mut store, 4, &command.encode());
        }
    }
    effect(&trial).map(|effect| apply(&mut store, 4, &effect));
    // Neither the watch of another client nor a snapshot changes the outcome.
    apply(&mut store, 5, &watch);
    let mut snapshot = store.snapshot();
    let restored = KvStore::restore(&mut std::iter::from_fn(|| snapshot.next_chunk(1)));
    let exec = Update::new([(Raw(key), token)], Vec::new(), 0).encode();
    let reply = apply(&mut restored.expect("it is whole"), 6, &exec);
    reply == Reply::Nil
}

#[test]
fn the_effect_of_a_trial_that_has_listed_the_keys_is_refused_after_a_split() {
    // `b` is in slot 3300.
    for slots in [Slots::new(0, Slots::COUNT - 1), Slots::new(1, Slots::COUNT)] {
        let mut store = store_of(Update::VERSION);
        let mut trial = trial(&store, 1);
        trial.list().expect("there are updates");
        trial.write(Command::set(b"b", b"")).expect("it is served");
        let (effect, generation) = (effect(&trial).expect("it writes"), 1);
        assert!(Outcomes::of(&apply(&mut store.clone(), 1, &effect)).is_some());
        apply(
            &mut store,
            1,
            &ShardCommand::Grant { generation, slots }.encode(),
        );
        assert_eq!(apply(&mut store, 1, &effect), NOT_SERVED);
    }
}

#[test]
fn every_write_ends_a_watch_and_nothing_else_does() {
    let key = b"key";
    let set = |only| Command::Set {
        key: Raw(key),
        value: Raw(b"1"),
        only,
        expiry: Expiry::Keep,
        get: false,
    };
    let (same, delete) = (set(SetCondition::Always), Command::delete(key));
    let expires = |millis| expire(key, millis, ExpireBase::Now);
    let persist = Command::Persist { key: Raw(key) };
    // Whether the key is present, what happens after the watch, and whether that ends it.
    let cases = [
        (true, vec![same.clone()], true),
        (
            true,
            vec![Command::add(key, 1), Command::add(key, -1)],
            true,
        ),
        (true, vec![append(key, b"")], true),
        (true, vec![expires(99), persist.clone()], true),
        (true, vec![delete.clone(), same.clone()], true),
        (true, vec![Command::Clear], true),
        (false, vec![same.clone(), delete.clone()], true),
        (false, vec![same.clone(), Command::Clear], true),
        (false, vec![same.clone(), expires(0)], true),
        (
            true,
            vec![
                set(SetCondition::Absent),
                persist,
                Command::set(b"other", b""),
            ],
            false,
        ),
        (
            false,
            vec![
                set(SetCondition::Present),
                delete,
                expires(9),
                Command::Clear,
            ],
            false,
        ),
    ];
    for (present, commands, ends) in cases {
        for evaluated in [false, true] {
            let ended = ends_watch(present, &commands, evaluated);
            assert_eq!(ended, ends, "{commands:?}, {evaluated}");
        }
    }
}

#[test]
fn a_watch_ends_when_its_key_expires_but_not_if_it_had_expired() {
    for (watched, ends) in [(5, true), (20, false)] {
        let mut store = store_of(Update::VERSION);
        apply(&mut store, 2, &Command::set(b"key", b"").encode());
        apply(
            &mut store,
            2,
            &expire(b"key", 10, ExpireBase::Epoch).encode(),
        );
        let reply = apply(
            &mut store,
            watched,
            &Update::watch(vec![Raw(b"key")]).encode(),
        );
        let watch = Watch::Token(Update::tokens(&reply).expect("a token")[0]);
        store.advance(Timestamp(30));
        assert_eq!(!watch.holds(&store, b"key"), ends);
    }
}

#[test]
fn small_changes_to_a_large_value_share_its_other_pages_and_propose_few_bytes() {
    let mut store = store_of(Update::VERSION);
    apply(
        &mut store,
        2,
        &Command::set(b"a", &vec![7; 40 * PAGE_BYTES]).encode(),
    );
    let page = |store: &KvStore, key| {
        let pages = store.live(key).and_then(Entry::pages).expect("it is large");
        pages.page(20).as_ptr()
    };
    let before = store.clone();
    apply(&mut store, 3, &append(b"a", b"more").encode());
    apply(&mut store, 3, &expire(b"a", 99, ExpireBase::Now).encode());
    let mut trial = trial(&store, 4);
    trial
        .write_at(b"a", 5 * PAGE_BYTES - 1, b"xy")
        .expect("it fits");
    trial.write(append(b"a", b"more")).expect("it fits");
    assert!(trial.bytes() < 5 * PAGE_BYTES);
    trial
        .copy(&Bytes::from_static(b"a"), b"b")
        .expect("it fits");
    trial
        .write_at(b"sparse", 30 * PAGE_BYTES, b"x")
        .expect("it fits");
    let effect = effect(&trial).expect("it has written");
    assert!(effect.len() < 150, "{}", effect.len());
    apply(&mut store, 5, &effect);
    assert_eq!(
        [page(&store, b"a"), page(&store, b"b")],
        [page(&before, b"a"); 2]
    );
    // Nothing has hashed the whole value.
    assert_eq!(
        store.live(b"a").map(|entry| entry.flat_digest_or(|| 0)),
        Some(0)
    );
}

#[test]
fn a_trial_holds_a_limited_number_of_bytes() {
    const PIECE: usize = 1 << 16;
    let (value, mut trial) = (vec![0; PIECE], trial(&KvStore::new(), 1));
    let mut set = |name: &str| trial.write(Command::set(name.as_bytes(), &value));
    for _ in 0..100 {
        assert_eq!(set("same"), Ok(Reply::Ok), "it replaces itself");
    }
    let written = (0..40).take_while(|number| set(&number.to_string()).is_ok());
    assert_eq!(written.count(), Trial::BYTES_MAX / PIECE - 2);
    assert_eq!(trial.write(append(b"0", &value)), Err(NotTried::TooMuch));
    // Keys that are only read count as well.
    let long = |number: u64| [&number.to_le_bytes()[..], &value[..6_000]].concat();
    let looked = (0..100).take_while(|number| trial.look([&long(*number)[..]]).is_ok());
    assert!((1..20).contains(&looked.count()));
}

/// These bytes never change. The other formats are in `tests/golden`.
#[test]
fn updates_have_the_bytes_of_version_3() {
    let key = Raw(b"key");
    let whole = Update {
        note: Note::Claim {
            tag: 300,
            millis: 500,
        },
        conditions: vec![
            Condition::Watched(key, 300),
            Condition::Content(key, Some(7)),
            Condition::KeyChanges(9),
            Condition::Never,
        ],
        steps: vec![Step::Count],
        edits: vec![Edit {
            key,
            base: Some(Raw(b"base")),
            len: 70_000,
            writes: vec![(300, Raw(b"new"))],
            expiry: Some(Timestamp(5)),
        }],
        watch: vec![key],
        values_bytes_max: 1 << 26,
    };
    let notes = [Note::None, Note::Reader(300)];
    let all = notes.map(|note| Update {
        note,
        ..Update::default()
    });
    let line = |update: &Update<'_>| {
        assert_eq!(Update::decode(&update.encode()).as_ref(), Some(update));
        format!("Update {:x}\n", update.encode())
    };
    let lines: String = all.iter().chain([&whole]).map(line).collect();
    expect_test::expect_file!["../../../tests/golden/v3/updates.txt"].assert_eq(&lines);
}
