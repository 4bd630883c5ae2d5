//! Serves the `backup.state` methods. Each checks the caller's permission, and waits for a current state unless the
//! caller accepts a stale one.

use std::time::Duration;

use tokio::time::timeout;
use traitwire::codegen::WrappedLayers;
use traitwire::{Call, CallContext, RpcError, RpcResult};
use traitwire_raft_client::replicated::Consistency;

use super::service::NodeService;
use crate::services::backup::BACKUP_SERVICE;
use crate::services::state::{
    StateEventsArgs, StateEventsReply, StateGetArgs, StateGetReply, StateKeyArgs, StateKeyReply, StateReader,
    StateRowsArgs, StateRowsReply, StateTablesReply, StateTimersArgs, StateTimersReply,
};

/// The reason of the error for a read that would work with stale consistency.
pub(crate) const NOT_CURRENT: &str = "not_current";

/// How long a node may take to find a leader and to catch up with it.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// Whether the current caller takes the state of this node as it is.
pub(super) fn accepts_stale() -> RpcResult<bool> {
    // This is `None` outside a call.
    let consistency = CallContext::read_headers(Consistency::from_headers).transpose()?;
    Ok(consistency == Some(Consistency::Stale))
}

impl NodeService {
    /// Refuses a caller that may not take a backup, and then waits until the state is as recent as the call demands.
    async fn prepare_to_read(&self) -> RpcResult<()> {
        // An application may guard its backups with a layer that knows nothing of these methods.
        let download = Call::new("backup.download", "{}");
        WrappedLayers::check_allowed(download, |name| BACKUP_SERVICE.method(name)).await?;

        if accepts_stale()? {
            return Ok(());
        }
        let reason = match timeout(CATCH_UP_MAX, self.leader.catch_up()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no leader has answered within {CATCH_UP_MAX:?}"),
        };
        Err(RpcError::unavailable(format!("this node cannot confirm that its state is current: {reason}"))
            .with_reason(NOT_CURRENT))
    }
}

#[traitwire::async_trait]
impl StateReader for NodeService {
    async fn tables(&self) -> RpcResult<StateTablesReply> {
        self.prepare_to_read().await?;
        self.rsm.inspect_tables().await
    }

    async fn get(&self, args: StateGetArgs) -> RpcResult<StateGetReply> {
        self.prepare_to_read().await?;
        self.rsm.inspect_row(args).await
    }

    async fn rows(&self, args: StateRowsArgs) -> RpcResult<StateRowsReply> {
        self.prepare_to_read().await?;
        self.rsm.inspect_rows(args).await
    }

    async fn timers(&self, args: StateTimersArgs) -> RpcResult<StateTimersReply> {
        self.prepare_to_read().await?;
        self.rsm.inspect_timers(args).await
    }

    async fn events(&self, args: StateEventsArgs) -> RpcResult<StateEventsReply> {
        self.prepare_to_read().await?;
        self.rsm.inspect_events(args).await
    }

    async fn key(&self, args: StateKeyArgs) -> RpcResult<StateKeyReply> {
        self.prepare_to_read().await?;
        self.rsm.inspect_key(args).await
    }
}
