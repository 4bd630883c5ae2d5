//! Turns the pieces of a state into a stream of its backup file.

use std::io;

use traitwire::stream::ItemSender;
use traitwire::{Code, RpcError, RpcResult};

use super::file::Writer;
use crate::services::backup::{Backup, BackupChunk, BackupReply, ReadBackupArgs};
use crate::services::raft::SnapshotBytes;

/// Reads the backup that `node` has begun, piece by piece, and sends it to `chunks` as the bytes of a backup file. The
/// first chunk has only `head`, the reply with which the backup began.
pub(crate) async fn send_chunks(
    node: &dyn Backup,
    head: BackupReply,
    chunks: ItemSender<BackupChunk>,
) -> RpcResult<()> {
    let failed = |error: io::Error| RpcError::internal(error.to_string());
    let send = |head, data: Vec<u8>| chunks.hand_over(BackupChunk { head, data: SnapshotBytes(data.into()) });
    let backup = head.backup;
    let mut writer = Writer::new(Vec::new(), &head.header).map_err(failed)?;
    send(Some(head), Vec::new()).await?;
    loop {
        // The size and the checksum of the state so far. Each piece has the node's checksum up to its own end.
        let (offset, _) = writer.progress();
        let piece = node.read(ReadBackupArgs { backup, offset }).await?;
        writer.write(&piece.data.0).map_err(failed)?;
        let (offset, crc) = writer.progress();
        if crc != piece.crc {
            return Err(RpcError::new(
                Code::DataLoss,
                format!("the backup was damaged in transit before byte {offset}"),
            ));
        }
        if piece.last {
            let (rest_of_file, _) = writer.finish().map_err(failed)?;
            return send(None, rest_of_file).await;
        }
        // The writer writes to a buffer. This takes what it has added to the file since the last chunk.
        send(None, std::mem::take(writer.output())).await?;
    }
}
