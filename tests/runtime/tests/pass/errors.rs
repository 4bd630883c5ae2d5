//! What callers see of a `ServiceError`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum PageError {
    /// There is no such [`crate::Page`].
    #[rpc(code = "not_found")]
    Missing,
}

#[test]
fn a_message_from_a_doc_comment_has_no_links_to_the_source() {
    assert_eq!(RpcError::from(PageError::Missing).message(), "There is no such `Page`.");
}
