//! Version 2 of `counter.rs`: no counter goes below zero.

use std::collections::BTreeMap;

use traitwire_raft::rsm::ApplyContext;

#[traitwire::service(prefix = "counter", replicated, validate, grpc = "counter.v1", version = 2)]
trait Counter {
    fn add(
        &mut self,
        cx: &ApplyContext,
        #[rpc(field = 1)]
        #[schemars(length(max = 200))]
        name: String,
        #[rpc(field = 2)] by: i64,
    ) -> i64;

    fn value(&self, #[rpc(field = 1)] name: &str) -> Option<i64>;

    #[rpc(upgrade)]
    fn upgrade(&mut self, to: u32);
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counters(BTreeMap<String, i64>);

impl Counter for Counters {
    fn add(&mut self, cx: &ApplyContext, name: String, by: i64) -> i64 {
        let lowest = if cx.version() >= 2 { 0 } else { i64::MIN };
        let count = self.0.entry(name).or_default();
        *count = count.saturating_add(by).max(lowest);
        *count
    }

    fn value(&self, name: &str) -> Option<i64> {
        self.0.get(name).copied()
    }

    fn upgrade(&mut self, to: u32) {
        if to == 2 {
            for count in self.0.values_mut() {
                *count = (*count).max(0);
            }
        }
    }
}

fn main() -> std::process::ExitCode {
    CounterReplica::main(Counters::default)
}

#[test]
fn the_service_holds() {
    traitwire_raft::replicated::check::<CounterCalls<Counters>>(Counters::default).run();
}
