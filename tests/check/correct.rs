//! The store and the examples pass. `system` runs the tests of `counter` and `jobs`, with their histories.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcResult, check_server};
use traitwire_kv::services::kv::KvCalls;
use traitwire_kv::state::KvState;

use crate::{failure, replicated, seeds};

/// Each of these has its own test.
#[path = "../../examples"]
#[allow(dead_code, unreachable_pub, reason = "their `main` is not called")]
mod examples {
    mod by_hand;
    mod counter_v2;
    mod greeter;
    mod layers;
    mod progress;
    mod storefront;
}

#[path = "../../examples/seats"]
#[allow(dead_code, reason = "only the last release runs")]
mod seats {
    pub(super) mod fourth;
    mod names;
    mod reworded;
    mod third;
}

#[test]
fn the_store_holds() {
    for seed in seeds(100) {
        let summary = replicated::<KvCalls<KvState>>().seed(seed).run();
        assert!(summary.notes().is_empty(), "{seed}: {summary}");
    }
}

/// The example divides by zero on purpose, to show what a panic does.
#[test]
fn seats_has_only_its_known_flaw() {
    let check = replicated::<seats::fourth::SeatsCalls<seats::fourth::Hall>>;
    assert!(failure(check()).unwrap().contains("divide by zero"));
    for seed in seeds(100) {
        check().skip("seats.divide").seed(seed).run();
    }
}

/// Within `flatten`, serde does not refuse a number that is too large for an `f32`.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Reading {
    #[serde(flatten)]
    narrow: Narrow,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Narrow {
    level: f32,
}

#[traitwire::service]
trait Gauges: Send + Sync {
    async fn wide(&self, level: f64) -> RpcResult<f64>;
    async fn narrow(&self, reading: Reading) -> RpcResult<f32>;
}

struct Echo;

#[traitwire::service]
impl Gauges for Echo {
    async fn wide(&self, level: f64) -> RpcResult<f64> {
        Ok(level)
    }

    async fn narrow(&self, reading: Reading) -> RpcResult<f32> {
        Ok(reading.narrow.level)
    }
}

#[tokio::test]
async fn a_number_is_repeated_only_in_a_type_that_holds_it() {
    check_server(|| GaugesServer::new(Echo)).await;
}
