//! What many keys cost: reads, lists and memory of a store with 100,000 keys and of one with 10,000,000:
//!
//! ```sh
//! cargo bench --bench store
//! ```
//!
//! Keys and values have 16 bytes. Without `--bench` it runs with few keys, as a check that it works.
#![allow(clippy::unwrap_used, missing_docs)]

use std::hint::black_box;
use std::time::{Duration, Instant};

use traitwire_kv::services::kv::{KeyRange, Kv, Range};
use traitwire_kv::state::KvState;
use traitwire_raft::rsm::ApplyContext;
use traitwire_testkit::usage::resident_bytes;

/// How many keys a list has.
const LISTED: u32 = 100;

fn main() {
    let is_bench = std::env::args().any(|argument| argument == "--bench");
    let (counts, reads) = if is_bench { ([100_000, 10_000_000], 1_000_000) } else { ([100, 1_000], 100) };
    println!("{:>10} {:>12} {:>12} {:>18} {:>12}", "keys", "ns a put", "ns a get", "us a list of 100", "bytes a key");
    for keys in counts {
        let before = resident_bytes(std::process::id()).unwrap();
        let mut state = KvState::default();
        let put = each(keys, |number| {
            let written = state.put(&context(number), &key(number, keys), "a value of 16 B.", 0, None, None);
            assert_eq!(written.unwrap().version, 1);
        });
        let after = resident_bytes(std::process::id()).unwrap();
        let get = each(reads, |number| {
            black_box(Kv::get(&state, &context(keys), &key(number, keys)));
        });
        let list = each(reads / 100, |number| {
            let range = Range { after: Some(key(number, keys)), limit: LISTED, ..Range::new(KeyRange::default()) };
            black_box(state.range(&context(keys), range));
        });
        let put = put.as_nanos();
        let get = get.as_nanos();
        let list = list.as_micros();
        println!("{keys:>10} {put:>12} {get:>12} {list:>18} {:>12}", after.saturating_sub(before) / keys);
    }
}

fn context(revision: u64) -> ApplyContext {
    ApplyContext::new(revision, Duration::ZERO, 0)
}

/// A key of 16 bytes. Neighbouring numbers have keys that are far apart.
fn key(number: u64, keys: u64) -> String {
    format!("{:016}", number * 7_919 % keys)
}

/// How long `run` takes on average.
fn each(times: u64, mut run: impl FnMut(u64)) -> Duration {
    let start = Instant::now();
    (0..times).for_each(&mut run);
    start.elapsed() / u32::try_from(times).unwrap()
}
