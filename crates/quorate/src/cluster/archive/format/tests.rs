//! Bytes that all later versions must read, and the choice of the objects that count.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use quorate_core::{Epoch, NodeId, Timestamp};
use quorate_placement::{Catalog, Log, LogId};

use super::chain::Chain;
use super::inventory::{ClusterFolder, Description, Inventory, Key};
use super::name::Object;
use super::pack::{Item, Pack, Packs};
use super::store::{Store, WITH_PACKS};
use super::{Digest, base, encode, piece};

/// Returns the indexes that can be restored from objects with these names, less their times.
fn spans(names: &[&str]) -> Vec<(u64, u64)> {
    let parse = |name| Object::parse(&format!("000000000000000_{name}"), 0).unwrap();
    let chain = Chain::of(&names.iter().map(parse).collect::<Vec<_>>());
    let spans = chain.spans().into_iter();
    spans
        .map(|span| (span.first.position.0, span.last.position.0))
        .collect()
}

#[test]
fn only_linked_objects_count() {
    let base = "5_base-9-1-0-1_1-0-7";
    let piece = "8_piece-6-0_1-0-7";
    let late = "30_piece-9-0_1-0-7";
    assert_eq!(spans(&["5_part-9-0_1-0-7", piece]), []);
    assert_eq!(spans(&[late, piece, "7_piece-6-0_1-0-7", base]), [(5, 30)]);
    assert_eq!(spans(&[base, late, "30_end_0-0-0"]), [(5, 5)]);
    let successor = "12_piece-9-0_3-0-9_1-0-7_8";
    let rival = "20_piece-6-0_2-0-8_1-0-7_5";
    assert_eq!(spans(&[base, piece, late, rival, successor]), [(5, 12)]);
    let without_its_link = "12_piece-9-0_3-0-9_2-0-8_8";
    assert_eq!(spans(&[base, piece, without_its_link]), [(5, 5)]);
}

#[test]
fn log_whose_first_piece_has_no_time_begins_with_its_series() {
    let names = [
        "000000000000000_1_piece-1-0_1-0-700",
        "000000000000900_2_piece-2-900_1-0-700",
    ];
    let objects = names.map(|name| Object::parse(name, 0).unwrap());
    for listed in [&objects[..1], &objects] {
        let chain = Chain::of(listed);
        assert_eq!(chain.began(), Some(Timestamp(700)));
        assert_eq!(chain.spans()[0].first.time, Timestamp(700));
    }
}

#[test]
fn heads_have_these_bytes() {
    let digest = Some(Digest {
        version: 1,
        value: 2,
    });
    let epoch = Epoch {
        round: 3,
        node: NodeId(4),
    };
    let of_base = |form| encode(&base::Head { form, digest });
    assert_eq!(
        of_base(base::Form::Replica(epoch)),
        b"\0\x03\x04\x01\x01\x02"
    );
    assert_eq!(
        of_base(base::Form::Machine { has_lengths: true }),
        b"\x01\x01\x01\x01\x02"
    );
    let mut head = piece::Head {
        digest,
        build: Some("b".into()),
        ..piece::Head::default()
    };
    head.skipped.insert(5, 6);
    assert_eq!(encode(&head), b"\x01\x05\x06\x01\x01\x02\x01\x01b");
}

