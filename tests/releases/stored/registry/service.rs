//! A service with a table for every type of key that 011d50b8 has added, and with large rows.

use std::cmp::Reverse;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use traitwire_raft::table::{CustomKey, Key, Table};
use uuid::Uuid;

#[traitwire::service(prefix = "registry", replicated)]
pub(super) trait Registry {
    /// Writes a row for each key of each table, and the note.
    fn fill(&mut self);

    /// Writes the document with this name and about this size.
    fn file(&mut self, name: String, bytes: usize);

    /// Only makes the log grow.
    fn pad(&mut self, padding: String);
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Cabinet {
    pub(super) tables: Tables,
    pub(super) documents: Table<String, String>,
    pub(super) note: String,
}

/// The state of a later release of the service, which has removed `note` and added `memo`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct LaterCabinet {
    pub(super) tables: Tables,
    pub(super) documents: Table<String, String>,
    #[serde(default)]
    pub(super) memo: String,
}

impl Registry for Cabinet {
    fn fill(&mut self) {
        self.tables.fill();
        self.note = "filled".to_owned();
    }

    fn file(&mut self, name: String, bytes: usize) {
        self.documents.set(name, document(bytes));
    }

    fn pad(&mut self, _padding: String) {}
}

impl Registry for LaterCabinet {
    fn fill(&mut self) {
        self.tables.fill();
    }

    fn file(&mut self, name: String, bytes: usize) {
        self.documents.set(name, document(bytes));
    }

    fn pad(&mut self, _padding: String) {}
}

/// The period of 13 bytes does not divide the size of a chunk, so swapped chunks give another text.
pub(super) fn document(bytes: usize) -> String {
    "größe 🦀 ".repeat(bytes / 13)
}

#[derive(Key, Clone, Debug, PartialEq, Serialize, Deserialize)]
struct AccountId(Uuid);

#[derive(Key, Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Seat {
    hall: String,
    number: u16,
}

#[derive(Key, Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Owner {
    Nobody,
    Person(String),
    Team { floor: i8, name: String },
}

/// A key that is stored as its content is. This crate lacks the features with which serde knows `Arc` and the dates.
#[derive(Clone, Debug, PartialEq)]
struct Wrapped<K>(K);

impl<K: Key + Clone> CustomKey for Wrapped<K> {
    type Parts = K;

    fn to_parts(&self) -> K {
        self.0.clone()
    }

    fn from_parts(key: K) -> Self {
        Self(key)
    }
}

impl<K: Debug> Serialize for Wrapped<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:?}", self.0))
    }
}

impl<'de, K> Deserialize<'de> for Wrapped<K> {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom("the keys of a table on disk are not read through serde"))
    }
}

/// The rows must come in the order of the keys, and each key must find its row.
fn check<K: Key + Clone + Debug + PartialEq>(name: &str, table: &Table<K, usize>, keys: &[K]) {
    let expected: Vec<_> = keys.iter().cloned().zip(0..).collect();
    assert_eq!(table.iter().collect::<Vec<_>>(), expected, "in the table `{name}`");
    for (key, place) in expected {
        assert_eq!(table.get(&key), Some(place), "at {key:?} in the table `{name}`");
    }
}

/// Each table has a name, a type of key, and its keys in ascending order.
macro_rules! tables {
    ($($name:ident: $key:ty = $keys:expr;)*) => {
        #[derive(Default, Serialize, Deserialize)]
        pub(super) struct Tables {
            $($name: Table<$key, usize>,)*
        }

        impl Tables {
            fn fill(&mut self) {
                $(self.$name.extend($keys.into_iter().zip(0..));)*
            }

            /// Checks the rows that `fill` leaves.
            pub(super) fn check(&self) {
                $(check::<$key>(stringify!($name), &self.$name, &$keys);)*
            }
        }
    };
}

fn text(text: &str) -> String {
    text.to_owned()
}

fn dates() -> [NaiveDate; 4] {
    let dates = [(-44, 3, 15), (1969, 12, 31), (1970, 1, 1), (2024, 2, 29)];
    dates.map(|(year, month, day)| NaiveDate::from_ymd_opt(year, month, day).unwrap())
}

/// The last one is within a leap second.
fn times() -> [NaiveTime; 4] {
    let times = [(0, 0), (0, 1), (43_200, 0), (86_399, 1_500_000_000)];
    times.map(|(seconds, nanos)| NaiveTime::from_num_seconds_from_midnight_opt(seconds, nanos).unwrap())
}

fn moments() -> [NaiveDateTime; 4] {
    std::array::from_fn(|place| dates()[place].and_time(times()[place]))
}

tables! {
    options: Option<i16> = [None, Some(i16::MIN), Some(0), Some(300)];
    reversed_options: Reverse<Option<String>> = [Some(text("a")), Some(text("")), None].map(Reverse);
    durations: Duration = [Duration::ZERO, Duration::from_nanos(1), Duration::from_secs(1), Duration::MAX];
    chars: char = ['\0', 'a', 'ß', '🦀', char::MAX];
    shared_texts: Wrapped<Arc<str>> = ["", "a", "a\0", "größe"].map(Arc::from).map(Wrapped);
    boxed_texts: Box<str> = ["", "a", "a\0", "größe"].map(Box::from);
    uuids: Uuid = [0, 1, 1 << 64, u128::MAX].map(Uuid::from_u128);
    dates: Wrapped<NaiveDate> = dates().map(Wrapped);
    times: Wrapped<NaiveTime> = times().map(Wrapped);
    moments: Wrapped<NaiveDateTime> = moments().map(Wrapped);
    utc_moments: Wrapped<DateTime<Utc>> = moments().map(|moment| moment.and_utc()).map(Wrapped);
    accounts: AccountId = [7, 1 << 100].map(Uuid::from_u128).map(AccountId);
    seats: Seat = [("a", 2), ("a", 256), ("b", 1)].map(|(hall, number)| Seat { hall: text(hall), number });
    owners: Owner = [
        Owner::Nobody,
        Owner::Person(text("")),
        Owner::Person(text("ada")),
        Owner::Team { floor: -1, name: text("b") },
        Owner::Team { floor: 1, name: text("a") },
    ];
}
