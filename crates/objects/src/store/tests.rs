use std::collections::BTreeMap;
use std::io::{Seek, SeekFrom, Write};

use xxhash_rust::xxh3::xxh3_64;

use super::*;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn rows_of(store: &Store, prefix: &[u8], from: &[u8]) -> io::Result<Model> {
    let mut found = Model::new();
    store.scan(prefix, from, &mut |key, row| {
        assert!(found.keys().all(|earlier| earlier.as_slice() < key));
        found.insert(key.to_vec(), row.to_vec());
        Ok(true)
    })?;
    Ok(found)
}

/// Makes the same drawn changes to a store and its model.
fn change(store: &mut Store, model: &mut Model, steps: std::ops::Range<u64>) -> io::Result<()> {
    for step in steps {
        let [group, item, length, kind, ..] = xxh3_64(&step.to_le_bytes()).to_le_bytes();
        let key = vec![group % 4, item % 50];
        if kind % 3 == 0 {
            store.remove(key.as_slice().into())?;
            model.remove(&key);
        } else {
            let value = vec![kind; length.into()];
            store.put(key.as_slice().into(), kind.into(), &[&value])?;
            model.insert(key.clone(), value);
        }
        let row = store.get(&key)?;
        assert_eq!(row.as_deref(), model.get(&key).map(Vec::as_slice));
    }
    Ok(())
}

#[test]
fn rows_and_digest_do_not_depend_on_the_cache_or_on_a_restart() -> io::Result<()> {
    let mut totals = Vec::new();
    for cache_bytes in [4 << 10, 1 << 20] {
        let folder = tempfile::tempdir()?;
        let mut store = Store::open(folder.path(), Closed::default(), cache_bytes)?;
        let mut model = Model::new();
        change(&mut store, &mut model, 0..400)?;
        store = Store::open(folder.path(), store.close()?, cache_bytes)?;
        change(&mut store, &mut model, 400..700)?;
        assert_eq!(rows_of(&store, &[], &[])?, model);
        let mut part = model.clone();
        part.retain(|key, _| key[0] == 2 && key[1] >= 20);
        assert_eq!(rows_of(&store, &[2], &[2, 20])?, part);
        totals.push(store.totals());
    }
    assert_eq!(totals[0], totals[1]);
    Ok(())
}

#[test]
fn an_export_has_the_rows_of_its_moment() -> io::Result<()> {
    let folders = [tempfile::tempdir()?, tempfile::tempdir()?];
    let mut store = Store::open(folders[0].path(), Closed::default(), 16 << 10)?;
    let mut model = Model::new();
    change(&mut store, &mut model, 0..300)?;
    let totals = store.totals();
    let mut reader = store.export()?;
    change(&mut store, &mut model.clone(), 300..600)?;
    store.vacuum()?;

    let mut copy = Store::open(folders[1].path(), Closed::default(), 1 << 20)?;
    while let Some(chunk) = reader.next_chunk(500)? {
        copy.import(&chunk)?;
    }
    assert_eq!(rows_of(&copy, &[], &[])?, model);
    assert_eq!(copy.totals(), totals);
    Ok(())
}

#[test]
fn a_damaged_block_is_an_error_and_no_missing_row() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut store = Store::open(folder.path(), Closed::default(), 1 << 20)?;
    store.put(b"needle".as_slice().into(), 0, &[b"value"])?;
    let closed = store.close()?;
    let path = folder.path().join(FILE);
    let place = fs::read(&path)?.windows(6).position(|at| at == b"needle");
    let mut file = File::options().write(true).open(&path)?;
    file.seek(SeekFrom::Start(place.expect("it is in the file") as u64))?;
    file.write_all(b"x")?;

    let found = Store::open(folder.path(), closed, 1 << 20).and_then(|store| {
        let is_found = store.get(b"needle").map(|row| row.is_some());
        assert!(store.is_damaged());
        is_found
    });
    assert!(found.is_err_and(|error| error.to_string().contains("damaged")));
    Ok(())
}
