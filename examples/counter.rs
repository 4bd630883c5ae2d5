//! A replicated service: named counters that survive the loss of a node.
//!
//! One node is a cluster: `cargo run --example counter`, then
//! `curl http://127.0.0.1:7301/counter.add -d '{"name": "visits", "by": 2}'`. For a cluster of three, start
//! `cargo run --example counter -- FOLDER ID URL URL URL` with a folder for each node, the ids 1, 2 and 3, and the same
//! three URLs. Any node answers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use traitwire_raft::rsm::NodeConfig;

/// Named counters.
#[traitwire::service(prefix = "counter", replicated)]
trait Counter {
    /// Adds to a counter and returns its new value.
    fn add(&mut self, name: String, by: i64) -> i64;

    /// Reads a counter; null if nothing was ever added to it.
    fn value(&self, name: &str) -> Option<i64>;
}

#[derive(Default, Serialize, Deserialize)]
struct Counters(BTreeMap<String, i64>);

impl Counter for Counters {
    fn add(&mut self, name: String, by: i64) -> i64 {
        let count = self.0.entry(name).or_default();
        *count = count.saturating_add(by);
        *count
    }

    fn value(&self, name: &str) -> Option<i64> {
        self.0.get(name).copied()
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let data = arguments.next().map_or_else(|| std::env::temp_dir().join("traitwire-counter"), PathBuf::from);
    let id: u64 = arguments.next().as_deref().unwrap_or("1").parse()?;
    let mut urls: Vec<String> = arguments.collect();
    if urls.is_empty() {
        urls.push("http://127.0.0.1:7301".to_owned());
    }
    let config = NodeConfig::new("counter", id, data);
    let config = (1..).zip(&urls).fold(config, |config, (node, url)| config.peer(node, url.clone()));
    let url = urls.get(usize::try_from(id)? - 1).ok_or("there is no URL for this id")?;
    let listener = tokio::net::TcpListener::bind(url.trim_start_matches("http://")).await?;
    let node = CounterReplica::open(&config, Counters::default())?;
    println!(r#"{{"event":"listening","id":{id},"url":"{url}"}}"#);
    let stop = async { drop(tokio::signal::ctrl_c().await) };
    node.serve(listener, stop).await.map_err(|error| error.to_string())?;
    Ok(())
}

/// Later releases must run the calls of this one as it does.
#[test]
fn the_history_holds() {
    use traitwire_raft::replicated::assert_history_holds;
    assert_history_holds::<CounterCalls<Counters>>("tests/history/counter", Counters::default, async |client| {
        for by in [2, -5, i64::MIN] {
            CounterStub::new(client.clone()).add("visits".to_owned(), by).await.unwrap();
        }
    });
}
