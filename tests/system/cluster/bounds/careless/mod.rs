//! A small node outlives a careless caller, answers a good one meanwhile, and refuses each excess with its limit.

mod acts;
mod services;
mod wire;

use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use self::acts::{ACTS, Act, Caller, Verdict};
use self::services::{LARGE_BYTES, Service};
use self::wire::{Json, Message, Outcome};
use crate::common::burst::{BURST_PATIENCE, assert_all_run};
use crate::common::machines::{Machines, Program};
use crate::common::wait::within;
use crate::common::{random, seed};

const GOOD_CALL_PAUSE: Duration = Duration::from_millis(100);

/// How long all acts play at once.
const ALL_ACTS_TIME: Duration = Duration::from_secs(30);

/// Starts one node with `mebibytes` of memory.
async fn start(service: Service, mebibytes: u64, options: &[&str]) -> (Machines, Caller) {
    // The usual soft limit is 1,024 open files.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let mut machines = Machines::with_program(1, Program::Small(service.binary(), mebibytes << 20)).await;
    machines.start_all(&[options, &["--mcp"]].concat()).await;
    machines.settled().await;
    let node = machines.url(1).trim_start_matches("http://").parse().unwrap();
    // A tenth more than the node has.
    let megabytes = usize::try_from((mebibytes << 20) / 900_000).unwrap();
    (machines, Caller { node, service, megabytes, random: random() })
}

/// Plays acts in a random order.
async fn play(service: Service, mebibytes: u64, options: &[&str], acts: &[Act]) -> Verdict {
    let (_machines, mut caller) = start(service, mebibytes, options).await;
    let node = caller.node;
    let mut acts = acts.to_vec();
    caller.random.shuffle(&mut acts);

    let good_call = async || match service.good_call().call(node, Json::Post).await {
        Outcome::Done => Ok(()),
        outcome => Err(format!("a good call has ended as {outcome:?}")),
    };
    for act in acts {
        println!("{service:?}: {act:?}");
        let good_calls = async {
            loop {
                good_call().await?;
                tokio::time::sleep(GOOD_CALL_PAUSE).await;
            }
        };
        let verdict: Verdict = tokio::select! {
            verdict = within(3 * BURST_PATIENCE, format!("{act:?}"), caller.play(act)) => verdict,
            verdict = good_calls => verdict,
        };
        verdict.and(good_call().await).map_err(|problem| format!("{act:?}, seed {}: {problem}", seed()))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_of_256_mib_outlives_a_careless_caller() {
    assert_eq!(play(Service::Shapes, 256, &[], &ACTS).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_of_256_mib_outlives_a_careless_caller() {
    assert_eq!(play(Service::Store, 256, &[], &ACTS).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: gigabytes of messages"]
async fn nodes_with_more_memory_or_threads_outlive_a_careless_caller() {
    for service in [Service::Store, Service::Shapes] {
        for (mebibytes, options) in [(256, &["--threads=4"][..]), (512, &[]), (512, &["--threads=4"])] {
            let verdict = play(service, mebibytes, options, &ACTS).await;
            assert_eq!(verdict, Ok(()), "{service:?} with {mebibytes} MiB and {options:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: gigabytes of messages"]
async fn a_full_store_outlives_all_acts_at_once() {
    for mebibytes in [256, 512] {
        let (mut machines, caller) = start(Service::Store, mebibytes, &[]).await;
        let node = caller.node;
        let change = Service::Store.large_change();
        assert_eq!(change.call(node, Json::Post).await, Outcome::Done);
        for number in 0.. {
            let put = json!({ "key": number.to_string(), "value": "v".repeat(LARGE_BYTES), "version": 0 });
            if Message::command("put", put.to_string()).call(node, Json::Post).await != Outcome::Done {
                break;
            }
        }
        let writers = join_all((0..50).map(async |_| {
            for _ in 0..10 {
                change.call(node, Json::Gzip).await;
            }
        }));
        // The acts take each other's room, so their own expectations do not hold.
        let acts = join_all(ACTS.map(async |act| caller.clone().play(act).await));
        // Some of them also wait for each other, so they are cut off.
        let _ = tokio::time::timeout(ALL_ACTS_TIME, async { tokio::join!(acts, writers) }).await;
        assert_all_run(&mut machines);
        assert_eq!(Service::Store.good_call().call(node, Json::Post).await, Outcome::Done);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: nodes run out of memory"]
async fn a_node_that_forgets_a_budget_is_found() {
    for (budget, act) in [
        ("bodies", Act::UnfinishedBodies),
        ("bodies", Act::UnfinishedFrames),
        ("bodies", Act::JunkBatches),
        ("connections", Act::LongHeads),
        ("decoded", Act::Shapes),
        ("decoded", Act::SlowCalls),
        ("streams", Act::LargeStreams),
        ("replies", Act::DeafFollowers),
        ("replies", Act::LongAnswer),
    ] {
        let verdict = play(Service::Shapes, 256, &["--forget", budget], &[act]).await;
        println!("without the budget of {budget}: {verdict:?}");
        assert!(verdict.is_err(), "{act:?} has not found that nothing is charged to the budget of {budget}");
    }
}
