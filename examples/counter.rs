//! Named counters that survive the loss of a node. `cargo run --example counter -- cluster` starts three nodes, and
//! `curl http://127.0.0.1:7101/counter.add -d '{"name": "visits", "by": 2}'` calls one.

use std::collections::BTreeMap;

/// Named counters.
#[traitwire::service(prefix = "counter", replicated, validate, grpc = "counter.v1")]
trait Counter {
    /// Adds to a counter and returns its new value.
    fn add(
        &mut self,
        #[rpc(field = 1)]
        #[schemars(length(max = 200))]
        name: String,
        #[rpc(field = 2)] by: i64,
    ) -> i64;

    /// Reads a counter; null if nothing was ever added to it.
    fn value(&self, #[rpc(field = 1)] name: &str) -> Option<i64>;
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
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

fn main() -> std::process::ExitCode {
    CounterReplica::main(Counters::default)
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

#[test]
fn the_service_holds() {
    traitwire_raft::replicated::check::<CounterCalls<Counters>>(Counters::default).run();
}
