//! A command writes a row that cannot be read back, while nodes of b6070811 and of today share a cluster.

use serde_json::{Value, json};
use traitwire::{CallOptions, Code, Executed, RpcClient, RpcResult};

use super::{agree, newest_versions, stop_node};
use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::process::new_command;
use crate::succeed;

const OPTIONS: [&str; 2] = ["--snapshot-log-bytes=1", "--snapshot-ratio=0"];

async fn write(machines: &Machines, row: u64, is_unreadable: bool) -> RpcResult<Value> {
    let leader = RpcClient::new(machines.url(machines.leader().await), 0).with(CallOptions::new().timeout(PATIENCE));
    let work = json!({ "first_row": row, "rows": 1, "has_unreadable_rows": is_unreadable });
    leader.try_call("model.work", &json!({ "id": row, "work": work })).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of the releases"]
async fn old_and_new_nodes_agree_about_unreadable_rows() {
    let old = super::binaries("TRAITWIRE_RELEASE_MODEL", "model").remove(0);
    let mut machines = Machines::with_program(3, Program::Store(old)).await;
    machines.start_all(&OPTIONS).await;
    machines.program = Program::Store(binary("model"));
    machines.settled().await;
    for id in machines.ids() {
        write(&machines, id, true).await.unwrap();
        write(&machines, 10 + id, false).await.unwrap();
        agree(&machines).await;
        stop_node(&mut machines, id).await;
        machines.start_together(&[id], |_| OPTIONS.map(Into::into).into()).await;
    }
    newest_versions(&machines).await;
    let refused = write(&machines, 4, true).await.unwrap_err();
    assert_eq!((refused.code(), refused.executed()), (Code::Internal, Executed::No), "{refused}");
    agree(&machines).await;
    for id in machines.ids() {
        machines.problem(id, &["cannot decode 3 of the rows; in `table:model.rows`"]).await;
    }

    let directory = tempfile::tempdir().unwrap();
    let model = |line: &str| {
        let mut command = new_command(binary("model"));
        command.current_dir(directory.path()).args(line.split(' '));
        command
    };
    succeed(&mut model(&format!("backup --out backup --endpoints {}", machines.url(1)))).await;
    for (line, code) in [("restore backup --data restored", 0), ("debug snapshot backup", 1)] {
        let output = model(line).output().await.unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains("3 of the rows; in `model.rows`"), "{output:?}");
    }
}
