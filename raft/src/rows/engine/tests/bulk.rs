//! Reading whole tables, as backups and transfers do.

use super::*;
use crate::rows::header::TableId;
use crate::rows::merge::Change;

fn read_all(engine: &Engine, table: TableId) -> io::Result<Vec<Change>> {
    engine.view().iter_all(table).changes.collect()
}

fn rows(table: TableId) -> Vec<Change> {
    (0..1_000_u32).map(|key| (key.to_be_bytes().into(), Some([table as u8; 100].into()))).collect()
}

/// An engine whose only file has the tables 2 and 4, and that file.
fn two_tables(path: &Path) -> (Engine, lsm_tree::Table) {
    let engine = Engine::create(path, 64 * MIB, Arc::default()).unwrap();
    // No compactor starts, so only the test reads the file.
    *engine.compactor.lock() = Some(thread::spawn(|| ()));
    let mut changes = [2, 4].into_iter().flat_map(|table| rows(table).into_iter().map(move |row| Ok((table, row))));
    engine.write(1, &TablesHeader::default(), &mut changes).unwrap();
    let file = engine.inner.view().files().next().unwrap().clone();
    (engine, file)
}

#[test]
fn a_table_has_only_its_own_rows_of_a_shared_file() {
    let path = tempfile::tempdir().unwrap();
    let (engine, _) = two_tables(path.path());
    for (table, expected) in [(1, vec![]), (2, rows(2)), (3, vec![]), (4, rows(4)), (5, vec![])] {
        assert!(read_all(&engine, table).unwrap() == expected, "table {table}");
    }
}

#[test]
fn the_rows_stay_out_of_the_cache() {
    let path = tempfile::tempdir().unwrap();
    let (engine, file) = two_tables(path.path());
    let cached_before = file.cache.size();
    read_all(&engine, 2).unwrap();
    assert_eq!(file.cache.size(), cached_before);
}

#[test]
fn a_file_that_cannot_be_opened_again_is_still_read() {
    let path = tempfile::tempdir().unwrap();
    let (engine, file) = two_tables(path.path());
    fs::remove_file(&*file.path).unwrap();
    assert!(read_all(&engine, 2).unwrap() == rows(2));
}

#[test]
fn a_changed_or_shortened_file_is_damage() {
    let path = tempfile::tempdir().unwrap();
    let (engine, file) = two_tables(path.path());
    let intact = fs::read(&*file.path).unwrap();
    // These are the header of the first block, and some bytes of it and of the second.
    for position in (0..40).chain((40..7_000).step_by(100)) {
        let mut changed = intact.clone();
        changed[position] ^= 0x80;
        for bytes in [&changed[..], &intact[..position]] {
            fs::write(&*file.path, bytes).unwrap();
            let error = read_all(&engine, 2).err().unwrap_or_else(|| panic!("byte {position} is not checked"));
            assert!(is_damage(&error), "byte {position}: {error}");
        }
    }
}
