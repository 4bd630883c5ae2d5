//! Keeps a client to one cluster.
//!
//! The node at a URL can come to belong to another cluster: its data was lost and it has bootstrapped a new one, or
//! somebody else has taken over the address. A client that went on there would miss what was acknowledged to it. So it
//! says with each request to which cluster its calls belong, and nodes of other clusters refuse them. A node that
//! forwards a call to its leader does the same. Nodes put the same header on their responses, from which the generated
//! Python and TypeScript clients learn their cluster.
//!
//! A cluster from the first release has no id, and so lacks this check, until all its nodes are upgraded.

use std::sync::OnceLock;

use traitwire::http::{HeaderMap, HeaderName, HeaderValue};
use traitwire::{CallOptions, RpcError, RpcResult, find_header};

use crate::services::raft::ClusterId;

/// The header with the id of the cluster to which a request belongs.
pub static CLUSTER_ID: HeaderName = HeaderName::from_static("x-traitwire-cluster");

/// The value of [`CLUSTER_ID`] for this cluster.
pub fn value(cluster_id: ClusterId) -> HeaderValue {
    HeaderValue::from_str(&cluster_id.to_string()).expect("hexadecimal digits can be sent in a header")
}

/// Keeps that value for the responses of a node, whose cluster hardly ever changes.
#[derive(Debug, Default)]
pub struct OwnValue(OnceLock<(ClusterId, HeaderValue)>);

impl OwnValue {
    /// As [`value`].
    pub fn of(&self, cluster_id: ClusterId) -> HeaderValue {
        let (first_id, first_value) = self.0.get_or_init(|| (cluster_id, value(cluster_id)));
        if *first_id == cluster_id { first_value.clone() } else { value(cluster_id) }
    }
}

/// The options of calls that belong to this cluster.
pub fn options(cluster_id: ClusterId) -> CallOptions {
    CallOptions::new().header(CLUSTER_ID.clone(), value(cluster_id))
}

/// Refuses a request to a node of the cluster `own` if it belongs to another one. `own` is `None` while the node
/// belongs to no cluster.
pub fn check(headers: &HeaderMap, own: impl FnOnce() -> Option<ClusterId>) -> RpcResult<()> {
    let Some(wanted) = find_header(headers, &CLUSTER_ID) else { return Ok(()) };
    let wanted = wanted.to_str().unwrap_or_default().parse::<ClusterId>();
    let wanted = wanted
        .map_err(|error| RpcError::invalid_argument(format!("the header `{CLUSTER_ID}` names no cluster: {error}")))?;
    let own = own();
    if own == Some(wanted) {
        return Ok(());
    }
    let what = match own {
        Some(own) => format!("the cluster {own}"),
        None => "no cluster yet".to_owned(),
    };
    let message = format!(
        "this node belongs to {what}, and the client has used the cluster {wanted}. If its data was replaced on \
         purpose, restart the client"
    );
    // With this code, a client may try another node, which may be of the right cluster.
    Err(RpcError::unavailable(message).not_executed())
}

#[cfg(test)]
mod tests {
    use traitwire::{Code, Executed};

    use super::*;

    #[test]
    fn a_kept_value_does_not_outlast_its_cluster() {
        let own = OwnValue::default();
        for cluster_id in [7, 7, 8].map(ClusterId) {
            assert_eq!(own.of(cluster_id), value(cluster_id));
        }
    }

    #[test]
    fn only_requests_of_the_own_cluster_pass() {
        let refusal = |value: &[u8], own| {
            let headers = HeaderMap::from_iter([(CLUSTER_ID.clone(), HeaderValue::from_bytes(value).unwrap())]);
            check(&headers, || own).map_err(|error| (error.code(), error.executed()))
        };
        let own = ClusterId(7);
        assert_eq!(refusal(own.to_string().as_bytes(), Some(own)), Ok(()));
        assert_eq!(check(&HeaderMap::new(), || panic!("nobody has asked")), Ok(()));
        for other in [Some(ClusterId(8)), None] {
            assert_eq!(refusal(own.to_string().as_bytes(), other), Err((Code::Unavailable, Executed::No)));
        }
        for malformed in [&b"7"[..], b"", b"\xff"] {
            assert_eq!(refusal(malformed, Some(own)).unwrap_err().0, Code::InvalidArgument);
        }
    }
}
