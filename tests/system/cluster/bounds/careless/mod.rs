//! A small node outlives a careless caller, answers a good one meanwhile, and refuses each excess with its limit.

mod acts;
mod services;
mod wire;

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::acts::{ACTS, Act, Caller, Verdict};
use self::services::Service;
use self::wire::{Json, Outcome};
use crate::common::burst::BURST_PATIENCE;
use crate::common::machines::{Machines, Program};
use crate::common::wait::within;
use crate::common::{random, seed};

const GOOD_CALL_PAUSE: Duration = Duration::from_millis(100);

/// Plays acts in a random order against one node with `mebibytes` of memory.
async fn play(service: Service, mebibytes: u64, options: &[&str], acts: &[Act]) -> Verdict {
    // The usual soft limit is 1,024 open files.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let mut machines = Machines::with_program(1, Program::Small(service.binary(), mebibytes << 20)).await;
    machines.start_all(&[options, &["--mcp"]].concat()).await;
    machines.settled().await;
    let node = machines.url(1).trim_start_matches("http://").parse().unwrap();
    // A tenth more than the node has.
    let megabytes = usize::try_from((mebibytes << 20) / 900_000).unwrap();
    let mut caller = Caller { node, service, megabytes, random: random() };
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
#[ignore = "slow: nodes run out of memory"]
async fn a_node_that_forgets_a_budget_is_found() {
    for (budget, act) in [
        ("bodies", Act::UnfinishedBodies),
        ("bodies", Act::UnfinishedFrames),
        ("decoded", Act::Shapes),
        ("decoded", Act::SlowCalls),
        ("streams", Act::LargeStreams),
        ("replies", Act::DeafFollowers),
    ] {
        let verdict = play(Service::Shapes, 256, &["--forget", budget], &[act]).await;
        println!("without the budget of {budget}: {verdict:?}");
        assert!(verdict.is_err(), "{act:?} has not found that nothing is charged to the budget of {budget}");
    }
}
