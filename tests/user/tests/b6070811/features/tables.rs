//! FROZEN: never edit. The methods and traits of `Table` and `TableSet`, outside of a node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use schemars::schema_for;
use traitwire_raft::table::{
    CHANGE_BYTES_MAX, Entry, HasPrefix, Iter, KEY_BYTES_MAX, Key, RowMut, Table, TableSet, VALUE_BYTES_MAX, Value,
};

fn text(text: &str) -> String {
    text.to_owned()
}

/// Code of a user that works with any table.
fn count_with_prefix<K: Key + HasPrefix<P>, V: Value, P: ?Sized>(table: &Table<K, V>, prefix: &P) -> usize {
    table.prefix(prefix).count()
}

fn is_plain_data<T: Clone + Default + Eq + std::fmt::Debug + Send + Sync + 'static>(_: &T) {}

#[test]
fn rows_are_written_and_removed() {
    let mut table: Table<String, u32> = Table::new();
    assert!(table.is_empty());
    assert_eq!(table.insert(text("a"), 1), None);
    assert_eq!(table.insert(text("a"), 2), Some(1));
    let row: Option<RowMut<'_, u32>> = table.get_mut("a");
    *row.unwrap() += 1;
    let entry: Entry<'_, u32> = table.entry(text("b"));
    *entry.or_default() += 4;
    table.entry(text("b")).or_insert(9);
    table.entry(text("c")).or_insert_with(|| 5);
    table.extend([(text("d"), 6), (text("e"), 7)]);
    assert_eq!(table.values().collect::<Vec<_>>(), [3, 4, 5, 6, 7]);

    assert_eq!(table.remove("c"), Some(5));
    assert!(table.contains_key("b") && !table.contains_key("c"));
    assert_eq!(table.pop_first(), Some((text("a"), 3)));
    assert_eq!(table.pop_last(), Some((text("e"), 7)));
    assert_eq!(table.get("d"), Some(6));
    assert_eq!(table.len(), 2);
    is_plain_data(&table);
    table.clear();
    assert_eq!(table, Table::default());
}

#[test]
fn rows_are_read_in_the_order_of_their_keys() {
    let table: Table<i32, char> = [(300, 'd'), (-300, 'a'), (0, 'c'), (-1, 'b')].into_iter().collect();
    let rows: Iter<'_, (i32, char)> = table.range(-1..300);
    assert_eq!(rows.rev().collect::<Vec<_>>(), [(0, 'c'), (-1, 'b')]);
    assert_eq!(table.keys().collect::<Vec<_>>(), [-300, -1, 0, 300]);
    assert_eq!(table.first(), Some((-300, 'a')));
    assert_eq!(table.last(), Some((300, 'd')));
    assert!(table.iter().eq(&table));

    let words = Table::from([(text("ab"), ()), (text("abc"), ()), (text("b"), ())]);
    assert_eq!(count_with_prefix(&words, "ab"), 2);
    // The prefix of a tuple is its whole first part.
    let pairs = Table::from([((text("ab"), 1_u8), ()), ((text("abc"), 1), ())]);
    assert_eq!(count_with_prefix(&pairs, "ab"), 1);
    let bytes = Table::from([(vec![0_u8, 1], 'a'), (vec![1], 'b')]);
    assert_eq!(bytes.get(&[0_u8, 1][..]), Some('a'));
    assert_eq!(count_with_prefix(&bytes, &[0_u8]), 1);
}

#[test]
fn a_set_is_an_index() {
    let order = |customer: &str, number: u64| (text(customer), Reverse(number));
    let mut set = TableSet::from([order("ada", 1), order("bob", 2)]);
    assert!(set.insert(order("ada", 3)) && !set.insert(order("ada", 3)));
    set.extend([order("cy", 4)]);
    assert_eq!(set.prefix("ada").collect::<Vec<_>>(), [order("ada", 3), order("ada", 1)]);
    assert_eq!(set.range(order("bob", 9)..).count(), 2);
    assert_eq!(set.iter().collect::<TableSet<_>>(), set);
    assert_eq!((&set).into_iter().count(), set.len());

    assert_eq!(set.first(), Some(order("ada", 3)));
    assert_eq!(set.pop_first(), Some(order("ada", 3)));
    assert_eq!(set.last(), Some(order("cy", 4)));
    assert_eq!(set.pop_last(), Some(order("cy", 4)));
    assert!(set.remove(&order("bob", 2)) && !set.contains(&order("bob", 2)));
    is_plain_data(&set);
    set.clear();
    assert!(set.is_empty() && set == TableSet::new());
}

#[test]
fn serde_and_schemas_see_a_map_and_a_set() {
    let table: Table<String, u32> = serde_json::from_str(r#"{"b":2,"a":1}"#).unwrap();
    assert_eq!(serde_json::to_string(&table).unwrap(), r#"{"a":1,"b":2}"#);
    let set: TableSet<u32> = serde_json::from_str("[2,1]").unwrap();
    assert_eq!(serde_json::to_string(&set).unwrap(), "[1,2]");
    assert_eq!(schema_for!(Table<String, u32>), schema_for!(BTreeMap<String, u32>));
    assert_eq!(schema_for!(TableSet<u32>), schema_for!(BTreeSet<u32>));
}

/// A limit may rise, but what fits must keep fitting.
const _: () = assert!(KEY_BYTES_MAX >= 32 << 10 && VALUE_BYTES_MAX >= 32 << 20 && CHANGE_BYTES_MAX >= 32 << 20);
