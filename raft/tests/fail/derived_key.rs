//! A derived key has a field that is not a key.

use serde::{Deserialize, Serialize};
use traitwire_raft::table::{Key, Table};

#[derive(Key, Serialize, Deserialize)]
struct Host {
    site: String,
    address: std::net::Ipv4Addr,
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    hosts: Table<Host, u64>,
}

fn main() {
    State::default().hosts.pop_first();
}
