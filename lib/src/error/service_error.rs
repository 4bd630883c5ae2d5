//! What callers see of errors that have types of their own.

use super::{Code, RpcError};

/// An error type of a service that chooses what untyped callers see: a code, a message, and whether
/// the request may have taken effect.
///
/// The code also determines the HTTP status and retry behaviour. Implement the trait with the derive of the same name.
/// The message is the error's `Display` text or, if it has none, the doc comment of the variant. A variant with the
/// option `hidden` sends neither, and logs its text instead.
///
/// ```
/// use schemars::JsonSchema;
/// use serde::{Deserialize, Serialize};
/// use traitwire::{Code, Executed, RpcClient, RpcError, ServiceError};
///
/// #[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
/// enum TransferError {
///     /// The account does not hold that much.
///     #[rpc(code = "failed_precondition", not_executed)]
///     TooLittle { cents: u64 },
///     /// The call failed. Callers see the error inside.
///     #[rpc(transparent)]
///     Call(RpcError),
/// }
///
/// #[traitwire::service]
/// trait Bank: Send + Sync {
///     async fn transfer(&self, to: String, cents: u64) -> Result<(), TransferError>;
/// }
///
/// struct Empty;
///
/// #[traitwire::service]
/// impl Bank for Empty {
///     async fn transfer(&self, _to: String, _cents: u64) -> Result<(), TransferError> {
///         Err(TransferError::TooLittle { cents: 0 })
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let client = RpcClient::in_process(BankServer::new(Empty));
/// let bank = BankStub::new(client.clone());
/// assert_eq!(bank.transfer("Ada".to_owned(), 5).await, Err(TransferError::TooLittle { cents: 0 }));
///
/// // A caller that does not know the type:
/// let arguments = serde_json::json!({ "to": "Ada", "cents": 5 });
/// let error = client.try_call::<_, ()>("transfer", &arguments).await.unwrap_err();
/// assert_eq!(error.code(), Code::FailedPrecondition);
/// assert_eq!(error.message(), "The account does not hold that much.");
/// assert_eq!(error.executed(), Executed::No);
/// # }
/// ```
///
/// Such an error converts into an [`RpcError`], so `?` also works in methods that return an
/// [`RpcResult`](crate::RpcResult).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an error for callers",
    // After a `?`, the compiler replaces the message and the notes with its own, and shows only the label.
    label = "to log this error and answer `internal`, import `traitwire::OrInternal` and write `.or_internal()?`",
    note = "to send an error type of your own to callers, derive `traitwire::ServiceError` for it"
)]
pub trait ServiceError {
    /// The codes that [`ServiceError::to_rpc_error`] chooses itself. Documents list their HTTP statuses.
    const CODES: &'static [Code];

    /// What callers see.
    fn to_rpc_error(&self) -> RpcError;
}

impl<E: ServiceError> From<E> for RpcError {
    fn from(error: E) -> Self {
        error.to_rpc_error().written_by_error_type()
    }
}
