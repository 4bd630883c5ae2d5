//! Receives a backup file from a node, in chunks.

use std::time::Duration;

use tokio::time::timeout;
use traitwire::http::{HeaderValue, header};
use traitwire::stream::{self, RpcStream, StreamExt as _};
use traitwire::{Bytes, CallOptions, Code, RpcClient, RpcError, RpcResult};

use super::chunks::send_chunks;
use crate::services::backup::{Backup as _, BackupChunk, BackupReply, BackupStub, EndBackupArgs};

/// How long a node may take to begin a backup, and to send each chunk.
const BEGIN_TIME: Duration = Duration::from_secs(10);
const CHUNK_TIME: Duration = Duration::from_secs(30);

/// A backup that has begun.
pub(crate) struct Incoming {
    chunks: RpcStream<BackupChunk>,
    /// The node and its id of the backup, if each chunk is fetched with a call of its own instead of a stream. The node
    /// then keeps the backup until it is ended.
    in_pieces: Option<(BackupStub, u64)>,
}

impl Incoming {
    /// Asks a node for a backup, and waits for the description in its first chunk.
    pub(crate) async fn begin(client: RpcClient) -> RpcResult<(BackupReply, Self)> {
        let stub = BackupStub::new(client);
        let (chunks, in_pieces) = match stub.with(CallOptions::new().timeout(BEGIN_TIME)).download().await {
            // Watchers have taken all streams of the node.
            Err(error) if error.code() == Code::ResourceExhausted => {
                // Behind a TCP load balancer, all pieces must use one connection.
                let stub =
                    stub.with(CallOptions::new().header(header::CONNECTION, HeaderValue::from_static("keep-alive")));
                // `send_chunks` fetches the pieces with single calls, and turns them into the stream that `download`
                // would send.
                let head = stub.begin().await?;
                let in_pieces = Some((stub.clone(), head.backup));
                let chunks = stream::generate(|sender| async move { send_chunks(&stub, head, sender).await });
                (chunks, in_pieces)
            }
            chunks => (chunks?, None),
        };
        let mut incoming = Self { chunks, in_pieces };
        let head = incoming.next_chunk().await?.and_then(|first| first.head);
        let head = head.ok_or_else(|| RpcError::internal("the backup does not begin with its description"))?;
        Ok((head, incoming))
    }

    /// The next bytes of the file. `None` at its end.
    pub(crate) async fn next(&mut self) -> RpcResult<Option<Bytes>> {
        Ok(self.next_chunk().await?.map(|chunk| chunk.data.0))
    }

    async fn next_chunk(&mut self) -> RpcResult<Option<BackupChunk>> {
        let late = |_| RpcError::deadline_exceeded(format!("the node has sent no data for {CHUNK_TIME:?}"));
        timeout(CHUNK_TIME, self.chunks.next()).await.map_err(late)?.transpose()
    }

    /// Tells the node that it can forget the backup. If this fails, it does so by itself later.
    pub(crate) async fn end(self) {
        if let Some((stub, backup)) = self.in_pieces {
            let _ = stub.end(EndBackupArgs { backup }).await;
        }
    }
}
