//! Three members of etcd, and plain puts to their leader over gRPC.

use serde_json::Value;

use crate::callers::TASK_BYTES;
use crate::common::process::{Process, free_ports, new_command};
use crate::common::wait::{PATIENCE, until};
use crate::connections::GrpcConnection;

pub(crate) struct Etcd {
    leader: GrpcConnection,
    _members: Vec<Process>,
    _folder: tempfile::TempDir,
}

impl Etcd {
    /// `None` unless `ETCD` names the program.
    pub(crate) async fn start() -> Option<Self> {
        let program = std::env::var_os("ETCD")?;
        let folder = tempfile::tempdir().unwrap();
        let first = free_ports(6);
        let url = |place: u16| format!("http://127.0.0.1:{}", first + place);
        let cluster = [0, 1, 2].map(|place| format!("m{place}={}", url(place + 3))).join(",");
        let start = |place| {
            let mut command = new_command(&program);
            let own = url(place);
            let peer = url(place + 3);
            command.args(["--name", &format!("m{place}"), "--initial-cluster", &cluster, "--log-level", "error"]);
            command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
            command.args(["--listen-client-urls", &own, "--advertise-client-urls", &own]);
            Process::start(command.current_dir(folder.path())).unwrap()
        };
        let _members = (0..3).map(start).collect();
        let place = until(PATIENCE, "the leader of etcd", async || {
            let place = fastrand::u16(..3);
            let status = crate::common::http_client().post(url(place) + "/v3/maintenance/status").body("{}");
            let status: Value = status.send().await.ok()?.json().await.ok()?;
            (*status.get("leader")? == status["header"]["member_id"]).then_some(place)
        });
        let leader = GrpcConnection::open(&url(place.await)).await;
        Some(Self { leader, _members, _folder: folder })
    }

    pub(crate) async fn put(&self, key: u64) {
        // The fields 1 and 2 of a `PutRequest`, each with its length.
        let message = [&[0x0a, 8][..], &key.to_be_bytes(), &[0x12, TASK_BYTES as u8], &[b'v'; TASK_BYTES]];
        self.leader.call("/etcdserverpb.KV/Put", &message.concat()).await;
    }
}
