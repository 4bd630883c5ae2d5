//! Calls that any node of a running cluster can answer.

use traitwire::{Code, RpcClient, RpcError, RpcResult};

use super::arguments::Endpoints;
use super::failure::Failure;
use super::node_order::Wanted;
use super::round::{Node, Round, Tried};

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
        Ok(Self(clients))
    }

    /// Tries each node until one has answered, which the next call asks first. The call must be harmless to repeat.
    pub(super) async fn call<T>(&mut self, call: impl AsyncFn(RpcClient) -> RpcResult<T>) -> Result<T, NodeError> {
        let attempt = async |Node { url, client }: Node| match call(client).await {
            // Any other error is an answer, which another node would only repeat.
            Err(error) if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                Tried::Failed(NodeError { url, error })
            }
            answer => Tried::Final((url, answer)),
        };
        let answered = Round::new(self.0.clone()).until_final(attempt).await;
        let (url, answer) = answered.map_err(|mut errors| errors.pop().expect("there is a node"))?;
        let place = self.0.iter().position(|(own, _)| *own == url).unwrap_or(0);
        self.0.rotate_left(place);
        answer.map_err(|error| NodeError { url, error })
    }
}