#[tokio::test]
async fn inventory_has_these_bytes_and_later_logs_complete_it() {
    let store = Store(Arc::new(InMemory::new()));
    let mut log = Log::default();
    log.name = "a".into();
    log.kind = "k".into();
    log.copies = 5;
    log.history = Some(6);
    let mut catalog = Catalog::default();
    catalog.serial = 4;
    catalog.last_log = LogId::new(2);
    catalog.logs.insert(LogId::new(2), log.clone().into());
    let mut inventory = Inventory::default();
    inventory.follow(&catalog, Timestamp(8)).unwrap();
    ClusterFolder::list(&store, 7)
        .await
        .unwrap()
        .write(&mut inventory)
        .await
        .unwrap();
    let stored = store
        .0
        .get(&Path::from("cluster-7/logs-4-9"))
        .await
        .unwrap();
    let golden = b"QRTARCHV\x01\x04\x09\0\x02\0\x01\x02\x06\x01a\x01k\x01\
        \x23raft/push/quorum/linearizable/fsync\x01\x05\0\0\0\0\0\0\0\x09\xcb\x02\x0a";
    assert_eq!(stored.bytes().await.unwrap(), golden[..]);

    for (id, name) in [(1, "dropped"), (3, "new")] {
        log.name = name.into();
        let folder = Key::of(LogId::new(id), &log).unwrap().folder(7);
        assert_eq!(folder.as_ref(), format!("cluster-7/{id}-6"));
        Description::of(&log).put(&store, &folder).await.unwrap();
    }
    let mut folder = ClusterFolder::list(&store, 7).await.unwrap();
    let mut inventory = folder.read().await.unwrap();
    folder.complete(&mut inventory).await.unwrap();
    assert_eq!(inventory.logs.len(), 3);
    assert!(inventory.living().into_keys().eq(["a", "new"]));

    inventory.in_force.insert("k".into(), 2);
    folder.write(&mut inventory).await.unwrap();
    let path = Path::from("cluster-7/logs-4-10");
    let (_, rest) = store.decode::<Inventory>(&path).await.unwrap();
    assert_eq!(rest, b"\x01\x01k\x02"[..]);
    assert_eq!(folder.read().await.unwrap().in_force, inventory.in_force);

    inventory.keep = Some(std::time::Duration::from_secs(60));
    folder.write(&mut inventory).await.unwrap();
    let path = Path::from("cluster-7/logs-4-11");
    let (_, rest) = store.decode::<Inventory>(&path).await.unwrap();
    assert_eq!(rest, b"\x01\x01k\x02\x3c\0"[..]);
    assert_eq!(folder.read().await.unwrap().keep, inventory.keep);
}

#[tokio::test]
async fn pack_has_these_bytes() {
    let store = Store(Arc::new(InMemory::new()));
    let mut object = Object::parse("000000000000013_12_piece-10-11_3-4-5_6-7-8_9", 0).unwrap();
    object.bytes = 4;
    let key = Key {
        log: LogId::new(1),
        history: 2,
    };
    let pack = Pack {
        run: 1,
        number: 3,
        needed_from: 2,
        time: Timestamp(13),
        pieces: 1,
        bytes: 0,
    };
    let path = pack.path(7);
    assert_eq!(
        path.as_ref(),
        "cluster-7/packs/000000000000013_1_3_2_pieces-1"
    );
    let body = Pack::encode(
        &path,
        &[Item {
            key,
            object,
            body: "body".into(),
        }],
    );
    store.put_as(WITH_PACKS, &path, body).await.unwrap();

    let numbers = [
        1,
        2,
        3,
        4,
        5,
        6,
        7,
        8,
        9,
        10,
        11,
        12,
        13,
        141,
        4,
        crc32c::crc32c(b"body").into(),
    ];
    let entry = numbers.map(u64::to_le_bytes).concat();
    let checksum = crc32c::crc32c(&[path.as_ref().as_bytes(), &entry].concat()).to_le_bytes();
    let golden = [&b"QRTARCHV\x02"[..], &entry, &checksum, b"body"].concat();
    let stored = store.0.get(&path).await.unwrap().bytes().await.unwrap();
    assert_eq!(stored[..stored.len() - 4], golden);

    let listed = Pack::list(&store, 7, Timestamp::ZERO).await.unwrap();
    let mut packs = Packs::default();
    packs.follow(&store, 7, listed, &|_| true, 0).await.unwrap();
    assert_eq!(packs.of(key)[0].object, object);
}
