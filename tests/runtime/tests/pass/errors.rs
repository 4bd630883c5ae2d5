//! What callers see of a `ServiceError`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, Executed, RpcError, ServiceError};

use super::{client, dispatch};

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

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum StoreError {
    #[rpc(code = "not_found")]
    Missing,
    /// A secret.
    #[rpc(code = "internal", hidden)]
    #[serde(skip)]
    Database(std::io::Error),
    #[rpc(transparent)]
    #[serde(skip)]
    Call(RpcError),
}

impl std::fmt::Display for StoreError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Missing => f.write_str("no such row"),
            Self::Database(_) => f.write_str("the query failed"),
            Self::Call(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for StoreError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        if let Self::Database(error) = self { Some(error) } else { None }
    }
}

#[traitwire::service]
trait Store: Send + Sync {
    async fn save(&self) -> Result<(), StoreError>;
}

#[tokio::test]
async fn a_hidden_variant_gives_its_code_and_nothing_else() {
    let mock = StoreMock::new().on_save(|| Err(StoreError::Database(std::io::Error::other("a secret"))));
    let server = StoreServer::new(mock);
    let sent = dispatch(&server, "save", "{}").await;
    let described = traitwire::schema::Catalogue::new(&[&STORE_SERVICE]).unwrap().openapi().to_string();
    for text in [sent, described] {
        assert!(["secret", "Database", "query failed"].iter().all(|word| !text.contains(word)), "{text}");
    }
    let Err(StoreError::Call(error)) = StoreStub::new(client(server)).save().await else { panic!("it is hidden") };
    assert_eq!((error.code(), error.executed()), (Code::Internal, Executed::Unknown));
    assert_eq!(error.message(), "an internal error; see the server's log");
    assert_eq!(RpcError::from(StoreError::Missing).message(), "no such row");
}

#[test]
fn a_hidden_variant_keeps_its_promise_and_needs_no_other_derive() {
    #[derive(ServiceError)]
    enum PoolError {
        #[rpc(code = "unavailable", hidden, not_executed)]
        #[serde(skip)]
        Exhausted,
    }
    let error = RpcError::from(PoolError::Exhausted);
    assert_eq!((error.code(), error.executed()), (Code::Unavailable, Executed::No));
    assert!(!error.message().contains("exhausted"), "{error}");
}

#[test]
#[allow(clippy::needless_borrow, reason = "generated code does not know which implementation applies")]
fn the_log_gets_the_most_that_a_type_can_say() {
    use traitwire::codegen::{LogsCauses as _, LogsDebug as _, LogsDisplay as _, LogsDocs as _, Shown};

    struct Silent;

    let failed = StoreError::Database(std::io::Error::other("the disk is full"));
    assert_eq!((&&&&Shown(&failed)).logged_text("Docs."), "the query failed: the disk is full");
    assert_eq!((&&&&Shown(&"text")).logged_text("Docs."), "text");
    assert_eq!((&&&&Shown(&Some(7))).logged_text("Docs."), "Some(7)");
    assert_eq!((&&&&Shown(&Silent)).logged_text("Docs."), "Docs.");
}
