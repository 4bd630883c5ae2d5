//! The leader's CPU time for `jobs.add` by JSON and by gRPC, with a connection for each caller.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use traitwire_testkit::load::Worker;

use crate::callers::{CALLERS, TASK_BYTES, rounds};
use crate::cluster::{self, Build, used_by};
use crate::connections::{Arguments, GrpcConnection, JsonCaller};
use crate::cost::{Runs, measure};

const RUN: Duration = Duration::from_secs(4);

struct GrpcCaller {
    connection: GrpcConnection,
    message: Vec<u8>,
}

impl Worker for GrpcCaller {
    async fn call(&mut self) -> bool {
        // This panics if the call fails.
        self.connection.call("/jobs.v1.Jobs/Add", &self.message).await;
        true
    }
}

pub(crate) async fn compare() {
    let task = "v".repeat(TASK_BYTES);
    // Field 1, its length, and the text.
    let protobuf = [&[0x0a, TASK_BYTES as u8], task.as_bytes()].concat();
    let json: Arguments = Arc::new(move || format!(r#"{{"task":"{task}"}}"#));
    let mut runs = Runs::default();
    for _ in 0..rounds() {
        for build in Build::all() {
            let machines = cluster::start(build.jobs, &[]).await;
            let leader = machines.leader().await;
            let url = machines.url(leader);
            let used = || used_by(&machines, &[leader]);

            let callers = join_all((0..CALLERS).map(|_| JsonCaller::open(&url, "jobs.add", json.clone()))).await;
            runs.add_cost(&format!("{}, JSON", build.name), &measure(callers, RUN, used).await);

            let open = async |_| GrpcCaller { connection: GrpcConnection::open(&url).await, message: protobuf.clone() };
            let callers = join_all((0..CALLERS).map(open)).await;
            runs.add_cost(&format!("{}, gRPC", build.name), &measure(callers, RUN, used).await);
        }
    }
    runs.print();
}
