//! The `state.json` and the snapshot that e682fa9 has written through `PersisterStorage`, for the example `raft_log`.

use serde_json::{Value, json};
use traitwire::RpcClient;

use super::{patient, stored};
use crate::common::machines::{Machines, Program};
use crate::common::wait::{PATIENCE, until};
use crate::recorded::Contents;

#[tokio::test]
async fn a_log_in_one_file_keeps_its_records() {
    let files = stored("e682fa9");
    let contents = Contents::read(&files, "persisted-log");
    let mut machines = Machines::with_program(1, Program::RaftLog).await;
    crate::unpack(&files, "persisted-log", machines.data(1).parent().unwrap()).await;
    // The second start reads the file as today's code has rewritten it.
    for _ in 0..2 {
        machines.start(1, &["--id=1", "--persister"]).await;
        let log = RpcClient::new(machines.url(1), 0).with(patient());
        until(PATIENCE, "a leader that has applied its log", async || {
            let state: Value = log.try_call("log.state", &json!({})).await.unwrap();
            (state["leads"] == true && state["applied_index"] == state["last_index"]).then_some(())
        })
        .await;
        contents.repeat(&machines.url(1)).await;
        machines.kill(1).await;
    }
}
