//! The `debug` commands that call a running cluster.

use traitwire::{Code, RpcResult};

use crate::cli::arguments::Endpoints;
use crate::cli::failure::Failure;
use crate::services::rsm::RsmStub;

#[derive(clap::Args)]
pub(crate) struct Request {
    #[command(flatten)]
    endpoints: Endpoints,
}

impl Request {
    /// Tries each node until one has reached the leader. The call must be harmless to repeat.
    pub(super) async fn send<T>(self, call: impl AsyncFn(RsmStub) -> RpcResult<T>) -> Result<T, Failure> {
        // This fails for the URL of a server that is not a node.
        self.endpoints.refuse_foreign()?;
        let mut failure = Failure::new("no node is given");
        for (url, client) in self.endpoints.in_one_cluster().await?.clients(None) {
            let error = match call(RsmStub::new(client)).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            failure = Failure::new(format!("{url}: {error}"));
            // Any other error is an answer, which another node would only repeat.
            if !matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded) {
                break;
            }
        }
        Err(failure)
    }
}
