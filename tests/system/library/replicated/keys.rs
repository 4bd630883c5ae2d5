//! Keys of tables: derived ones, those of other crates, and lookups by their parts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, NaiveDate, Utc};
use proptest::prelude::*;
use traitwire_raft::table::{Key, RowMut, Table, TableSet};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Key)]
struct Id(Uuid);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Key)]
#[repr(i16)]
enum Owner<T> {
    Customer { name: Arc<str>, r#type: Option<T> } = 300,
    Branch(Id, Reverse<Option<char>>),
    Bank = -2,
    Nobody,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Key)]
struct Line {
    owner: Owner<Option<i8>>,
    day: NaiveDate,
    bytes: Duration,
    at: DateTime<Utc>,
}

fn line() -> impl Strategy<Value = Line> {
    let id = prop_oneof![any::<u128>(), 0..2_u128].prop_map(|number| Id(Uuid::from_u128(number)));
    let owner = prop_oneof![
        ("[\0aé]{0,2}", prop::option::of(prop::option::of(-1..2_i8)))
            .prop_map(|(name, r#type)| Owner::Customer { name: name.into(), r#type }),
        (id, prop::option::of(any::<char>())).prop_map(|(id, letter)| Owner::Branch(id, Reverse(letter))),
        Just(Owner::Bank),
        Just(Owner::Nobody),
    ];
    let day = prop::sample::select(&[-400, 0, 1, 739_000][..]).prop_map(NaiveDate::from_num_days_from_ce_opt);
    let duration =
        prop::sample::select(vec![Duration::ZERO, Duration::new(0, 999), Duration::new(1, 0), Duration::MAX]);
    // The second 59 may be a leap second.
    let at = (-100_000..100_000_i64, 0..2_000_000_000_u32);
    let at = at.prop_map(|(minutes, nanos)| DateTime::from_timestamp(minutes * 60 + 59, nanos));
    (owner, day, duration, at).prop_map(|(owner, day, bytes, at)| Line {
        owner,
        day: day.unwrap(),
        bytes,
        at: at.unwrap(),
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn derived_keys_have_the_order_of_derived_ord(lines in prop::collection::btree_set(line(), 400)) {
        let mut set: TableSet<Line> = lines.iter().cloned().collect();
        prop_assert!(set.iter().eq(lines.iter().cloned()));
        for Line { owner, day, bytes, at } in lines.iter().step_by(20) {
            let with_owner = lines.iter().filter(|line| line.owner == *owner).cloned();
            prop_assert!(set.prefix(owner).eq(with_owner.clone()) && set.prefix_by((owner,)).eq(with_owner.clone()));
            prop_assert!(set.prefix_by((owner, day)).rev().eq(with_owner.filter(|line| line.day == *day).rev()));
            prop_assert!(set.contains_by((owner, day, bytes, at)));
        }
        let Line { owner, day, bytes, at } = lines.first().unwrap();
        prop_assert!(set.remove_by((owner, day, bytes, at)) && !set.contains_by((owner, day, bytes, at)));
    }

    #[test]
    fn a_range_is_removed_in_steps(
        keys in prop::collection::btree_set(0..99_u8, 0..60), start in 0..99_u8, end in 0..99_u8, step in 1..30_usize
    ) {
        // Twenty such rows are more than one batch.
        let mut table: Table<u8, String> = keys.iter().map(|key| (*key, "v".repeat(20_000))).collect();
        let mut left = keys;
        loop {
            let is_done = table.remove_range(start..end, step);
            let in_range: Vec<u8> = left.iter().copied().filter(|key| (start..end).contains(key)).collect();
            left.retain(|key| !in_range.iter().take(step).any(|removed| removed == key));
            prop_assert_eq!((is_done, table.keys().collect::<BTreeSet<_>>()), (in_range.len() <= step, left.clone()));
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn entries_do_what_those_of_a_map_do() {
    let mut table = Table::new();
    let mut map = BTreeMap::new();
    for (name, number) in [("a", 1), ("b", 1), ("a", 1), ("a", 2)] {
        table.entry_by((name, &number)).and_modify(|count| *count += 10).or_insert(1);
        map.entry((name.to_owned(), number)).and_modify(|count| *count += 10).or_insert(1);
    }
    assert_eq!(table.iter().collect::<BTreeMap<(String, u8), u8>>(), map);
    *table.entry_by(("a", &2)).insert_entry(5) += 1;
    assert_eq!(RowMut::remove(table.entry_by(("c", &1)).or_insert(7)), 7);
    assert_eq!((table.remove_by(("a", &2)), table.get_by(("a", &1)), table.len()), (Some(6), Some(11), 2));
    assert!(table.remove_prefix_by(("a",), 1) && table.contains_key_by(("b", &1)) && table.len() == 1);
}

/// The compiler infers these arguments only while each method has one way to take them.
#[test]
fn released_lookups_still_coerce_and_infer_their_arguments() {
    let table = Table::from([((7_u64, 1_u8), ())]);
    let keys = [(7, 1)];
    assert_eq!(keys.iter().filter(|key| table.contains_key(key)).count(), 1);
    assert_eq!([7].iter().filter(|first| table.prefix(first).count() == 1).count(), 1);
    assert_eq!(table.prefix(&"7".parse().unwrap()).count(), 1);
}
