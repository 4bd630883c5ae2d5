//! Reads states of all shapes, as an operator would.

#![allow(clippy::unwrap_used)]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::Code;

use super::*;
use crate::rsm::Snapshot;
use crate::services::state::{StateFieldKind, StateRow};
use crate::table::{CustomKey, Table, TableSet};

/// A key whose JSON has its parts in another order than they sort in.
#[derive(Serialize, Deserialize)]
struct Seat {
    row: String,
    hall: u8,
}

impl CustomKey for Seat {
    type Parts = (u8, String);

    fn to_parts(&self) -> (u8, String) {
        (self.hall, self.row.clone())
    }

    fn from_parts((hall, row): (u8, String)) -> Self {
        Self { row, hall }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Shop {
    added: u64,
    orders: Table<(String, Reverse<u64>), String>,
    names: TableSet<String>,
    seats: Table<Seat, bool>,
    stock: BTreeMap<String, u32>,
    settings: Settings,
    sites: BTreeMap<String, Table<i16, f64>>,
    log: Vec<u32>,
}

#[derive(Default, Serialize, Deserialize)]
struct Settings {
    open: bool,
}

/// A shop as a node has it: its initial state was deserialized, and commands have changed it since.
fn shop() -> Shop {
    let mut shop = Shop::default();
    shop.restore(&mut Shop::default().snapshot()).unwrap();
    shop.added = 7;
    for (customer, number) in [("ada", 1), ("ada", 2), ("adam", 1), ("17", 1)] {
        shop.orders.insert((customer.to_owned(), Reverse(number)), format!("{customer} {number}"));
        shop.names.insert(customer.to_owned());
        shop.stock.insert(customer.to_owned(), 5);
    }
    for (row, hall) in [("a", 1), ("b", 2)] {
        shop.seats.insert(Seat { row: row.to_owned(), hall }, true);
    }
    shop.sites.insert("a.b".to_owned(), Table::from([(-1, f64::NAN), (2, 0.5)]));
    shop
}

fn roots(state: &dyn Snapshot) -> Roots<'_> {
    Roots(vec![("shop".to_owned(), state)])
}

fn read(roots: &Roots<'_>, name: &str, selection: Selection<'_>) -> RpcResult<(Vec<StateRow>, Option<String>)> {
    let page = rows::read(roots, name, selection, 100)?;
    Ok((page.rows.into_json(100), page.next))
}

/// The keys of all pages, of one row each, for these arguments.
fn keys(state: &dyn Snapshot, mut arguments: Value) -> RpcResult<String> {
    arguments["limit"] = 1.into();
    let mut args: StateRowsArgs = serde_json::from_value(arguments).unwrap();
    let mut keys = Vec::new();
    loop {
        let (rows, next) = read(&roots(state), &args.table, Selection::Range(&args))?;
        keys.extend(rows.iter().map(|row| row.key.get().to_owned()));
        if next.is_none() {
            return Ok(keys.join(" "));
        }
        args.cursor = next;
    }
}

#[test]
fn all_fields_are_listed_with_their_sizes() {
    use StateFieldKind::{Map, Table, Value};
    let outline = outline::read(&roots(&shop()));
    let listed: Vec<_> = outline.fields.iter().map(|it| (&*it.name, it.kind, it.rows, it.preview.as_deref())).collect();
    let expected = [
        ("shop.added", Value, None, Some("7")),
        ("shop.orders", Table, Some(4), None),
        ("shop.names", Table, Some(3), None),
        ("shop.seats", Table, Some(2), None),
        ("shop.stock", Map, Some(3), None),
        ("shop.settings.open", Value, None, Some("false")),
        ("shop.sites", Map, Some(1), None),
        (r#"shop.sites."a.b""#, Table, Some(2), None),
        ("shop.log", Value, None, Some("[]")),
    ];
    assert_eq!((&listed[..], outline.has_more), (&expected[..], false));
}

#[test]
fn a_row_or_a_field_is_found_as_it_is_typed() {
    let shop = shop();
    for (name, key, expected) in [
        ("added", None, Some("7")),
        ("shop.settings", None, Some(r#"{"open":false}"#)),
        ("sites", None, Some(r#"{"a.b":"<table>"}"#)),
        ("orders", Some(r#"["ada", 2]"#), Some(r#""ada 2""#)),
        ("orders", Some(r#"["ada",3]"#), None),
        ("names", Some("17"), Some("null")),
        ("seats", Some(r#"{"hall":2,"row":"b"}"#), Some("true")),
        ("stock", Some("17"), Some("5")),
        ("stock", Some("ad"), None),
        (r#"sites."a.b""#, Some("-1"), Some(r#""NaN""#)),
        (r#"sites."a.b""#, Some("3"), None),
    ] {
        let (rows, _) = read(&roots(&shop), name, key.map_or(Selection::Whole, Selection::Key)).unwrap();
        assert_eq!(rows.first().map(|row| row.value.get()), expected, "{name} {key:?}");
    }
}

#[test]
fn a_name_has_only_characters_that_a_terminal_prints_as_they_are() {
    let tenants = BTreeMap::from([("é \u{7f}\u{9b}\u{202e}\n".to_owned(), Table::from([(1, 1)]))]);
    let name = r#"shop."é \u007f\u009b\u202e\n""#;
    assert_eq!(outline::read(&roots(&tenants)).fields[1].name, name);
    assert_eq!(keys(&tenants, json!({ "table": name })).unwrap(), "1");
}

#[test]
fn pages_follow_each_other_in_any_range() {
    let shop = shop();
    for (arguments, expected) in [
        (json!({ "table": "orders" }), r#"["17",1] ["ada",2] ["ada",1] ["adam",1]"#),
        (json!({ "table": "orders", "prefix": "ada" }), r#"["ada",2] ["ada",1]"#),
        (json!({ "table": "orders", "prefix": "17" }), r#"["17",1]"#),
        (json!({ "table": "orders", "prefix": "eve" }), ""),
        (json!({ "table": "orders", "prefix": r#"["ada"]"#, "reverse": true }), r#"["ada",1] ["ada",2]"#),
        (json!({ "table": "orders", "prefix": "ada", "from": r#"["ada",1]"# }), r#"["ada",1]"#),
        (json!({ "table": "orders", "from": r#"["ada",2]"#, "reverse": true }), r#"["ada",2] ["17",1]"#),
        (json!({ "table": "orders", "prefix": "ada", "from": r#"["bob",2]"# }), ""),
        (json!({ "table": "names", "prefix": "ad" }), r#""ada" "adam""#),
        (json!({ "table": "names", "from": "b" }), ""),
        (json!({ "table": "stock" }), r#""17" "ada" "adam""#),
        (json!({ "table": "stock", "prefix": "ad" }), r#""ada" "adam""#),
        (json!({ "table": "stock", "from": "adam" }), r#""adam""#),
    ] {
        assert_eq!(keys(&shop, arguments.clone()).unwrap(), expected, "{arguments}");
    }
}

#[test]
fn a_key_in_quotes_is_another_key_than_its_contents() {
    let map = BTreeMap::from([("q".to_owned(), 1), (r#""q""#.to_owned(), 2), (r#""r""#.to_owned(), 3)]);
    for (typed, expected) in [("q", Some("1")), (r#""q""#, Some("1")), (r#""\"q\"""#, Some("2")), (r#""r""#, None)] {
        let (rows, _) = read(&roots(&map), "shop", Selection::Key(typed)).unwrap();
        assert_eq!(rows.first().map(|row| row.value.get()), expected, "{typed}");
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Busy {
    sorted: BTreeMap<u16, String>,
    hashed: HashMap<u16, String>,
    table: Table<u16, String>,
}

impl Busy {
    /// Removes the key if it is there, and else inserts it.
    fn toggle(&mut self, key: u16, value: &str) {
        if self.sorted.remove(&key).is_some() {
            self.hashed.remove(&key);
            self.table.remove(&key);
        } else {
            self.sorted.insert(key, value.to_owned());
            self.hashed.insert(key, value.to_owned());
            self.table.insert(key, value.to_owned());
        }
        // Another node has another order.
        self.hashed = self.hashed.drain().collect();
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(48))]

    #[test]
    fn a_listing_has_each_untouched_row_once_whatever_happens_to_the_others(
        name in "sorted|hashed|table",
        initial in proptest::collection::btree_set(0..100_u16, 0..60),
        changes in proptest::collection::vec(proptest::collection::vec(0..100_u16, 0..6), 0..20),
        limit in 1..12_u32,
    ) {
        let mut busy = Busy::default();
        for key in &initial {
            busy.toggle(*key, "");
        }
        let mut untouched: BTreeSet<u16> = initial;
        let mut changes = changes.into_iter();
        let mut args = StateRowsArgs { table: name, limit: Some(limit), ..StateRowsArgs::default() };
        let mut listed: Vec<u16> = Vec::new();
        loop {
            let (rows, next) = read(&roots(&busy), &args.table, Selection::Range(&args)).unwrap();
            listed.extend(rows.iter().map(|row| row.key.get().parse::<u16>().unwrap()));
            if next.is_none() {
                break;
            }
            args.cursor = next;
            for key in changes.next().unwrap_or_default() {
                busy.toggle(key, "");
                untouched.remove(&key);
            }
        }
        proptest::prop_assert!(listed.is_sorted_by(|left, right| left < right), "{listed:?}");
        listed.retain(|key| untouched.contains(key));
        proptest::prop_assert_eq!(listed, Vec::from_iter(untouched));
    }
}

#[test]
fn large_values_of_an_unordered_map_fill_pages_without_gaps() {
    // A page has room for eight of these.
    let value = "x".repeat(PAGE_BYTES / 8);
    let map: HashMap<u16, String> = (0..24).map(|key| (key, value.clone())).collect();
    let mut args = StateRowsArgs { table: "shop".to_owned(), ..StateRowsArgs::default() };
    let mut pages = Vec::new();
    while pages.is_empty() || args.cursor.is_some() {
        let page = rows::read(&roots(&map), "shop", Selection::Range(&args), usize::MAX).unwrap();
        let keys: Vec<String> = page.rows.into_json(0).iter().map(|row| row.key.get().to_owned()).collect();
        pages.push(keys);
        args.cursor = page.next;
    }
    assert_eq!(pages.concat(), Vec::from_iter((0..24).map(|key| key.to_string())));
    assert!(pages.len() <= 6, "{pages:?}");
}

#[test]
fn the_listing_of_a_map_that_was_too_large_ends_with_an_error() {
    let mut map: BTreeMap<usize, ()> = (0..=PLAIN_BUDGET.steps).map(|key| (key, ())).collect();
    let mut args = StateRowsArgs { table: "shop".to_owned(), ..StateRowsArgs::default() };
    let (rows, next) = read(&roots(&map), "shop", Selection::Range(&args)).unwrap();
    assert_eq!(rows.len(), 50);

    map.retain(|key, ()| *key < 60);
    args.cursor = next;
    let (rows, next) = read(&roots(&map), "shop", Selection::Range(&args)).unwrap();
    assert_eq!(rows.len(), 10);

    args.cursor = next;
    assert_eq!(read(&roots(&map), "shop", Selection::Range(&args)).unwrap_err().code(), Code::OutOfRange);
}

#[test]
fn each_mistake_gets_a_message_that_names_it() {
    let shop = shop();
    for (arguments, expected) in [
        (json!({ "table": "order" }), "no table or field `order`: it has `shop.added`, `shop.orders`,"),
        (json!({ "table": "added" }), "`shop.added` is neither a table nor a map"),
        (json!({ "table": "orders", "from": "7" }), "`7` is not a key of `shop.orders` (invalid type: integer `7`"),
        (json!({ "table": "orders", "from": "x" }), r#"its first key is ["17",1]"#),
        (json!({ "table": "orders", "cursor": "?" }), "`cursor` is not"),
        (json!({ "table": "seats", "prefix": "b" }), "`shop.seats` cannot be listed by the prefix `b`"),
        (json!({ "table": "seats", "prefix": "b" }), r#"from a whole key instead, such as {"row":"a","hall":1}"#),
        (json!({ "table": "stock", "cursor": "50" }), "`cursor` is not"),
        (json!({ "table": "stock", "reverse": true }), "cannot be reversed"),
        (json!({ "table": "stock", "from": "b" }), "`shop.stock` has no key `b`"),
    ] {
        let error = keys(&shop, arguments.clone()).unwrap_err();
        assert!(error.message().contains(expected), "{arguments}: {error}");
    }
    let numbers = BTreeMap::from([(0, true)]);
    assert!(keys(&numbers, json!({ "table": "shop", "prefix": "0" })).unwrap_err().message().contains("such as 0"));
    let twice = Roots(vec![("a".to_owned(), &shop), ("b".to_owned(), &shop)]);
    assert!(read(&twice, "added", Selection::Whole).unwrap_err().message().contains("name `a.added` or `b.added`"));
    assert!(read(&twice, "b.added", Selection::Whole).is_ok());
}

#[test]
fn a_long_value_is_cut_and_an_unreadable_row_costs_only_itself() {
    use std::sync::atomic::{AtomicBool, Ordering};
    /// Stands for a later release, which no longer accepts an empty note.
    static IS_UPGRADED: AtomicBool = AtomicBool::new(false);

    #[derive(Serialize, Deserialize)]
    struct Note {
        #[serde(deserialize_with = "checked_text")]
        text: String,
    }

    fn checked_text<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.is_empty() && IS_UPGRADED.load(Ordering::Relaxed) {
            return Err(serde::de::Error::missing_field("text"));
        }
        Ok(text)
    }
    let notes = Table::from([1, 0, 200].map(|bytes| (bytes, Note { text: "x".repeat(bytes) })));
    IS_UPGRADED.store(true, Ordering::Relaxed);
    let args = StateRowsArgs { table: "shop".to_owned(), ..StateRowsArgs::default() };
    let (rows, _) = read(&roots(&notes), "shop", Selection::Range(&args)).unwrap();
    assert!(rows[0].error.as_ref().unwrap().contains("missing field `text`"), "{rows:?}");
    assert_eq!((rows[1].value.get(), rows[2].cut.as_ref().map(String::len)), (r#"{"text":"x"}"#, Some(100)));
}

/// The node's thread must not serialize a large field, whatever an operator asks for.
#[test]
fn no_call_visits_more_of_a_large_field_than_its_budget() {
    use std::sync::atomic::{AtomicUsize, Ordering};
    static VISITS: AtomicUsize = AtomicUsize::new(0);

    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
    struct Counted(usize);

    impl Serialize for Counted {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            VISITS.fetch_add(1, Ordering::Relaxed);
            self.0.serialize(serializer)
        }
    }

    #[derive(Serialize, Deserialize)]
    struct Large {
        list: Vec<Counted>,
        map: BTreeMap<Counted, ()>,
        small: Table<u8, u8>,
    }
    let count = 3 * PLAIN_BUDGET.steps;
    let map = (0..count).map(|key| (Counted(key), ())).collect();
    let large = Large { list: vec![Counted(0); count], map, small: Table::from([(1, 1)]) };
    let get = |name, selection| rows::read(&roots(&large), name, selection, usize::MAX).map(|page| page.rows);
    let visits = || VISITS.swap(0, Ordering::Relaxed);

    assert_eq!(keys(&large, json!({ "table": "small" })).unwrap(), "1");
    assert_eq!(visits(), 0);
    assert_eq!(outline::read(&roots(&large)).fields.len(), 3);
    assert!(visits() < PLAIN_BUDGET.steps / 5);
    assert!(get("list", Selection::Whole).unwrap().into_json(0)[0].cut.is_some());
    assert_eq!(visits(), PLAIN_BUDGET.steps);
    let last_key = (count - 1).to_string();
    assert_eq!(get("map", Selection::Key(&last_key)).err().map(|error| error.code()), Some(Code::OutOfRange));
    assert_eq!(visits(), PLAIN_BUDGET.steps);
}

#[test]
fn a_value_may_take_a_sixteenth_of_the_memory() {
    let cases = [(None, Some(256 << 20), 16 << 20), (Some(9), Some(256 << 20), 9), (Some(9), None, 9)];
    for (asked, memory, expected) in cases {
        assert_eq!(value_bytes_max(asked, memory), expected);
    }
    assert_eq!([date(1_500), date(u64::MAX)], [Some("1970-01-01T00:00:01.500Z".to_owned()), None]);
}
