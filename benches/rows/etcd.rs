//! Three members of etcd, and plain puts to their leader over gRPC.

use bytes::Bytes;
use serde_json::Value;
use traitwire::http::Request;

use crate::callers::TASK_BYTES;
use crate::common::process::{Process, free_ports, new_command};
use crate::common::wait::{PATIENCE, until};

pub(crate) struct Etcd {
    leader: h2::client::SendRequest<Bytes>,
    _members: Vec<Process>,
    _folder: tempfile::TempDir,
}

impl Etcd {
    /// `None` unless `ETCD` names the program.
    pub(crate) async fn start() -> Option<Self> {
        let (program, folder, first) = (std::env::var_os("ETCD")?, tempfile::tempdir().unwrap(), free_ports(6));
        let url = |place: u16| format!("http://127.0.0.1:{}", first + place);
        let cluster = [0, 1, 2].map(|place| format!("m{place}={}", url(place + 3))).join(",");
        let start = |place| {
            let (mut command, own, peer) = (new_command(&program), url(place), url(place + 3));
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
        let socket = tokio::net::TcpStream::connect(("127.0.0.1", first + place.await)).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (leader, connection) =
            h2::client::Builder::new().initial_connection_window_size(5 << 20).handshake(socket).await.unwrap();
        tokio::spawn(connection);
        Some(Self { leader, _members, _folder: folder })
    }

    pub(crate) async fn put(&self, key: u64) {
        const LENGTH: u8 = TASK_BYTES as u8;
        // The frame of gRPC, and the fields 1 and 2 of a `PutRequest`.
        let body = [&[0, 0, 0, 0, 12 + LENGTH, 0x0a, 8][..], &key.to_be_bytes(), &[0x12, LENGTH], &[b'v'; TASK_BYTES]];
        let request = Request::post("http://etcd/etcdserverpb.KV/Put").header("content-type", "application/grpc");
        let mut leader = self.leader.clone().ready().await.unwrap();
        let (reply, mut stream) = leader.send_request(request.body(()).unwrap(), false).unwrap();
        stream.send_data(body.concat().into(), true).unwrap();
        let mut reply = reply.await.unwrap().into_body();
        while let Some(data) = reply.data().await {
            reply.flow_control().release_capacity(data.unwrap().len()).unwrap();
        }
        assert_eq!(reply.trailers().await.unwrap().expect("the put has succeeded")["grpc-status"], "0");
    }
}
