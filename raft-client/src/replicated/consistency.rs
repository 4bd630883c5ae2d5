//! How current the answers to queries are.

use traitwire::http::{HeaderMap, HeaderName, HeaderValue};
use traitwire::{CallOptions, RpcError, RpcResult, find_header};

/// The header with the [`Consistency`] of a query: `linearizable` or `stale`.
pub static CONSISTENCY: HeaderName = HeaderName::from_static("x-traitwire-consistency");

/// How current the answers to queries are.
///
/// ```
/// use traitwire::RpcResult;
/// use traitwire_raft_client::replicated::Consistency;
///
/// #[traitwire::service(prefix = "likes", replicated, node_feature = "node")]
/// trait Likes {
///     fn like(&mut self) -> u64;
///     fn count(&self) -> u64;
/// }
///
/// async fn show(likes: &LikesStub) -> RpcResult<()> {
///     println!("about {} likes", likes.with(Consistency::Stale.into()).count().await?);
///     println!("exactly {} likes", likes.count().await?);
///     Ok(())
/// }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// An answer reflects every command that was acknowledged before the query. Only the leader can give it, after it
    /// has heard from a majority.
    #[default]
    Linearizable,
    /// Any node answers at once from its own copy of the state. It may lack the latest commands, and one answer may be
    /// older than the one before it. This also works while a majority of the nodes is down.
    Stale,
}

impl Consistency {
    /// Reads the header `x-traitwire-consistency` of a call. Without it, a query is linearizable.
    ///
    /// # Errors
    /// If the header is neither `linearizable` nor `stale`.
    pub fn from_headers(headers: &HeaderMap) -> RpcResult<Self> {
        match find_header(headers, &CONSISTENCY).map(HeaderValue::as_bytes) {
            None | Some(b"linearizable") => Ok(Self::Linearizable),
            Some(b"stale") => Ok(Self::Stale),
            Some(other) => {
                let other = String::from_utf8_lossy(other);
                let message = format!("`{CONSISTENCY}` must be `linearizable` or `stale`, not `{other}`");
                Err(RpcError::invalid_argument(message).not_executed())
            }
        }
    }
}

impl From<Consistency> for CallOptions {
    fn from(consistency: Consistency) -> Self {
        let value = match consistency {
            Consistency::Linearizable => "linearizable",
            Consistency::Stale => "stale",
        };
        Self::new().header(CONSISTENCY.clone(), HeaderValue::from_static(value))
    }
}
