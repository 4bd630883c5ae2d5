//! Calls that any node of a running cluster can answer.

use traitwire::{Code, RpcClient, RpcError, RpcResult};

use super::arguments::{Endpoints, attempts};
use super::failure::Failure;
use super::node_order::Wanted;

/// The nodes that a command may ask, in the order in which it tries them.
pub(super) struct Nodes(Vec<(String, RpcClient)>);

/// The error of a call, and the node that has returned it.
pub(super) struct NodeError {
    pub(super) url: String,
    pub(super) error: RpcError,
}

impl From<NodeError> for Failure {
    fn from(NodeError { url, error }: NodeError) -> Self {
        Self::new(format!("{url}: {error}")).with("code", error.code().as_str())
    }
}

impl Nodes {
    /// Fails if the endpoints are not the nodes of one cluster.
    pub(super) async fn new(endpoints: &Endpoints) -> Result<Self, Failure> {
        Self::preferring(endpoints, Wanted::Any).await
    }

    pub(super) async fn preferring(endpoints: &Endpoints, wanted: Wanted) -> Result<Self, Failure> {
        let clients: Vec<_> = endpoints.find(wanted).await?.clients(None).collect();
        if clients.is_empty() {
            return Err(Failure::usage("--endpoints names no node"));
        }
        Ok(Self(attempts(clients)))
    }

    /// Tries each node until one has answered, which the next call asks first. The call must be harmless to repeat.
    pub(super) async fn call<T>(&mut self, call: impl AsyncFn(RpcClient) -> RpcResult<T>) -> Result<T, NodeError> {
        let mut untried = self.0.len();
        loop {
            let (url, client) = self.0[0].clone();
            let error = match call(client).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            untried -= 1;
            // Any other error is an answer, which another node would only repeat.
            let has_no_answer = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
            if untried == 0 || !has_no_answer {
                return Err(NodeError { url, error });
            }
            self.0.rotate_left(1);
        }
    }
}
