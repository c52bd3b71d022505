//! Tests of the map.

use std::collections::BTreeMap;

use quorate_core::{Rng, Timestamp};

use super::consumer::Consumer;
use super::*;

type Model = BTreeMap<(u64, [u8; 1]), u64>;

/// An entry that is known by its expiry.
fn entry(key: &[u8], number: u64) -> Entry {
    Entry::new(0, key, &[], Timestamp(number))
}

fn number(entry: &Entry) -> u64 {
    entry.expiry().0
}

/// Hashes of all kinds: spread over all slots, close together, and equal.
fn draw(rng: &mut Rng) -> (u64, [u8; 1]) {
    let hash = match rng.below(4) {
        0 => rng.below(1 << 12) << 52,
        1 => rng.below(1 << 10),
        2 => 7,
        _ => rng.below(64) << 40,
    };
    (hash, [rng.below(40) as u8])
}

fn listed(trie: &Trie) -> Vec<((u64, [u8; 1]), u64)> {
    trie.iter()
        .map(|(hash, key, entry)| ((hash, [key[0]]), number(entry)))
        .collect()
}

/// Checks the order, the number of entries in each node, and that children cover what their branch says.
fn check(branch: &Branch, depth: u32) -> usize {
    let begins: u32 = branch.begins.iter().map(|word| word.count_ones()).sum();
    assert_eq!(begins as usize, branch.children.len());
    let mut count = 0;
    let mut from = 0;
    while from < SLOTS {
        let place = branch.place(from);
        assert_eq!(place.from, from);
        let child = &branch.children[place.index];
        assert!((from..place.to).all(|slot| std::ptr::eq(branch.child(slot), child)));
        let size = place.to - from;
        assert!(size.is_power_of_two() && from % size == 0);
        count += match &branch.children[place.index] {
            Node::Branch(inner) => {
                assert_eq!(size, 1);
                check(inner, depth + 1)
            }
            Node::Leaf(leaf) => {
                assert!(leaf.items.len() <= LEAF_MAX || depth == DEPTH_MAX);
                assert_eq!(leaf.items.len(), leaf.hashes.len());
                let here = |hash: &u64| (from..place.to).contains(&slot(*hash, depth));
                assert!(leaf.hashes.iter().all(here));
                leaf.items.len()
            }
        };
        from = place.to;
    }
    count
}

#[test]
fn it_holds_what_a_sorted_map_holds_and_copies_stay_as_they_are() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let (mut trie, mut model) = (Trie::default(), Model::new());
        let mut copies = Vec::new();
        for step in 0..6_000 {
            let (hash, key) = draw(&mut rng);
            // It grows, shrinks to nothing, and grows again.
            let grows = step / 1_500 % 2 == 0;
            if rng.below(10) < if grows { 7 } else { 2 } {
                let former = trie.insert(hash, entry(&key, step));
                let expected = model.insert((hash, key), step);
                assert_eq!(former.map(|former| number(&former)), expected);
            } else {
                let next = model.range((hash, key)..).next().map(|(at, _)| *at);
                let (hash, key) = next.unwrap_or((hash, key));
                let changed = trie.change(hash, &key, |entry| {
                    entry.set_expiry(Timestamp(number(entry) + 1));
                });
                assert_eq!(changed.is_some(), model.contains_key(&(hash, key)));
                let removed = trie.remove(hash, &key).map(|removed| number(&removed));
                assert_eq!(removed, model.remove(&(hash, key)).map(|digest| digest + 1));
            }
            let (hash, key) = draw(&mut rng);
            let found = trie.get(hash, &key).map(number);
            assert_eq!(found, model.get(&(hash, key)).copied());
            if step % 500 == 0 {
                trie.prefetch((0..20).map(|_| draw(&mut rng).0));
                copies.push((trie.clone(), model.clone()));
            }
        }
        copies.push((trie, model));
        for (trie, model) in &copies {
            assert_eq!(check(&trie.root, 0), model.len());
            assert_eq!(trie.len(), model.len());
            let expected: Vec<_> = model.iter().map(|(at, digest)| (*at, *digest)).collect();
            assert_eq!(listed(trie), expected);
            let (from, _) = draw(&mut rng);
            let behind = trie.iter_from(from).map(|(hash, ..)| hash);
            assert!(behind.eq(model.range((from, [0])..).map(|((hash, _), _)| *hash)));
            let mut consumer = Consumer::new(trie.clone());
            for ((_, key), digest) in model {
                let (found, entry) = consumer.peek().expect("an entry");
                assert_eq!((found, number(entry)), (&key[..], *digest));
                consumer.advance();
            }
            assert!(consumer.peek().is_none());
        }
    }
}

#[test]
fn a_map_that_has_shrunk_takes_no_more_than_one_that_has_not_grown() {
    let mut trie = Trie::default();
    let hash = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for number in 0..100_000 {
        trie.insert(hash(number), entry(&[], number));
    }
    for number in 5..100_000 {
        trie.remove(hash(number), &[]);
    }
    assert_eq!((trie.len(), trie.root.children.len()), (5, 1));
}

#[test]
fn the_differences_to_a_clone_are_the_keys_that_were_written_since() {
    let (mut rng, mut trie) = (Rng::new(5), Trie::default());
    let mut places = BTreeMap::new();
    for round in 0..40 {
        let former = trie.clone();
        // The map grows and shrinks, so that leaves are divided and joined.
        for _ in 0..rng.below(400) {
            let (hash, key) = draw(&mut rng);
            if round % 10 < 6 {
                let number = places.len() as u64;
                places.insert(number, (hash, key));
                trie.insert(hash, entry(&key, number));
            } else {
                let (hash, key) = places[&rng.below(places.len() as u64)];
                trie.remove(hash, &key);
            }
        }
        let (before, after): (Model, Model) = (
            listed(&former).into_iter().collect(),
            listed(&trie).into_iter().collect(),
        );
        let mut expected: BTreeMap<_, _> = (before.keys().chain(after.keys()))
            .map(|place| {
                (
                    *place,
                    (before.get(place).copied(), after.get(place).copied()),
                )
            })
            .collect();
        expected.retain(|_, (one, other)| one != other);
        let mut found = Vec::new();
        trie.differences(&former, &mut |one, other| {
            found.push((one.map(number), other.map(number)));
        });
        assert_eq!(found, expected.into_values().collect::<Vec<_>>());
    }
}
