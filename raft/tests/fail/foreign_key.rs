//! The key is another crate's type. The compiler repeats the error wherever serde's derives use the field.

use serde::{Deserialize, Serialize};
use traitwire_raft::table::Table;

#[derive(Default, Serialize, Deserialize)]
struct State {
    hosts: Table<std::net::Ipv4Addr, u64>,
}

fn main() {}
