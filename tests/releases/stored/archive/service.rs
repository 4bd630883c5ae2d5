//! A service with a table for every type of key, and with date timers.

use std::cmp::Reverse;
use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use traitwire_raft::table::{CustomKey, Key, Table, TableSet};

#[traitwire::service(prefix = "archive", replicated, keep_keys = "30d")]
pub(super) trait Archive {
    /// Writes a row for each key of each table.
    fn fill(&mut self);

    /// Changes the last row of each table, and removes a key from the set.
    fn revise(&mut self);

    /// Counts its calls. The padding only makes the log grow.
    fn count(&mut self, padding: String) -> u64;

    /// Sets a timer to a date, in seconds since 1970.
    fn remind(&mut self, cx: &ArchiveContext, name: String, date: u64);

    /// Panics if the name is empty.
    #[rpc(timer)]
    fn ring(&mut self, name: String);
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Shelves {
    pub(super) tables: Tables,
    pub(super) index: TableSet<(String, u64)>,
    pub(super) count: u64,
    pub(super) rung: Vec<String>,
}

impl Archive for Shelves {
    fn fill(&mut self) {
        self.tables.fill();
        self.index.extend([("ada".to_owned(), 1), ("ada".to_owned(), 2), ("bob".to_owned(), 3)]);
    }

    fn revise(&mut self) {
        self.tables.revise();
        self.index.remove(&("ada".to_owned(), 1));
    }

    fn count(&mut self, _padding: String) -> u64 {
        self.count += 1;
        self.count
    }

    fn remind(&mut self, cx: &ArchiveContext, name: String, date: u64) {
        cx.timer(&name).at_date(SystemTime::UNIX_EPOCH + Duration::from_secs(date)).ring(name.clone());
    }

    fn ring(&mut self, name: String) {
        assert!(!name.is_empty(), "a reminder needs a name");
        self.rung.push(name);
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Row {
    place: usize,
    note: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Seat {
    hall: String,
    number: u16,
}

impl CustomKey for Seat {
    type Parts = (String, u16);

    fn to_parts(&self) -> (String, u16) {
        (self.hall.clone(), self.number)
    }

    fn from_parts((hall, number): (String, u16)) -> Self {
        Self { hall, number }
    }
}

const REVISED: &str = "revised: größe 🦀";

/// The rows must come in the order of the keys, and each key must find its row.
fn check<K: Key + Clone + Debug + PartialEq>(name: &str, table: &Table<K, Row>, keys: &[K]) {
    let row = |place: usize| Row { place, note: (place + 1 == keys.len()).then(|| REVISED.to_owned()) };
    let expected: Vec<_> = keys.iter().enumerate().map(|(place, key)| (key.clone(), row(place))).collect();
    assert_eq!(table.iter().collect::<Vec<_>>(), expected, "in the table `{name}`");
    assert_eq!(table.len(), keys.len(), "in the table `{name}`");
    for (key, row) in expected {
        assert_eq!(table.get(&key), Some(row), "at {key:?} in the table `{name}`");
    }
}

/// Each table has a name, a type of key, and its keys in ascending order.
macro_rules! tables {
    ($($name:ident: $key:ty = $keys:expr;)*) => {
        #[derive(Default, Serialize, Deserialize)]
        pub(super) struct Tables {
            $($name: Table<$key, Row>,)*
        }

        impl Tables {
            fn fill(&mut self) {
                $(for (place, key) in $keys.into_iter().enumerate() {
                    self.$name.insert(key, Row { place, note: None });
                })*
            }

            fn revise(&mut self) {
                $(self.$name.get_mut::<$key>($keys.last().unwrap()).unwrap().note = Some(REVISED.to_owned());)*
            }

            /// Checks the rows that `fill` and `revise` leave.
            pub(super) fn check(&self) {
                $(check::<$key>(stringify!($name), &self.$name, &$keys);)*
            }
        }
    };
}

fn text(text: &str) -> String {
    text.to_owned()
}

tables! {
    u8s: u8 = [0, 1, u8::MAX];
    u16s: u16 = [0, 255, 256, u16::MAX];
    u32s: u32 = [0, 65_535, 65_536, u32::MAX];
    u64s: u64 = [0, 1 << 32, u64::MAX];
    u128s: u128 = [0, 1 << 64, u128::MAX];
    usizes: usize = [0, 256, 4_294_967_295];
    i8s: i8 = [i8::MIN, -1, 0, i8::MAX];
    i16s: i16 = [i16::MIN, -257, -256, -1, 0, 256, i16::MAX];
    i32s: i32 = [i32::MIN, -2, 0, i32::MAX];
    i64s: i64 = [i64::MIN, -1, 0, i64::MAX];
    i128s: i128 = [i128::MIN, -1 << 64, 0, i128::MAX];
    isizes: isize = [-2_147_483_648, 0, 2_147_483_647];
    bools: bool = [false, true];
    strings: String = ["", "\0", "a", "a\0", "a\0b", "ab", "größe", "🦀"].map(text);
    vectors: Vec<u8> = [vec![], vec![0], vec![0, 0], vec![0, 255], vec![1], vec![255, 0]];
    arrays: [u8; 3] = [[0, 0, 0], [0, 255, 0], [255, 255, 255]];
    reversed_numbers: Reverse<i64> = [i64::MAX, 256, 0, -1, i64::MIN].map(Reverse);
    reversed_strings: Reverse<String> = ["b", "a\0", "a", ""].map(text).map(Reverse);
    reversed_pairs: Reverse<(u8, String)> = [(2, text("")), (1, text("b")), (1, text("a"))].map(Reverse);
    pairs: (String, u64) = [(text("a"), 9), (text("a"), 300), (text("a\0"), 0), (text("ab"), 0)];
    triples: (u8, Reverse<String>, i8) =
        [(1, Reverse(text("b")), -1), (1, Reverse(text("b")), 1), (1, Reverse(text("a")), 0)];
    quadruples: (bool, i32, Vec<u8>, u8) = [(false, -1, vec![0], 2), (false, -1, vec![0, 0], 1), (true, -9, vec![], 0)];
    quintuples: (u8, u8, (u8, String), [u8; 1], bool) =
        [(1, 2, (3, text("x")), [0], false), (1, 2, (3, text("x")), [0], true), (1, 2, (4, text("")), [9], false)];
    seats: Seat = [("a", 2), ("a", 256), ("b", 1)].map(|(hall, number)| Seat { hall: text(hall), number });
}
