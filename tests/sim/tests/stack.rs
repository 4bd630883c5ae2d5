//! Whole nodes in virtual time: the state machine, the clients and the lock that serve, under faults.

use traitwire_kv::services::kv::{Condition, KeyRange, KvCalls, KvStub, Operation, Range, Txn};
use traitwire_kv::state::KvState;
use traitwire_sim::simulate;
use traitwire_sim::stack::{Outcome, SCENARIOS, StackPlan, run_plan, scripts};

use crate::volume::{is_long, seeds_up_to, volume};

/// The seed of a short run. The faults of many others leave the clients only a dozen calls.
const BUSY_SEED: u64 = 2;

fn holds(what: &str, outcome: &Outcome) {
    if let Some(violation) = &outcome.violation {
        panic!("{violation}; cargo run --release -p traitwire-sim -- stack --show --seeds 1 {what}");
    }
}

/// Histories are linearizable, promises are kept, and nothing is left behind, under all faults. The command line can
/// run thousands of these seeds.
#[test]
fn all_rules_hold_for_whole_nodes_under_all_faults() {
    let mut calls = 0;
    let mut maybes = 0;
    let mut unknown = 0;
    for seed in volume(BUSY_SEED..=BUSY_SEED, seeds_up_to(32)) {
        let outcome = run_plan(&StackPlan::draw(seed), false);
        holds(&format!("--start {seed}"), &outcome);
        calls += outcome.calls;
        maybes += outcome.maybes;
        unknown += outcome.unknown;
    }
    // The runs reach the difficult states.
    let is_enough = if is_long() { calls > 3_000 && maybes > 5 && unknown > 5 } else { calls > 1_000 };
    assert!(is_enough, "{calls} calls, {maybes} maybe, {unknown} unknown");
}

/// Watchers receive every change, whatever happens to the nodes that they watch.
#[test]
fn watches_are_complete_under_all_faults() {
    for seed in seeds_up_to(25) {
        let outcome = run_plan(&StackPlan::draw_with_watchers(seed), false);
        if let Some(violation) = &outcome.violation {
            panic!("seed {seed}: {violation}");
        }
    }
}

/// Each scenario holds. Processes run only those with the most faults.
#[test]
fn every_scenario_holds() {
    for (scenario, seed) in SCENARIOS.iter().zip(1..).take(volume(2, SCENARIOS.len())) {
        let plan = scenario.plan(seed);
        let outcome = run_plan(&StackPlan { busy_us: plan.busy_us / if is_long() { 1 } else { 4 }, ..plan }, false);
        assert_eq!(outcome.violation, None, "scenario {}, seed {seed}", scenario.name);
        assert!(outcome.calls > 1, "{} did nothing: {outcome:?}", scenario.name);
    }
}

/// If two leaders assign the same index, no client receives the reply to another client's command.
#[test]
fn a_reused_index_misleads_no_client() {
    for seed in seeds_up_to(20) {
        if let Err(violation) = scripts::reused_index(seed) {
            panic!("seed {seed}: {violation}");
        }
    }
}

/// Keys, transactions and leases together. The states of the nodes are compared, and the replies with those of a single
/// state.
#[test]
fn every_method_of_the_store_behaves_like_one_copy() {
    const ANSWERED_PER_SEED_MIN: u64 = 100;
    let seeds = volume(BUSY_SEED..=BUSY_SEED, 0..=seeds_up_to(40).end() - 1);
    let total = simulate::<KvCalls<KvState>>(KvState::default, async |client, mut random| {
        let kv = KvStub::new(client);
        let key = ["a", "b", "b/1", "c"][random.usize(..4)];
        let value = random.u8(..9).to_string();
        let put = Operation::Put { key: key.to_owned(), value: value.clone(), lease: None };
        // Calls may fail while nodes are down.
        match random.u8(..9) {
            0 | 1 => drop(kv.get(key).await),
            2 => drop(kv.put(key, &value, random.u64(..3), None, None).await),
            3 => drop(kv.delete(key, random.u64(..3), None).await),
            4 => drop(kv.range(Range::new(KeyRange::with_prefix("b"))).await),
            5 => {
                let condition = Condition::version("a", random.u64(..2));
                let otherwise = vec![Operation::Delete { key: key.to_owned() }, Operation::Get { key: "a".to_owned() }];
                drop(kv.txn(Txn { conditions: vec![condition], then: vec![put], otherwise, ..Txn::default() }).await);
            }
            6 => drop(kv.expire_leases().await),
            _ => {
                if let Ok(granted) = kv.grant_lease(random.u64(100..400), None).await {
                    drop(kv.put(key, &value, 0, Some(granted.lease), None).await);
                    drop(kv.renew_lease(granted.lease, None).await);
                }
            }
        }
    })
    .seeds(seeds.clone());
    let answered_min = ANSWERED_PER_SEED_MIN * seeds.count() as u64;
    assert!(total.answered > answered_min, "the runs have answered too few calls: {total:?}");
}
