//! FROZEN: never edit. The methods that the release added to tables, outside of a node.

use serde::{Deserialize, Serialize};
use traitwire_raft::table::{HasParts, Key, RowMut, StartsWithParts, Table, TableSet, UnreadableRow, Value};

#[derive(Key, Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Line {
    tenant: String,
    number: u64,
}

fn line(tenant: &str, number: u64) -> Line {
    Line { tenant: tenant.to_owned(), number }
}

/// Code of a user that works with any table.
fn count_by<K: Key + StartsWithParts<P>, V: Value, P>(table: &Table<K, V>, parts: P) -> usize {
    table.prefix_by(parts).count()
}

fn find_by<K: Key + HasParts<P>, V: Value, P>(table: &Table<K, V>, parts: P) -> Option<V> {
    table.get_by(parts)
}

#[test]
fn rows_are_found_by_borrowed_parts() {
    let mut table = Table::from([(line("ada", 1), 10), (line("ada", 2), 20), (line("adam", 1), 30)]);
    assert_eq!(find_by(&table, ("ada", &2)), Some(20));
    assert_eq!(count_by(&table, ("ada",)), 2);
    *table.get_mut_by(("ada", &1)).unwrap() += 1;
    *table.entry_by(("ada", &3)).or_default() += 5;
    assert_eq!(table.prefix_by(("ada",)).rev().map(|(_, cents)| cents).collect::<Vec<_>>(), [5, 20, 11]);
    assert_eq!(table.remove_by(("ada", &2)), Some(20));
    assert!(table.contains_key_by(("ada", &1)) && !table.contains_key_by(("ada", &2)));

    assert!(!table.remove_prefix_by(("ada",), 1));
    assert!(table.remove_prefix_by(("ada",), 1_000));
    assert_eq!(table.keys().collect::<Vec<_>>(), [line("adam", 1)]);
}

#[test]
fn a_set_has_the_same_lookups() {
    let mut set = TableSet::from([line("ada", 1), line("ada", 2), line("bob", 1), line("cy", 1), line("dan", 1)]);
    assert!(set.contains_by(("ada", &2)));
    assert_eq!(set.prefix_by(("ada",)).count(), 2);
    assert!(set.remove_by(("bob", &1)) && !set.remove_by(("bob", &1)));
    assert!(set.remove_prefix_by(("ada",), 1_000));
    assert!(set.remove_range(line("dan", 0).., 1_000));
    assert_eq!(set, TableSet::from([line("cy", 1)]));
}

#[test]
fn an_entry_is_occupied_or_vacant() {
    let mut table: Table<u8, u32> = Table::new();
    for _ in 0..2 {
        table.entry(1).and_modify(|count| *count += 1).or_insert(10);
    }
    let Err(vacant) = table.entry(2).occupied() else { panic!("there is no row 2") };
    *vacant.insert_entry(20) += 2;
    let Ok(row) = table.entry(1).occupied() else { panic!("there is a row 1") };
    assert_eq!(RowMut::remove(row), 11);
    assert_eq!(table, Table::from([(2, 22)]));
}

#[test]
fn rows_are_written_and_removed_without_reading_them() {
    let mut table: Table<u8, u32> = (0..6).map(|key| (key, 0)).collect();
    table.set(0, 7);
    let row: Result<Option<u32>, UnreadableRow> = table.try_get(&0);
    assert_eq!(row.unwrap_or_else(|unreadable| unreadable.read_as::<u32>()), Some(7));
    assert!(table.delete(&0) && !table.delete(&0));
    assert!(!table.remove_range(1..5, 2));
    assert!(table.remove_range(1..5, 1_000));
    assert_eq!(table, Table::from([(5, 0)]));
}
